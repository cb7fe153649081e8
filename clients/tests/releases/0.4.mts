// A program for the client of 0.4: the spool, readings, meters and cohorts.

import { Client, KeptError, SpoolError } from "headcount";
import type { Cohort, CohortsQuery, InvoiceQuery, MeterGroup, MeterNames, MeterQuery, MeterUsage } from "headcount";
import type { NewReading, ReadingLookup, UsageQuery } from "headcount";

const client = new Client("http://a", { spool: "spool", spoolMaxBytes: 1e6, keepTrying: true, block: false });
const readings: NewReading[] = [{ tenant: "acme", id: 1, values: { tokens: 5n }, dimensions: { cached: true } }];

try {
  await Promise.all(readings.map(client.addReading, client));
  await client.voidReadings("acme", [1]);
} catch (error) {
  if (error instanceof SpoolError) console.log(error.message);
  if (error instanceof KeptError) for (const { reading } of error.failures) if (reading) await client.addReading(reading);
}

const weeks: CohortsQuery = { from: "2025-05-05", step: "week" };
const rolling: UsageQuery = { ...weeks, window: 4 };
export const cohorts: Cohort[] = (await client.cohorts("acme", weeks)).cohorts;
export const warnings: string[] = (await client.usage("acme", rolling)).warnings;

const query: MeterQuery = { from: "2025-05-01", measure: "max", by: ["model"], where: { region: ["eu", null] } };
const invoices: InvoiceQuery = { ...query, prefix: "a", atLeast: "0.5" };
export const usage: MeterUsage = await client.meter("acme", "tokens", query);
for await (const row of client.meterByTenant("tokens", invoices)) row.groups satisfies MeterGroup[];

export const meters: MeterNames[][] = await Promise.all(["acme"].map(client.meters.bind(client)));
export const found: ReadingLookup[] = await Promise.all([1, 2].map(client.lookupReading.bind(client, "acme")));
export const forward: Client["meters"] = (...args) => client.meters(...args);
await client.close();
