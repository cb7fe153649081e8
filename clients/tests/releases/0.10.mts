// A program for the client of 0.10, which has no new calls: two coordinators, of which one may be silent.

import { Client } from "headcount";

const client = new Client(["http://a", "http://b"], { spool: "spool" });

await client.add("acme", "job-1");
await client.flush();
