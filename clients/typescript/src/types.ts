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
  /** How long a request is retried, or a flush waits for items that are kept. Default: 60,000. */
  retryForMs?: number;
  /** Whether reads also include what other clients have posted to other coordinators. */
  strong?: boolean;
  /** Replaces the global `fetch`, as for a proxy or a private certificate authority. */
  fetch?: typeof fetch;
  /**
   * A folder that keeps items until they are delivered, through crashes and outages. Processes may share it. Reads are
   * then strong.
   */
  spool?: string | undefined;
  /** The size of the spool at which `add` throws a `SpoolError`. Default: 1 GiB. */
  spoolMaxBytes?: number;
  /** Without a spool, whether items are retried for as long as the queue has space. */
  keepTrying?: boolean;
  /** Without a spool, whether `add` waits while the queue is full, or throws a `DeliveryError`. Default: true. */
  block?: boolean;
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
  /** An IANA zone. Default: the offset of `from` if it is a string with one, or else UTC. A `Date` has none. */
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
  /** What the service finds doubtful about the period. */
  warnings: string[];
  /** Present if the tenant is erased. */
  erased?: true;
}
