// The rounds of a client with a spool of its own.
//
// Invariant: an item is in the spool when `add` returns. Only a settlement that does not fit is in memory alone.

import { coversTopic, topicOf, type Concern, type Topic } from "./concerns.js";
import { deliver, Sieve } from "./delivery.js";
import { Throttle } from "./log.js";
import { Pass, REFUSED_RETRY_MS } from "./pass.js";
import type { Outcome } from "./rounds.js";
import { OVERFLOW_SETTLEMENTS_MAX, Sender } from "./sender.js";
import { BYTES_MAX_DEFAULT, CLAIM_MS, Spool } from "./spool.js";
import type { Transport } from "./transport.js";
import type { ClientOptions, Item } from "./types.js";

/** The most readings of the spool of which spends know. This bounds memory in an outage. */
const INDEXED_READINGS_MAX = 100_000;
/** With more topics in the spool, every read waits for it. */
const TOPICS_MAX = 100_000;

export class SpoolSender extends Sender {
  readonly #spool: Spool;
  /** Settlements that the spool could not take. */
  readonly #overflow = new Set<Item>();
  readonly #overflowLog = new Throttle();
  /** The topics that may be in the spool, each with the latest round that may lack its items. Undefined is any. */
  readonly #topics = new Map<Topic | undefined, number>();
  #round = 0;
  #added = 0;
  #refusedDue = 0;
  #isRecovering = false;

  constructor(transport: Transport, folder: string, options: ClientOptions) {
    super(transport, options);
    const urls = transport.coordinators.map(({ url }) => url);
    this.#spool = new Spool(folder, urls, options.spoolMaxBytes ?? BYTES_MAX_DEFAULT);
    try {
      this.#isRecovering = this.#spool.hasRecords();
    } catch {
      // The next `add` or flush reports a folder that cannot be read.
    }
    if (!this.#isRecovering) return;
    this.#topics.set(undefined, 0);
    this.plan(0);
  }

  add(item: Item): Promise<unknown> | undefined {
    this.#spool.add(item);
    return this.#noteAdded(item);
  }

  mayKeepItems(): boolean {
    return true;
  }

  protected discardOwn(tenant: string): Promise<void> {
    for (const item of this.#overflow) if (item.tenant === tenant) this.#overflow.delete(item);
    return this.#spool.discard(tenant);
  }

  protected storeSettlement(item: Item): boolean {
    try {
      this.#spool.add(item);
    } catch (error) {
      if (this.#overflow.size >= OVERFLOW_SETTLEMENTS_MAX) return false;
      this.#overflowLog.warn(`settlements wait in memory: ${String(error)}`);
      this.#overflow.add(item);
      this.protect(item);
    }
    void this.#noteAdded(item);
    return true;
  }

  protected needsRound(): boolean {
    return true;
  }

  protected override needsBackUp(): boolean {
    return this.#overflow.size > 0 || super.needsBackUp();
  }

  protected holds(concerns: Concern): boolean {
    return [...this.#topics.keys()].some((topic) => topic === undefined || coversTopic(concerns, topic));
  }

  protected inMemory(): Item[] {
    return [...this.#overflow];
  }

  protected clearMemory(outcome: Outcome): Outcome {
    this.#overflow.clear();
    return outcome;
  }

  protected async round(isAwaited: boolean): Promise<Outcome> {
    this.#added = 0;
    this.#round++;
    const pass = new Pass(this.#spool, {
      tag: this.defaultSpool.tag,
      post: (items) => deliver(this.transport, items, this.batchSize, { once: true, sieve: new Sieve(this.transport) }),
      giveUp: (failures) => {
        this.giveUp(failures, this.maxPending);
      },
    });
    let left: Outcome;
    const { serial } = this.transport.undelivered;
    try {
      if (this.#overflow.size > 0) await this.#sendOverflow();
      const due = await this.#send(pass, serial, isAwaited);
      left = { note: pass.noteOnRefused(), due };
      this.leftovers.lookNowAndThen();
    } catch (cause) {
      left = await pass.outcomeAfter(cause);
    }
    const isLast = this.isClosed || this.isExiting;
    const due = isLast && !this.ending.isDying ? Infinity : left.due;
    return { ...left, due, kept: [...pass.kept.values()], refused: [...pass.refused] };
  }

  #noteAdded(item: Item): Promise<unknown> | undefined {
    this.transport.undelivered.add(item, INDEXED_READINGS_MAX);
    this.#topics.set(this.#topics.size < TOPICS_MAX ? topicOf(item) : undefined, this.#round);
    return this.schedule(++this.#added);
  }

  /** Throws if settlements stay for a retry. The sieve keeps a firewall's refusal from blocking the spool. */
  async #sendOverflow(): Promise<void> {
    const items = this.inMemory();
    const mode = { once: true, sieve: new Sieve(this.transport) };
    const { refused, unsent, error } = await deliver(this.transport, items, this.batchSize, mode);
    const kept = new Set(unsent);
    for (const item of items) if (!kept.has(item)) this.#overflow.delete(item);
    this.giveUp(refused, this.maxPending);
    this.dismiss(items, unsent, refused);
    if (error) throw error;
  }

  /** Returns when the next round is due. */
  async #send(pass: Pass, serial: number, isAwaited: boolean): Promise<number> {
    // The client that a restart replaces may have named a file a moment ago.
    const claimMs = isAwaited || this.isExiting || this.#isRecovering ? 0 : CLAIM_MS;
    this.#isRecovering = false;
    const withRefused = isAwaited || performance.now() >= this.#refusedDue;
    await pass.run(claimMs, withRefused);
    if (withRefused) this.#refusedDue = performance.now() + REFUSED_RETRY_MS;
    const hasLeftFiles = pass.hasLeftFiles();
    const due = hasLeftFiles ? performance.now() + CLAIM_MS : Infinity;
    // Another client of the spool may have got the receipts.
    if (!hasLeftFiles) this.transport.undelivered.removeUpTo(serial);
    const hasRefused = this.#spool.hasRefused();
    if (!hasLeftFiles && (withRefused || !hasRefused)) this.#forgetTopics(pass.refused);
    return hasRefused ? Math.min(due, this.#refusedDue) : due;
  }

  /** Ends a round that has tried every file. */
  #forgetTopics(refused: ReadonlySet<Topic>): void {
    for (const [topic, round] of this.#topics) if (round < this.#round) this.#topics.delete(topic);
    for (const topic of refused) if (!this.#topics.has(topic)) this.#topics.set(topic, 0);
  }
}
