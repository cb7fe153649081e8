// A program for the client of 0.5: lists of readings, and typed wrappers that add options to each read.

import { Client, DeadlineError, type Id, type ListedReading, type ListQuery, type ReadOptions } from "headcount";

const client = new Client("http://a");
const quick: ReadOptions = { deadlineMs: 50, flush: false };

const query: ListQuery = { meter: ["tokens"], order: "desc", pageSize: 10 };
try {
  for await (const reading of client.readings("acme", { ...query, ...quick })) reading satisfies ListedReading;
} catch (error) {
  if (!(error instanceof DeadlineError)) throw error;
}

export const reads: Partial<Client> = {
  count: (tenant, options) => client.count(tenant, { ...quick, ...options }),
  counts: (tenants, options) => client.counts(tenants, { ...quick, ...options }),
  lookup: (tenant, id, options) => client.lookup(tenant, id, { ...quick, ...options }),
  lookupReading: (tenant, id, options) => client.lookupReading(tenant, id, { flush: options?.flush }),
  meters: (tenant, options) => client.meters(tenant, { ...quick, ...options }),
  meter: (tenant, meter, asked) => client.meter(tenant, meter, { ...quick, ...asked }),
  usage: (tenant, period) => client.usage(tenant, { ...quick, ...period }),
  cohorts: (tenant, period) => client.cohorts(tenant, { ...quick, ...period }),
  tenants: (paging) => client.tenants({ ...quick, ...paging }),
};

export const lookup = (...[tenant, id, options]: Parameters<Client["lookup"]>) =>
  client.lookup(tenant, id, { deadlineMs: 50, ...options });

export class Impatient extends Client {
  override lookup(tenant: string, id: Id, options: ReadOptions = quick) {
    return super.lookup(tenant, id, options);
  }
}

type Options = NonNullable<Parameters<Client["count"]>[1]>;
export const defaults: Required<Options> = { deadlineMs: 50, flush: true };
export const logFields = (options: Options): Record<string, number | boolean | undefined> => ({ ...options });

// The declarations of a library must be able to name these inferred types.
export const bound = client.count.bind(client);
export const withDeadline = (...[, options]: Parameters<Client["count"]>) => options ?? quick;

// @ts-expect-error The option is `deadlineMs`.
await client.count("acme", { deadline: 50 });
// @ts-expect-error A deadline is a number.
await client.lookup("acme", 1, { deadlineMs: "50" });
