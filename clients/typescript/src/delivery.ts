// Posts items in batches, and splits a batch that is refused for its size, for one tenant or by a firewall.
//
// Invariant: an item that was not acknowledged is in the result, once.

import { isServiceBehind } from "./clock.js";
import type { Listed } from "./conflicts.js";
import type { Deadline } from "./deadline.js";
import { RequestError, type Failure } from "./errors.js";
import { isReading } from "./readings.js";
import type { Written } from "./session.js";
import { isAstray, isClientError, type Transport } from "./transport.js";
import type { Item } from "./types.js";

/** For ASCII, the default limit of nginx. */
const BODY_CHARS_MAX = 1024 * 1024;
/** A sieve halves no batch after this many refusals in a row. */
const REFUSALS_MAX = 32;

interface Receipt extends Written {
  accepted?: number;
  conflicts?: Listed[];
  errors?: { index: number; detail: string; code?: string }[];
  warnings?: string[];
}

export interface Result {
  readonly refused: Failure[];
  /** The items that were left when `error` ended the delivery. */
  readonly unsent: Item[];
  readonly error?: RequestError;
}

interface Mode {
  /** Where to post the items as voids, instead of adding them. */
  voidAt?: "/voids" | "/readings/voids";
  /** The caller retries, so the first error that is no verdict on items ends the delivery. */
  once?: boolean;
  sieve?: Sieve;
  /** That of a spend, which waits for these items. */
  deadline?: Deadline;
  /** Whether the items are another client's. */
  isInherited?: boolean;
  /** The only service that may accept the items. */
  service?: string;
}

/** A receipt that lacks items. Its sender would pass the sieve's probe too, so it says nothing about one item. */
class ShortReceipt extends RequestError {}

/** Finds the items for which a proxy refuses a post, as a firewall does with `<script>`. */
export class Sieve {
  refusals = 0;
  /** The items of refused batches that were not halved. Most of them may be harmless. */
  readonly unsifted = new Set<Item>();
  #isOpen = false;
  #hasRefused = false;

  constructor(private readonly transport: Transport) {}

  /** Whether the response is a proxy's, although a post without items reaches the service. */
  async blamesItems(error: RequestError): Promise<boolean> {
    if (!isAstray(error) || error instanceof ShortReceipt) return false;
    this.#isOpen ||= (await this.#reaches("/items")) || (await this.#reaches("/events"));
    return this.#isOpen;
  }

  /** What to try in place of a refused batch. It is random, so that a retry gets other items through. */
  halves(batch: Item[]): Item[][] {
    const isFirst = !this.#hasRefused;
    this.#hasRefused = true;
    const isExhausted = ++this.refusals > REFUSALS_MAX;
    // The first refusal came before the service was known to be reachable, so it may have been a brief outage.
    if (batch.length === 1) return isFirst ? [batch] : [];
    if (isExhausted) {
      for (const item of batch) this.unsifted.add(item);
      return [];
    }
    const mixed = batch.map((item) => ({ item, rank: Math.random() })).sort((a, b) => a.rank - b.rank);
    return [0, 1].map((half) => mixed.filter((_, index) => index % 2 === half).map(({ item }) => item));
  }

  async #reaches(path: string): Promise<boolean> {
    try {
      await probe(this.transport, path);
      return true;
    } catch (error) {
      return error instanceof RequestError && !error.foreign && !error.retryable;
    }
  }
}

/** Posts no items, once. */
export async function probe(transport: Transport, path: string, service?: string, deadline?: Deadline): Promise<void> {
  const extras = { body: "\n", once: true, deadline, isUrgent: deadline !== undefined };
  await transport.request("POST", target(path, service), "accepted", extras);
}

function target(path: string, service: string | undefined): string {
  return service ? `${path}?partial=true&service=${service}` : `${path}?partial=true`;
}

