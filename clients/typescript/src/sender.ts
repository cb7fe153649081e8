// What `add`, `flush` and `close` do with a client's items. Subclasses hold and post them.
//
// Invariant: an item that was not acknowledged is held, is in a spool, or is thrown or logged with its cause.

import { covers, coversTopic, isMoot, type Concern } from "./concerns.js";
import { TIMER_MAX_MS, type Deadline } from "./deadline.js";
import { DefaultSpool } from "./default-spool.js";
import { mayPassLater } from "./delivery.js";
import { untilKilled } from "./ending.js";
import { DeliveryError, KeptError, RequestError, SpoolError, type Failure } from "./errors.js";
import { Leftovers } from "./leftovers.js";
import { log, Throttle } from "./log.js";
import { KEPT_LISTED_MAX, Rounds, type Outcome } from "./rounds.js";
import type { Transport } from "./transport.js";
import { turnIfOverdue } from "./turns.js";
import type { ClientOptions, Item, Reading } from "./types.js";

/** Settlements cannot wait for space, so this many may stay in memory beyond a full queue or spool. */
export const OVERFLOW_SETTLEMENTS_MAX = 100_000;
/** A loop of `await add()` would otherwise keep the event loop from sending. */
const ADDS_PER_TURN_MAX = 2500;

export abstract class Sender extends Rounds {
  readonly batchSize: number;
  protected readonly maxPending: number;
  protected readonly failures: Failure[] = [];
  protected readonly defaultSpool: DefaultSpool;
  protected readonly leftovers: Leftovers;
  protected isClosed = false;
  readonly #maxAgeMs: number;
  readonly #backUpLog = new Throttle();
  /** The failures that may pass later, until a caller has collected them. */
  #refused: Failure[] = [];
  #flushes = 0;
  #lastReport: DeliveryError | undefined;
  /** What `close` has moved to the default spool. */
  #parked: Outcome | undefined;

  constructor(transport: Transport, options: ClientOptions) {
    super(transport);
    const { batchSize = 5000, maxAgeMs = 100, maxPending = 100_000 } = options;
    if (!([batchSize, maxPending].every((size) => Number.isInteger(size) && size > 0) && maxAgeMs >= 0)) {
      throw new RangeError("batchSize and maxPending must be positive integers, maxAgeMs at least 0");
    }
    this.batchSize = batchSize;
    this.#maxAgeMs = Math.min(maxAgeMs, TIMER_MAX_MS);
    this.maxPending = maxPending;
    this.defaultSpool = new DefaultSpool(transport, options);
    this.leftovers = new Leftovers(transport, this.defaultSpool, batchSize, () => this.inMemory());
  }

  /** Takes an item at once, so that a flush includes calls that were not awaited. Returns what to await. */
  abstract add(item: Item): Promise<unknown> | undefined;
  /** Whether items may be waiting, here or in a spool. */
  abstract mayKeepItems(): boolean;
  /** Returns false if there is no space even for a settlement. */
  protected abstract storeSettlement(item: Item): boolean;
  /** Whether items may be waiting on which a read depends. */
  protected abstract holds(concerns: Concern): boolean;
  /** The undelivered items that are in no spool of the client's own. */
  protected abstract inMemory(): Item[];
  /** Forgets those items, and returns what is left of the last round's outcome without them. */
  protected abstract clearMemory(outcome: Outcome): Outcome;
  protected abstract discardOwn(tenant: string): Promise<void> | undefined;

  /** Begins to deliver what earlier clients have left. */
  inherit(): void {
    this.leftovers.begin();
  }

  /** Takes a settlement without waiting or throwing, even if the client is full. */
  queueSettlement(item: Reading): void {
    if (this.storeSettlement(item)) return;
    try {
      this.defaultSpool.store([item], [], { isDurable: false });
    } catch (cause) {
      const error = new RequestError("not sent, because too many settlements are undelivered", { cause });
      this.giveUp([{ item, error }], this.maxPending);
    }
  }

  /** Tries everything that a change of a tenant must come after, and leaves the failures to a flush. */
  async drainAll(): Promise<void> {
    await this.drain();
    await this.leftovers.attempt();
  }

