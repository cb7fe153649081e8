// Reserves an estimate with a spend, and replaces the estimate with the amounts that were used.
//
// Invariant: once a spend may count, every way out queues exactly one settlement. A certain refusal queues none.

import { Deadline } from "./deadline.js";
import { deliver, failuresOf } from "./delivery.js";
import { ending, untilKilled, type Work } from "./ending.js";
import { DeadlineError, HeadcountError, LimitExceeded, RequestError, SpendError } from "./errors.js";
import { log, Throttle } from "./log.js";
import { amountsOf, checkFields, DIMENSIONS_MAX } from "./readings.js";
import type { Sender } from "./sender.js";
import { couldFit, type Settlement } from "./settlements.js";
import { Spend } from "./spends.js";
import { Tally } from "./tally.js";
import { isClientError, type Transport } from "./transport.js";
import type { NewReading, Reading, Reservation, ReserveOptions } from "./types.js";

/** The dimension by which a sweep finds open reservations. */
const MARK = "headcount_reserved";
/** The estimate has revision 0 and a sweep has 1, so a late settlement replaces both. */
const SETTLEMENT_REVISION = "2";
const DEADLINE_DEFAULT_MS = 5000;
const OPTIONS = ["limits", "dimensions", "deadlineMs", "failOpen", "signal"];

type Values = NewReading["values"];

