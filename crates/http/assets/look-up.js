// Looks an id up among a tenant's items and among its readings, which have ids of their own.
// Invariant: an id is called not counted only if both answers came, and are exact.

import { amount, parseExactly } from "./decimal.js";
import { Failure, digits, h, name, request } from "./dom.js";

/** @typedef {{counted: boolean, voided?: boolean, exact: boolean}} Item */
/** @typedef {{value: string, time: string, revision: string, dimensions: Record<string, string>}} Counting */
/** @typedef {{meters: Record<string, Counting>, expired?: Record<string, unknown>, voided: boolean, exact: boolean}} Reading */

const VOIDED = "is voided, and never counts.";

/** @type {(...parts: (Node | string)[]) => HTMLElement} */
const line = (...parts) => h("span", { class: "line" }, parts, " ");

/** @type {(meters: Reading["meters"]) => HTMLElement[]} Meters that came in one version share a line. */
function versionsOf(meters) {
  /** @type {Map<string, [string, Counting][]>} */
  const versions = new Map();
  for (const [meter, counting] of Object.entries(meters)) {
    const key = JSON.stringify({ ...counting, value: null });
    versions.set(key, [...(versions.get(key) ?? []), [meter, counting]]);
  }
  return [...versions.values()].map((all) => {
    const { time, revision, dimensions } = all[0][1];
    return line(
      ...all.flatMap(([meter, { value }], at) => [at ? ", " : "", digits(amount(value)), " ", name(meter)]),
      h("span", { class: "quiet" }, ` · ${time}${revision === "0" ? "" : ` · revision ${revision}`}`,
        Object.entries(dimensions).map(([dimension, text]) => [" · ", name(dimension), ": ", name(text)])));
  });
}

/** @type {(reading: Reading) => HTMLElement[]} */
function expiredOf({ expired = {} }) {
  const meters = Object.keys(expired).flatMap((meter, at) => [at ? ", " : "", name(meter)]);
  return meters.length ? [line(...meters, h("span", { class: "quiet" }, " · expired, and a retry does not count"))] : [];
}

/** @type {(tenant: string, id: string) => Promise<HTMLElement[]>} */
export async function lookUp(tenant, id) {
  const query = new URLSearchParams({ tenant, id });
  const [item, reading] = await Promise.all([
    /** @type {Promise<Item>} */ (request(`tenant/item?${query}`)),
    // A cluster that is being upgraded may know only items.
    /** @type {Promise<Reading | Failure>} */ (request(`tenant/reading?${query}`, { parse: parseExactly }).catch((failure) => failure)),
  ]);
  const ofItem = item.voided ? VOIDED : item.counted ? "is counted." : "";
  if (reading instanceof Failure) {
    const reason = [reading.message, reading.detail].filter(Boolean).join(". ");
    return [line("As an item, ", name(id), ` ${ofItem || "was not found."}`), line(`The readings could not be searched. ${reason}`)];
  }
  const [versions, expired] = [versionsOf(reading.meters), expiredOf(reading)];
  const isExact = item.exact && reading.exact;
  const doubt = isExact ? [] : [line("The answer is not exact.")];
  if (versions.length || expired.length || reading.voided) {
    const asItem = ofItem ? [line("As an item, ", name(id), ` ${ofItem}`)] : [];
    const state = reading.voided ? VOIDED : versions.length ? "is counted:" : "was received:";
    return [...asItem, line("As a reading, ", name(id), ` ${state}`), ...versions, ...expired, ...doubt];
  }
  if (ofItem) return [line(name(id), ` ${ofItem}`), ...doubt];
  return [line(name(id), isExact ? " is not counted." : " may be counted: the answer is not exact.")];
}
