// The calls of a client.
//
// Invariant: a read includes all that the client has added, or throws.

/// <reference lib="esnext.disposable" preserve="true" />

import { catchUp } from "./catch-up.js";
import { allBelow, idsOf, readingsBelow, readingsOf, type Concern } from "./concerns.js";
import { Deadline } from "./deadline.js";
import { deliver, failuresOf } from "./delivery.js";
import { DeliveryError, HeadcountError, InexactError, RequestError } from "./errors.js";
import { joined, select, totalOf, type Page, type TotalAnswer } from "./meters.js";
import { checkClientOptions, checkReadOptions, checkSpelling, LIST_OPTIONS } from "./options.js";
import { Queue } from "./queue.js";
import { amountsOf, decimal, name as meterName } from "./readings.js";
import { Reservations } from "./reservations.js";
import { checkIsNoReading, forget } from "./returned.js";
import { OF_LISTS, route } from "./routes.js";
import type { Sender } from "./sender.js";
import type { Written } from "./session.js";
import { Spend } from "./spends.js";
import { SpoolSender } from "./spooled.js";
import { Transport } from "./transport.js";
import type {
  ClientOptions,
  Cohorts,
  CohortsQuery,
  Id,
  InvoiceQuery,
  Item,
  ListedReading,
  ListQuery,
  Lookup,
  MeterNames,
  MeterQuery,
  MeterTotal,
  MeterUsage,
  NewReading,
  NewSpend,
  Paging,
  ReadingLookup,
  ReadOptions,
  Reservation,
  ReserveOptions,
  SpendOptions,
  SpendResult,
  TenantCount,
  TotalQuery,
  Usage,
  UsageQuery,
} from "./types.js";

/** Above the length of any valid item. This bounds memory; the service checks the rest. */
const ITEM_CHARS_MAX = 3072;
/** How long the service may scan for a read of usage. */
const SCAN_TIMEOUT_MS = 60_000;
/** How long it may purge for a reopening. */
const PURGE_TIMEOUT_MS = 3_600_000;
/** The length of the names in one query. With the tokens, that stays below the 8 KiB that nginx takes. */
const NAMES_BYTES_MAX = 3500;
/** The greatest `limit`, and the default for readings: each page of a meter's groups costs the service a whole read. */
const PAGE_SIZE_MAX = 10_000;

const ADD_USAGE = "add() takes a tenant, an id and a time, and no object; pass values to addReading()";

type Answer<T> = T & { exact: boolean };

/**
 * `ReadOptions`, or an argument that a read ignores as a callback: the index in `names.map(client.count, client)`.
 *
 * The empty record turns off weak type detection, which would refuse the index, and adds no member to the options.
 * Overloads would break wrappers of the type `Client["count"]`, and a union with `number` cannot be spread.
 */
type OptionsOrIndex = ReadOptions & Record<never, never>;

/** Any value but `null` and `undefined`. */
// eslint-disable-next-line @typescript-eslint/no-empty-object-type -- primitives are meant too
type Present = {};

/**
 * `OptionsOrIndex`, widened only where a read is a callback whose extra argument does not fit that type.
 *
 * - `Extra` is inferred from the argument. `unknown` and nullable types miss the constraint, and so become `Present`.
 * - `Erased` is never inferred. Only `Parameters<…>` and the like make it `unknown`, and they get the plain options.
 * - In a wrapper of the type `Client["count"]`, the conditions stay unresolved. The compiler then ignores a branch of
 *   `any`, unlike a branch of `unknown`, so the wrapper gets the plain options too.
 */
type OptionsOrExtra<Extra, Erased> = OptionsOrIndex | (Extra & (unknown extends Erased ? never : AnyIfIgnored<Extra>));

/** An object with a method `flush`, such as an HTTP response, holds no options. */
type Flushable = Record<"flush", (...args: never) => unknown>;

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- see `OptionsOrExtra`
type AnyIfIgnored<Extra> = Present extends Extra ? any : [Extra] extends [Flushable] ? any : never;

