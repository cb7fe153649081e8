// Reserves an estimate, and replaces the estimate with the amounts that were used.
//
// Invariant: once a spend may count, every way out queues exactly one settlement. A certain refusal queues none.

import { catchUp } from "./catch-up.js";
import { Deadline } from "./deadline.js";
import { ending, untilKilled, type Work } from "./ending.js";
import { HeadcountError, LimitExceeded, RequestError, SpendError, type DeadlineError } from "./errors.js";
import { log, Throttle } from "./log.js";
import { amountsOf, checkFields, entries } from "./readings.js";
import type { Sender } from "./sender.js";
import { Spend } from "./spends.js";
import { Tally } from "./tally.js";
import { isClientError, type Transport } from "./transport.js";
import type { NewReading, NoteOptions, Reading, Reservation, ReserveOptions } from "./types.js";

/** The service shows an open estimate with these dimensions. A settlement with them could pass for an estimate. */
const ESTIMATE_DIMENSIONS = ["headcount_reserved", "headcount_release_at"];
const ID_USED = "urn:headcount:problem:id-used";
const DEADLINE_DEFAULT_MS = 5000;
const RELEASE_AFTER_DEFAULT_MS = 3_600_000;
const RELEASE_AFTER_MAX_MS = 365 * 86_400_000;
const OPTIONS = ["limits", "id", "dimensions", "releaseAfterMs", "deadlineMs", "failOpen", "signal"];

type Values = NewReading["values"];

/** The state of one reservation. */
interface Entry {
  /** The estimate, with the dimensions of its settlement. */
  reading: Reading;
  readonly spend: Spend;
  readonly tally: Tally;
  /** Whether the estimate needs a settlement: attempts may still leave, one may have counted, or the call is served. */
  mayCount: boolean;
  /** Set if it has ended with a meter that was not noted. */
  unnoted?: HeadcountError;
}

/** The reservations of one client. */
export class Reservations implements Work {
  readonly #open = new Set<Entry>();
  readonly #outageLog = new Throttle();
  readonly #ending = ending();

  constructor(
    private readonly transport: Transport,
    private readonly sender: Sender,
  ) {}

