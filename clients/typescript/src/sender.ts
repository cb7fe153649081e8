// Delivers in rounds, and settles the calls that wait for them. Subclasses hold the items.
//
// Invariant: one round runs at a time, and waiting for a retry keeps the process alive only if a call waits too.
// In a Cloudflare Worker, a round that has ended with its request is replaced.

import { Deadline, TIMER_MAX_MS } from "./deadline.js";
import { DeliveryError, KeptError, RequestError, type Failure, type HeadcountError } from "./errors.js";
import { log, Throttle } from "./log.js";
import type { Settlement } from "./settlements.js";
import { backoffMs, type Transport } from "./transport.js";
import type { ClientOptions, Item } from "./types.js";
import { Heartbeat, IS_WORKER, relay, startTimer } from "./workers.js";

/** The most kept items that an error lists. */
export const KEPT_LISTED_MAX = 1000;
/** Settlements cannot wait for space, so this many may stay in memory beyond a full queue or spool. */
export const OVERFLOW_SETTLEMENTS_MAX = 100_000;
/** A loop of `await add()` would otherwise keep the event loop from sending. */
const ADDS_PER_TURN_MAX = 2500;

/** Whether a read depends on the items of a tenant. */
export type Concern = (tenant: string) => boolean;

/** What a round has left. */
export interface Outcome {
  /** What ended the round early. */
  readonly error?: HeadcountError;
  /** Some of the items that are kept, and a sentence on where and why. */
  readonly kept?: readonly Failure[];
  readonly note?: string;
  /** The tenants whose items were refused and are kept. */
  readonly refused?: readonly string[];
  /** When the next round is due, if nothing is added. */
  readonly due?: number;
}

interface Drain {
  /** The first round that has all of its items. */
  readonly round: number;
  readonly retryUntil: number;
  readonly resolve: (outcome: Outcome) => void;
}

export abstract class Sender {
  /** The senders that have work. All share one pair of listeners. */
  static #busy: Set<Sender> | undefined;
  static readonly #exitHooks = new Set<() => void>();

  /** Whether items outlast `retryForMs`. */
  abstract readonly keeps: boolean;
  readonly batchSize: number;
  protected readonly transport: Transport;
  protected readonly maxPending: number;
  protected readonly failures: Failure[] = [];
  protected isClosed = false;
  /** Whether the event loop has run empty since the last `add`. */
  protected isExiting = false;
  readonly #maxAgeMs: number;
  readonly #keptLog = new Throttle();
  /** The next round begins when it is due, but not before the pause after an error is over. */
  #due = Infinity;
  #pausedUntil = 0;
  #errorsInARow = 0;
  #cancelTimer: (() => void) | undefined;
  #running: Heartbeat | undefined;
  #roundsBegun = 0;
  #drains: Drain[] = [];
  #flushes = 0;
  #lastReport: DeliveryError | undefined;

  constructor(transport: Transport, { batchSize = 5000, maxAgeMs = 100, maxPending = 100_000 }: ClientOptions) {
    if (!([batchSize, maxPending].every((size) => Number.isInteger(size) && size > 0) && maxAgeMs >= 0)) {
      throw new RangeError("batchSize and maxPending must be positive integers, maxAgeMs at least 0");
    }
    this.transport = transport;
    this.batchSize = batchSize;
    this.#maxAgeMs = Math.min(maxAgeMs, TIMER_MAX_MS);
    this.maxPending = maxPending;
  }

  /** Takes an item at once, so that a flush includes calls that were not awaited. Returns what to await. */
  abstract add(item: Item): Promise<unknown> | undefined;
  /** Forgets the kept items of a tenant that is erased. */
  abstract discard(tenant: string): Promise<void> | undefined;
  /** Returns false if there is no space even for a settlement. */
  protected abstract storeSettlement(item: Item): boolean;
  /** Whether a flush needs more than the round that is running. */
  protected abstract needsRound(): boolean;
  /** Takes the items before its first `await`. It never rejects. */
  protected abstract round(isAwaited: boolean): Promise<Outcome>;
  /** The number of items that an exit now would lose. */
  protected abstract atRisk(): number;

  /** Takes a settlement without waiting or throwing, even if the client is full. */
  queueSettlement(settlement: Settlement): void {
    const item = settlement.used;
    this.transport.settlements.add(settlement);
    if (this.storeSettlement(item)) return;
    const error = new RequestError("not sent, because too many settlements are undelivered");
    this.giveUp([{ item, error }], this.maxPending);
  }

  /** Lets `hook` add items when the process ends. Returns a function that removes the hook. */
  static atExit(hook: () => void): () => void {
    Sender.#watchExit();
    Sender.#exitHooks.add(hook);
    return () => Sender.#exitHooks.delete(hook);
  }

