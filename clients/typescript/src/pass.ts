// One pass over the files of a spool.
//
// Invariant: an item leaves the spool only if the service has acknowledged it or has called it invalid, and no wrong
// clock explains that. Each pass reads the files again, so what an erasure has discarded is not retried from memory.

import { mayPassLater, type Result } from "./delivery.js";
import type { Failure, RequestError } from "./errors.js";
import { KEPT_LISTED_MAX, type Outcome } from "./rounds.js";
import { REFUSED, type Content, type Kind, type Spool } from "./spool.js";
import type { Item } from "./types.js";

/** How often refused items are tried again, unless somebody flushes. */
export const REFUSED_RETRY_MS = 60_000;

/** Where the items of a pass go. */
interface Courier {
  /** Returns the items of a file that need a post, or undefined to leave the file to a later pass. */
  select?(items: Item[]): Item[] | undefined;
  post(items: Item[]): Promise<Result>;
  giveUp(invalid: Failure[]): void;
}

export class Pass {
  /** By the item's JSON, because a refused item is met twice: before and after it is set aside. */
  readonly kept = new Map<string, Failure>();
  readonly refused = new Map<string, RequestError>();
  readonly #tried = new Set<string>();

  constructor(
    private readonly spool: Spool,
    private readonly courier: Courier,
  ) {}

  /** Throws the first error that is no verdict on items. */
  async run(claimMs: number, withRefused: boolean): Promise<void> {
    this.spool.release();
    this.spool.bind();
    this.spool.sweep();
    for (const kind of REFUSED.keys()) await this.#sendAdded(kind, claimMs);
    if (withRefused) for (const kind of REFUSED.values()) await this.#sendRefused(kind);
  }

  /** Whether another pass is needed. The client that has sealed a file may die before it has delivered it. */
  hasLeftFiles(): boolean {
    return [...REFUSED.keys()].some((kind) => this.spool.sealed(kind).length > 0);
  }

  noteOnRefused(): string | undefined {
    const [first] = this.refused.values();
    return (
      first &&
      `items of ${String(this.refused.size)} tenant(s) are refused, but kept in the spool ${this.spool.folder} and ` +
        `retried (deleting its files refused.* gives them up): ${first.message}`
    );
  }

  /** Makes the spool durable after a pass that has failed. */
  async outcomeAfter(cause: unknown): Promise<Outcome> {
    const { spool } = this;
    const error = spool.explain(cause);
    let note = `items are not delivered yet, but kept in the spool ${spool.folder} and retried: ${error.message}`;
    await spool.sync().catch((why: unknown) => (note += `. They may not survive a power failure: ${String(why)}`));
    return { error, note, due: 0 };
  }

  async #sendAdded(kind: Kind, claimMs: number): Promise<void> {
    // The open file comes last, so that it fills up during an outage.
    await this.#sendSealed(kind, claimMs);
    this.spool.seal(kind);
    await this.#sendSealed(kind, claimMs);
  }

  async #sendRefused(kind: Kind): Promise<void> {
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
      const taken = this.spool.take(kind, name);
      if (taken === undefined) continue;
      this.#tried.add(taken);
      await this.#sendFile(kind, taken);
    }
  }

  async #sendFile(kind: Kind, name: string): Promise<void> {
    const content = this.spool.read(name);
    const items = this.courier.select ? this.courier.select(content.items) : content.items;
    if (!items) return;
    const { refused, invalid, unsent, error } = await this.#try(items);
    const aside = REFUSED.get(kind);
    try {
      await this.#settle(content, aside, refused, unsent);
    } catch (cause) {
      // A full disk must not keep the other files from being delivered, which is what frees space.
      if (refused.length === 0 && !error) throw cause;
      if (aside && !error) this.spool.setAsideWhole(aside, name);
    }
    this.courier.giveUp(invalid);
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
    const { refused: failures, unsent, error } = await this.courier.post(others);
    const refused: Item[] = [];
    const invalid: Failure[] = [];
    for (const failure of failures.concat(known)) {
      if (mayPassLater(failure)) {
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