  /** Returns what `work` returns, or without `work` the open reservation. */
  async reserve<T>(
    item: Pick<Reading, "tenant" | "id">,
    estimate: Values,
    options: ReserveOptions,
    work?: (call: Reservation) => T,
  ): Promise<T | Reservation> {
    const entry = this.#prepare(item, estimate, options);
    const { deadlineMs = DEADLINE_DEFAULT_MS, failOpen = false, signal } = options;
    const deadline = new Deadline(deadlineMs);
    signal?.throwIfAborted();
    // The call could no longer be billed.
    if (this.#ending.isClosing) await untilKilled();
    this.#ending.hold(this);
    this.#open.add(entry);
    try {
      await abortable(this.#admit(entry, deadline, failOpen), signal);
      if (!this.#open.has(entry)) {
        if (this.#ending.isDying) await untilKilled();
        throw new HeadcountError("the client is closed");
      }
      entry.mayCount = true;
      const call = this.#handle(entry);
      if (!work) return call;
      const result = await work(call);
      this.#finish(entry);
      if (entry.unnoted) throw entry.unnoted;
      return result;
    } catch (error) {
      this.#settle(entry);
      throw error;
    }
  }

  /** Ends all open reservations as an exception would. */
  settle(): void {
    for (const entry of this.#open) this.#settle(entry);
  }

  #prepare(item: Pick<Reading, "tenant" | "id">, values: Values, options: ReserveOptions): Entry {
    checkFields("a reservation", options, OPTIONS);
    const { limits, dimensions, releaseAfterMs = RELEASE_AFTER_DEFAULT_MS } = options;
    if (!(typeof releaseAfterMs === "number" && releaseAfterMs > 0 && releaseAfterMs <= RELEASE_AFTER_MAX_MS)) {
      throw new RangeError(`releaseAfterMs must be a number above 0, and at most ${String(RELEASE_AFTER_MAX_MS)}`);
    }
    const reading = checked({ ...item, time: new Date().toISOString(), values, dimensions });
    const spend = new Spend(this.transport, reading, limits, releaseAfterMs);
    return { reading, spend, tally: new Tally(reading.values), mayCount: false };
  }

  /** Resolves if the request may be served. */
  async #admit(entry: Entry, deadline: Deadline, failOpen: boolean): Promise<void> {
    const { spend } = entry;
    try {
      await catchUp(this.transport, this.sender, entry.reading, deadline);
      if (!this.#open.has(entry)) return;
      entry.mayCount = true;
      const { admitted, limits, mayCount } = await spend.send(deadline);
      entry.mayCount = admitted || mayCount;
      if (!admitted) throw new LimitExceeded(limits);
    } catch (error) {
      if (!(error instanceof SpendError)) throw error;
      const cause = error.cause as RequestError | DeadlineError;
      // A used id has no open estimate, and zeros would conflict with its settlement.
      entry.mayCount = error.mayCount && error.type !== ID_USED;
      if (failOpen && spend.doubt.rejections === 0 && !stemsFromClientError(error)) {
        this.#outageLog.warn(`serving without a check of limits, because of failOpen: ${cause.message}`);
        return;
      }
      // The settlement cancels the estimate, so the caller has nothing to cancel.
      throw error.mayCount ? new SpendError(cause, error.time, false) : error;
    }
  }

  #handle(entry: Entry): Reservation {
    const { id, time } = entry.reading;
    const note = (mode: "add" | "set") => (values: Values, options?: NoteOptions) => {
      if (this.#open.has(entry)) {
        const reading = withDimensions(entry.reading, options);
        entry.tally.note(mode, values);
        entry.reading = reading;
      } else if (!this.#ending.isDying) {
        throw new HeadcountError("the reservation is settled; note amounts before it ends or the client closes");
      }
    };
    const settle = () => {
      if (!this.#open.has(entry)) return;
      this.#finish(entry);
      if (!entry.unnoted) return;
      if (!entry.tally.hasNote) throw entry.unnoted;
      // This runs in `finally`, where an error would hide that of a stream which has broken off.
      log("error", entry.unnoted.message);
    };
    const cancel = () => {
      entry.tally.clear();
      this.#settle(entry);
    };
    return { id, time, add: note("add"), set: note("set"), settle, cancel };
  }

  /** Settles a call that has ended without an error. */
  #finish(entry: Entry): void {
    if (!this.#open.has(entry)) return;
    const { reading, tally } = entry;
    const meters = tally.unnoted.map((meter) => JSON.stringify(meter));
    // A note shows that the call was served, so a meter that was forgotten must not be free.
    if (tally.hasNote) tally.keepEstimates();
    this.#settle(entry);
    if (meters.length === 0) return;
    entry.unnoted = new HeadcountError(
      `the reservation ${JSON.stringify(reading.id)} has no note for ${meters.join(", ")}, and bills ` +
        `${tally.hasNote ? "the estimate there" : "nothing"}; ` +
        "note each reserved meter with add() or set(), as 0 if it is unused, or call cancel()",
    );
  }

  #settle(entry: Entry): void {
    const { reading, tally } = entry;
    if (!this.#open.delete(entry)) return;
    if (this.#open.size === 0) this.#ending.release(this);
    if (!entry.mayCount) return;
    // These zeros lose to a settlement of another attempt, and are no reading by themselves.
    const dimensions = tally.isZero ? { headcount_reserved: "false" } : reading.dimensions;
    this.sender.queueSettlement({ ...reading, values: tally.values, dimensions });
  }
}

function checked(given: NewReading & Pick<Reading, "id" | "time">): Reading {
  const reading = { tenant: given.tenant, id: given.id, time: given.time, ...amountsOf(given) };
  const mark = ESTIMATE_DIMENSIONS.find((name) => name in reading.dimensions);
  if (mark) throw new RangeError(`the dimension ${mark} marks open reservations; use another name`);
  return reading;
}

/** As a callback of `forEach`, a note gets an index in place of its options. */
function withDimensions(reading: Reading, options: NoteOptions | undefined): Reading {
  if (!options || typeof options !== "object") return reading;
  checkFields("a note", options, ["dimensions"]);
  const named = Object.fromEntries(entries(options.dimensions ?? {}));
  return checked({ ...reading, dimensions: { ...reading.dimensions, ...named } });
}

/** Another request's 429 pauses the client, so a spend can fail because of a 4xx without any attempt of its own. */
function stemsFromClientError(error: unknown): boolean {
  if (error instanceof RequestError && isClientError(error.status)) return true;
  return error instanceof HeadcountError && stemsFromClientError(error.cause);
}

/** Rejects as soon as the signal aborts. The work goes on, and its outcome is dropped. */
function abortable(work: Promise<void>, signal: AbortSignal | undefined): Promise<void> {
  if (!signal) return work;
  return new Promise((resolve, reject) => {
    const abort = () => {
      reject(signal.reason as Error);
    };
    signal.addEventListener("abort", abort);
    void work.then(resolve, reject).finally(() => {
      signal.removeEventListener("abort", abort);
    });
  });
}
