// Gets the work of all clients delivered or into a spool when the process ends. All copies of the package share it.
//
// Invariant: the process ends as it would without a client, at most `GRACE_MS` later if a signal kills it.

// Without `node:`, so that `browser` in package.json can take them out of bundles for other runtimes.
import timers from "timers";
import threads from "worker_threads";

import { POSIX_PROCESS, PROCESS } from "./runtime.js";
import { Signal, STOP_SIGNALS } from "./signals.js";

/** How long a fatal signal is put off. Docker kills after 10 s. */
const GRACE_MS = 5000;
/** The last part of the grace, in which reservations are settled and new work is held back. */
const CLOSING_MS = 2500;
const GRACE_POLL_MS = 10;
/** How long no item waits for its batch after a signal that the process survives. Kubernetes kills after 30 s. */
const URGENT_MS = 30_000;
/** How long listeners outlast the work. Node.js drops a signal that arrives just as its last listener is removed. */
const LINGER_MS = 1000;
/** Other copies of the package call the shared object, so change the number with `Ending` or `Work`. */
const SHARED = Symbol.for("headcount.ending.1");

/** Something that the end of the process would lose. No method throws. */
export interface Work {
  /** The event loop has run empty. */
  lastChance?(): void;
  /** Begins a delivery at once. */
  hurry?(): void;
  /** Whether waiting may get more delivered. */
  isDelivering?(): boolean;
  /** Turns open reservations into items. */
  settle?(): void;
  /** Copies what is only in memory to the default spool. */
  backUp?(isFinal: boolean): void;
}

export class Ending {
  /** Whether the process may end without a call to `backUp`, so that each item must go to disk at once. */
  isExposed = false;
  /** Set during the grace. */
  #fatal: { readonly at: number; readonly kill: () => void } | undefined;
  #urgentUntil = 0;
  readonly #work = new Set<Work>();
  readonly #signals: Signal[] = [];
  /** Whether the signals have listeners that change how the process ends. */
  #isListening = false;
  #lingering: NodeTimer | undefined;
  /** Taken early, so that a test's fake timers do not replace them. */
  readonly #timers = { ...timers };

  constructor(process: NodeProcess | undefined) {
    if (!process) return;
    // A worker thread gets no signals. A listener that is added during the event `exit` is not called.
    this.isExposed = !threads.isMainThread || process._exiting === true;
    const names = this.isExposed || !POSIX_PROCESS ? [] : (Object.keys(STOP_SIGNALS) as (keyof typeof STOP_SIGNALS)[]);
    const events = { fatal: this.#beginGrace.bind(this), survived: this.#expose.bind(this) };
    try {
      process.on("beforeExit", this.#beforeExit.bind(this));
      process.prependListener("exit", this.#end.bind(this));
      this.#signals = names.map((name) => new Signal(process, name, events));
    } catch {
      // A sandbox may forbid listeners.
      this.isExposed = true;
    }
  }

  /** Whether a signal has killed the process, except for the grace. */
  get isDying(): boolean {
    return this.#fatal !== undefined;
  }

  /** Whether the grace is nearly over. */
  get isClosing(): boolean {
    return this.#fatal !== undefined && this.#graceLeftMs() <= CLOSING_MS;
  }

  /** Whether items should leave without waiting for a batch. */
  get isUrgent(): boolean {
    return this.isDying || performance.now() < this.#urgentUntil;
  }

  hold(work: Work): void {
    // Without a process nothing calls it, and a lost request of a Cloudflare Worker would never release it.
    if (!PROCESS) return;
    this.#work.add(work);
    if (this.#isListening || this.#signals.length === 0) return;
    this.#isListening = true;
    for (const signal of this.#signals) signal.isNeeded = true;
  }

  release(work: Work): void {
    if (!this.#work.delete(work)) return;
    if (this.isDying) queueMicrotask(this.#endIfDone.bind(this));
    if (!this.#isIdle()) return;
    this.#lingering ??= this.#timers.setTimeout(() => void this.letGo(), LINGER_MS).unref();
    this.#lingering.refresh();
  }

  /** Removes the listeners of signals if there is no work. */
  async letGo(): Promise<void> {
    // The second turn of the event loop is short, and passes on a signal that has already arrived.
    for (let turns = 0; turns < 2 && this.#isIdle(); turns++) {
      await new Promise<void>((resolve) => {
        this.#timers.setImmediate(resolve);
      });
    }
    if (!this.#isIdle()) return;
    this.#isListening = false;
    for (const signal of this.#signals) signal.isNeeded = false;
  }

  #isIdle(): boolean {
    return this.#isListening && this.#work.size === 0 && !this.isDying;
  }

  #beforeExit(): void {
    for (const work of this.#work) work.settle?.();
    for (const work of this.#work) work.lastChance?.();
    void this.letGo();
  }

  #expose(): void {
    this.isExposed = true;
    this.#urgentUntil = performance.now() + URGENT_MS;
    for (const work of this.#work) work.backUp?.(false);
    for (const work of this.#work) work.hurry?.();
  }

  #beginGrace(kill: () => void): void {
    if (this.#fatal) return;
    this.#fatal = { at: performance.now(), kill };
    this.#timers.setInterval(this.#endIfDone.bind(this), GRACE_POLL_MS);
    for (const work of this.#work) work.hurry?.();
    this.#endIfDone();
  }

  #graceLeftMs(): number {
    return (this.#fatal?.at ?? Infinity) + GRACE_MS - GRACE_POLL_MS - performance.now();
  }

  #endIfDone(): void {
    const isDone = () => ![...this.#work].some((work) => work.isDelivering?.());
    if (this.isClosing || isDone()) for (const work of this.#work) work.settle?.();
    if (this.#graceLeftMs() <= 0 || isDone()) this.#end();
  }

  /** Also if the program exits during the grace: without the client, it would not have got that far. */
  #end(): void {
    for (const work of this.#work) work.settle?.();
    this.isExposed = true;
    for (const work of this.#work) work.backUp?.(true);
    this.#fatal?.kill();
  }
}

/** Holds a caller until the process is killed. An error could crash the program before its items are delivered. */
export function untilKilled(): Promise<never> {
  return new Promise(() => undefined);
}

let shared: Ending | undefined;

export function ending(): Ending {
  return (shared ??= ((PROCESS ?? {}) as Record<symbol, Ending | undefined>)[SHARED] ??= new Ending(PROCESS));
}
