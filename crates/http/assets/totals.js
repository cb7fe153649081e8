// The usage of all tenants: reads a ranking or a page by name, the grand total and the period before.
// Invariant: the number of requests has a limit however many tenants there are, and only exact totals are compared.

import { periodBefore } from "./change.js";
import { readIds } from "./cut-ids.js";
import { Failure, read } from "./dom.js";
import { GROUPS_MAX } from "./groups.js";
import { unexpired, withSince } from "./horizon.js";
import { queryOf, spanOf } from "./period.js";
import { addsUp, amountsOf, groupsOf } from "./stacks.js";

/** @typedef {import("./period.js").Choice} Choice */
/** @typedef {import("./period.js").Span} Span */
/**
 * @typedef {{tenant: string, total: number | string | null, buckets: (Span & {count?: number, value?: string | null})[],
 *   groups?: Total["groups"]}} Entry
 */
/** @typedef {import("./notices.js").Exactness & {tenants: Entry[], next_cursor?: string}} Page */
/** @typedef {import("./stacks.js").Amounts & {tenant: string, before: string | null}} Row */
/** @typedef {import("./notices.js").Exactness & import("./stacks.js").Grouped} Total */
/**
 * @typedef {Choice & {prefix: string, cursor: string, order: string, top: string, bar: string, where: string}} Selection
 *   `order` is "name", or empty to rank. `where` is the group that was searched for.
 */
/** @typedef {Awaited<ReturnType<typeof readSince>>} Totals */

export const PAGE_TENANTS = 20;
/** The lengths of a ranking that are offered. With 190 days, the last nears the service's limit of buckets. */
const TOPS = [PAGE_TENANTS, 100, 500];
/** The longest ranking that the service gives. */
const TOP_MAX = 1000;
/** The most meters that are offered, and the most dimensions of each. */
const METERS_MAX = 200;

/** @param {string} meter */
export function routeOf(meter) {
  // A browser would resolve these two, and ask another route.
  if (/^\.\.?$/.test(meter)) throw new Failure(null, "No meter has this name", "A name can't be . or .. alone.");
  return meter ? `meters/${encodeURIComponent(meter)}` : "usage";
}

/** @type {(selection: Selection) => {where: string[], prefix: string}} */
export const filterOf = ({ where, prefix }) => ({ where: where ? [where] : [], prefix });

/** @type {(selection: Selection) => boolean} The service ranks only meters. */
export const ranks = ({ meter, order }) => Boolean(meter) && !order;

/** @type {(selection: Selection) => URLSearchParams} Without the parameters that differ between the requests. */
export function baseQuery(selection) {
  const query = queryOf(selection);
  for (const name of ["meter", "by", "order", "top", "bar"]) query.delete(name);
  // Groups by these marks have the estimates of open reservations, so the tenants' totals must have them too.
  if (/(^|,)headcount_(reserved|release_at)(,|$)/.test(selection.by) && !selection.where) {
    for (const mark of ["true", ""]) query.append("where", `headcount_reserved:${mark}`);
  }
  return query;
}

/** @type {(selection: Selection, span: Span) => URLSearchParams} Asks for one bucket. */
export const wholeQuery = (selection, span) => baseQuery({ ...selection, ...span, step: "none" });

/** @type {(value: number | string | null | undefined) => string | null} */
export const asText = (value) => (value == null ? null : String(value));

/** @type {<Value>(reading: Promise<Value>) => Promise<{value?: Value, failure?: Failure}>} For a part that the page can do without. */
const attempt = (reading) => reading.then((value) => ({ value }), (failure) => {
  if (failure instanceof Failure) return { failure };
  throw failure;
});

/**
 * The totals of the period before: of the listed tenants, and of all tenants.
 * @param {Selection} selection
 * @param {Span} span
 * @param {string[]} tenants
 * @param {AbortSignal} signal
 */
async function readBefore(selection, span, tenants, signal) {
  const [route, query, isRanked] = [routeOf(selection.meter), wholeQuery(selection, span), ranks(selection)];
  /** @type {Page} */
  const page = await read(`${route}?${query}&${isRanked ? `top=${TOP_MAX}` : `limit=${PAGE_TENANTS}`}`, signal);
  /** @type {Total | null} */
  const grand = isRanked && addsUp(selection.measure) ? await read(`${route}/total?${query}`, signal) : null;
  if (!page.exact || grand?.exact === false) throw new Failure(null, "Its numbers are not exact", "See the overview.");
  const totals = new Map(page.tenants.map(({ tenant, total }) => [tenant, asText(total)]));
  // A leading tenant may have been too small for the earlier ranking.
  const newcomers = isRanked ? tenants.filter((tenant) => !totals.has(tenant)).slice(0, PAGE_TENANTS) : [];
  query.delete("prefix");
  for (const tenant of newcomers) {
    /** @type {Total} */
    const answer = await read(`tenant/meter?${query}&${new URLSearchParams({ tenant, meter: selection.meter })}`, signal);
    if (answer.exact) totals.set(tenant, answer.total);
  }
  const { length } = page.tenants;
  // A ranking lists idle tenants too, so a short one has all tenants of the meter.
  return { totals, total: grand?.total, span: length ? spanOf(page.tenants[0].buckets) : null, tenantCount: isRanked && length < TOP_MAX ? length : null };
}