  /** Waits until everything added so far has been tried, and leaves the failures to a flush. */
  drain(deadline = new Deadline()): Promise<Outcome> {
    const needsRound = this.needsRound();
    if (!needsRound && !this.#running) return Promise.resolve({});
    let drain: Drain;
    const drained = new Promise<Outcome>((resolve) => {
      const retryUntil = performance.now() + this.transport.retryForMs;
      const poll = this.#plan.bind(this, Infinity);
      drain = { round: this.#roundsBegun + Number(needsRound), retryUntil, resolve: relay(resolve, poll) };
      this.#drains.push(drain);
      if (needsRound) this.#plan(0);
    });
    // Callers that have left must neither pile up during an outage, nor keep the process alive.
    return deadline.bound(drained, () => {
      this.#drains = this.#drains.filter((it) => it !== drain);
      drain.resolve({});
      this.#plan(Infinity);
    });
  }

  async flush(concerns: Concern = () => true, deadline?: Deadline): Promise<void> {
    if (deadline?.isWithin(0)) throw deadline.error();
    const known = this.#lastReport;
    // One with a deadline may leave without the failures, so they are logged.
    const collectors = deadline?.isSet ? 0 : 1;
    this.#flushes += collectors;
    const { error, kept = [], note = "", refused = [] } = await this.drain(deadline);
    this.#flushes -= collectors;
    if (this.failures.length > 0) this.report();
    // Also if a concurrent call has collected the failures: they may be this caller's.
    const givenUp = this.#lastReport === known ? undefined : this.#lastReport;
    if (error || refused.some(concerns)) {
      const message = givenUp ? `${note}. Given up: ${givenUp.message}` : note;
      throw new KeptError([...(givenUp?.failures ?? []), ...kept], message);
    }
    if (givenUp) throw givenUp;
  }

  close(): Promise<void> {
    this.isClosed = true;
    return this.flush();
  }

  /** Makes a round due for this many items. Returns what their caller must await. */
  protected schedule(waiting: number): Promise<unknown> | undefined {
    this.isExiting = false;
    if (waiting === Math.min(this.batchSize, this.maxPending)) this.#plan(0);
    else if (waiting === 1) this.#plan(performance.now() + this.#maxAgeMs);
    return waiting % ADDS_PER_TURN_MAX === 0 ? new Promise((resolve) => setTimeout(resolve)) : undefined;
  }

  /** Makes a round due at once. */
  protected hurry(): void {
    this.#plan(0);
  }

  /** Hands items to the next flush. */
  protected giveUp(failures: readonly Failure[], listedMax = Infinity): void {
    this.transport.settlements.giveUp(failures.map(({ item }) => item));
    const isListed = this.failures.length < listedMax;
    if (isListed) for (const failure of failures) this.failures.push(failure);
    // There may never be another flush to throw them.
    if (failures.length > 0 && (this.#flushes === 0 || !isListed)) log("error", new DeliveryError(failures).message);
  }

  protected report(): DeliveryError {
    return (this.#lastReport = new DeliveryError(this.failures.splice(0)));
  }

  #plan(due: number): void {
    this.#due = Math.min(this.#due, due);
    if (this.#running?.isLost) this.#due = 0;
    else if (this.#running) return;
    this.#cancelTimer?.();
    if (this.#due === Infinity) {
      Sender.#busy?.delete(this);
      return;
    }
    Sender.#watchExit().add(this);
    const wait = Math.max(this.#due, this.#pausedUntil) - performance.now();
    if (wait <= 0) {
      void this.#run();
      return;
    }
    // Timers can fire early, so this one only looks again.
    this.#cancelTimer = startTimer(this.#plan.bind(this, Infinity), wait, !this.keeps || this.#drains.length > 0);
  }

  async #run(): Promise<void> {
    const heartbeat = (this.#running = new Heartbeat());
    // Calls that are not awaited share a round, and `add` returns first.
    await Promise.resolve();
    this.#due = Infinity;
    const round = ++this.#roundsBegun;
    const isAwaited = this.#drains.length > 0;
    const outcome = await this.round(isAwaited);
    heartbeat.stop();
    if (this.#running !== heartbeat) return;
    const { error, note, due = Infinity } = outcome;
    if (note) this.#keptLog.warn(note);
    const retryAt = Math.max(performance.now() + backoffMs(this.#errorsInARow), this.transport.readyAt());
    this.#pausedUntil = error ? retryAt : 0;
    this.#errorsInARow = error ? this.#errorsInARow + 1 : 0;
    const mayPass = error instanceof RequestError && error.retryable;
    this.#drains = this.#drains.filter((drain) => {
      const goesOn = drain.round > round || (mayPass && this.#pausedUntil <= drain.retryUntil);
      if (!goesOn) drain.resolve(outcome);
      return goesOn;
    });
    this.#running = undefined;
    // The request of this round may be about to end, so a waiting request begins the next round.
    if (IS_WORKER && this.#drains.length > 0) this.#due = 0;
    else this.#plan(this.#drains.length > 0 ? 0 : due);
  }

  static #watchExit(): Set<Sender> {
    if (Sender.#busy) return Sender.#busy;
    const busy = (Sender.#busy = new Set<Sender>());
    onProcess("beforeExit", () => {
      for (const hook of Sender.#exitHooks) hook();
      for (const sender of busy) {
        // One last round. The event comes again after it.
        if (sender.isExiting) continue;
        sender.isExiting = true;
        sender.#pausedUntil = 0;
        sender.#plan(0);
      }
    });
    onProcess("exit", () => {
      for (const hook of Sender.#exitHooks) hook();
      const lost = [...busy].reduce((sum, sender) => sum + sender.atRisk(), 0);
      const remedy = "await close() first, or use a spool";
      if (lost > 0) log("error", `${String(lost)} item(s) not delivered, because the process exits; ${remedy}`);
    });
    return busy;
  }
}

function onProcess(event: "beforeExit" | "exit", listener: () => void): void {
  try {
    globalThis.process?.on?.(event, listener);
  } catch {
    // The edge runtime of Next.js has no exit, and a `process.on` that throws.
  }
}
