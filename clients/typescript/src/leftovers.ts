// Delivers the default spool: what other clients have left there, and the copies of this client's items.
//
// Invariant: no call of the client fails because of these items. What goes wrong is logged.

import { Deadline } from "./deadline.js";
import type { DefaultSpool } from "./default-spool.js";
import { deliver, line, Sieve } from "./delivery.js";
import { DeliveryError } from "./errors.js";
import { log } from "./log.js";
import { Pass, REFUSED_RETRY_MS } from "./pass.js";
import { Rounds, type Outcome } from "./rounds.js";
import { CLAIM_MS, type Spool } from "./spool.js";
import type { Transport } from "./transport.js";
import type { Item } from "./types.js";

/** How often a client that delivers looks for items. In a rolling restart, they appear after it was created. */
const LOOK_MS = 60_000;
/** The most copies that are known to need no post. Others are posted again, and count once. */
const DISMISSED_MAX = 200_000;

export class Leftovers extends Rounds {
  /** Settles once the items that the client found at its creation have been tried. */
  firstAttempt: Promise<unknown> | undefined;
  #isStopped = false;
  #nextLook = 0;
  #refusedDue = 0;
  /** The JSON of items that the client has delivered from memory. */
  readonly #dismissed = new Set<string>();

  constructor(
    transport: Transport,
    private readonly spool: DefaultSpool,
    private readonly batchSize: number,
    private readonly inMemory: () => Item[],
  ) {
    super(transport);
  }

  begin(): void {
    this.#nextLook = performance.now() + LOOK_MS;
    if (this.exist()) this.firstAttempt = this.drain(new Deadline(), 0);
  }

  stop(): void {
    this.#isStopped = true;
    this.cancel();
  }

  exist(): boolean {
    return this.spool.found().length > 0;
  }

  lookNowAndThen(): void {
    if (performance.now() < this.#nextLook) return;
    this.#nextLook = performance.now() + LOOK_MS;
    if (this.needsRound()) this.plan(0);
  }

  /** Removes the copies of items that need no further post. */
  dismiss(items: readonly Item[]): void {
    if (this.#dismissed.size + items.length > DISMISSED_MAX) this.#dismissed.clear();
    for (const item of items) this.#dismissed.add(line(item));
    if (this.needsRound()) this.plan(0);
  }

  protected needsRound(): boolean {
    return !this.#isStopped && this.exist();
  }

  protected needsBackUp(): boolean {
    return false;
  }

  protected async round(isAwaited: boolean): Promise<Outcome> {
    const withRefused = isAwaited || performance.now() >= this.#refusedDue;
    if (withRefused) this.#refusedDue = performance.now() + REFUSED_RETRY_MS;
    const outcomes: Outcome[] = [];
    for (const spool of this.spool.found()) outcomes.push(await this.#send(spool, isAwaited, withRefused));
    const due = this.#isStopped || this.isExiting ? Infinity : Math.min(...outcomes.map((it) => it.due ?? Infinity));
    return { ...(outcomes.find(({ error }) => error) ?? outcomes.find(({ note }) => note)), due };
  }

  async #send(spool: Spool, isAwaited: boolean, withRefused: boolean): Promise<Outcome> {
    const pass = new Pass(spool, {
      select: (items) => this.#select(items),
      post: (items) =>
        deliver(this.transport, items, this.batchSize, {
          once: true,
          sieve: new Sieve(this.transport),
          isInherited: true,
        }),
      giveUp(failures) {
        if (failures.length > 0) log("error", `from the spool ${spool.folder}, ${new DeliveryError(failures).message}`);
      },
    });
    try {
      await pass.run(isAwaited || this.isExiting ? 0 : CLAIM_MS, withRefused);
      return { note: pass.noteOnRefused(), due: pass.hasLeftFiles() ? performance.now() + CLAIM_MS : Infinity };
    } catch (cause) {
      return pass.outcomeAfter(cause);
    }
  }

  /** A file with the copy of an item that is still in memory waits, because only a post from there reports failures. */
  #select(items: Item[]): Item[] | undefined {
    if (!this.ending.isExposed || items.length === 0) return items;
    const pending = new Set(this.inMemory().map(line));
    const records = items.map((item) => ({ item, json: line(item) }));
    if (records.some(({ json }) => pending.has(json))) return undefined;
    const others = records.filter(({ json }) => !this.#dismissed.has(json));
    for (const { json } of records) this.#dismissed.delete(json);
    return others.map(({ item }) => item);
  }
}
