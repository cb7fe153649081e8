// Finds the meter with the most readings, on which a page opens.
// Invariant: a search has limits on requests and time, and a meter that cannot be counted is skipped.

import { read } from "./dom.js";
import { unexpired, withSince } from "./horizon.js";

/** @typedef {import("./period.js").Span & {tz: string}} Period */

/** The most meters that are counted, the requests that run at once, and the time for all, in milliseconds. */
const METERS_MAX = 32;
const REQUESTS_MAX = 2;
const SEARCH_MS = 10_000;

/**
 * Returns "" if no readings were found in the period. In a tie, the first meter wins.
 * @param {{meter: string}[]} meters
 * @param {(meter: string) => string} pathOf The route of a meter's total, with a query.
 * @param {Period} period
 * @param {AbortSignal} signal
 */
export async function busiestMeter(meters, pathOf, { from, to, tz }, signal) {
  const query = new URLSearchParams({ from, ...(to && { to }), tz, measure: "count", consistency: "eventual" });
  const limited = AbortSignal.any([signal, AbortSignal.timeout(SEARCH_MS)]);
  const counts = meters.slice(0, METERS_MAX).map(({ meter }) => ({ meter, readings: 0 }));
  const waiting = counts.values();
  const work = async () => {
    for (const entry of waiting) {
      /** @type {Promise<{total: string}>} */
      const counting = unexpired((since) => read(`${pathOf(entry.meter)}&${withSince(query, since)}`, limited));
      entry.readings = await counting.then(({ total }) => Number(total), () => 0);
    }
  };
  await Promise.all(Array.from({ length: REQUESTS_MAX }, work));
  return counts.reduce((best, entry) => (entry.readings > best.readings ? entry : best), { meter: "", readings: 0 }).meter;
}
