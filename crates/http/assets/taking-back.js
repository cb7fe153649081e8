// The forms that void an id, erase a tenant, and reopen its name.
// Invariant: nothing is voided or erased without a confirmation.

import { Failure, count, h, request, reveal, setText } from "./dom.js";
import { UNCHECKED, voidId } from "./voiding.js";

/** How long the page waits for a reopening, which purges first, in milliseconds. */
const REOPEN_MS = 3_600_000;
/** Readings are counted as in `reading_count.rs`: by listing this many entries, and beyond that by this many meters. */
const [LISTED_ENTRIES_MAX, COUNTED_METERS_MAX] = [10_000, 16];
/** No reading is dated further ahead of the clock. */
const AHEAD_MAX_MS = 48 * 3_600_000;

/** @typedef {{readings: {id: string | null, values: object}[], next_cursor?: string, exact: boolean, expired_before?: string}} Page */

/** @type {(id: string) => HTMLInputElement} */
const field = (id) => h("input", { id, required: true, autocomplete: "off", spellcheck: "false" });

/** @type {(input: HTMLInputElement, label: string, action: string) => HTMLElement[]} */
const asking = (input, label, action) => [
  h("label", { for: input.id }, label),
  h("div", { class: "row" }, input, h("button", { class: "danger" }, action)),
];

/** @type {(number: number, noun: string) => string} */
const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

/** @param {unknown} error */
function reason(error) {
  if (!(error instanceof Failure)) throw error;
  if (error.status === 0) return "No answer. It is safe to try again.";
  return [error.message, error.detail].filter(Boolean).join(". ");
}

/** @type {(tenant: string) => Promise<string>} The number of readings that count, or a lower bound. */
async function readingsOf(tenant) {
  const query = new URLSearchParams({ tenant, limit: `${LISTED_ENTRIES_MAX}` });
  /** @type {Page[]} */
  const pages = [];
  const entries = () => pages.flatMap((page) => page.readings);
  for (let hasMore = true; hasMore && entries().length < LISTED_ENTRIES_MAX;) {
    const page = /** @type {Page} */ (await request(`tenant/readings?${query}`));
    pages.push(page);
    hasMore = page.next_cursor != null;
    query.set("cursor", page.next_cursor ?? "");
  }
  const listed = new Set(entries().map((entry) => entry.id ?? entry)).size;
  if (!query.get("cursor") && pages.every((page) => page.exact)) return counted(listed, "reading");
  const [from, to] = [pages[0].expired_before ?? "1980-01-01T00:00:00Z", new Date(Date.now() + AHEAD_MAX_MS).toISOString()];
  const meters = [...new Set(entries().flatMap((entry) => Object.keys(entry.values)))].slice(0, COUNTED_METERS_MAX);
  const totals = await Promise.all(meters.map(async (meter) => {
    const answer = await request(`tenant/meter?${new URLSearchParams({ tenant, meter, from, to, measure: "count" })}`);
    return Number(/** @type {{total: string}} */ (answer).total);
  }));
  return `at least ${counted(Math.max(listed, ...totals), "reading")}`;
}

/** @type {(tenant: string) => Promise<string>} What an erasure would remove. Erasing needs no answer to this. */
async function holdingsOf(tenant) {
  const [items, readings] = await Promise.all([request(`counts?${new URLSearchParams({ tenant })}`), readingsOf(tenant)]);
  const { counts, exact } = /** @type {{counts: {count: number}[], exact: boolean}} */ (items);
  return `It has ${exact ? "" : "about "}${counted(counts[0].count, "id")} and ${readings}.`;
}

/**
 * Fills `element` with the forms. Returns a function that is told whether the tenant is erased.
 * @param {HTMLElement} element
 * @param {string} tenant
 * @param {boolean} mayRead
 * @param {() => Promise<void>} changed Reads the tenant's numbers again.
 */
export async function takingBack(element, tenant, mayRead, changed) {
  // Not in a path, where a proxy could change it.
  const named = `tenant=${encodeURIComponent(tenant)}`;
  const state = /** @type {{erased: boolean, can_reopen: boolean}} */ (await request(`tenant?${named}&dry_run=true`, { method: "DELETE" }));
  const status = h("p", { role: "status", class: "name", tabindex: "-1" });
  const holdings = h("p", {});
  const showHoldings = async () => {
    const unknown = "Its ids and readings could not be counted.";
    setText(holdings, mayRead ? await holdingsOf(tenant).catch(() => unknown) : unknown);
  };
  let isBusy = false;

  /** @type {(title: string, text: string, work: (choice: string) => Promise<string>, controls: HTMLElement[]) => HTMLElement} */
  const form = (title, text, work, controls) => {
    const onsubmit = async (/** @type {SubmitEvent} */ event) => {
      event.preventDefault();
      if (isBusy) return;
      isBusy = true;
      setText(status, "Working…");
      setText(status, await work(event.submitter?.getAttribute("value") ?? "").catch(reason));
      isBusy = false;
      if (made.hidden) status.focus();
      reveal(status);
      await Promise.all([changed(), showHoldings()]);
    };
    const made = h("form", { class: "box", onsubmit }, h("h2", {}, title), h("p", { class: "quiet" }, text), controls);
    return made;
  };

  const [id, name] = [field("void-id"), field("erase-name")];
  const erase = async () => {
    if (name.value !== tenant) return "That is not this tenant's name. Nothing was erased.";
    await request(`tenant?${named}`, { method: "DELETE" });
    name.value = "";
    show(true);
    return "The erasure is done.";
  };
  const reopen = async () => {
    const options = { method: "POST", signal: AbortSignal.timeout(REOPEN_MS) };
    const { reopened } = /** @type {{reopened: boolean}} */ (await request(`tenant/reopen?${named}`, options));
    show(false);
    return reopened ? "The name is open again, and empty." : "The name was open already.";
  };
  const never = "A cluster can never use the name again.";
  const choices = h("p", { class: "row", hidden: true }, Object.entries({ item: "Void the item", reading: "Void the reading", both: "Void both" })
    .map(([value, label]) => h("button", { class: "danger", value }, label)));
  id.addEventListener("input", () => (choices.hidden = true));
  const takeBack = async (/** @type {string} */ choice) => {
    if (!mayRead) return `Nothing was voided: this key may not read. ${UNCHECKED}`;
    if (choice) id.focus();
    choices.hidden = true;
    return voidId(tenant, id.value, choice, () => (choices.hidden = false));
  };
  const voiding = form("Void an id", "The item or reading leaves every count and total for ever, even if it is posted again later.",
    takeBack, [...asking(id, "Id to void", "Void"), choices]);
  const erasing = form("Erase the tenant",
    `All its ids and readings are lost, and new ones are refused. ${state.can_reopen ? "You can then reopen the name, empty." : never}`,
    erase, [holdings, ...asking(name, "Type its name to confirm", "Erase")]);
  const reopening = form("Start over",
    state.can_reopen ? "Reopening gives the name back, without ids and voids. It may take minutes, and goes on if you leave." : never,
    reopen, state.can_reopen ? [h("button", {}, "Reopen")] : []);
  const show = (/** @type {boolean} */ isErased) => {
    voiding.hidden = erasing.hidden = isErased;
    reopening.hidden = !isErased;
  };
  show(state.erased);
  await showHoldings();
  element.replaceChildren(h("div", { class: "boxes" }, voiding, erasing, reopening), status);
  return show;
}
