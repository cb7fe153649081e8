// One pass over the files of a spool.
//
// Invariant: an item leaves the spool only if the service has acknowledged it or has called it invalid, and no wrong
// clock explains that. Each pass reads the files again, so what an erasure has discarded is not retried from memory.

import { isMoot, topicOf, type Topic } from "./concerns.js";
import { isForbidden, mayPassLater, type Result } from "./delivery.js";
import { RequestError, type Failure } from "./errors.js";
import { isReading } from "./readings.js";
import { KEPT_LISTED_MAX, type Outcome } from "./rounds.js";
import { forbiddenKind, isForbiddenTo, REFUSED, type Content, type Kind, type Spool } from "./spool.js";
import type { Item } from "./types.js";

/** How often refused items are tried again, unless somebody flushes. */
export const REFUSED_RETRY_MS = 60_000;
/** How much of the items that are forbidden to the key is read for an error's list. */
const FORBIDDEN_LISTED_BYTES_MAX = 64 * 1024;

/** Where the items of a pass go. */
interface Courier {
  /** That of the client's key. */
  readonly tag: string;
  /** Returns the items of a file that need a post, or undefined to leave the file to a later pass. */
  select?(items: Item[]): Item[] | undefined;
  post(items: Item[]): Promise<Result>;
  giveUp(invalid: Failure[]): void;
}

/** Refused items, by the kind of the file that they move to. */
type Aside = Map<Kind, Item[]>;

export class Pass {
  /** By the item's JSON, because a refused item is met twice: before and after it is set aside. */
  readonly kept = new Map<string, Failure>();
  /** The topics whose answers lack refused items. */
  readonly refused = new Set<Topic>();
  readonly #forbidden = new Map<string, RequestError>();
  #firstRefusal: RequestError | undefined;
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
    if (!withRefused) return;
    for (const kind of REFUSED.values()) await this.#sendRefused(kind);
    // A key's tenants never change, so each key tries an item once.
    for (const kind of this.spool.forbiddenKinds()) {
      if (!isForbiddenTo(kind, this.courier.tag)) await this.#sendAdded(kind, 0);
      else if (!this.#firstRefusal) this.#listForbidden(kind);
    }
  }

  /** Whether another pass is needed. The client that has sealed a file may die before it has delivered it. */
  hasLeftFiles(): boolean {
    return [...REFUSED.keys()].some((kind) => this.spool.sealed(kind).length > 0);
  }

  noteOnRefused(): string | undefined {
    return (
      this.#firstRefusal &&
      `items are refused, but kept in the spool ${this.spool.folder} ` +
        `(deleting its files refused.* gives them up): ${this.#firstRefusal.message}`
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
    const { aside, error } = await this.#try(kind, items);
    if (error) throw error;
    // A full disk leaves it without a whole record.
    if ((aside.get(kind)?.length ?? 0) < items.length || items.length === 0) this.spool.seal(kind);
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
    const { aside, invalid, unsent, error } = await this.#try(kind, items);
    try {
      await this.#settle(kind, content, aside, unsent);
    } catch (cause) {
      // A full disk must not keep the other files from being delivered, which is what frees space.
      if (aside.size === 0 && !error) throw cause;
      const refusedKind = REFUSED.get(kind);
      if (refusedKind && !error) this.spool.setAsideWhole(refusedKind, name);
    }
    this.courier.giveUp(invalid);
    if (error) throw error;
  }

  async #settle(kind: Kind, content: Content, aside: Aside, unsent: Item[]): Promise<void> {
    let rest = unsent;
    for (const [other, items] of aside) {
      if (other !== kind && this.spool.isCurrent(content)) await this.spool.setAside(other, items);
      else rest = rest.concat(items);
    }
    if (rest.length === 0 || rest.length < content.items.length) await this.spool.reduce(content, rest);
  }

  /** Posts items. Those that go `aside` may pass later, unlike the `invalid` ones. */
  async #try(kind: Kind, items: Item[]): Promise<{ aside: Aside; invalid: Failure[] } & Omit<Result, "refused">> {
    const known = items.flatMap((item) => {
      const error = this.#forbidden.get(item.tenant);
      return error ? [{ item, error }] : [];
    });
    const others = items.filter((item) => !this.#forbidden.has(item.tenant));
    const { refused, unsent, error } = await this.courier.post(others);
    const failures = refused.concat(known);
    const aside: Aside = new Map();
    for (const failure of failures.filter(mayPassLater)) {
      const retried = isReading(failure.item) ? "refused.readings" : "refused";
      const other = isMoot(failure) ? forbiddenKind(kind, this.courier.tag) : retried;
      if (!aside.get(other)?.push(failure.item)) aside.set(other, [failure.item]);
      this.#noteRefusal(failure);
    }
    if (error) for (const item of unsent.slice(0, KEPT_LISTED_MAX)) this.#list({ item, error });
    return { aside, invalid: failures.filter((failure) => !mayPassLater(failure)), unsent, error };
  }

  #noteRefusal(failure: Failure): void {
    const { item, error } = failure;
    this.#firstRefusal ??= error;
    if (isForbidden(error)) this.#forbidden.set(item.tenant, error);
    if (!isMoot(failure)) this.refused.add(topicOf(item));
    this.#list(failure);
  }

  #listForbidden(kind: Kind): void {
    const message = "403: the API key does not allow these items, so they wait for another key";
    const error = new RequestError(message, { status: 403 });
    const [name = `${kind}.open`] = this.spool.sealed(kind);
    for (const item of this.spool.read(name, FORBIDDEN_LISTED_BYTES_MAX).items) {
      this.#firstRefusal = error;
      this.#list({ item, error });
    }
  }

  #list(failure: Failure): void {
    if (this.kept.size < KEPT_LISTED_MAX) this.kept.set(JSON.stringify(failure.item), failure);
  }
}
