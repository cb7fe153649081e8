// The measures of a meter: their names, and the measure that the user last chose for each meter.
// Invariant: a measure in the address wins over a remembered one, and the page works without the browser's storage.

import { name, urlOf } from "./dom.js";

/** @typedef {{measure: string, of: string}} Measure `of` is the dimension of a distinct count, and otherwise empty. */

/** @type {Record<string, string>} */
export const MEASURES = { sum: "Sum", count: "Count", max: "Maximum", latest: "Latest", distinct: "Distinct values" };

/**
 * The words after a figure, such as "max of seats". Without a meter, the figure counts ids.
 * @param {{meter: string, measure: string, of?: string}} measured
 * @param {string | null} [figure]
 * @returns {(HTMLElement | string)[]}
 */
export function measurePhrase({ meter, measure, of }, figure) {
  const plural = figure === "1" ? "" : "s";
  if (!meter) return [`${measure} id${plural}`];
  return of ? [`distinct value${plural} of `, name(of), " in ", name(meter)] : [`${measure} of `, name(meter)];
}

/** @type {(meter: string) => string} Services below different paths of one host share the storage. */
const storageKey = (meter) => `headcount-measure ${urlOf(".")} ${meter}`;

/** @type {(choice: Measure & {meter: string}) => void} */
export function rememberMeasure({ meter, measure, of }) {
  try {
    localStorage.setItem(storageKey(meter), String(new URLSearchParams({ measure, of })));
  } catch {
    // The storage is blocked or full. The address still has the choice.
  }
}

/** @type {(meter: string) => Measure} The remembered measure, or else the sum. */
export function preferredMeasure(meter) {
  try {
    const stored = new URLSearchParams(localStorage.getItem(storageKey(meter)) ?? "");
    const measure = stored.get("measure") ?? "";
    if (Object.hasOwn(MEASURES, measure)) return { measure, of: measure === "distinct" ? stored.get("of") || "user" : "" };
  } catch {
    // The storage is blocked.
  }
  return { measure: "sum", of: "" };
}

/**
 * Writes the preferred measure into an address that has only a meter, so that a choice in another tab changes no open chart.
 * @param {URLSearchParams} address
 */
export function pinMeasure(address) {
  const meter = address.get("meter");
  if (!meter || address.get("measure")) return;
  const { measure, of } = preferredMeasure(meter);
  address.set("measure", measure);
  if (of && !address.get("of")) address.set("of", of);
}