/** The service omits `warnings` if there are none. */
type Warned<T> = Omit<T, "warnings"> & { warnings?: string[] };

/** What a page says for all its rows. */
interface Shared {
  warnings?: string[];
  window?: number;
}

/** What all requests of one read share. */
interface Call {
  readonly concerns: Concern;
  readonly deadline: Deadline;
  readonly flush: boolean;
}

interface Change extends Written {
  erased?: boolean;
  reopened?: boolean;
}

/**
 * A client that batches, retries and fails over.
 *
 * Reads include its items and are exact, or reject with a `DeliveryError`, `RequestError` or `InexactError`. Each
 * takes `ReadOptions` in its last argument.
 */
export class Client {
  readonly #transport: Transport;
  readonly #sender: Sender;
  readonly #reservations: Reservations;
  #closed = false;

  /** @param url The service, or the coordinators of one cluster. */
  constructor(url: string | URL | readonly (string | URL)[], options: ClientOptions = {}) {
    checkClientOptions(options);
    this.#transport = new Transport([url].flat(), options);
    const { spool } = options;
    this.#sender =
      spool === undefined ? new Queue(this.#transport, options) : new SpoolSender(this.#transport, spool, options);
    this.#reservations = new Reservations(this.#transport, this.#sender);
    // Another client of the spool may deliver our items, and then only it has their tokens.
    if (options.strong || spool !== undefined) this.#transport.session.fallBack();
    this.#sender.inherit();
  }

  /**
   * Queues an item, or with `time` an event. With a spool, it is in a file when this call returns. Without one, await
   * it: at a full queue it waits for up to `retryForMs`.
   *
   * @throws {SpoolError} if the spool cannot take it.
   * @throws {DeliveryError} with this item, if it is far too long, the queue stays full, or too many failures wait.
   */
  async add(tenant: string, id: Id, time?: Date | string): Promise<void> {
    // eslint-disable-next-line prefer-rest-params -- A further parameter would be part of the method's type.
    if (typeof tenant === "object" || typeof arguments[3] === "object") throw new TypeError(ADD_USAGE);
    const item = { tenant: text(tenant), id: text(id), time: time === undefined ? time : instant(time) };
    if (typeof time === "string") checkIsNoReading(item);
    const wait = this.#add(item);
    if (wait) await wait;
  }

  /**
   * Queues amounts by meter, as `add` queues an item.
   *
   * @throws {TypeError | RangeError} for an invalid value, dimension or revision, besides the errors of `add`.
   */
  async addReading(reading: NewReading): Promise<void> {
    const { tenant, id, time = new Date() } = reading;
    const item = { tenant: text(tenant), id: text(id), time: instant(time), ...amountsOf(reading) };
    forget(item);
    this.#transport.conflicts.expect(item);
    const wait = this.#add(item);
    if (wait) await wait;
  }

  /**
   * Stores a reading only if it fits its limits. The tenant's queued readings are delivered first. A refusal is a
   * result, so check `admitted`. If the result or error has `mayCount`, cancel the spend with zeros at revision 1.
   *
   * @throws {SpendError} if there is no decision.
   * @throws {TypeError | RangeError} for a malformed value, dimension or limit.
   */
  async spend({ limits, ...given }: NewSpend, options?: SpendOptions): Promise<SpendResult> {
    this.#checkOpen();
    if (options) checkSpelling(options, ["deadlineMs"]);
    const { tenant, id, time = new Date() } = given;
    const reading = { tenant: text(tenant), id: text(id), time: instant(time), ...amountsOf(given) };
    const spend = new Spend(this.#transport, reading, limits);
    const deadline = new Deadline(options?.deadlineMs);
    await catchUp(this.#transport, this.#sender, reading, deadline);
    return spend.send(deadline);
  }

  /**
   * Delivers the tenant's queued readings, reserves an estimate if it fits its limits, and runs `work`. However `work`
   * ends, the amounts that it has noted replace the estimate. For a stream, note the prompt as soon as the provider
   * begins to answer, or a disconnect leaves the prompt unbilled. A meter with an estimate of 0 needs no note.
   *
   * @returns what `work` returns.
   * @throws {HeadcountError} if `work` returns without a note or `cancel`, which bills nothing. Also if it has noted
   * only some of the reserved meters; the others then bill their estimate.
   * @throws {LimitExceeded} if the estimate does not fit.
   * @throws {SpendError} if there is no decision. The client cancels the estimate.
   * @throws {TypeError | RangeError} for an estimate that is negative or only zeros, or a malformed option.
   */
  reserve<T>(
    tenant: string,
    estimate: NewReading["values"],
    options: ReserveOptions,
    work: (call: Reservation) => T | PromiseLike<T>,
  ): Promise<T>;
  /** Returns the open reservation, for a stream that outlives its handler. Every way out must settle or cancel it. */
  reserve(tenant: string, estimate: NewReading["values"], options: ReserveOptions): Promise<Reservation>;
  async reserve(
    tenant: string,
    estimate: NewReading["values"],
    options: ReserveOptions,
    work?: (call: Reservation) => unknown,
  ): Promise<unknown> {
    this.#checkOpen();
    if (typeof options !== "object") throw new TypeError("reserve needs { limits } as its third argument");
    const item = { tenant: text(tenant), id: text(options.id ?? crypto.randomUUID()) };
    if (item.tenant.length + item.id.length > ITEM_CHARS_MAX) {
      throw new RangeError("a tenant has at most 256 characters, and an id 512");
    }
    return this.#reservations.reserve(item, estimate, options, work);
  }

  /**
   * Waits until everything added so far is durable, and delivers what other clients have left in a spool.
   *
   * @throws {KeptError} if items stay for a retry.
   * @throws {DeliveryError} with the items that the service has refused.
   * @throws {ConflictError} with the readings that lost to another version, once no `DeliveryError` is due.
   */
  flush(): Promise<void> {
    return this.#sender.flush();
  }

  /**
   * Settles the open reservations with what they have noted, flushes, and refuses further calls.
   *
   * @throws {KeptError} if items stay in a spool for the next client. It throws the other errors of `flush` too; a
   * `ConflictError` beside a `DeliveryError` is that error's `cause`.
   */
  close(): Promise<void> {
    this.#closed = true;
    this.#reservations.settle();
    return this.#sender.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /**
   * Takes one id or many out of the count and every period, durably, even if they are added later.
   *
   * @throws {DeliveryError} with the ids of this call whose voids were not acknowledged.
   */
  void(tenant: string, ids: Id | readonly Id[]): Promise<void> {
    return this.#void("/voids", tenant, ids);
  }

  /** Takes the readings of one id or many out of all meters, whatever their revision. It throws as `void` does. */
  voidReadings(tenant: string, ids: Id | readonly Id[]): Promise<void> {
    return this.#void("/readings/voids", tenant, ids);
  }

  /** Sends what is queued, then erases a tenant durably. Its items are invalid from then on. */
  async erase(tenant: string): Promise<void> {
    const target = this.#tenantTarget(tenant);
    await this.#sender.drainAll();
    const { erased, token } = await this.#change("DELETE", target, "erased");
    if (!erased || !token) throw new RequestError("the response is not from Headcount", { status: 200, foreign: true });
    await this.#sender.discard(text(tenant));
  }

  /**
   * Sends what is queued, then gives an erased name back, empty. That may take minutes; a cluster refuses it.
   *
   * @returns false if the last attempt found it not erased.
   */
  async reopen(tenant: string): Promise<boolean> {
    const target = this.#tenantTarget(tenant, "/reopen");
    await this.#sender.drainAll();
    const isClear = await this.#discardIfErased(text(tenant));
    const { reopened = false } = await this.#change("POST", target, "reopened", PURGE_TIMEOUT_MS);
    if (reopened && !isClear) await this.#sender.discard(text(tenant));
    return reopened;
  }

  /** Returns the number of distinct ids of a tenant. */
  async count<Extra extends Present = never, Erased = never>(
    tenant: string,
    options?: OptionsOrExtra<Extra, Erased>,
  ): Promise<number> {
    const { path, query } = route("/items/{tenant}/count", "/counts", { tenant: encodable(tenant) });
    const call = beginChecked(idsOf([text(tenant)]), options);
    const answer = await this.#read<TenantCount & { counts?: TenantCount[] }>(path, query, call);
    return exact(answer, (answer.counts?.[0] ?? answer).count);
  }

  /** Returns the counts of tenants. A long list takes several requests, and so is not of one moment. */
  async counts<Extra extends Present = never, Erased = never>(
    tenants: readonly string[],
    options?: OptionsOrExtra<Extra, Erased>,
  ): Promise<TenantCount[]> {
    const names = tenants.map(encodable);
    if (names.length === 0) return [];
    this.#checkOpen();
    const { concerns, deadline, flush } = beginChecked(idsOf(names), options);
    if (flush) await this.#sender.flushForRead(concerns, deadline);
    const parts: Answer<{ counts: TenantCount[] }>[] = [];
    for (const query of countQueries(names)) parts.push(await this.#readFlushed("/counts", query, deadline));
    const counts = parts.flatMap((part) => part.counts);
    return exact({ exact: parts.every((part) => part.exact) }, counts);
  }

  /** Looks up an id. */
  async lookup<Extra extends Present = never, Erased = never>(
    tenant: string,
    id: Id,
    options?: OptionsOrExtra<Extra, Erased>,
  ): Promise<Lookup> {
    const names = { tenant: encodable(tenant), id: encodable(id) };
    const { path, query } = route("/items/{tenant}/ids/{id}", "/tenant/item", names);
    const answer = await this.#read<Lookup>(path, query, beginChecked(idsOf([text(tenant)]), options));
    return exact(answer, answer);
  }

  /** Returns the usage of a tenant in a period. */
  async usage(tenant: string, period: UsageQuery & ReadOptions): Promise<Usage> {
    const { path, query } = route("/items/{tenant}/usage", "/tenant/usage", { tenant: encodable(tenant) });
    const params = new URLSearchParams([...query, ...toQuery({ ...period })]);
    const answer = await this.#read<Warned<Usage>>(path, params, begin(idsOf([text(tenant)]), period));
    return exact(answer, { warnings: [], ...answer });
  }

  /** Returns how many of each bucket's new ids came back in the later buckets of a period. */
  async cohorts(tenant: string, period: CohortsQuery & ReadOptions): Promise<Cohorts> {
    const { path, query } = route("/items/{tenant}/cohorts", "/tenant/cohorts", { tenant: encodable(tenant) });
    const params = new URLSearchParams([...query, ...toQuery({ ...period })]);
    const answer = await this.#read<Warned<Cohorts>>(path, params, begin(idsOf([text(tenant)]), period));
    return exact(answer, { warnings: [], ...answer });
  }

  /** Iterates over the tenants in byte order, reading page by page. */
  async *tenants({ prefix, pageSize, ...options }: Paging & ReadOptions = {}): AsyncGenerator<TenantCount, void> {
    checkReadOptions(options, LIST_OPTIONS);
    yield* this.#tenantRows("/tenants", toQuery({ prefix, limit: pageSize }), options, (row: TenantCount) => row);
  }

  /** Iterates over the usage of all tenants in one period, reading page by page. */
  async *usageByTenant({ pageSize, ...rest }: UsageQuery & Paging & ReadOptions): AsyncGenerator<Usage, void> {
    const query = toQuery({ ...rest, limit: pageSize });
    const decode = (row: Warned<Usage>, { warnings = [], window }: Shared): Usage => ({
      warnings: [...warnings],
      ...(window === undefined ? {} : { window }),
      ...row,
    });
    for await (const usage of this.#tenantRows("/usage", query, rest, decode)) {
      // The default end of a period moves every quarter of an hour.
      const last = usage.buckets.at(-1);
      if (last && !query.has("to")) query.set("to", last.to);
      yield usage;
    }
  }

  /** Returns what counts of the readings with an id. */
  async lookupReading<Extra extends Present = never, Erased = never>(
    tenant: string,
    id: Id,
    options?: OptionsOrExtra<Extra, Erased>,
  ): Promise<ReadingLookup> {
    const names = { tenant: encodable(tenant), id: encodable(id) };
    const { path, query } = route("/items/{tenant}/readings/{id}", "/tenant/reading", names);
    const answer = await this.#read<ReadingLookup>(path, query, beginChecked(readingsOf(text(tenant)), options));
    return exact(answer, answer);
  }

  /** Iterates over a tenant's readings by time, reading page by page. */
  async *readings(tenant: string, asked: ListQuery & ReadOptions = {}): AsyncGenerator<ListedReading, void> {
    const { meter, where, pageSize, ...rest } = asked;
    const { path, query: named } = route("/items/{tenant}/readings", "/tenant/readings", { tenant: encodable(tenant) });
    const query = new URLSearchParams([...named, ...toQuery({ ...rest, limit: pageSize ?? PAGE_SIZE_MAX })]);
    select(query, [], where);
    if (meter !== undefined) {
      const names = [meter].flat();
      if (names.length === 0) throw new RangeError("meter needs a name; without one it would select every reading");
      for (const name of names) query.append("meter", meterName(name));
    }
    for await (const page of this.#pages<{ readings: ListedReading[] }>(path, query, begin(readingsOf(text(tenant)), asked))) {
      // An entry has no place for them.
      if (page.warnings?.length) this.#transport.warnings.warn(`the service warns: ${page.warnings.join("; ")}`);
      yield* exact(page, page.readings);
    }
  }

  /** Returns the time before which readings have expired, in RFC 3339, or undefined if none have. */
  async horizon(options?: ReadOptions): Promise<string | undefined> {
    const call = beginChecked(() => false, options);
    const answer = await this.#read<{ expired_before: string | null }>("/expire", new URLSearchParams(), call);
    return exact(answer, answer.expired_before ?? undefined);
  }

  /** Returns the meters of a tenant. A list that the service has cut short is inexact. */
  async meters<Extra extends Present = never, Erased = never>(
    tenant: string,
    options?: OptionsOrExtra<Extra, Erased>,
  ): Promise<MeterNames[]> {
    const { path, query } = route("/items/{tenant}/meters", "/tenant/meters", { tenant: encodable(tenant) });
    const call = beginChecked(readingsOf(text(tenant)), options);
    const answer = await this.#read<{ meters: MeterNames[]; truncated?: boolean }>(path, query, call);
    return exact({ exact: answer.exact && !answer.truncated }, answer.meters);
  }

  /** Returns the amounts of a meter in a period, with the groups of all pages. */
  async meter(tenant: string, meter: string, asked: MeterQuery & ReadOptions): Promise<MeterUsage> {
    const { of, by, where, pageSize, ...period } = asked;
    const names = { tenant: encodable(tenant), meter: meterName(meter) };
    const { path, query: named } = route("/items/{tenant}/meters/{meter}", "/tenant/meter", names);
    const query = new URLSearchParams([...named, ...toQuery({ ...period, limit: limitOf(pageSize, asked.top) })]);
    select(query, by, where, of);
    const call = begin(readingsOf(text(tenant)), asked);
    for await (const usage of joined(meter, query, () => this.#read<Page>(path, query, call))) return usage;
    throw new RequestError("the response is not from Headcount", { status: 200, foreign: true });
  }

  /** Live totals: iterates over the tenants that have a meter, each with all its groups. */
  async *meterByTenant(meter: string, asked: InvoiceQuery & ReadOptions): AsyncGenerator<MeterUsage, void> {
    const { of, by, where, pageSize, atLeast, ...rest } = asked;
    const query = toQuery({ ...rest, limit: limitOf(pageSize, asked.top) });
    select(query, by, where, of);
    if (atLeast !== undefined) query.set("at_least", decimal("atLeast", atLeast));
    const path = `/meters/${encodeURIComponent(meterName(meter))}`;
    const call = begin(readingsBelow(query), asked);
    yield* joined(meter, query, () => this.#read<Page>(path, query, call));
  }

  /** Adds up a meter over the tenants that the key may read. */
  async meterTotal(meter: string, asked: TotalQuery & ReadOptions): Promise<MeterTotal> {
    const { by, where, ...rest } = asked;
    const query = toQuery(rest);
    select(query, by, where);
    const path = `/meters/${encodeURIComponent(meterName(meter))}/total`;
    const answer = await this.#read<TotalAnswer>(path, query, begin(readingsBelow(query), asked));
    return exact(answer, totalOf(meter, answer));
  }

  /** Returns what to await. */
  #add(item: Item): Promise<unknown> | undefined {
    this.#checkOpen();
    if (item.tenant.length + item.id.length + (item.time?.length ?? 0) > ITEM_CHARS_MAX) {
      const error = new RequestError("a tenant has at most 256 characters, and an id 512", { status: 422 });
      throw new DeliveryError([{ item, error }]);
    }
    return this.#sender.add(item);
  }

  async #void(voidAt: "/voids" | "/readings/voids", tenant: string, ids: Id | readonly Id[]): Promise<void> {
    this.#checkOpen();
    const items = [ids].flat().map((id) => ({ tenant: text(tenant), id: text(id) }));
    const failures = failuresOf(await deliver(this.#transport, items, this.#sender.batchSize, { voidAt }));
    if (failures.length > 0) throw new DeliveryError(failures);
  }

  async *#tenantRows<T>(
    path: string,
    query: URLSearchParams,
    options: ReadOptions,
    decode: (row: T, page: Shared) => T,
  ): AsyncGenerator<T, void> {
    for await (const page of this.#pages<{ tenants: T[] }>(path, query, begin(allBelow(query), options))) {
      const rows = page.tenants.map((row) => decode(row, page));
      yield* exact(page, rows);
    }
  }

  /** Only a page without a cursor is the last: one before it may be short or empty. */
  async *#pages<T>(path: string, query: URLSearchParams, call: Call): AsyncGenerator<Answer<Shared & T>, void> {
    for (;;) {
      const page = await this.#read<Shared & T & { next_cursor?: string }>(path, query, call);
      if (page.next_cursor && page.next_cursor === query.get("cursor")) {
        throw new RequestError("a page repeats; check that no proxy ignores the query", { status: 200 });
      }
      yield page;
      if (!page.next_cursor) return;
      query.set("cursor", page.next_cursor);
    }
  }

  async #read<T>(path: string, query: URLSearchParams, call: Call): Promise<Answer<T>> {
    this.#checkOpen();
    if (call.flush) await this.#sender.flushForRead(call.concerns, call.deadline);
    return this.#readFlushed(path, query, call.deadline);
  }

  async #readFlushed<T>(path: string, query: URLSearchParams, deadline: Deadline): Promise<Answer<T>> {
    const { session } = this.#transport;
    const { tokens, needsStrong } = session;
    try {
      const answer = await this.#ask<T>(path, withTokens(query, tokens, needsStrong), deadline);
      if (answer.exact || tokens.length < 2) return answer;
    } catch (error) {
      if (!(error instanceof RequestError && error.status === 400) || tokens.length < 2) throw error;
    }
    // A restored service lacks old tokens.
    const answer = await this.#ask<T>(path, withTokens(query, tokens.slice(-1), true), deadline);
    if (answer.exact) session.fallBack();
    return answer;
  }

  /** Asks one coordinator after another until an answer is exact. */
  async #ask<T>(path: string, query: URLSearchParams, deadline: Deadline): Promise<Answer<T>> {
    const { coordinators } = this.#transport;
    const target = `${path}?${query.toString()}`;
    const extraTimeMs = query.has("from") || OF_LISTS.test(path) ? SCAN_TIMEOUT_MS : 0;
    for (let asked = 1; ; asked++) {
      const answer = (await this.#transport.request("GET", target, "exact", { extraTimeMs, deadline })) as Answer<T>;
      if (answer.exact || asked === coordinators.length) return answer;
      this.#transport.demote(0);
    }
  }

  #tenantTarget(tenant: string, action = ""): string {
    const { path, query } = route(`/tenants/{tenant}${action}`, `/tenant${action}`, { tenant: encodable(tenant) });
    this.#checkOpen();
    return query.has("tenant") ? `${path}?${query.toString()}` : path;
  }

  async #change(method: string, target: string, field: keyof Change, extraTimeMs = 0): Promise<Change> {
    const held = this.#transport.session.held();
    const change: Change = await this.#transport.request(method, target, field, { held, extraTimeMs });
    this.#transport.session.record(held, change);
    return change;
  }

  /** Returns whether no kept items can reach the name once it is reopened. Afterwards a sender might be faster. */
  async #discardIfErased(tenant: string): Promise<boolean> {
    if (!this.#sender.mayKeepItems()) return false;
    let answer: { counts?: TenantCount[] };
    try {
      answer = await this.#transport.request("GET", `/counts?${toQuery({ tenant }).toString()}`, "counts");
    } catch (error) {
      // The key may lack the scope `read`.
      if (error instanceof RequestError && !error.retryable) return false;
      throw error;
    }
    const isErased = answer.counts?.[0]?.erased ?? false;
    if (isErased) await this.#sender.discard(tenant);
    return isErased;
  }

  #checkOpen(): void {
    if (this.#closed) throw new HeadcountError("the client is closed");
  }
}

function begin(concerns: Concern, options?: ReadOptions): Call {
  return { concerns, deadline: new Deadline(options?.deadlineMs), flush: options?.flush ?? true };
}

/** For the reads that pass no options on to the service, which refuses unknown ones. */
function beginChecked(concerns: Concern, options?: ReadOptions): Call {
  checkReadOptions(options);
  return begin(concerns, options);
}

/** A ranking has no pages, and the service refuses `limit` with `top`. */
function limitOf(pageSize: number | undefined, top: number | undefined): number | undefined {
  return top === undefined ? (pageSize ?? PAGE_SIZE_MAX) : undefined;
}

function withTokens(given: URLSearchParams, tokens: readonly string[], strong: boolean): URLSearchParams {
  const query = new URLSearchParams(given);
  for (const token of tokens) query.append("after", token);
  if (strong) query.set("consistency", "strong");
  return query;
}

/** Returns as many queries as the names need. */
function countQueries(names: readonly string[]): URLSearchParams[] {
  const queries: URLSearchParams[] = [];
  let room = 0;
  for (const tenant of names) {
    const size = `${new URLSearchParams({ tenant }).toString()}&`.length;
    if (size > room) {
      queries.push(new URLSearchParams());
      room = NAMES_BYTES_MAX;
    }
    queries.at(-1)?.append("tenant", tenant);
    room -= size;
  }
  return queries;
}

function exact<T>(answer: Answer<unknown>, result: T): T {
  if (!answer.exact) throw new InexactError(result);
  return result;
}

/** Refuses other values: `String` would count `undefined`, or two large numbers as one. */
function text(name: Id): string {
  if (typeof name === "string") return name;
  if (typeof name === "bigint" || Number.isSafeInteger(name)) return String(name);
  throw new TypeError(`a tenant or id must be a string, a bigint or a safe integer, not ${String(name)}`);
}

function instant(time: Date | string): string {
  if (typeof time === "string") return time;
  if (typeof (time as Partial<Date> | null)?.toISOString === "function") return time.toISOString();
  throw new TypeError("a time must be a Date or a string; values and dimensions belong in the object of addReading()");
}

/** A query would replace a lone surrogate, and so ask for another name. */
function encodable(name: Id): string {
  const result = text(name);
  if (!result.isWellFormed()) throw new RequestError("no tenant or id has a lone surrogate", { status: 400 });
  return result;
}

/** It leaves out `ReadOptions`, which are not for the service. */
function toQuery(params: Record<string, string | number | boolean | Date | undefined>): URLSearchParams {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(params)) {
    if (value === undefined || name === "deadlineMs" || name === "flush") continue;
    query.set(name, typeof value === "string" || typeof value === "object" ? encodable(instant(value)) : String(value));
  }
  return query;
}
