// An index by tenant of the readings that a client has taken, and on which the service has given no verdict yet.
//
// Invariant: a reading is here only after the queue or the spool has taken it, so forgetting one here loses nothing.

import { isReading } from "./readings.js";
import type { Item, Reading } from "./types.js";

export class UndeliveredReadings {
  /** The number of the latest reading. */
  serial = 0;
  /** By tenant, the post of a spend that is on its way. */
  readonly posts = new Map<string, Promise<unknown>>();
  /** The number of each reading by its JSON, because a spool returns other objects. The oldest is first. */
  readonly #byTenant = new Map<string, Map<string, number>>();
  #size = 0;

  /** At `sizeMax` readings, the tenant that has waited longest is forgotten. */
  add(item: Item, sizeMax = Infinity): void {
    if (!isReading(item)) return;
    if (this.#size >= sizeMax) this.discard(this.#byTenant.keys().next().value ?? "");
    const own = this.#byTenant.get(item.tenant) ?? new Map<string, number>();
    const json = JSON.stringify(item);
    if (own.has(json)) return;
    this.#byTenant.set(item.tenant, own.set(json, ++this.serial));
    this.#size++;
  }

  /** Whether a tenant has a reading up to this number. */
  has(tenant: string, serial: number): boolean {
    return (this.#byTenant.get(tenant)?.values().next().value ?? Infinity) <= serial;
  }

  oldest(tenant: string, count: number): Reading[] {
    return Array.from(this.#byTenant.get(tenant)?.keys().take(count) ?? [], (json) => JSON.parse(json) as Reading);
  }

  /** `lines` has the JSON of the items, if the caller has it at hand. */
  remove(items: readonly Item[], lines: readonly string[] = []): void {
    if (this.#size === 0) return;
    for (const [at, item] of items.entries()) {
      if (isReading(item)) this.#delete(item.tenant, lines[at] ?? JSON.stringify(item));
    }
  }

  removeUpTo(serial: number): void {
    for (const [tenant, own] of this.#byTenant) {
      for (const [json, it] of own) if (it <= serial) this.#delete(tenant, json);
    }
  }

  discard(tenant: string): void {
    this.#size -= this.#byTenant.get(tenant)?.size ?? 0;
    this.#byTenant.delete(tenant);
  }

  #delete(tenant: string, json: string): void {
    const own = this.#byTenant.get(tenant);
    if (own?.delete(json)) this.#size--;
    if (own?.size === 0) this.#byTenant.delete(tenant);
  }
}
