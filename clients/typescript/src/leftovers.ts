// Delivers the default spool: what other clients have left there, and the copies of this client's items.
//
// Invariant: no call of the client fails because of these items, and a call waits for them only while the service
// responds. What goes wrong is logged.

import { Deadline } from "./deadline.js";
import type { DefaultSpool } from "./default-spool.js";
import { deliver, line, probe, Sieve, type Result } from "./delivery.js";
import { DeliveryError, RequestError } from "./errors.js";
import { log } from "./log.js";
import { Pass, REFUSED_RETRY_MS } from "./pass.js";
import { Rounds, type Outcome } from "./rounds.js";
import { CLAIM_MS, type Spool } from "./spool.js";
import { BACKOFF_MAX_MS, isAstray, type Transport } from "./transport.js";
import type { Item } from "./types.js";

/** How often a client that delivers looks for items. In a rolling restart, they appear after it was created. */
const LOOK_MS = 60_000;
/** The most copies that are known to need no post. Others are posted again, and count once. */
const DISMISSED_MAX = 200_000;
/** How long the service may take for the empty post that precedes a folder's items. */
const PROBE_MAX_MS = 3000;
const OTHER_SERVICE = "urn:headcount:problem:other-service";

export class Leftovers extends Rounds {
  /** Settles once the items that the client found at its creation have been tried. */
  firstAttempt: Promise<unknown> | undefined;
  #isStopped = false;
  #nextLook = 0;
  #refusedDue = 0;
  #running: Promise<Outcome> | undefined;
  /** Whether the latest round has met an outage. */
  #isDown = false;
  /** The folders whose delivery was refused. They are retried with the refused items. */
  readonly #blocked = new Set<string>();
  /** The folders that are not for the service that answered, each with that service and the time of a retry. */
  readonly #declined = new Map<string, { service: string | undefined; until: number }>();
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
    if (this.needsRound()) this.firstAttempt = this.drain();
  }

  /** Tries the items once, unless a running round finds the service down. */
  async attempt(): Promise<void> {
    if (!((await this.#running) && this.#isDown)) await this.drain();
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
    return !this.#isStopped && this.#spoolsToTry().length > 0;
  }

  protected needsBackUp(): boolean {
    return false;
  }

  protected round(isAwaited: boolean): Promise<Outcome> {
    return (this.#running = this.#sendAll(isAwaited).finally(() => (this.#running = undefined)));
  }

  #spoolsToTry(): Spool[] {
    return this.spool.found(this.spool.tag).filter(({ folder }) => {
      const { service, until = 0 } = this.#declined.get(folder) ?? {};
      return service !== this.transport.session.service || performance.now() >= until;
    });
  }

  /** No outcome has an error, because a flush would wait for the pause that follows one. */
  async #sendAll(isAwaited: boolean): Promise<Outcome> {
    const withRefused = isAwaited || performance.now() >= this.#refusedDue;
    if (withRefused) {
      this.#refusedDue = performance.now() + REFUSED_RETRY_MS;
      this.#blocked.clear();
    }
    const outcomes: Outcome[] = [];
    this.#isDown = false;
    for (const spool of this.#spoolsToTry().filter(({ folder }) => !this.#blocked.has(folder))) {
      const { error, note, due } = await this.#send(spool, isAwaited, withRefused);
      if (error && !spool.exists()) continue;
      this.#isDown = error instanceof RequestError && error.retryable;
      outcomes.push({ note, due: this.#isDown ? performance.now() + BACKOFF_MAX_MS : error ? Infinity : due });
      if (this.#isDown) break;
      if (error) this.#blocked.add(spool.folder);
      if (error instanceof RequestError && error.type === OTHER_SERVICE) {
        this.#declined.set(spool.folder, { service: this.transport.session.service, until: this.#refusedDue });
      }
    }
    const isLast = this.#isStopped || this.isExiting;
    // A client that copies each item would create its folder again at once.
    if (isLast || !this.ending.isExposed) this.spool.removeEmpty();
    const dues = [this.#blocked.size > 0 ? this.#refusedDue : Infinity, ...outcomes.map((it) => it.due ?? Infinity)];
    return { note: outcomes.find(({ note }) => note)?.note, due: isLast ? Infinity : Math.min(...dues) };
  }

  async #send(spool: Spool, isAwaited: boolean, withRefused: boolean): Promise<Outcome> {
    const service = this.spool.serviceOf(spool);
    let probed: Promise<RequestError | undefined> | undefined;
    const pass = new Pass(spool, {
      tag: this.spool.tag,
      select: (items) => this.#select(items),
      post: async (items): Promise<Result> => {
        const error = items.length > 0 && (await (probed ??= this.#probe(service)));
        if (error) return { refused: [], unsent: items, error };
        const mode = { once: true, sieve: new Sieve(this.transport), isInherited: true, service };
        return deliver(this.transport, items, this.batchSize, mode);
      },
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

  /** Returns an error if the service is down or another one, or if the key may not write. */
  async #probe(service: string | undefined): Promise<RequestError | undefined> {
    try {
      await probe(this.transport, "/items", service, new Deadline(PROBE_MAX_MS));
      return undefined;
    } catch (cause) {
      if (!(cause instanceof RequestError)) return new RequestError(String(cause), { cause });
      // A proxy may pass only the paths that the items need.
      return isAstray(cause) ? undefined : cause;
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
