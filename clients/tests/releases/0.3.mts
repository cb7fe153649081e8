// A program for the client of 0.3: items, reads as callbacks, a subclass and a test double.

import { Client, DeliveryError, HeadcountError, InexactError, RequestError } from "headcount";
import type { Bucket, ClientOptions, Failure, Id, Item, Lookup, Paging, Period, TenantCount, Usage } from "headcount";

const options: ClientOptions = { key: "key", batchSize: 10, maxAgeMs: 1, retryForMs: 1, strong: true, fetch };
await using client = new Client(["http://a", new URL("http://b")], options);
const names = ["acme", "globex"];
const ids: Id[] = ["a", 1, 2n];

try {
  await client.add("acme", 1, new Date());
  await client.void("acme", ids);
  await client.flush();
} catch (error) {
  if (error instanceof DeliveryError) console.log(error.failures.map((failure: Failure): Item => failure.item));
  else if (error instanceof RequestError) console.log(error.status, error.type, error.retryable);
  else if (error instanceof InexactError) console.log(error.answer);
  else throw new HeadcountError("unexpected");
}

const period: Period = { from: "2025-05-01", to: new Date(), step: "day", tz: "UTC", measure: "new" };
const paging: Paging = { prefix: "a", pageSize: 10 };
export const usage: Usage = await client.usage("acme", period);
for await (const row of client.tenants(paging)) console.log(row.tenant, row.count, row.erased);
for await (const row of client.usageByTenant({ ...period, ...paging })) row.buckets satisfies Bucket[];

export const counts: number[] = await Promise.all(names.map(client.count, client));
export const lists: TenantCount[][] = await Promise.all([names].map(client.counts, client));
export const found: Lookup[] = await Promise.all(ids.map(client.lookup.bind(client, "acme")));
await Promise.all(names.map(client.erase, client));
export const reopened: boolean[] = await Promise.all(names.map(client.reopen, client));

export class Prefixed extends Client {
  override count(tenant: string): Promise<number> {
    return super.count(`eu-${tenant}`);
  }
}

export const double: Pick<Client, "count"> & { calls: number } = {
  calls: 0,
  async count(tenant) {
    return tenant.length + this.calls++;
  },
};
