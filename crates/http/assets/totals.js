// A page of tenants with their usage: reads it and the period before, and says how to save all pages.
// Invariant: a page takes two requests however many tenants there are, and only exact totals are compared.

import { periodBefore } from "./change.js";
import { csvField, filePart } from "./csv.js";
import { Failure, read } from "./dom.js";
import { queryOf, spanOf } from "./period.js";

/** @typedef {import("./period.js").Choice} Choice */
/** @typedef {import("./period.js").Span} Span */
/** @typedef {{tenant: string, total: number | string | null, buckets: (Span & {count?: number, value?: string | null})[]}} Entry */
/** @typedef {import("./notices.js").Exactness & {tenants: Entry[], next_cursor?: string}} Page */
/** @typedef {import("./stacks.js").Amounts & {tenant: string, before: string | null}} Row */
/** @typedef {Choice & {prefix: string, cursor: string}} Selection */
/** @typedef {Awaited<ReturnType<typeof readTotals>>} Totals */

/** The tenants of a page, and of a request of the invoice run: the most that the service gives, then ever fewer. */
const PAGE_TENANTS = 20;
const RUN_LIMITS = [1000, 100, 10, 1];
/** The most meters that are offered, and the most dimensions of each. */
const METERS_MAX = 200;

/** @param {string} meter */
function routeOf(meter) {
  // A browser would resolve these two, and ask another route.
  if (/^\.\.?$/.test(meter)) throw new Failure(null, "No meter has this name", "A name can't be . or .. alone.");
  return meter ? `meters/${encodeURIComponent(meter)}` : "usage";
}

/** @type {(selection: Selection, span: Span) => URLSearchParams} Asks for one bucket. */
const wholeQuery = (selection, span) => queryOf({ ...selection, ...span, meter: "", step: "none" });

/** @type {(value: number | string | null | undefined) => string | null} */
const asText = (value) => (value == null ? null : String(value));

/** @type {(selection: Selection, span: Span, signal: AbortSignal) => Promise<{page?: Page, failure?: Failure}>} */
async function readBefore(selection, span, signal) {
  const before = periodBefore(span, selection);
  if (!before) return {};
  try {
    /** @type {Page} */
    const page = await read(`${routeOf(selection.meter)}?${wholeQuery(selection, before)}&limit=${PAGE_TENANTS}`, signal);
    return page.exact ? { page } : { failure: new Failure(null, "Its numbers are not exact", "See the overview.") };
  } catch (failure) {
    if (failure instanceof Failure) return { failure };
    throw failure;
  }
}

/**
 * @param {Selection} selection
 * @param {AbortSignal} signal
 */
export async function readTotals(selection, signal) {
  const query = queryOf({ ...selection, meter: "" });
  /** @type {Page} */
  const page = await read(`${routeOf(selection.meter)}?${query}&limit=${PAGE_TENANTS}`, signal);
  const buckets = page.tenants[0]?.buckets ?? [];
  const before = buckets.length && page.exact ? await readBefore(selection, spanOf(buckets), signal) : {};
  const earlier = before.page?.tenants ?? [];
  /** @type {Row[]} */
  const rows = page.tenants.map(({ tenant, total, buckets }) => ({
    tenant,
    total: asText(total),
    values: buckets.map((bucket) => asText(bucket.count ?? bucket.value)),
    before: asText(earlier.find((it) => it.tenant === tenant)?.total),
  }));
  const { exact, missing_partitions, next_cursor: next } = page;
  return {
    rows, buckets, exact, missing_partitions, next,
    step: query.get("step") ?? "",
    before: earlier.length ? spanOf(earlier[0].buckets) : null,
    uncompared: before.failure,
    isWhole: !next && !selection.cursor,
  };
}

/**
 * Adds the meters of tenants to `meters`: one request at a time, and none for a tenant in `asked`.
 * @param {string[]} tenants
 * @param {{asked: Set<string>, meters: Map<string, string[]>}} known Each meter has its dimensions.
 * @param {AbortSignal} signal
 */
export async function findMeters(tenants, { asked, meters }, signal) {
  for (const tenant of tenants.filter((it) => !asked.has(it))) {
    /** @type {Promise<{meters: import("./usage-form.js").Meter[]}>} */
    const listing = read(`tenant/meters?${new URLSearchParams({ tenant, consistency: "eventual" })}`, signal);
    // The list is a convenience: any name can be typed.
    const answer = await listing.catch(() => null);
    signal.throwIfAborted();
    if (!answer) return;
    asked.add(tenant);
    for (const { meter, dimensions } of answer.meters) {
      const names = [...new Set([...meters.get(meter) ?? [], ...dimensions])].slice(0, METERS_MAX);
      if (meters.has(meter) || meters.size < METERS_MAX) meters.set(meter, names.sort());
    }
  }
}

/**
 * The invoice run: a row for each tenant, with the columns of `headcount usage --format csv`.
 * @param {Selection} selection
 * @param {Span} span With an end, so that all pages have the same period.
 * @returns {import("./download.js").Listing}
 */
export function invoiceRun(selection, span) {
  const { meter, measure, of } = selection;
  const query = wholeQuery({ ...selection, cursor: "" }, span);
  // What was posted at other coordinators is billed too.
  query.set("consistency", "strong");
  const labels = [meter, measure].filter(Boolean).map(csvField).join();
  const isRunning = Date.now() < Date.parse(span.to);
  return {
    route: routeOf(meter),
    query,
    limits: RUN_LIMITS,
    head: meter ? `tenant,meter,measure,from,to,value,exact${of && ",of"}` : "tenant,measure,from,to,count,exact",
    // An amount is a number even with its minus, so it gets no mark.
    row: (/** @type {Entry} */ { tenant, total, buckets: [{ from, to }] }) => `${csvField(tenant)},${labels},${from},${to},${total ?? ""},true${of && `,${csvField(of)}`}`,
    name: `${filePart(meter || "usage")}-${span.from.slice(0, 10)}${isRunning ? "-so-far" : ""}.csv`,
    command: "headcount usage --format csv",
    remark: isRunning ? "The period has not ended, so the totals are not final." : "",
  };
}
