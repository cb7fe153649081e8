// A program for the client of 0.12: a reservation with its own id and deadline, whose note names the final model.

import { Client, monthly, type ReserveOptions } from "headcount";

const client = new Client("http://a");
const options: ReserveOptions = { id: "req-1", limits: [monthly("tokens", 100)], releaseAfterMs: 60_000 };

const call = await client.reserve("acme", { tokens: 9 }, options);
call.add({ tokens: 2 }, { dimensions: { model: "large" } });
call.settle();

(await client.reserve("acme", { tokens: 9 }, { limits: [] })).cancel();
