// What tenants have besides ids: the totals of their first meters over all time or since the horizon, for the list of tenants.
// Each total is in the measure that the user prefers for the meter.
// Invariant: a read of a tenant takes at most 1 + 2 × METERS_MAX requests, one at a time, and a sum that is not exact says so.

import { fileName, marked } from "./csv.js";
import { amount } from "./decimal.js";
import { Failure, count, digits, h, read } from "./dom.js";
import { unexpired, withSince } from "./horizon.js";
import { measurePhrase, preferredMeasure } from "./measures.js";
import { allTime } from "./period.js";
import { pauseAfter, refreshing } from "./refresh.js";

/** @typedef {{meter: string, measure: string, of?: string, total: string | null, exact: boolean}} Sum */
/** @typedef {{sums: Sum[], more: number, since: string}} Sums `more` meters are left out. `since` is the horizon, or empty. */

/** The meters of a tenant that are summed, and the tenants of one round. */
const METERS_MAX = 3;
const TENANTS_MAX = 50;

/** @type {(tenant: string, since: string, signal: AbortSignal) => Promise<Sums>} */
async function readSums(tenant, since, signal) {
  /** @type {{meters: {meter: string}[]}} */
  const { meters } = await read(`tenant/meters?${new URLSearchParams({ tenant })}`, signal);
  const sums = [];
  for (const { meter } of meters.slice(0, METERS_MAX)) {
    const { measure, of } = preferredMeasure(meter);
    const query = withSince(new URLSearchParams({ tenant, meter, ...allTime() }), since);
    /** @type {(measured: Record<string, string>) => Promise<Sum>} */
    const ask = (measured) => read(`tenant/meter?${query}&${new URLSearchParams(measured)}`, signal);
    const sum = await ask({ measure, ...(of && { of }) }).catch((failure) => {
      // A tenant with too many distinct values must not end the round for the other tenants.
      if (of && failure.status === 400) return ask({ measure: "count" });
      throw failure;
    });
    sums.push(sum);
  }
  return { sums, more: meters.length - sums.length, since };
}

/**
 * Reads the sums of tenants again and again. A failure ends a round. Returns a function that ends all.
 * @param {string[]} tenants
 * @param {(tenant: string, sums: Sums) => void} show
 * @param {(failure: Failure | null) => void} ended Is told how each round has ended.
 */
export function followSums(tenants, show, ended) {
  const running = new AbortController();
  const { signal } = running;
  refreshing(async () => {
    const began = performance.now();
    try {
      await unexpired(async (since) => {
        for (const tenant of tenants.slice(0, TENANTS_MAX)) show(tenant, await readSums(tenant, since, signal));
      });
      ended(null);
    } catch (error) {
      if (signal.aborted) return null;
      if (!(error instanceof Failure)) throw error;
      ended(error);
    }
    return pauseAfter(began);
  }, signal);
  return () => running.abort();
}

/** @type {(more: number) => HTMLElement | null} */
const restOf = (more) => (more ? h("span", { class: "quiet" }, `and ${count(more)} more ${more === 1 ? "meter" : "meters"}`) : null);

/** @type {(sums: Sums) => (HTMLElement | string | null)[]} For a row of the list. */
export const phrasesOf = ({ sums, more }) => [
  ...sums.flatMap((sum) =>
    [h("span", {}, digits(amount(sum.total)), " ", h("span", { class: "quiet" }, measurePhrase(sum, sum.total), sum.exact ? "" : " (not exact)")), " "]),
  restOf(more),
];

/**
 * A page of the list: a row for each tenant and meter, or one for a tenant without meters.
 * @param {{tenants: {tenant: string, count: number}[], exact: boolean}} page
 * @param {Map<string, Sums>} found The sums of each tenant of the page.
 * @param {string} prefix
 * @returns {import("./csv.js").Table}
 */
export const sumsFile = ({ tenants, exact }, found, prefix) => marked({
  name: fileName(["tenants-page-from", tenants[0].tenant], { prefix }),
  head: ["tenant", "ids", "meter", "measure", "of", "since", "value", "more_meters", "exact"],
  numeric: ["value"],
  rows: tenants.flatMap(({ tenant, count: ids }) => {
    const { sums = [], since, more } = found.get(tenant) ?? {};
    return (sums.length ? sums : [null]).map((sum) =>
      [tenant, ids, sum?.meter, sum?.measure, sum?.of, since, sum?.total, more, exact && sum?.exact !== false]);
  }),
}, { prefix });
