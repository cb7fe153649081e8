// Notices a failed reading that is added again as an event, which would lose its amounts.
//
// Invariant: an event is refused only if the program has taken its time from the failure of a reading with its id.

import type { Item, Reading } from "./types.js";

/** Beyond this many, the readings that were noted so far are forgotten. */
const TAKEN_MAX = 200_000;

/** For all clients, because a program may add failures to a new one. */
const taken = new Set<string>();

/** The `item` of a reading's failure. `add` gets only its strings, so reading its time is the last trace of it. */
export function traced(reading: Reading): Reading {
  return {
    ...reading,
    get time() {
      if (taken.size >= TAKEN_MAX) taken.clear();
      taken.add(keyOf(reading));
      return reading.time;
    },
  };
}

export function checkIsNoReading(event: Item): void {
  if (taken.size === 0 || !taken.has(keyOf(event))) return;
  throw new TypeError("this is a failed reading, whose values add() would lose; pass failure.reading to addReading()");
}

/** Takes a reading that is added as what it is. */
export function forget(reading: Reading): void {
  if (taken.size > 0) taken.delete(keyOf(reading));
}

function keyOf({ tenant, id, time }: Item): string {
  return JSON.stringify([tenant, id, time]);
}
