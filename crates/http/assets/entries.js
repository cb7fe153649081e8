// A tenant's list of readings: reads a page of it, and says how to save all pages.
// Invariant: values and revisions keep every digit, and only the lack of a cursor ends a list.

import { csvField, fileName } from "./csv.js";
import { parseExactly } from "./decimal.js";
import { read } from "./dom.js";
import { pagesOf } from "./download.js";

/**
 * @typedef {{id: string | null, time: string, revision: string, values: Record<string, string>,
 *   dimensions: Record<string, string>}} Entry
 */
/** @typedef {import("./notices.js").Exactness & {readings: Entry[], next_cursor?: string}} Page */
/** @typedef {import("./period.js").Span & {tenant: string, meter: string, where: string[], by: string[]}} Selection */

/** The readings of a page, and the requests that fill it: with a rare `where`, an answer may be short or empty. */
const PAGE_READINGS = 20;
const REQUESTS_MAX = 5;
/** The readings of a request of a download: the most that the service gives, then fewer. */
const DOWNLOAD_LIMITS = [10_000, 1000];
/** It takes the tenant as a parameter, which no proxy changes. */
const ROUTE = "tenant/readings";

/** @type {(selection: Selection) => URLSearchParams} */
function queryOf({ tenant, meter, from, to, where, by }) {
  // A list has the estimates of open reservations, but must add up to its chart, which has them only if it names their marks.
  const hasEstimates = [...by, ...where].some((it) => /^headcount_(reserved|release_at)(:|$)/.test(it));
  const filters = hasEstimates ? where : [...where, "headcount_reserved:"];
  return new URLSearchParams([...Object.entries({ tenant, meter, from, to, order: "desc" }), ...filters.map((it) => ["where", it])]);
}

/**
 * @param {Selection} selection
 * @param {string} cursor Empty for the newest readings.
 * @param {AbortSignal} signal
 */
export async function readPage(selection, cursor, signal) {
  const query = queryOf(selection);
  /** @type {Page} */
  const page = { readings: [], exact: true, next_cursor: cursor };
  for (let asked = 0; asked < REQUESTS_MAX && page.readings.length < PAGE_READINGS; asked++) {
    if (page.next_cursor) query.set("cursor", page.next_cursor);
    query.set("limit", String(PAGE_READINGS - page.readings.length));
    /** @type {Page} */
    const answer = await read(`${ROUTE}?${query}`, signal, parseExactly);
    page.readings.push(...answer.readings);
    page.exact &&= answer.exact;
    page.missing_partitions ??= answer.missing_partitions;
    page.next_cursor = answer.next_cursor;
    if (!page.next_cursor) break;
  }
  return page;
}

/** @type {(entry: Entry) => [string, string][]} By name, as the service has them: an object puts numbers first. */
export const dimensionsOf = ({ dimensions }) => Object.entries(dimensions).sort(([a], [b]) => (a < b ? -1 : 1));

/**
 * All pages, with the columns of `headcount readings --format csv`.
 * @param {Selection} selection
 * @param {import("./download.js").Job} job
 * @returns {import("./download.js").Listing}
 */
export function listingOf(selection, job) {
  const { tenant, meter, from, to, where } = selection;
  const list = { route: ROUTE, query: queryOf(selection), limits: DOWNLOAD_LIMITS, parse: parseExactly };
  const row = (/** @type {Entry} */ entry) => {
    const { id, time, revision, values } = entry;
    const dimensions = dimensionsOf(entry).map((pair) => pair.map((it) => JSON.stringify(it)).join(":"));
    // An amount is a number even with its minus, so it gets no mark.
    return [csvField(tenant), csvField(id ?? ""), time, revision, csvField(meter), values[meter], csvField(`{${dimensions}}`)].join();
  };
  return {
    name: fileName(["readings", meter, tenant], { from, to, where }),
    head: "tenant,id,time,revision,meter,value,dimensions",
    lines: pagesOf(list, job, (/** @type {Page} */ page) => page.readings.map(row)),
    unit: "reading",
  };
}