  /** Forgets the kept items of a tenant that is erased. */
  async discard(tenant: string): Promise<void> {
    this.transport.undelivered.discard(tenant);
    this.#refused = this.#refused.filter(({ item }) => item.tenant !== tenant);
    this.plan(Infinity);
    await this.discardOwn(tenant);
    await this.defaultSpool.discard(tenant);
  }

  async flushForRead(concerns: Concern, deadline: Deadline): Promise<void> {
    if (deadline.isWithin(0)) throw deadline.error();
    const [knownReport, knownParked] = [this.#lastReport, this.#parked];
    let left: Outcome = {};
    // Other tenants' items and inherited ones must not make a read miss its deadline.
    if (this.holds(concerns)) left = await this.drain(deadline);
    else if (!deadline.isSet && !this.isFailing()) left = await this.drain(deadline, 0);
    const isLacking = (failure: Failure) => covers(concerns, failure.item) && !isMoot(failure);
    if (this.failures.some(isLacking)) this.report(isLacking);
    const givenUp = this.#reportedSince(knownReport).filter(isLacking);
    const isKept = left.refused?.some((topic) => coversTopic(concerns, topic)) || (left.error && this.holds(concerns));
    const error = errorOf(givenUp, (this.#parked !== knownParked && this.#parked) || (isKept ? left : {}));
    if (error) throw error;
    if (!deadline.isSet) await this.leftovers.firstAttempt;
  }

  async flush(): Promise<void> {
    const error = (await this.#collect(() => this.#deliver())) ?? this.transport.conflicts.take();
    await this.ending.letGo();
    if (error) throw error;
  }

  async close(): Promise<void> {
    this.isClosed = true;
    const error = await this.#collect(async () => this.#park(await this.#deliver()));
    const conflicts = this.transport.conflicts.take();
    this.defaultSpool.removeEmpty();
    await this.ending.letGo();
    if (error && conflicts) {
      // No later flush could throw them.
      error.cause = conflicts;
      error.message += `. Also, ${conflicts.message}`;
    }
    const thrown = error ?? conflicts;
    if (thrown) throw thrown;
  }

  backUp(isFinal: boolean): void {
    const [items, refused] = [this.inMemory(), this.#refused.map(({ item }) => item)];
    const count = items.length + refused.length;
    if (count === 0) return;
    try {
      const folder = this.defaultSpool.store(items, refused, { isDurable: isFinal });
      if (isFinal) log("warn", keptIn(folder, count));
    } catch (error) {
      const fate = isFinal ? "are lost, because the process ends" : "are only in memory, and the process may be killed";
      log("error", `${String(count)} undelivered item(s) ${fate}: ${(error as Error).message}`);
    }
  }

  protected needsBackUp(): boolean {
    return this.#refused.length > 0;
  }

  /** Copies an item that is in memory to disk, if the process may end without notice. */
  protected protect(item: Item): void {
    if (!this.ending.isExposed) return;
    try {
      this.defaultSpool.store([item], [], { isDurable: false });
    } catch (error) {
      this.#backUpLog.warn(`items wait only in memory, and are lost if the process ends: ${(error as Error).message}`);
    }
  }

  /** Lets the copies of items go that a round has delivered or found invalid. */
  protected dismiss(tried: readonly Item[], kept: readonly Item[], verdicts: readonly Failure[]): void {
    if (!this.ending.isExposed) {
      this.leftovers.lookNowAndThen();
      return;
    }
    const open = new Set(kept.concat(verdicts.filter(mayPassLater).map(({ item }) => item)));
    if (kept.length < tried.length) this.leftovers.dismiss(tried.filter((item) => !open.has(item)));
  }

  /** Makes a round due for this many items. Returns what their caller must await. */
  protected schedule(waiting: number): Promise<unknown> | undefined {
    this.isExiting = false;
    if (waiting === Math.min(this.batchSize, this.maxPending)) this.plan(0);
    else if (waiting === 1) this.plan(this.ending.isUrgent ? 0 : performance.now() + this.#maxAgeMs);
    // A busy server would otherwise serve until it is killed, and leave its last items in a spool that may die with it.
    if (this.isWorkingInGrace && this.ending.isClosing) return untilKilled();
    return waiting % ADDS_PER_TURN_MAX === 0 ? new Promise((resolve) => setTimeout(resolve)) : turnIfOverdue();
  }

  /** Hands items to the next flush. */
  protected giveUp(failures: readonly Failure[], listedMax = Infinity): void {
    const isListed = this.failures.length < listedMax;
    for (const failure of isListed ? failures : []) {
      this.failures.push(failure);
      if (mayPassLater(failure)) this.#refused.push(failure);
    }
    // There may never be another flush to throw them.
    if (failures.length > 0 && (this.#flushes === 0 || !isListed)) log("error", new DeliveryError(failures).message);
  }

  /** Hands failures to a caller. */
  protected report(isTaken: (failure: Failure) => boolean = () => true): DeliveryError {
    const all = this.failures.splice(0);
    for (const failure of all) if (!isTaken(failure)) this.failures.push(failure);
    this.#refused = this.#refused.filter((failure) => !isTaken(failure));
    this.plan(Infinity);
    return (this.#lastReport = new DeliveryError(all.filter(isTaken)));
  }

  async #deliver(): Promise<Outcome> {
    const outcome = await this.drain();
    if (!outcome.error) await this.leftovers.attempt();
    return outcome;
  }

  /** Returns what a flush must throw after `deliver`. */
  async #collect(deliver: () => Promise<Outcome>): Promise<DeliveryError | undefined> {
    const [knownReport, knownParked] = [this.#lastReport, this.#parked];
    this.#flushes++;
    const outcome = await deliver();
    this.#flushes--;
    if (this.failures.length > 0) this.report();
    // Also if a concurrent call has closed the client: the items may be this caller's.
    return errorOf(this.#reportedSince(knownReport), (this.#parked !== knownParked && this.#parked) || outcome);
  }

  /** A concurrent call may have collected this caller's failures. */
  #reportedSince(known: DeliveryError | undefined): readonly Failure[] {
    return this.#lastReport === known ? [] : (this.#lastReport?.failures ?? []);
  }

  /** Moves what is in memory to the default spool, or else hands it to the caller of `close`. */
  #park(outcome: Outcome): Outcome {
    this.leftovers.stop();
    const error = outcome.error instanceof RequestError ? outcome.error : new RequestError("the client is closed");
    const unsent = this.inMemory().map((item) => ({ item, error }));
    const refused = this.#refused;
    const [first] = [...unsent, ...refused];
    if (!first) return outcome;
    const rest = this.clearMemory(outcome);
    const itemsOf = (failures: Failure[]) => failures.map(({ item }) => item);
    const count = unsent.length + refused.length;
    try {
      const folder = this.defaultSpool.store(itemsOf(unsent), itemsOf(refused), { isDurable: true });
      const spooled = new Set(refused);
      for (const failure of this.failures.splice(0)) if (!spooled.has(failure)) this.failures.push(failure);
      const note = [`${keptIn(folder, count)}: ${first.error.message}`, ...(rest.note ? [rest.note] : [])].join(". ");
      const kept = [...unsent, ...refused, ...(rest.kept ?? [])].slice(0, KEPT_LISTED_MAX);
      this.#parked = { error: first.error, kept, note };
    } catch (cause) {
      const why = cause instanceof SpoolError ? cause.message : String(cause);
      log("error", `${String(count)} undelivered item(s) are lost unless they are added again: ${why}`);
      this.giveUp(unsent);
      this.#parked = rest;
    }
    this.#refused = [];
    this.cancel();
    return this.#parked;
  }
}

function keptIn(folder: string, count: number): string {
  return `${String(count)} item(s) not delivered, but kept in ${folder} for the next client of this service`;
}

function errorOf(givenUp: readonly Failure[], { kept = [], note }: Outcome): DeliveryError | undefined {
  const error = givenUp.length > 0 ? new DeliveryError([...givenUp]) : undefined;
  return note ? new KeptError([...givenUp, ...kept], error ? `${note}. Given up: ${error.message}` : note) : error;
}