/** The state of one reservation. */
interface Entry {
  /** The estimate, without the mark. */
  readonly reading: Reading;
  /** The estimate as it is spent. */
  readonly marked: Reading;
  readonly spend: Spend;
  readonly tally: Tally;
  /** While the spend is `sending`, further attempts may leave. */
  phase: "idle" | "sending" | "serving";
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
    tenant: string,
    estimate: Values,
    options: ReserveOptions,
    work?: (call: Reservation) => T,
  ): Promise<T | Reservation> {
    const entry = this.#prepare(tenant, estimate, options);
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
      entry.phase = "serving";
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

  #prepare(tenant: string, values: Values, options: ReserveOptions): Entry {
    if (typeof options !== "object") throw new TypeError("reserve needs { limits } as its third argument");
    checkFields("a reservation", options, OPTIONS);
    const item = { tenant, id: crypto.randomUUID(), time: new Date().toISOString() };
    const reading = { ...item, ...amountsOf({ ...item, values, dimensions: options.dimensions }) };
    if (MARK in reading.dimensions) throw new RangeError(`reserve sets the dimension ${MARK} itself; omit it`);
    if (Object.keys(reading.dimensions).length >= DIMENSIONS_MAX) {
      throw new RangeError(`a reservation has at most ${String(DIMENSIONS_MAX - 1)} dimensions, besides ${MARK}`);
    }
    const marked = { ...reading, dimensions: { ...reading.dimensions, [MARK]: "true" } };
    const spend = new Spend(this.transport, marked, options.limits);
    return { reading, marked, spend, tally: new Tally(reading.values), phase: "idle" };
  }

  /** Resolves if the request may be served. */
  async #admit(entry: Entry, deadline: Deadline, failOpen: boolean): Promise<void> {
    const { settlements } = this.transport;
    const { tenant } = entry.reading;
    let refusal: LimitExceeded | undefined;
    try {
      const { result, delivered } = await settlements.watch(tenant, () => ask(entry, deadline));
      refusal = result;
      if (refusal && this.#open.has(entry)) {
        const missed = delivered.concat(settlements.pending(tenant));
        if (missed.length > 0) refusal = await this.#askAgain(entry, deadline, refusal, missed);
      }
    } catch (error) {
      if (!(error instanceof SpendError || error instanceof DeadlineError)) throw error;
      if (failOpen && entry.spend.doubt.rejections === 0 && !stemsFromClientError(error)) {
        this.#outageLog.warn(`serving without a check of limits, because of failOpen: ${causeOf(error).message}`);
        return;
      }
      // The settlement cancels the spend, so the caller has nothing to void.
      throw new SpendError(causeOf(error), entry.reading.time, false);
    }
    if (refusal) throw refusal;
  }

  /** Without a second decision, the refusal stands unless the settlements that it has missed may explain it. */
  async #askAgain(
    entry: Entry,
    deadline: Deadline,
    refusal: LimitExceeded,
    missed: Settlement[],
  ): Promise<LimitExceeded | undefined> {
    try {
      await this.#post(entry, deadline, missed);
      return this.#open.has(entry) ? await ask(entry, deadline) : refusal;
    } catch (error) {
      const mayFit = entry.spend.limits.every((limit, at) => {
        const state = refusal.limits[at];
        return !state || couldFit(entry.marked, limit, state, missed);
      });
      if (mayFit || !(error instanceof SpendError)) throw error;
      return refusal;
    }
  }

  /** Posts settlements past the sender, which may be held up by a silent URL or by a backlog. */
  async #post(entry: Entry, deadline: Deadline, missed: Settlement[]): Promise<void> {
    const { settlements } = this.transport;
    const pending = missed.filter((it) => settlements.has(it));
    const items = pending.map(({ used }) => used);
    const result = await deliver(this.transport, items, this.sender.batchSize, { deadline });
    // The sender posts these too, and reports the invalid ones.
    const failure = pending.some((it) => settlements.has(it)) ? failuresOf(result).at(-1) : undefined;
    if (!failure) return;
    const message = `the estimate may fit once this client's settlements are delivered: ${failure.error.message}`;
    throw new SpendError(new RequestError(message, { cause: failure.error }), entry.reading.time, false);
  }

  #handle(entry: Entry): Reservation {
    const { id, time } = entry.reading;
    const note = (mode: "add" | "set") => (values: Values) => {
      if (this.#open.has(entry)) entry.tally.note(mode, values);
      else if (!this.#ending.isDying) {
        throw new HeadcountError("the reservation is settled; note amounts before it ends or the client closes");
      }
    };
    // This runs in `finally`, where it cannot tell whether the call was served, and an error would hide the program's.
    const settle = () => {
      if (!this.#open.has(entry)) return;
      this.#finish(entry);
      if (entry.unnoted) log("error", entry.unnoted.message);
    };
    return { id, time, add: note("add"), set: note("set"), settle };
  }

  /** Settles a call that may have been served, so that a forgotten meter neither bills 0 nor evades its limit. */
  #finish(entry: Entry): void {
    if (!this.#open.has(entry)) return;
    const meters = entry.tally.keepEstimates().map((meter) => JSON.stringify(meter));
    this.#settle(entry);
    if (meters.length === 0) return;
    entry.unnoted = new HeadcountError(
      `the reservation ${entry.reading.id} has no note for ${meters.join(", ")}, and bills the estimate there; ` +
        "note each reserved meter with add() or set(), as 0 if it is unused",
    );
  }

  #settle(entry: Entry): void {
    const { reading, marked, spend, tally, phase } = entry;
    if (!this.#open.delete(entry)) return;
    if (this.#open.size === 0) this.#ending.release(this);
    if (phase === "idle" && spend.doubt.requests === 0) return;
    const { values } = tally;
    // With dimensions, a cancelled call would bill an active user.
    const dimensions = tally.isZero ? {} : reading.dimensions;
    const used: Reading = { ...reading, values, dimensions, revision: SETTLEMENT_REVISION };
    this.sender.queueSettlement({ estimate: marked, used });
  }
}

/** Sends the spend, and returns its refusal, if any. */
async function ask(entry: Entry, deadline: Deadline): Promise<LimitExceeded | undefined> {
  entry.phase = "sending";
  try {
    const { admitted, limits } = await entry.spend.send(deadline);
    entry.phase = admitted ? "serving" : "idle";
    return admitted ? undefined : new LimitExceeded(limits);
  } catch (error) {
    entry.phase = "idle";
    throw error;
  }
}

function causeOf(error: SpendError | DeadlineError): RequestError | DeadlineError {
  return error.cause instanceof RequestError || error.cause instanceof DeadlineError ? error.cause : error;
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
