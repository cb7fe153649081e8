// Runs the rounds of a delivery when they are due, and settles the calls that wait for them.
//
// Invariant: one round runs at a time, and waiting for a retry keeps the process alive only if a call waits too.
// In a Cloudflare Worker, a round that has ended with its request is replaced.

import type { Topic } from "./concerns.js";
import { Deadline } from "./deadline.js";
import { ending, type Work } from "./ending.js";
import { RequestError, type Failure, type HeadcountError } from "./errors.js";
import { Throttle } from "./log.js";
import { backoffMs, type Transport } from "./transport.js";
import { Heartbeat, IS_WORKER, relay, startTimer } from "./workers.js";

/** The most kept items that an error lists. */
export const KEPT_LISTED_MAX = 1000;
/** A wait for a batch keeps the process alive up to this length. AWS Lambda freezes one whose event loop is empty. */
const ALIVE_WAIT_MAX_MS = 1000;
/** The pause after an error once a fatal signal has come. */
const DYING_PAUSE_MAX_MS = 200;

/** What a round has left. */
export interface Outcome {
  /** What ended the round early. */
  readonly error?: HeadcountError;
  /** Some of the items that are kept, and a sentence on where and why. */
  readonly kept?: readonly Failure[];
  readonly note?: string;
  /** The topics whose answers lack items that were refused and are kept. */
  readonly refused?: readonly Topic[];
  /** When the next round is due, if nothing is added. */
  readonly due?: number;
}

interface Drain {
  /** The first round that has all of its items. */
  readonly round: number;
  readonly retryUntil: number;
  readonly resolve: (outcome: Outcome) => void;
}

export abstract class Rounds implements Work {
  protected readonly ending = ending();
  /** Whether the event loop has run empty since the last `add`. */
  protected isExiting = false;
  /** Whether the last round ran during the grace of a fatal signal, and had no error. */
  protected isWorkingInGrace = false;
  readonly #keptLog = new Throttle();
  /** The next round begins when it is due, but not before the pause after an error is over. */
  #due = Infinity;
  #pausedUntil = 0;
  #errorsInARow = 0;
  /** Whether the last round met an error that a retry is unlikely to help. */
  #isStuck = false;
  #cancelTimer: (() => void) | undefined;
  #running: Heartbeat | undefined;
  #roundsBegun = 0;
  readonly #drains = new Set<Drain>();

  constructor(protected readonly transport: Transport) {}

  /** Whether a flush needs more than the round that is running. */
  protected abstract needsRound(): boolean;
  /** Takes the items before its first `await`. It never rejects. */
  protected abstract round(isAwaited: boolean): Promise<Outcome>;
  /** Whether the end of the process would lose something although no round is due. */
  protected abstract needsBackUp(): boolean;

  /** Waits until everything added so far has been tried, and leaves the failures to a flush. */
  drain(deadline = new Deadline(), retryForMs = this.transport.retryForMs): Promise<Outcome> {
    const needsRound = this.needsRound();
    if (!needsRound && !this.#running) return Promise.resolve({});
    let drain: Drain;
    const drained = new Promise<Outcome>((resolve) => {
      const retryUntil = performance.now() + retryForMs;
      const poll = this.plan.bind(this, Infinity);
      drain = { round: this.#roundsBegun + Number(needsRound), retryUntil, resolve: relay(resolve, poll) };
      this.#drains.add(drain);
      if (needsRound) this.plan(0);
    });
    // Callers that have left must neither pile up during an outage, nor keep the process alive.
    return deadline.bound(drained, () => {
      this.#drains.delete(drain);
      drain.resolve({});
      this.plan(Infinity);
    });
  }

  /** One last round. The event loop runs empty again after it. */
  lastChance(): void {
    if (this.isExiting) return;
    this.isExiting = true;
    this.hurry();
  }

  hurry(): void {
    this.#pausedUntil = 0;
    this.#isStuck = false;
    this.plan(0);
  }

  isDelivering(): boolean {
    return this.#running !== undefined || (this.#due <= performance.now() && !this.#isStuck);
  }

  protected isFailing(): boolean {
    return this.#errorsInARow > 0;
  }

  /** Drops the next round, unless a call waits for it. */
  protected cancel(): void {
    if (this.#drains.size === 0) this.#due = Infinity;
    this.plan(Infinity);
  }

  /** Makes a round due at this time, unless one is due earlier. */
  protected plan(due: number): void {
    this.#due = Math.min(this.#due, due);
    if (this.#running?.isLost) this.#due = 0;
    else if (this.#running) return;
    this.#cancelTimer?.();
    if (this.#due < Infinity || this.needsBackUp()) this.ending.hold(this);
    else this.ending.release(this);
    if (this.#due === Infinity) return;
    const wait = Math.max(this.#due, this.#pausedUntil) - performance.now();
    if (wait <= 0) {
      void this.#run();
      return;
    }
    const keepsAlive = this.#drains.size > 0 || (this.#errorsInARow === 0 && wait <= ALIVE_WAIT_MAX_MS);
    // Timers can fire early, so this one only looks again.
    this.#cancelTimer = startTimer(this.plan.bind(this, Infinity), wait, keepsAlive);
  }

  async #run(): Promise<void> {
    const heartbeat = (this.#running = new Heartbeat());
    // Calls that are not awaited share a round, and `add` returns first.
    await Promise.resolve();
    this.#due = Infinity;
    const round = ++this.#roundsBegun;
    const outcome = await this.round(this.#drains.size > 0 || this.ending.isDying);
    heartbeat.stop();
    if (this.#running !== heartbeat) return;
    const { error, note, due = Infinity } = outcome;
    if (note) this.#keptLog.warn(note);
    const pauseMs = Math.min(backoffMs(this.#errorsInARow), this.ending.isDying ? DYING_PAUSE_MAX_MS : Infinity);
    this.#pausedUntil = error ? Math.max(performance.now() + pauseMs, this.transport.readyAt()) : 0;
    this.#errorsInARow = error ? this.#errorsInARow + 1 : 0;
    const mayPass = error instanceof RequestError && error.retryable;
    this.isWorkingInGrace = this.ending.isDying && !error;
    this.#isStuck = error !== undefined && !mayPass;
    for (const drain of this.#drains) {
      if (drain.round > round || (mayPass && this.#pausedUntil <= drain.retryUntil)) continue;
      this.#drains.delete(drain);
      drain.resolve(outcome);
    }
    this.#running = undefined;
    // The request of this round may be about to end, so a waiting request begins the next round.
    if (IS_WORKER && this.#drains.size > 0) this.#due = 0;
    else this.plan(this.#drains.size > 0 ? 0 : due);
  }
}