/** It never rejects. */
export async function deliver(transport: Transport, items: Item[], size: number, mode: Mode): Promise<Result> {
  const [dated, plain] = partition(items, (item) => item.time !== undefined);
  const groups = [...partition(dated, isReading), plain];
  const refused: Failure[][] = [];
  for (let group; (group = groups.pop()); ) {
    for (let done = 0; done < group.length; ) {
      const batch = group.slice(done, done + size);
      try {
        refused.push(await post(transport, batch, mode));
        if (mode.sieve) mode.sieve.refusals = 0;
      } catch (cause) {
        const error = cause instanceof RequestError ? cause : new RequestError(String(cause), { cause });
        if ((error.status === 408 || error.status === 413) && batch.length > 1) {
          size = Math.floor(batch.length / 2);
          continue;
        }
        if (mode.sieve && (await mode.sieve.blamesItems(error))) {
          const halves = mode.sieve.halves(batch);
          if (halves.length > 0) {
            groups.push(group.slice(done + batch.length), ...halves);
            break;
          }
        } else if (error.retryable || (mode.once && !isForbidden(error) && error.status !== 413)) {
          // The other items have waited as long as those that were retried.
          return { refused: refused.flat(), unsent: [group.slice(done), ...groups].flat(), error };
        }
        const half = new Set([...new Set(batch.map((item) => item.tenant))].filter((_, index) => index % 2));
        if (isForbidden(error) && half.size > 0) groups.push(...partition(batch, (item) => half.has(item.tenant)));
        else {
          refused.push(batch.map((item) => ({ item, error })));
          transport.undelivered.remove(batch);
        }
      }
      done += batch.length;
    }
  }
  return { refused: refused.flat(), unsent: [] };
}

/** Gives up all that was not acknowledged. */
export function failuresOf({ refused, unsent, error }: Result): Failure[] {
  return error ? refused.concat(unsent.map((item) => ({ item, error }))) : refused;
}

/** Whether the key may not post these items. A proxy's 403 is about one item, and not about the key. */
export function isForbidden(error: RequestError): boolean {
  return error.status === 403 && !error.foreign;
}

/** Whether a refused item may be accepted once a key, a proxy or the service's clock is put right. */
export function mayPassLater(failure: Failure): boolean {
  const { status, foreign } = failure.error;
  return status === 403 || foreign || isServiceBehind(failure);
}

function partition(items: Item[], test: (item: Item) => boolean): [Item[], Item[]] {
  return [items.filter(test), items.filter((item) => !test(item))];
}

/** About twice as fast as `JSON.stringify` of the item. */
export function line(item: Item): string {
  if (isReading(item)) return JSON.stringify(item);
  const { tenant, id, time } = item;
  return `{"tenant":${quote(tenant)},"id":${quote(id)}${time === undefined ? "" : `,"time":${quote(time)}`}}`;
}

function quote(text: string): string {
  return /[^ -~]|["\\]/.test(text) ? JSON.stringify(text) : `"${text}"`;
}

/** Posts a batch of one kind, and returns the invalid items. The others are durable. */
export async function post(transport: Transport, batch: Item[], mode: Mode): Promise<Failure[]> {
  const { voidAt, once, deadline, isInherited = false } = mode;
  const lines = batch.map(line);
  const body = lines.join("\n");
  if (body.length > BODY_CHARS_MAX) throw new RequestError("the body is too large", { status: 413 });
  const [first] = batch;
  const path = voidAt ?? (first?.time === undefined ? "/items" : isReading(first) ? "/readings" : "/events");
  const held = transport.session.held();
  const doubt = { requests: 0, rejections: 0 };
  const isUrgent = deadline !== undefined;
  const extras = { body, held, once, deadline, doubt, isUrgent, hasHalves: !isUrgent && batch.length > 1 };
  let receipt: Receipt;
  try {
    receipt = await transport.request("POST", target(path, mode.service), "accepted", extras);
  } catch (error) {
    // A proxy that refuses a post has not passed it on.
    const isTurnedAway = error instanceof RequestError && error.foreign && isClientError(error.status);
    if (doubt.requests > Number(isTurnedAway)) transport.conflicts.markSent(batch);
    throw error;
  }
  if (doubt.requests > 1) transport.conflicts.markSent(batch);
  transport.session.record(held, receipt);
  const { accepted, conflicts = [], errors = [], warnings = [] } = receipt;
  if (warnings.length > 0) transport.warnings.warn(`the service warns: ${warnings.join("; ")}`);
  const invalid = [...new Map(errors.map((error) => [error.index, error]))].flatMap(([index, { detail, code }]) => {
    const item = batch[index];
    return item ? [{ item, error: new RequestError(detail, { status: 422, code }) }] : [];
  });
  if (accepted !== batch.length - invalid.length) {
    const message = "the response does not account for every item; check the URL";
    throw new ShortReceipt(message, { status: 200, foreign: true });
  }
  transport.undelivered.remove(batch, lines);
  transport.conflicts.record(batch, conflicts, isInherited);
  return invalid;
}
