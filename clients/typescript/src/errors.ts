// The errors that a client throws.
//
// Invariant: each is a `HeadcountError`, and none holds a key or a password.

import { isReading } from "./readings.js";
import { traced } from "./returned.js";
import type { Item, LimitState, Reading } from "./types.js";

export const EXPIRED = "urn:headcount:problem:expired";

/** The base of this package's errors. */
export class HeadcountError extends Error {
  override name = "HeadcountError";
}

/** A request was refused, or failed for as long as it was retried. */
export class RequestError extends HeadcountError {
  override name = "RequestError";
  /** The HTTP status, if there was a response. */
  readonly status: number | undefined;
  /** The stable type of the problem, such as `urn:headcount:problem:limited`. */
  readonly type: string | undefined;
  /** Whether the response was not Headcount's, but a proxy's. */
  readonly foreign: boolean;
  /** Why an item is invalid, such as `time-ahead`. */
  readonly code?: string | undefined;
  /** The service's horizon in RFC 3339, if a read or a spend was refused because its period begins earlier. */
  readonly expiredBefore?: string | undefined;

  constructor(
    message: string,
    options: { status?: number; type?: string; foreign?: boolean; code?: string; cause?: unknown } = {},
  ) {
    super(message, options);
    this.status = options.status;
    this.type = options.type;
    this.foreign = options.foreign ?? false;
    this.code = options.code;
  }

  /** Whether the same request may succeed later. */
  get retryable(): boolean {
    if (this.type === "urn:headcount:problem:reopening") return true;
    return this.status === undefined || this.status === 408 || this.status === 429 || this.status >= 500;
  }
}

/** A read's period begins before `expiredBefore`, the service's horizon. Ask again from that time on. */
export class ExpiredError extends RequestError {
  override name = "ExpiredError";

  constructor(
    message: string,
    override readonly expiredBefore: string,
  ) {
    super(message, { status: 410, type: EXPIRED });
  }
}

/** A spend got no decision. After a missed deadline, `cause` is a `DeadlineError`. */
export class SpendError extends RequestError {
  override name = "SpendError";
  override readonly expiredBefore?: string | undefined;

  constructor(
    cause: RequestError | DeadlineError,
    /** The reading's time. */
    readonly time: string,
    /** Whether an attempt had an unknown outcome. If so, cancel the spend, unless you serve the request. */
    readonly mayCount: boolean,
  ) {
    const { status, type, foreign, code, expiredBefore }: Partial<RequestError> = cause;
    const advice = mayCount ? " (the reading may count: to cancel it, post zeros at revision 1)" : "";
    super(cause.message + advice, { status, type, foreign, code, cause });
    this.expiredBefore = expiredBefore;
  }
}

/** A reservation does not fit its limits, and bills nothing. */
export class LimitExceeded extends HeadcountError {
  override name = "LimitExceeded";

  /** @param limits In the order of the reservation's limits. */
  constructor(readonly limits: LimitState[]) {
    const causes = limits.flatMap((it, at) => (it.exceeded ? [`limits[${String(at)}] has ${it.remaining} left`] : []));
    super(`the estimate exceeds a limit: ${causes.join(", ")}`);
  }
}

/** An item that was not acknowledged. It may count nevertheless; adding it again is safe. */
export interface Failure {
  readonly item: Item;
  readonly error: RequestError;
  /** The reading, if it is one. Pass that to `addReading`; `add` refuses it. */
  readonly reading?: Reading;
}

/** Items were not delivered, and the client no longer tries. */
export class DeliveryError extends HeadcountError {
  override name = "DeliveryError";
  readonly failures: readonly Failure[];

  constructor(failures: readonly Failure[], message?: string) {
    const cause = failures[0]?.error;
    super(message ?? `${String(failures.length)} item(s) not delivered: ${cause?.message ?? ""}`, { cause });
    this.failures = failures.map((it) =>
      isReading(it.item) && !it.reading ? { ...it, item: traced(it.item), reading: it.item } : it,
    );
  }
}

/**
 * Items are not delivered yet, but kept. The client goes on trying; after `close`, the next client does.
 *
 * `failures` has the items that were given up meanwhile, if any, and then some of the kept ones.
 */
export class KeptError extends DeliveryError {
  override name = "KeptError";
}

/** A reading that lost to another version of its id, or replaced one that it was not meant to replace. */
export interface Conflict {
  readonly reading: Reading;
  /**
   * - `conflicting`: the id has other values or dimensions under the same revision, and only one version counts.
   * - `outranked`: the id has a greater revision.
   * - `voided`: the id is voided.
   */
  readonly code: "conflicting" | "outranked" | "voided";
}

const CONFLICT_ADVICE: Record<Conflict["code"], string> = {
  conflicting:
    "has other values or dimensions than an earlier one, and only one of them counts; " +
    "send a correction with a greater revision, and new usage with a new id",
  outranked: "is outranked; send a correction with a greater revision, and new usage with a new id",
  voided: "is voided, so no revision counts; send new usage with a new id",
};

/** Readings were delivered, but do not count as they were sent. Adding them again changes nothing. */
export class ConflictError extends HeadcountError {
  override name = "ConflictError";

  /** @param conflicts The first 1,000. */
  constructor(
    readonly conflicts: readonly Conflict[],
    count = conflicts.length,
  ) {
    const examples = conflicts.slice(0, 1).map(({ reading: { tenant, id, revision }, code }) => {
      const names = `tenant ${JSON.stringify(tenant)}, id ${JSON.stringify(id)} and revision ${revision}`;
      return `: the reading with ${names} ${CONFLICT_ADVICE[code]}`;
    });
    super(`${String(count)} reading(s) in conflict${examples.join("")}`);
  }
}

/** A spool is full, cannot be written, or has other URLs or another version. An `add` that throws it has failed. */
export class SpoolError extends HeadcountError {
  override name = "SpoolError";
}

/** A read has no answer within its `deadlineMs`. The client goes on delivering its items. */
export class DeadlineError extends HeadcountError {
  override name = "DeadlineError";
}

/** The service has only an `answer` that may lack items. It has the type of the read's result, or of a page. */
export class InexactError extends HeadcountError {
  override name = "InexactError";

  constructor(readonly answer: unknown) {
    super("the answer is not exact and may lack items; ask again later");
  }
}
