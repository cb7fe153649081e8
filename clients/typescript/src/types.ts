export interface ClientOptions {
  /** The API key. */
  key?: string | undefined;
  /** The most items in a post. Default: 5,000. */
  batchSize?: number;
  /** How long an item waits for its batch to fill. Default: 100. */
  maxAgeMs?: number;
  /** The number of unacknowledged items at which `add` waits, for up to `retryForMs`. Default: 100,000. */
  maxPending?: number;
  /** The timeout of one attempt. A read of usage gets a minute more. Default: 15,000. */
  timeoutMs?: number;
  /** How long a request is retried, or a flush, `close` or the exit waits for items. Default: 60,000. */
  retryForMs?: number;
  /** Whether a majority of a cluster's counters must confirm each read. */
  strong?: boolean;
  /** Replaces the global `fetch`, as for a proxy or a private certificate authority. */
  fetch?: typeof fetch;
  /**
   * A folder that has each item from its `add` to its delivery, so that it survives even `kill -9`. Processes may share
   * it. Reads are then strong.
   */
  spool?: string | undefined;
  /** The size of the spool at which `add` throws a `SpoolError`. Default: 1 GiB. */
  spoolMaxBytes?: number;
  /** It has no effect: items are always retried. */
  keepTrying?: boolean;
  /** Without a spool, whether `add` waits while the queue is full, or throws a `DeliveryError`. Default: true. */
  block?: boolean;
}

