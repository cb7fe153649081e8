// The rounds of a client with a spool.
//
// Invariant: an item leaves the spool only if the service has acknowledged it or has called it invalid, and no wrong
// clock explains that. Each attempt reads the files again, so what an erasure has discarded is not retried from memory.

import { isServiceBehind } from "./clock.js";
import { deliver, failuresOf, Sieve, type Result } from "./delivery.js";
import type { Failure, RequestError } from "./errors.js";
import { Throttle } from "./log.js";
import { KEPT_LISTED_MAX, OVERFLOW_SETTLEMENTS_MAX, Sender, type Outcome } from "./sender.js";
import type { Settlement } from "./settlements.js";
import { CLAIM_MS, REFUSED, Spool, type Content, type Kind } from "./spool.js";
import type { Transport } from "./transport.js";
import type { ClientOptions, Item } from "./types.js";

/** How often refused items are tried again, unless somebody flushes. */
const REFUSED_RETRY_MS = 60_000;

export class SpoolSender extends Sender {
  readonly keeps = true;
  readonly #spool: Spool;
  /** Settlements that the spool could not take. */
  readonly #overflow = new Set<Item>();
  readonly #overflowLog = new Throttle();
  #added = 0;
  #refusedDue = 0;
  #isRecovering = false;

  constructor(transport: Transport, folder: string, options: ClientOptions) {
    super(transport, options);
    const urls = transport.coordinators.map(({ url }) => url);
    this.#spool = new Spool(folder, urls, options.spoolMaxBytes ?? 2 ** 30);
    try {
      this.#isRecovering = this.#spool.hasRecords();
    } catch {
      // The next `add` or flush reports a folder that cannot be read.
    }
    if (this.#isRecovering) this.hurry();
  }

  add(item: Item): Promise<unknown> | undefined {
    this.#spool.add(item);
    return this.schedule(++this.#added);
  }

  async discard(tenant: string): Promise<void> {
    for (const item of this.#overflow) if (item.tenant === tenant) this.#overflow.delete(item);
    try {
      await this.#spool.discard(tenant);
    } catch (error) {
      throw this.#spool.explain(error);
    }
  }

  protected storeSettlement(item: Item): boolean {
    try {
      this.#spool.add(item);
    } catch (error) {
      if (this.#overflow.size >= OVERFLOW_SETTLEMENTS_MAX) return false;
      this.#overflowLog.warn(`settlements wait in memory, where a crash loses them: ${String(error)}`);
      this.#overflow.add(item);
    }
    void this.schedule(++this.#added);
    return true;
  }

  protected needsRound(): boolean {
    return true;
  }

  protected atRisk(): number {
    return this.#overflow.size;
  }

  protected async round(isAwaited: boolean): Promise<Outcome> {
    this.#added = 0;
    const spool = this.#spool;
    const round = new Round(
      spool,
      (items) => deliver(this.transport, items, this.batchSize, { once: true, sieve: new Sieve(this.transport) }),
      (failures) => {
        this.giveUp(failures, this.maxPending);
      },
    );
    let left: Outcome;
    const settlements = this.transport.settlements.all();
    try {
      if (this.#overflow.size > 0) await this.#sendOverflow();
      const due = await this.#send(round, settlements, isAwaited);
      const [first] = round.refused.values();
      const note =
        first &&
        `items of ${String(round.refused.size)} tenant(s) are refused, but kept in the spool ${spool.folder} and ` +
          `retried (deleting its files refused.* gives them up): ${first.message}`;
      left = { note, due };
    } catch (cause) {
      const error = spool.explain(cause);
      let note = `items are not delivered yet, but kept in the spool ${spool.folder} and retried: ${error.message}`;
      await spool.sync().catch((why: unknown) => (note += `. They may not survive a power failure: ${String(why)}`));
      left = { error, note, due: 0 };
    }
    const due = this.isClosed || this.isExiting ? Infinity : left.due;
    return { ...left, due, kept: [...round.kept.values()], refused: [...round.refused.keys()] };
  }

  /** Throws if settlements stay for a retry. The sieve keeps a firewall's refusal from blocking the spool. */
  async #sendOverflow(): Promise<void> {
    const items = [...this.#overflow];
    const once = !this.isClosed && !this.isExiting;
    const result = await deliver(this.transport, items, this.batchSize, { once, sieve: new Sieve(this.transport) });
    const error = once ? result.error : undefined;
    const kept = new Set(error ? result.unsent : []);
    for (const item of items) if (!kept.has(item)) this.#overflow.delete(item);
    this.giveUp(error ? result.refused : failuresOf(result), this.maxPending);
    if (error) throw error;
  }

  /** Returns when the next round is due. */
  async #send(round: Round, settlements: Settlement[], isAwaited: boolean): Promise<number> {
    const spool = this.#spool;
    spool.release();
    spool.bind();
    spool.sweep();
    // The client that a restart replaces may have named a file a moment ago.
    const claimMs = isAwaited || this.isExiting || this.#isRecovering ? 0 : CLAIM_MS;
    this.#isRecovering = false;
    for (const kind of REFUSED.keys()) await round.sendAdded(kind, claimMs);
    const withRefused = isAwaited || performance.now() >= this.#refusedDue;
    if (withRefused) {
      for (const kind of REFUSED.values()) await round.sendRefused(kind);
      this.#refusedDue = performance.now() + REFUSED_RETRY_MS;
    }
    // The client that has sealed a file may die before it has delivered it.
    const hasSealed = [...REFUSED.keys()].some((kind) => spool.sealed(kind).length > 0);
    const due = hasSealed ? performance.now() + CLAIM_MS : Infinity;
    const hasRefused = spool.hasRefused();
    if (!hasSealed && (withRefused || !hasRefused)) {
      // Another client of the spool may have got the receipts.
      this.transport.settlements.remove(settlements.filter(({ used }) => !round.refused.has(used.tenant)));
    }
    return hasRefused ? Math.min(due, this.#refusedDue) : due;
  }
}

/** One pass over the files. It throws the first error that is no verdict on items. */
class Round {
  /** By the item's JSON, because a refused item is met twice: before and after it is set aside. */
  readonly kept = new Map<string, Failure>();
  readonly refused = new Map<string, RequestError>();
  readonly #tried = new Set<string>();

  constructor(
    private readonly spool: Spool,
    private readonly post: (items: Item[]) => Promise<Result>,
    private readonly giveUp: (failures: Failure[]) => void,
  ) {}

  async sendAdded(kind: Kind, claimMs: number): Promise<void> {
    // The open file comes last, so that it fills up during an outage.
    await this.#sendSealed(kind, claimMs);
    this.spool.seal(kind);
    await this.#sendSealed(kind, claimMs);
  }

  async sendRefused(kind: Kind): Promise<void> {
    // Sealing the open file at every retry would leave ever more small ones.
    const { items } = this.spool.read(`${kind}.open`);
    const { refused, error } = await this.#try(items);
    if (error) throw error;
    // A full disk leaves it without a whole record.
    if (refused.length < items.length || items.length === 0) this.spool.seal(kind);
    await this.#sendSealed(kind, 0);
  }

  async #sendSealed(kind: Kind, claimMs: number): Promise<void> {
    const names = this.spool.sealed(kind, claimMs).filter((name) => !this.#tried.has(name));
    // At random, because clients that work off one backlog should seldom meet at a file.
    const shuffled = names.map((name) => ({ name, rank: Math.random() })).sort((a, b) => a.rank - b.rank);
    for (const { name } of shuffled) {
      this.#tried.add(name);
      await this.#sendFile(kind, name);
    }
  }

  async #sendFile(kind: Kind, name: string): Promise<void> {
    const content = this.spool.read(name);
    const { refused, invalid, unsent, error } = await this.#try(content.items);
    const aside = REFUSED.get(kind);
    try {
      await this.#settle(content, aside, refused, unsent);
    } catch (cause) {
      // A full disk must not keep the other files from being delivered, which is what frees space.
      if (refused.length === 0 && !error) throw cause;
      if (aside && !error) this.spool.setAsideWhole(aside, name);
    }
    this.giveUp(invalid);
    if (error) throw error;
  }

  async #settle(content: Content, aside: Kind | undefined, refused: Item[], unsent: Item[]): Promise<void> {
    const setsAside = refused.length > 0 && aside !== undefined && this.spool.isCurrent(content);
    if (setsAside) await this.spool.setAside(aside, refused);
    const rest = setsAside ? unsent : unsent.concat(refused);
    if (rest.length === 0 || rest.length < content.items.length) await this.spool.reduce(content, rest);
  }

  /** Posts items. Those that are `refused` may pass later, unlike the `invalid` ones. */
  async #try(items: Item[]): Promise<{ refused: Item[]; invalid: Failure[] } & Omit<Result, "refused">> {
    const known: Failure[] = [];
    const others: Item[] = [];
    for (const item of items) {
      const error = this.refused.get(item.tenant);
      // A proxy's 403 is about one item, not about its tenant.
      if (error?.status === 403 && !error.foreign) known.push({ item, error });
      else others.push(item);
    }
    const { refused: failures, unsent, error } = await this.post(others);
    const refused: Item[] = [];
    const invalid: Failure[] = [];
    for (const failure of failures.concat(known)) {
      const { status, foreign } = failure.error;
      if (status === 403 || status === 404 || foreign || isServiceBehind(failure)) {
        refused.push(failure.item);
        this.refused.set(failure.item.tenant, failure.error);
        this.#list(failure);
      } else {
        invalid.push(failure);
      }
    }
    if (error) for (const item of unsent.slice(0, KEPT_LISTED_MAX)) this.#list({ item, error });
    return { refused, invalid, unsent, error };
  }

  #list(failure: Failure): void {
    if (this.kept.size < KEPT_LISTED_MAX) this.kept.set(JSON.stringify(failure.item), failure);
  }
}
