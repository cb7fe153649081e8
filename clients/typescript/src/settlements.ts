// The settlements that the service has not acknowledged, and whether they can explain a refusal.
//
// Invariant: the room that a settlement frees is never underestimated, so no call that fits is called over its limit.

import { unixMs } from "./clock.js";
import { INSTANT, type EncodedLimit } from "./limits.js";
import { isReading } from "./readings.js";
import { unitsOf } from "./tally.js";
import type { Item, LimitState, Reading } from "./types.js";

/** Beyond this many, the oldest settlement is forgotten here. Its delivery goes on. */
const TRACKED_MAX = 100_000;
/** How long a settlement stays after the sender has given it up. Posting it later could undo an erasure. */
const GIVEN_UP_AGE_MAX_MS = 10_000;

export interface Settlement {
  /** As it was spent, with the mark of a reservation. */
  readonly estimate: Reading;
  readonly used: Reading;
}

/** A settlement that the sender has given up stays here briefly, because its estimate still counts. */
export class Settlements {
  /** The oldest is first. */
  readonly #byId = new Map<string, Settlement>();
  readonly #byTenant = new Map<string, Set<Settlement>>();
  /** When each was given up. The oldest is first. */
  readonly #givenUp = new Map<Settlement, number>();
  /** By tenant, the lists that collect settlements as they stop being pending. */
  readonly #watchers = new Map<string, Set<Settlement[]>>();

  add(settlement: Settlement): void {
    const { tenant, id } = settlement.used;
    this.#forgetOld();
    this.#byId.set(id, settlement);
    this.#byTenant.set(tenant, (this.#byTenant.get(tenant) ?? new Set<Settlement>()).add(settlement));
    if (this.#byId.size <= TRACKED_MAX) return;
    const [oldest] = this.#byId.values();
    if (oldest) this.remove([oldest]);
  }

  all(): Settlement[] {
    return [...this.#byId.values()];
  }

  pending(tenant: string): Settlement[] {
    this.#forgetOld();
    return [...(this.#byTenant.get(tenant) ?? [])];
  }

  has({ used }: Settlement): boolean {
    return this.#byId.has(used.id);
  }

  /** Takes the items of a post that the service has answered. */
  acknowledge(items: readonly Item[]): void {
    this.remove(this.#among(items));
  }

  giveUp(items: readonly Item[]): void {
    for (const it of this.#among(items)) if (!this.#givenUp.has(it)) this.#givenUp.set(it, performance.now());
  }

  #among(items: readonly Item[]): Settlement[] {
    if (this.#byId.size === 0) return [];
    return items.filter(isReading).flatMap(({ tenant, id, revision }) => {
      const settlement = this.#byId.get(id);
      return settlement?.used.tenant === tenant && settlement.used.revision === revision ? [settlement] : [];
    });
  }

  #forgetOld(): void {
    for (const [oldest, since] of this.#givenUp) {
      if (performance.now() - since < GIVEN_UP_AGE_MAX_MS) return;
      this.remove([oldest]);
    }
  }

  discard(tenant: string): void {
    this.remove(this.pending(tenant));
  }

  remove(settlements: readonly Settlement[]): void {
    for (const settlement of settlements) {
      const { tenant, id } = settlement.used;
      this.#givenUp.delete(settlement);
      if (!this.#byId.delete(id)) continue;
      const others = this.#byTenant.get(tenant);
      others?.delete(settlement);
      if (others?.size === 0) this.#byTenant.delete(tenant);
      for (const removed of this.#watchers.get(tenant) ?? []) {
        if (removed.length < TRACKED_MAX) removed.push(settlement);
      }
    }
  }

  /** Returns the result of `work`, and the tenant's settlements that have stopped being pending meanwhile. */
  async watch<T>(tenant: string, work: () => Promise<T>): Promise<{ result: T; delivered: Settlement[] }> {
    const delivered: Settlement[] = [];
    const watchers = this.#watchers.get(tenant) ?? new Set();
    this.#watchers.set(tenant, watchers.add(delivered));
    try {
      return { result: await work(), delivered };
    } finally {
      watchers.delete(delivered);
      if (watchers.size === 0) this.#watchers.delete(tenant);
    }
  }
}

/** Whether an estimate could fit a limit once these settlements count. */
export function couldFit(estimate: Reading, limit: EncodedLimit, state: LimitState, missed: Settlement[]): boolean {
  if (!state.exceeded) return true;
  const [fromMs, toMs] = [boundMs(limit.from), boundMs(limit.to)];
  let room = unitsOf(state.remaining);
  for (const it of missed) {
    const timeMs = Date.parse(it.used.time);
    if (timeMs < fromMs || timeMs >= toMs) continue;
    const freed = share(limit, it.estimate) - share(limit, it.used);
    // A settlement above its estimate takes no room here, because it may be in the total already.
    if (freed > 0n) room += freed;
  }
  return share(limit, estimate) <= room;
}

/** The most that a reading adds to the total of a limit. */
function share({ meter, measure = "sum", of, where }: EncodedLimit, reading: Reading): bigint {
  const amount = new Map(Object.entries(reading.values)).get(meter);
  const dimensions = new Map(Object.entries(reading.dimensions));
  const names = where.map((it) => it.slice(0, it.indexOf(":")));
  const isSelected = names.every((name) => where.includes(`${name}:${dimensions.get(name) ?? ""}`));
  if (amount === undefined || !isSelected || (of !== undefined && !dimensions.has(of))) return 0n;
  return unitsOf(measure === "sum" ? amount : "1");
}

/** NaN for an open bound. One without an offset counts as open, because only the service resolves it. */
function boundMs(bound: string | undefined): number {
  return bound !== undefined && INSTANT.test(bound) ? unixMs(bound) : NaN;
}
