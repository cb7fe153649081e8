// Calls the TypeScript client, as harness.py describes.

import { createInterface } from "node:readline";
import { Client, ConflictError, DeliveryError, InexactError, KeptError } from "headcount";
import { RequestError, SpendError, SpoolError } from "headcount";

let client;

async function all(rows) {
  const list = [];
  for await (const row of rows) list.push(row);
  return list;
}

const methods = {
  open(urls, { key, strong, batch_size: batchSize, max_pending: maxPending, max_age, timeout, retry_for, ...rest }) {
    const { spool, spool_max_bytes: spoolMaxBytes, keep_trying: keepTrying, block } = rest;
    const [maxAgeMs, timeoutMs, retryForMs] = [max_age, timeout, retry_for].map((seconds) => seconds && seconds * 1000);
    const keeping = { spool, spoolMaxBytes, keepTrying, block };
    client = new Client(urls, { key, strong, batchSize, maxPending, maxAgeMs, timeoutMs, retryForMs, ...keeping });
  },
  async fill(tenant, count) {
    for (let n = 0; n < count; n++) await client.add(tenant, `user-${n}`);
  },
  add: (tenant, id, seconds) => client.add(tenant, id, seconds && new Date(seconds * 1000)),
  flush: () => client.flush(),
  close: () => client.close(),
  count: (tenant) => client.count(tenant),
  counts: (tenants) => client.counts(tenants),
  lookup: async (tenant, id) => (await client.lookup(tenant, id)).counted,
  state: (tenant, id) => client.lookup(tenant, id),
  void: (tenant, ids) => client.void(tenant, ids),
  erase: (tenant) => client.erase(tenant),
  reopen: (tenant) => client.reopen(tenant),
  usage: (tenant, from, to, step, tz) => client.usage(tenant, { from, to, step, tz: tz ?? undefined }),
  rolling: (tenant, from, to, step, tz, window) => client.usage(tenant, { from, to, step, tz, window }),
  rolling_by_tenant: (prefix, from, to, step, tz, window) =>
    all(client.usageByTenant({ prefix, from, to, step, tz, window, pageSize: 2 })),
  cohorts: (tenant, from, to, step, tz) => client.cohorts(tenant, { from, to, step, tz }),
  tenants: (prefix) => all(client.tenants({ prefix, pageSize: 2 })),
  usage_by_tenant: (prefix, from) => all(client.usageByTenant({ prefix, from, pageSize: 2 })),
  add_reading: ({ time, ...rest }) =>
    client.addReading({ ...rest, time: time ? new Date(time) : undefined }).catch((error) => {
      if (error instanceof TypeError || error instanceof RangeError) return { invalid: error.message };
      throw error;
    }),
  async spend(given, deadline) {
    try {
      const spend = { ...given, time: given.time && new Date(given.time) };
      const { mayCount, ...result } = await client.spend(spend, { deadlineMs: deadline && deadline * 1000 });
      return { ...result, may_count: mayCount };
    } catch (error) {
      if (error instanceof TypeError || error instanceof RangeError) return { invalid: error.message };
      if (!(error instanceof SpendError)) throw error;
      const { status = null, code, message, time, mayCount } = error;
      return { status, code, message, time, may_count: mayCount };
    }
  },
  reserve(tenant, { estimate, used, deadline, fail_open: failOpen, release_after: releaseAfter, ...rest }) {
    const times = { deadlineMs: deadline * 1000, releaseAfterMs: releaseAfter && releaseAfter * 1000 };
    return client
      .reserve(tenant, estimate, { ...rest, ...times, failOpen }, (call) => call.set(used))
      .then(() => "served", (error) => error.name);
  },
  void_readings: (tenant, ids) => client.voidReadings(tenant, ids),
  lookup_reading: (tenant, id) => client.lookupReading(tenant, id),
  readings: (tenant, given) => all(client.readings(tenant, { ...given, pageSize: 2 })),
  horizon: () => client.horizon(),
  meters: (tenant) => client.meters(tenant),
  meter: (tenant, { meter, ...rest }) => client.meter(tenant, meter, { ...rest, pageSize: 2 }),
  meter_by_tenant: (prefix, { meter, at_least: atLeast, ...rest }) =>
    all(client.meterByTenant(meter, { ...rest, prefix, atLeast, pageSize: 2 })),
  meter_total: (prefix, { meter, ...rest }) => client.meterTotal(meter, { ...rest, prefix }),
  why: (method, ...args) => methods[method](...args).catch((error) => error.message),
};

const undelivered = ({ item, error, reading }) => [item.id, error.retryable, ...(reading ? [reading.values] : [])];

async function run([method, ...args]) {
  try {
    return (await methods[method](...args)) ?? null;
  } catch (error) {
    if (error instanceof KeptError) return { kept: error.failures.map((f) => f.item.id).sort() };
    if (error instanceof ConflictError) return { conflicts: error.conflicts.map((it) => [it.reading.id, it.code]) };
    if (error instanceof SpoolError) return { spool: error.message };
    if (error instanceof DeliveryError) return { undelivered: error.failures.map(undelivered) };
    if (error instanceof InexactError) return { inexact: error.answer };
    if (error instanceof RequestError) return { status: error.status ?? null };
    throw error;
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await run(JSON.parse(line))));
}
