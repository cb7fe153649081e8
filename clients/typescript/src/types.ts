export interface ClientOptions {
  /** The API key. */
  key?: string | undefined;
  /** The most items in a post. Default: 5,000. */
  batchSize?: number;
  /** How long an item waits for its batch to fill. Default: 100. */
  maxAgeMs?: number;
  /** The number of unacknowledged items at which `add` waits. Default: 100,000. */
  maxPending?: number;
  /** The timeout of one attempt. A read of usage gets a minute more. Default: 15,000. */
  timeoutMs?: number;
  /** How long a request is retried. Default: 60,000. */
  retryForMs?: number;
  /** Whether reads also include what other clients have posted to other coordinators. */
  strong?: boolean;
  /** Replaces the global `fetch`, as for a proxy or a private certificate authority. */
  fetch?: typeof fetch;
}

/** An integer stands for its digits. */
export type Id = string | number | bigint;

export interface Item {
  readonly tenant: string;
  readonly id: string;
  /** The time of an event, in RFC 3339. */
  readonly time?: string | undefined;
}

export interface TenantCount {
  tenant: string;
  count: number;
  /** Present if the tenant is erased. */
  erased?: true;
}

export interface Lookup {
  /** Whether the id is in its tenant's count. */
  counted: boolean;
  /** Whether it is voided, and so never counts. */
  voided: boolean;
  /** Present if the tenant is erased. */
  erased?: true;
}

export interface Period {
  /** A date in `tz`, such as `"2025-05-01"`, or an instant on a quarter-hour. */
  from: string | Date;
  /** The same; it is excluded. Default: the end of this quarter-hour. */
  to?: string | Date;
  /** Default: one bucket. */
  step?: "15m" | "hour" | "day" | "week" | "month" | "year";
  /** An IANA zone. Default: UTC. */
  tz?: string;
  /** The ids seen in a bucket (the default), or those first seen in it. */
  measure?: "distinct" | "new";
}

export interface Paging {
  /** What the names of the tenants begin with. */
  prefix?: string;
  /** The most tenants in a response. */
  pageSize?: number;
}

/** A part of a period. Its times are in RFC 3339, with the offset of the zone. */
export interface Bucket {
  from: string;
  to: string;
  count: number;
}

export interface Usage {
  tenant: string;
  /** Each id of the period once, so it may be less than the sum of the buckets. */
  total: number;
  buckets: Bucket[];
  /** Present if the tenant is erased. */
  erased?: true;
}
