// The readings that the service has accepted, but that lost to another version of their id.
//
// Invariant: a correction is reported as lost only by its first post. A repeat may have won before it was replaced.

import { ConflictError, type Conflict } from "./errors.js";
import { Throttle } from "./log.js";
import { isReading } from "./readings.js";
import type { Item, Reading } from "./types.js";

/** The most conflicts that an error lists. It counts the others. */
const LISTED_MAX = 1000;
/** Beyond this many, the oldest correction counts as possibly delivered. A queue has no more by default. */
const UNSENT_MAX = 200_000;
const CODES: readonly string[] = ["conflicting", "outranked", "voided"] satisfies Conflict["code"][];

/** An entry of a response. */
export interface Listed {
  index: number;
  code: string;
}

export class Conflicts {
  /** The JSON of this client's corrections that cannot have reached the service. A spool returns other objects. */
  readonly #unsent = new Set<string>();
  /** By the reading's JSON, because a spend and the sender may both post it. */
  readonly #listed = new Map<string, Conflict>();
  #count = 0;
  readonly #log = new Throttle();

  /** Takes a reading that is being added. */
  expect(reading: Reading): void {
    if (reading.revision === "0") return;
    this.#unsent.add(JSON.stringify(reading));
    if (this.#unsent.size <= UNSENT_MAX) return;
    const [oldest = ""] = this.#unsent;
    this.#unsent.delete(oldest);
  }

  /** Takes the items of a post that may have taken effect. */
  markSent(batch: readonly Item[]): void {
    if (this.#unsent.size === 0) return;
    for (const item of batch) if (isReading(item) && item.revision !== "0") this.#unsent.delete(JSON.stringify(item));
  }

  /** Takes the response to a post. The conflicts of inherited items are only logged. */
  record(batch: readonly Item[], listed: readonly Listed[], isInherited: boolean): void {
    const conflicts = listed.flatMap(({ index, code }) => {
      const reading = batch[index];
      if (!reading || !isReading(reading) || !CODES.includes(code)) return [];
      const json = JSON.stringify(reading);
      const isNews = !this.#listed.has(json) && (code === "conflicting" || this.#unsent.has(json));
      return isNews ? [{ reading, code } as Conflict] : [];
    });
    this.markSent(batch);
    if (conflicts.length === 0) return;
    this.#log.warn(new ConflictError(conflicts).message);
    if (isInherited) return;
    this.#count += conflicts.length;
    const room = LISTED_MAX - this.#listed.size;
    for (const it of conflicts.slice(0, room)) this.#listed.set(JSON.stringify(it.reading), it);
  }

  /** Returns the conflicts since the last call, if there are any. */
  take(): ConflictError | undefined {
    if (this.#count === 0) return undefined;
    const error = new ConflictError([...this.#listed.values()], this.#count);
    this.#listed.clear();
    this.#count = 0;
    return error;
  }
}
