// The lines that a client logs.
//
// Invariant: a lasting condition is logged once in `REPEAT_MIN_MS`.

const REPEAT_MIN_MS = 60_000;

export function log(level: "error" | "warn", message: string): void {
  console[level](`headcount: ${message}`);
}

/** Warns of one lasting condition. */
export class Throttle {
  #next = -Infinity;

  warn(message: string): void {
    if (performance.now() < this.#next) return;
    this.#next = performance.now() + REPEAT_MIN_MS;
    log("warn", message);
  }
}
