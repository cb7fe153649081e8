// Lets the event loop turn during a loop of `await add()`, which otherwise runs only microtasks.
//
// Invariant: a client's listener for a signal delays Ctrl-C by at most `BUSY_MAX_MS` and two steps of such a loop.

// Without `node:`, so that `browser` in package.json can take it out of bundles for other runtimes.
import timers from "timers";

import { POSIX_PROCESS } from "./runtime.js";

const BUSY_MAX_MS = 50;

/** Taken at the import, so that a test's fake timers cannot stall `add`. */
const afterTurn = POSIX_PROCESS && timers.setImmediate.bind(timers);
/** The time of the first `add` since the event loop last turned. */
let busySince: number | undefined;

/** Returns what `add` must await, if the event loop is overdue. */
export function turnIfOverdue(): Promise<void> | undefined {
  if (!afterTurn) return undefined;
  const now = performance.now();
  if (busySince === undefined) {
    busySince = now;
    afterTurn(() => (busySince = undefined));
  }
  return now - busySince < BUSY_MAX_MS ? undefined : new Promise(afterTurn);
}
