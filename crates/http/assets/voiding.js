// Voids an id of a tenant: as an item, as a reading, or as both. Items and readings have ids of their own.
// Invariant: only what a strong look-up has found is voided, and only after a confirmation that names it.

import { Failure, request } from "./dom.js";

const ID_CHARS_MAX = 512;

export const UNCHECKED = "The command headcount void --unchecked voids an id without looking it up.";

/** @typedef {"item" | "reading"} Kind */
/** @typedef {{counted: boolean, voided: boolean}} Item */
/** @typedef {{meters: object, expired?: object, voided: boolean}} Reading */

/** @type {Record<Kind, string>} */
const ROUTES = { item: "voids", reading: "readings/voids" };

/** @type {(path: string, body: unknown) => Promise<unknown>} */
const post = (path, body) => request(path, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });

/** @type {(tenant: string, id: string) => Promise<{item: Item, reading: Reading}>} */
async function lookUp(tenant, id) {
  const [{ items }, { readings }] = /** @type {[{items: Item[]}, {readings: Reading[]}]} */ (await Promise.all([
    post(`${ROUTES.item}/look-up?consistency=strong`, [{ tenant, id }]),
    post(`${ROUTES.reading}/look-up?consistency=strong`, { ids: [[tenant, id]] }),
  ]));
  return { item: items[0], reading: readings[0] };
}

/** @type {(id: string, item: Item, reading: Reading) => string} For an id that does not count. */
function whyNot(id, item, reading) {
  if (item.voided || reading.voided) return `${id} was voided already.`;
  if (reading.expired) return `Nothing was voided: ${id} is a reading that has expired.`;
  return `Nothing was voided: ${id} is unknown. Check the id. ${UNCHECKED}`;
}

/** @type {(kind: Kind, tenant: string, id: string) => Promise<string>} A failure must not hide that the other kind was voided. */
async function outcomeOf(kind, tenant, id) {
  try {
    const answer = await post(`${ROUTES[kind]}?partial=true`, { id, tenant });
    const [refusal] = /** @type {{errors?: {detail: string}[]}} */ (answer).errors ?? [];
    return refusal ? `was not voided: the ${refusal.detail}` : "is voided";
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    return `may not be voided. ${error.message}. It is safe to try again`;
  }
}

/**
 * Returns what has happened, in words.
 * @param {string} tenant
 * @param {string} id
 * @param {string} choice For an id of both kinds: a kind, "both", or empty if the user has not chosen yet.
 * @param {() => void} offerChoice
 */
export async function voidId(tenant, id, choice, offerChoice) {
  if (id === "." || id === "..") return "An id can't be . or .. alone.";
  if ([...id].length > ID_CHARS_MAX) return `Nothing was voided: the id has more than ${ID_CHARS_MAX} characters.`;
  const { item, reading } = await lookUp(tenant, id);
  const meters = Object.keys(reading.meters);
  const found = /** @type {Kind[]} */ ([item.counted && "item", meters.length > 0 && "reading"].filter(Boolean));
  if (found.length > 1 && !choice) {
    offerChoice();
    return `Nothing was voided yet: ${id} is both an item and a reading. Choose which to void.`;
  }
  const chosen = found.filter((kind) => ["", "both", kind].includes(choice));
  if (chosen.length === 0) return whyNot(id, item, reading);
  const effects = { item: "The item leaves the count and every period.", reading: `The reading leaves the totals of ${meters.join(", ")}.` };
  if (!confirm(`Void the id ${id} of ${tenant} for ever? ${chosen.map((kind) => effects[kind]).join(" ")}`)) return "Nothing was voided.";
  const outcomes = [];
  for (const kind of chosen) outcomes.push(`The ${kind} ${id} ${await outcomeOf(kind, tenant, id)}.`);
  const kept = found.filter((kind) => !chosen.includes(kind)).map((kind) => `The ${kind} still counts.`);
  return [...outcomes, ...kept].join(" ");
}
