// The time that a read or a spend has left.
//
// Invariant: a deadline ends only its caller's waiting. It never makes the client give up an item.

import { DeadlineError } from "./errors.js";

/** A longer timer would fire at once. */
export const TIMER_MAX_MS = 2 ** 31 - 1;

export class Deadline {
  readonly ms: number;
  readonly #end: number;

  constructor(ms = Infinity) {
    if (typeof ms !== "number" || Number.isNaN(ms)) throw new RangeError("deadlineMs must be a number");
    this.ms = ms;
    this.#end = ms > TIMER_MAX_MS ? Infinity : performance.now() + ms;
  }

  get isSet(): boolean {
    return this.#end < Infinity;
  }

  isWithin(ms: number): boolean {
    return performance.now() + ms >= this.#end;
  }

  /** Settles as the work does, unless time is up before. Then it calls `abandon`, and rejects. */
  async bound<T>(work: Promise<T>, abandon?: () => void): Promise<T> {
    if (!this.isSet) return work;
    let timer: ReturnType<typeof setTimeout> | undefined;
    const expiry = new Promise<never>((_, reject) => {
      timer = setTimeout(
        () => {
          reject(this.error());
          abandon?.();
        },
        Math.max(0, this.#end - performance.now()),
      );
    });
    try {
      return await Promise.race([work, expiry]);
    } finally {
      clearTimeout(timer);
    }
  }

  error(cause?: Error): DeadlineError {
    const why = cause ? `: ${cause.message}` : "";
    return new DeadlineError(`no answer within the deadline of ${String(this.ms)} ms${why}`, { cause });
  }
}