/** What every read takes, in its last argument. */
export interface ReadOptions {
  /** The time for the whole call, with its flush, retries and all pages. Then it rejects with a `DeadlineError`. */
  deadlineMs?: number | undefined;
  /** If false, it reads what is delivered, and leaves the failures of items to the next flush. Default: true. */
  flush?: boolean | undefined;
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
  /** A date in `tz`, such as `"2025-05-01"`, or an instant: on a quarter-hour, except for meters and lists. */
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

export interface UsageQuery extends Period {
  /** Each bucket counts the ids of so many steps that end with it. It needs `step`, and the measure `distinct`. */
  window?: number | undefined;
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
  /** Present if each bucket counts so many steps. `total` is still that of the period. */
  window?: number;
  /** What the service finds doubtful about the period. */
  warnings: string[];
  /** Present if the tenant is erased. */
  erased?: true;
}

/** A period of at most 100 buckets. */
export type CohortsQuery = Omit<Period, "measure">;

/** The ids whose earliest time ever is in one bucket. Its times are in RFC 3339, with the offset of the zone. */
export interface Cohort {
  from: string;
  to: string;
  /** At k, how many were seen k buckets later, up to the end of the period. The first is the size of the cohort. */
  active: number[];
}

export interface Cohorts {
  tenant: string;
  /** One for each bucket, also those without ids. */
  cohorts: Cohort[];
  /** What the service finds doubtful about the period. */
  warnings: string[];
  /** Present if the tenant is erased. */
  erased?: true;
}

/** A number stands for the shortest decimal that reads back as it. A string is a number as JSON writes them. */
export type Amount = string | number | bigint;

/** An integer or a boolean stands for its text. An empty string is absent, like null. */
export type Dimension = Id | boolean | null | undefined;

/** Amounts that count once for their id. The ids of readings are apart from those of items. */
export interface NewReading {
  tenant: string;
  id: Id;
  /** The amounts by meter. Null is absent. */
  values: Readonly<Record<string, Amount | null | undefined>>;
  /** Default for revision 0: the time of the call. */
  time?: Date | string | undefined;
  dimensions?: Readonly<Record<string, Dimension>> | undefined;
  /** Of the readings with one id, the greatest revision counts. Above 0 it needs `time`. Default: 0. */
  revision?: string | number | bigint | undefined;
}

/** A reading as it is sent. */
export interface Reading extends Item {
  readonly time: string;
  readonly values: Readonly<Record<string, string>>;
  readonly dimensions: Readonly<Record<string, string>>;
  readonly revision: string;
}

/** What an id adds to one meter. */
export interface MeterValue {
  value: string;
  /** In RFC 3339. */
  time: string;
  /** Its digits, which may be too many for a number. */
  revision: string;
  dimensions: Record<string, string>;
}

export interface ReadingLookup {
  /** What counts, by meter. */
  meters: Record<string, MeterValue>;
  /** Present if amounts have expired: the digits of each such meter's revision. Only a greater revision counts again. */
  expired?: Record<string, string>;
  /** Whether the id is voided, and so never counts. */
  voided: boolean;
  /** Present if the tenant is erased. */
  erased?: true;
}

/** A meter of a tenant, and the names of the dimensions of its readings. */
export interface MeterNames {
  meter: string;
  dimensions: string[];
}

export interface MeterQuery extends Omit<Period, "measure"> {
  /** Default: the sum. A digest has up to 29 digits, so convert it with `BigInt`, not `Number`. */
  measure?: "sum" | "count" | "max" | "latest" | "distinct" | "digest";
  /** With `distinct`, and only then: the dimension whose values count once per bucket, group and total. */
  of?: string;
  /** The dimensions to group by. */
  by?: string | readonly string[];
  /** For each name, the dimension that a reading must have, or several of which it must have one. Null is none. */
  where?: Readonly<Record<string, NonNullable<Dimension> | null | readonly (NonNullable<Dimension> | null)[]>>;
  /**
   * From 1 to 1,000: only the greatest groups of `by`, greatest first. The total still covers all groups.
   * `meterByTenant` ranks the tenants instead, and then takes no `by`. A ranking has no pages.
   */
  top?: number;
  /** The most tenants, and the most groups, in a response. Default: 10,000, the greatest. */
  pageSize?: number;
}

/** Without `from` and `to`, a list has all readings that have not expired. */
export interface ListQuery extends Partial<Pick<Period, "from" | "to" | "tz">>, Pick<MeterQuery, "where"> {
  /** Leaves out the values of other meters, and readings that have only those. */
  meter?: string | readonly string[];
  /** By time. Default: `asc`, the oldest first. */
  order?: "asc" | "desc";
  /** The most readings in a response. Default: 10,000, the greatest. */
  pageSize?: number;
}

/** A version of a reading, with the values that count. An id whose meters came in several versions has several. */
export interface ListedReading {
  /** Null if the service has only its hash. */
  id: string | null;
  /** In RFC 3339, in UTC. */
  time: string;
  /** Its digits, which may be too many for a number. */
  revision: string;
  /** The decimals by meter. */
  values: Record<string, string>;
  dimensions: Record<string, string>;
}

export interface InvoiceQuery extends MeterQuery, Paging {
  /** The least total of a tenant that is listed. */
  atLeast?: Amount;
}

export interface TotalQuery extends Omit<MeterQuery, "measure" | "of" | "pageSize">, Pick<Paging, "prefix"> {
  /** Default: the sum. Other measures do not add up. */
  measure?: "sum" | "count";
}

/** A part of a period. Its value is a decimal; without readings, `max` and `latest` have none. */
export interface MeterBucket {
  from: string;
  to: string;
  value: string | null;
}

/** The readings that agree in the dimensions of `by`. A missing one is null. */
export interface MeterGroup {
  dimensions: Record<string, string | null>;
  total: string | null;
  buckets: MeterBucket[];
}

/** The amounts of a meter, added up over tenants. */
export interface MeterTotal {
  /** A decimal. */
  total: string;
  buckets: MeterBucket[];
  /** Empty without `by`. */
  groups: MeterGroup[];
  /** The service's doubts about the request, such as a mistyped meter. */
  warnings: string[];
}

export interface MeterUsage {
  tenant: string;
  /** A decimal. Without readings, `max` and `latest` have none. */
  total: string | null;
  buckets: MeterBucket[];
  /** Empty without `by`. */
  groups: MeterGroup[];
  /** What the service finds doubtful about the period. */
  warnings: string[];
  /** Present if the tenant is erased. */
  erased?: true;
}

/** A limit on one total of a tenant. A missing end of the period is open. */
export interface Limit extends Partial<Pick<MeterQuery, "from" | "to" | "tz" | "of" | "where">> {
  meter: string;
  /** The greatest total, which may be reached. */
  max: Amount;
  /** Default: the sum. */
  measure?: "sum" | "count" | "distinct";
}

/** A reading with up to 16 limits. The reading must have the meter and the dimensions that each limit names. */
export interface NewSpend extends Omit<NewReading, "revision"> {
  limits: readonly Limit[];
}

export interface SpendOptions {
  /** The time for the whole call, with the tenant's queued readings and retries. Then it rejects with `SpendError`. */
  deadlineMs?: number | undefined;
}

/** A limit just after the decision. */
export interface LimitState {
  /** A decimal. */
  total: string;
  /** `max` minus `total`, which can be negative. */
  remaining: string;
  /** Whether this limit refused the spend. */
  exceeded: boolean;
  /** Present if the limit did not apply, because its `where` names another value than the reading has. */
  skipped?: true;
}

/** The decision about a spend. */
export interface SpendResult {
  /** Whether the reading is durable, so that the request may be served. */
  admitted: boolean;
  /** Whether the reading counted already, perhaps through an earlier attempt of the same call. */
  repeat: boolean;
  /** In the order of the spend's limits. */
  limits: LimitState[];
  /** The reading's time, which a settlement must repeat. */
  time: string;
  /** Whether a refusal followed an attempt with an unknown outcome. If so, cancel the spend. */
  mayCount: boolean;
}

/** `tz` is an IANA name, not an abbreviation such as `BST`. Its default is UTC. */
export type DailyOptions = Pick<Limit, "tz" | "where" | "measure" | "of">;

export interface MonthlyOptions extends DailyOptions {
  /** The day on which a period begins, from 1 to 31. In a shorter month it begins on the last day. Default: 1. */
  day?: number | undefined;
}

export interface ReserveOptions {
  /** Up to 16 limits that the estimate must fit. */
  limits: readonly Limit[];
  /** The reading's id. Once it is settled, cancelled or released, it gets 409. Default: a random one. */
  id?: Id | undefined;
  dimensions?: NewReading["dimensions"];
  /** When the service releases the estimate. A later settlement is still billed. Default: an hour. */
  releaseAfterMs?: number | undefined;
  /** The time for the decision, with its retries. Then the call rejects with a `SpendError`. Default: 5,000. */
  deadlineMs?: number | undefined;
  /**
   * Whether to serve and bill without a decision, unless an attempt failed with a 4xx other than a balance's 410,
   * which the client follows.
   */
  failOpen?: boolean | undefined;
  /** Cancels the reservation while it waits for the decision. A later abort has no effect. */
  signal?: AbortSignal | undefined;
}

/** The empty record lets a note be a callback of `forEach`, whose index it ignores. */
export type NoteOptions = {
  /** The final dimensions, such as the model that answered. They are merged over the earlier ones; null removes one. */
  dimensions?: NewReading["dimensions"];
} & Record<never, never>;

/** An estimate that counts in limits until the noted amounts replace it. A later note throws a `HeadcountError`. */
export interface Reservation {
  /** The reading's id. A correction needs `id`, `time` and a revision above 0. */
  readonly id: string;
  /** The reading's time, in RFC 3339. */
  readonly time: string;
  /** Adds to the amounts to bill, also in meters that the estimate lacks. Null is absent. */
  readonly add: (values: NewReading["values"], options?: NoteOptions) => void;
  /** Replaces the noted amounts of these meters. */
  readonly set: (values: NewReading["values"], options?: NoteOptions) => void;
  /**
   * Queues the noted amounts. If only some reserved meters have a note, the others bill their estimate, which is logged
   * as an error. After the settlement, it does nothing.
   *
   * @throws {HeadcountError} if nothing was noted. Then nothing is billed.
   */
  readonly settle: () => void;
  /** Frees the estimate now and bills nothing, whatever was noted. After the settlement, it does nothing. */
  readonly cancel: () => void;
}
