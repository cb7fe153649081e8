import { deliver } from "./delivery.js";
import { DeliveryError, RequestError, type Failure } from "./errors.js";
import { TIMER_MAX_MS, type Transport } from "./transport.js";
import type { ClientOptions, Item } from "./types.js";

/** Bounds memory when callers do not await `add`. */
const WAITING_ADDS_MAX = 100_000;
/** A loop of `await add()` would otherwise keep the event loop from sending until the queue is full. */
const ADDS_PER_TURN_MAX = 2500;

/** The items that wait. While there are any, a timer or a request keeps the process alive. */
export class Queue {
  readonly #transport: Transport;
  readonly batchSize: number;
  readonly #maxAgeMs: number;
  readonly #maxPending: number;
  #items: Item[] = [];
  #pending = 0;
  #timer: ReturnType<typeof setTimeout> | undefined;
  /** The last of a chain of deliveries, each of which takes all items that wait when it begins. */
  #delivery = Promise.resolve();
  #isScheduled = false;
  #flushes = 0;
  #failures: Failure[] = [];
  #lastReport: DeliveryError | undefined;

  constructor(transport: Transport, { batchSize = 5000, maxAgeMs = 100, maxPending = 100_000 }: ClientOptions) {
    if (!([batchSize, maxPending].every((size) => Number.isInteger(size) && size > 0) && maxAgeMs >= 0)) {
      throw new RangeError("batchSize and maxPending must be positive integers, maxAgeMs at least 0");
    }
    this.#transport = transport;
    this.batchSize = batchSize;
    this.#maxAgeMs = Math.min(maxAgeMs, TIMER_MAX_MS);
    this.#maxPending = maxPending;
  }

  /** Queues at once, so that a flush includes calls that were not awaited. Returns what the caller must await. */
  add(item: Item): Promise<void> | undefined {
    if (this.#failures.length >= this.#maxPending) {
      this.#failures.push({ item, error: new RequestError("not sent, after too many failures") });
      throw this.#report();
    }
    if (this.#pending >= this.#maxPending + WAITING_ADDS_MAX) {
      throw new DeliveryError([{ item, error: new RequestError("not sent, because the queue is full; await add()") }]);
    }
    this.#items.push(item);
    if (++this.#pending > this.#maxPending) return this.#send();
    if (this.#items.length >= Math.min(this.batchSize, this.#maxPending)) void this.#send();
    else if (this.#items.length === 1) this.#timer = setTimeout(() => void this.#send(), this.#maxAgeMs);
    return this.#pending % ADDS_PER_TURN_MAX === 0 ? new Promise((resolve) => setTimeout(resolve)) : undefined;
  }

  /** Waits until everything added so far has settled, and leaves the failures to a flush. */
  drain(): Promise<void> {
    return this.#send();
  }

  async flush(): Promise<void> {
    const known = this.#lastReport;
    this.#flushes++;
    await this.#send();
    this.#flushes--;
    if (this.#failures.length > 0) throw this.#report();
    // A concurrent call may have collected this caller's failures.
    if (this.#lastReport && this.#lastReport !== known) throw this.#lastReport;
  }

  #report(): DeliveryError {
    return (this.#lastReport = new DeliveryError(this.#failures.splice(0)));
  }

  #send(): Promise<void> {
    if (!this.#isScheduled && this.#items.length > 0) {
      clearTimeout(this.#timer);
      this.#isScheduled = true;
      this.#delivery = this.#delivery.then(() => this.#deliver());
    }
    return this.#delivery;
  }

  async #deliver(): Promise<void> {
    const items = this.#items;
    this.#items = [];
    this.#isScheduled = false;
    const failures = await deliver(this.#transport, items, this.batchSize);
    this.#pending -= items.length;
    for (const failure of failures) this.#failures.push(failure);
    // There may never be another flush to throw them.
    if (failures.length > 0 && this.#flushes === 0) console.error(`headcount: ${new DeliveryError(failures).message}`);
  }
}
