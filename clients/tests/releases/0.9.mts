// A program for the client of 0.9, which has no new calls: a cap on a second meter, beside a balance.

import { balance, Client, daily } from "headcount";
import type { Limit } from "headcount";

const limits: Limit[] = [balance("credits"), daily("credits_used", 50, { tz: "Europe/London" })];

await new Client("http://a").spend({ tenant: "acme", id: "job-1", values: { credits: 5, credits_used: 5 }, limits });