/**
 * The total of all tenants, with its greatest groups. `failure` says why the groups are missing.
 * @param {Selection} selection
 * @param {Span} span
 * @param {string} since
 * @param {AbortSignal} signal
 */
async function readGrand(selection, span, since, signal) {
  /** @type {(query: string) => Promise<Total>} */
  const ask = (query) => read(`${routeOf(selection.meter)}/total?${query}`, signal);
  const [query, grouping] = [withSince(baseQuery(selection), since), new URLSearchParams({ by: selection.by, top: String(GROUPS_MAX) })];
  query.set("to", span.to);
  const stepped = selection.by ? await attempt(ask(`${query}&${grouping}`)) : {};
  const whole = stepped.value ?? await ask(String(query));
  // Groups that are too many for a chart may still be ranked with one bucket each.
  const { value, failure } = stepped.failure?.status === 400 ? await attempt(ask(`${wholeQuery(selection, span)}&${grouping}`)) : stepped;
  if (failure?.expiredBefore) throw failure;
  const groups = value ? groupsOf(value, selection.by.split(",")) : [];
  return { ...amountsOf(whole), groups, hasAll: !failure && groups.length < GROUPS_MAX, exact: whole.exact && value?.exact !== false, failure };
}

/**
 * @param {Selection} selection
 * @param {string} since The horizon, if the period begins earlier.
 * @param {AbortSignal} signal
 */
async function readSince(selection, since, signal) {
  const [query, isRanked] = [withSince(baseQuery(selection), since), ranks(selection)];
  const top = TOPS.find((length) => length >= Number(selection.top)) ?? PAGE_TENANTS;
  /** @type {(asked: URLSearchParams) => Promise<Page>} One more tenant tells whether a ranking goes on. */
  const ask = (asked) => read(`${routeOf(selection.meter)}?${asked}&${isRanked ? `top=${top + 1}` : `limit=${PAGE_TENANTS}`}`, signal);
  const page = await (selection.meter ? ask(query) : readIds(ask, query, ({ tenants }) => tenants));
  const [listed, buckets] = [page.tenants.slice(0, top), page.tenants[0]?.buckets ?? []];
  const span = buckets.length ? spanOf(buckets) : null;
  const earlier = span && page.exact && !since ? periodBefore(span, selection) : null;
  const [grand, before] = await Promise.all([
    span && isRanked && addsUp(selection.measure) ? readGrand(selection, span, since, signal) : null,
    earlier && attempt(readBefore(selection, earlier, listed.map(({ tenant }) => tenant), signal)),
  ]);
  /** @type {Row[]} */
  const rows = listed.map(({ tenant, total, buckets }) => ({
    tenant,
    total: asText(total),
    values: buckets.map((bucket) => asText(bucket.count ?? bucket.value)),
    before: before?.value?.totals.get(tenant) ?? null,
  }));
  const { missing_partitions, next_cursor: next } = page;
  const isWhole = !next && !selection.cursor && page.tenants.length <= top;
  return {
    rows, buckets, missing_partitions, next, isRanked, isWhole,
    exact: page.exact && grand?.exact !== false,
    grand: grand && { ...grand, before: grand.exact ? before?.value?.total ?? null : null },
    step: query.get("step") ?? "",
    before: before?.value?.span,
    uncompared: before?.failure,
    isCut: Boolean(since),
    /** The horizon, if the period before has wholly or partly expired. */
    expiredBefore: since || before?.failure?.expiredBefore,
    tenantCount: isWhole ? rows.length : before?.value?.tenantCount,
    nextTop: isRanked && !isWhole ? TOPS.find((length) => length > top) : undefined,
  };
}

/** @type {(selection: Selection, signal: AbortSignal) => Promise<Totals>} */
export const readTotals = (selection, signal) => unexpired((since) => readSince(selection, since, signal));

/**
 * The meters of the selected tenants, with their dimensions.
 * @param {Selection} selection
 * @param {AbortSignal} signal
 */
export async function findMeters({ prefix }, signal) {
  /** @type {Promise<{meters: import("./usage-form.js").Meter[]}>} */
  const listing = read(`meters?${new URLSearchParams({ prefix, consistency: "eventual" })}`, signal);
  // The list is a convenience: any name can be typed.
  const meters = (await attempt(listing)).value?.meters ?? [];
  return meters.slice(0, METERS_MAX).map(({ meter, dimensions }) => ({ meter, dimensions: dimensions.slice(0, METERS_MAX) }));
}
