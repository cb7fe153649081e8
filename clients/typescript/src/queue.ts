// The items of a client without a spool, which wait in memory.
//
// Invariant: their number is bounded, and once `add` has succeeded, only a verdict on an item or `close` removes it.

import { covers, type Concern } from "./concerns.js";
import { Deadline } from "./deadline.js";
import { deliver, Sieve } from "./delivery.js";
import { DeliveryError, RequestError, type Failure } from "./errors.js";
import { KEPT_LISTED_MAX, type Outcome } from "./rounds.js";
import { OVERFLOW_SETTLEMENTS_MAX, Sender } from "./sender.js";
import type { Transport } from "./transport.js";
import type { ClientOptions, Item } from "./types.js";

/** Bounds memory when callers do not await `add`. */
const WAITING_ADDS_MAX = 100_000;
/** Even with a shorter `retryForMs`, a service that works gets this long to make space. */
const SPACE_WAIT_MIN_MS = 1000;

export class Queue extends Sender {
  readonly #block: boolean;
  #items: Item[] = [];
  #inFlight: Item[] = [];
  /** The items beyond `maxPending`, whose `add` waits. The oldest is first. */
  readonly #waiting = new Set<Item>();
  /** Items that are still in one of the arrays, but have been erased or returned by `add`. */
  readonly #withdrawn = new Set<Item>();
  #lastError: RequestError | undefined;

  constructor(transport: Transport, options: ClientOptions) {
    super(transport, options);
    this.#block = options.block ?? true;
  }

  add(item: Item): Promise<unknown> | undefined {
    if (this.failures.length >= this.maxPending) {
      this.failures.push({ item, error: new RequestError("not sent, after too many failures") });
      throw this.report();
    }
    const pending = this.#size();
    if (pending >= this.maxPending + (this.#block ? WAITING_ADDS_MAX : 0)) {
      throw this.#full(item, this.#block ? "await add()" : "add it later, or raise maxPending");
    }
    const turn = this.#push(item);
    return pending >= this.maxPending ? this.#waitForSpace(item) : turn;
  }

  mayKeepItems(): boolean {
    return this.#size() > 0 || this.leftovers.exist();
  }

  /** Retries for `retryForMs`, as a flush does. */
  override lastChance(): void {
    if (!this.isExiting) void this.drain();
    super.lastChance();
  }

  protected discardOwn(tenant: string): undefined {
    for (const item of this.inMemory()) if (item.tenant === tenant) this.#withdraw(item);
  }

  protected storeSettlement(item: Item): boolean {
    if (this.#size() >= this.maxPending + OVERFLOW_SETTLEMENTS_MAX) return false;
    void this.#push(item);
    return true;
  }

  protected needsRound(): boolean {
    return this.#size() > 0;
  }

  protected holds(concerns: Concern): boolean {
    return this.inMemory().some((item) => covers(concerns, item));
  }

  protected inMemory(): Item[] {
    return this.#withoutWithdrawn(this.#inFlight.concat(this.#items));
  }

  protected clearMemory(): Outcome {
    this.#items = [];
    this.#inFlight = [];
    this.#waiting.clear();
    this.#withdrawn.clear();
    return {};
  }

  protected async round(): Promise<Outcome> {
    // Items are still in flight if this round replaces a lost one.
    const items = this.inMemory();
    this.#items = [];
    this.#inFlight = items;
    this.#withdrawn.clear();
    const sieve = new Sieve(this.transport);
    const result = await deliver(this.transport, items, this.batchSize, { once: true, sieve });
    if (this.#inFlight !== items) return {};
    // The refusal of a whole batch says nothing about one item.
    const isOpen = ({ item }: Failure) => sieve.unsifted.has(item);
    const open = result.refused.filter(isOpen);
    const verdicts = result.refused.filter((failure) => !isOpen(failure));
    const kept = this.#withoutWithdrawn(open.map(({ item }) => item).concat(result.unsent));
    this.#items = kept.concat(this.#withoutWithdrawn(this.#items));
    this.#inFlight = [];
    this.#withdrawn.clear();
    this.#admit();
    this.giveUp(verdicts);
    this.dismiss(items, kept, verdicts);
    const error = (this.#lastError = kept.length > 0 ? (result.error ?? open[0]?.error) : undefined);
    if (!error) return {};
    const note = `${String(kept.length)} item(s) not delivered yet, but kept in memory and retried: ${error.message}`;
    return { error, kept: kept.slice(0, KEPT_LISTED_MAX).map((item) => ({ item, error })), note, due: 0 };
  }

  #size(): number {
    return this.#items.length + this.#inFlight.length - this.#withdrawn.size;
  }

  #push(item: Item): Promise<unknown> | undefined {
    this.protect(item);
    this.transport.undelivered.add(item);
    return this.schedule(this.#items.push(item));
  }

  async #waitForSpace(item: Item): Promise<void> {
    this.#waiting.add(item);
    const deadline = new Deadline(Math.max(this.transport.retryForMs, SPACE_WAIT_MIN_MS));
    await this.drain(deadline).catch(() => undefined);
    if (!this.#waiting.has(item)) return;
    this.#withdraw(item);
    this.transport.undelivered.remove([item]);
    throw this.#full(item, this.#lastError?.message ?? "the service does not respond");
  }

  /** Ends the wait of the items that have left the queue, or now fit into it. */
  #admit(): void {
    if (this.#waiting.size === 0) return;
    const beyond = new Set(this.#items.slice(this.maxPending));
    for (const item of this.#waiting) if (!beyond.has(item)) this.#waiting.delete(item);
  }

  #withdraw(item: Item): void {
    this.#waiting.delete(item);
    this.#withdrawn.add(item);
  }

  #withoutWithdrawn(items: Item[]): Item[] {
    return this.#withdrawn.size === 0 ? items : items.filter((item) => !this.#withdrawn.has(item));
  }

  #full(item: Item, detail: string): DeliveryError {
    return new DeliveryError([{ item, error: new RequestError(`not added, because the queue is full; ${detail}`) }]);
  }
}
