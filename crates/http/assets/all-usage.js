// The usage of all tenants, ranked or by name.
// Invariant: the chart has the whole period, and every other figure, link and download has the picked bar.

import { addressed } from "./address.js";
import { bars } from "./bars.js";
import { busiestMeter } from "./busiest.js";
import { Failure, h, mayPass, refill, setText, trouble } from "./dom.js";
import { download } from "./download.js";
import { groupRanking } from "./groups.js";
import { expiredNotice, expiryRemark } from "./horizon.js";
import { pinMeasure } from "./measures.js";
import { keptNarrowing, narrower, narrowingOf, pickedAt, pickedSpan } from "./narrowing.js";
import { howToSend, warning } from "./notices.js";
import { loaded } from "./parts.js";
import { addressOf, allTime, choiceOf, instantLabel, spanLabel, spanOf } from "./period.js";
import { rankingTable } from "./ranking.js";
import { markOld, pauseAfter } from "./refresh.js";
import { UNSTACKED, legendOf } from "./stacks.js";
import { chartOf, headlineOf, tablesOf } from "./totals-view.js";
import { filterOf, findMeters, ranks, readTotals, routeOf } from "./totals.js";
import { allUsageForm } from "./usage-form.js";

/** @typedef {import("./totals.js").Selection} Selection */
/** @typedef {import("./totals.js").Totals} Totals */
/** @typedef {{whole: Totals, totals: Totals, selection: Selection}} Answer `totals` is of the picked bar, or else `whole`. */
/** @typedef {{key: string | null, is_restricted: boolean}} Session */

const PATH = "#/usage";
/** The least pause between two reads while there is no usage, in milliseconds. */
const WAITING_MS = 2000;

/** @type {(address: URLSearchParams) => Selection} */
function selectionOf(address) {
  const [prefix, cursor, top] = ["prefix", "cursor", "top"].map((name) => address.get(name) ?? "");
  const choice = choiceOf(address);
  // Only the list by name has cursors.
  const order = choice.meter && (cursor || address.get("order") === "name") ? "name" : "";
  const { bar, where: [where = ""] } = narrowingOf(address);
  return { ...choice, step: "", window: "", by: order ? "" : choice.by, prefix, order, top, cursor, bar, where: choice.meter && where };
}

/** @type {(selection: Selection) => string} */
const hrefOf = (selection) => `${PATH}?${addressOf(selection)}`;

/** @type {(totals: Totals) => boolean} */
const isIdle = ({ rows }) => rows.every((row) => row.total === "0");

/** @type {(totals: Totals, selection: Selection, session: Session) => HTMLElement[]} Says why there is nothing to see. */
function whyEmpty(totals, { meter, measure, prefix, tz }, session) {
  const say = (/** @type {(Node | string)[]} */ ...parts) => [h("p", {}, parts)];
  if (!isIdle(totals)) return [];
  if (totals.rows.length && meter) return [];
  if (totals.rows.length) {
    return say(`These tenants have no ${measure === "new" ? "new ids" : "events"} in this period. `,
      h("a", { href: "#/tenants" }, "Their counts"), " also have the items without a time, which are in no period.");
  }
  if (!totals.isWhole || !totals.exact) return say("No tenants were found on this page.");
  const since = totals.expiredBefore ? ` since ${instantLabel(totals.expiredBefore, tz)}. Earlier readings have expired` : "";
  if (meter) return say(`No tenant${prefix ? " that begins like this" : ""} has this meter${since}.`);
  if (prefix) return say("No tenant begins like this.");
  if (session.is_restricted) return say("The tenants of this key have no items yet.");
  return howToSend("Nothing is counted yet.", "acme", session.key != null);
}

/** @type {(totals: Totals, tz: string) => string} */
function comparison({ before, buckets, uncompared, expiredBefore }, tz) {
  if (expiredBefore) return `Readings before ${instantLabel(expiredBefore, tz)} have expired, so no change is shown.`;
  if (uncompared) return `No change is shown, because the period before could not be read. ${uncompared.message}. ${uncompared.detail ?? ""}`;
  if (!before) return "";
  const isRunning = Date.now() < Date.parse(spanOf(buckets).to);
  return `${isRunning ? "Still running. " : ""}Compared with ${spanLabel(before)}.`;
}

/** @type {(answer: Answer) => HTMLElement | null} */
const warningOf = ({ whole, totals }) => warning(whole) ?? warning(totals);

/** @type {(selection: Selection) => HTMLElement} Switches between the ranking and the list by name. */
const orderLink = (selection) => h("a", { href: hrefOf({ ...selection, order: selection.order ? "" : "name", top: "", cursor: "" }) },
  selection.order ? "Rank by total" : "All tenants by name");

/**
 * @param {(selection: Selection) => void} apply
 * @param {ReturnType<typeof download>} saving
 */
function tenantList(apply, saving) {
  const [title, order, table] = [h("h2"), h("span"), h("div")];
  const more = h("button", { class: "plain" }, "More tenants");
  const pages = h("nav", { class: "pages", "aria-label": "Pages of the list" });
  const list = h("div", { class: "ranking leaders" }, h("div", { class: "row" }, title, order, saving.button), saving.status, table, more);
  /** @type {(tables: ReturnType<typeof tablesOf> | undefined, totals: Totals, selection: Selection) => void} */
  const show = (tables, { isWhole, next, nextTop }, selection) => {
    const [listed, wasExtended] = [table.querySelectorAll("tbody tr").length, document.activeElement === more];
    const drawn = tables?.ranking;
    [list.hidden, more.hidden] = [!drawn, !nextTop];
    more.onclick = () => apply({ ...selection, top: String(nextTop) });
    setText(title, tables?.title ?? "");
    refill(order, selection.order || (selection.meter && !isWhole) ? orderLink(selection) : null);
    refill(table, drawn ? rankingTable(drawn, "Tenant") : null);
    if (wasExtended) table.querySelectorAll("tbody tr")[listed]?.querySelector("a")?.focus();
    refill(pages,
      selection.cursor ? h("a", { href: hrefOf({ ...selection, cursor: "" }) }, "First page") : null,
      next ? h("a", { href: hrefOf({ ...selection, cursor: next }) }, "Next page") : null);
  };
  return { elements: [list, pages], show };
}

/**
 * @param {Session} session
 * @param {import("./address.js").Place} place
 * @param {(change: Partial<Selection>) => void} apply
 */
function results(session, place, apply) {
  /** @type {Answer | undefined} */
  let shown;
  /** @type {(file: keyof typeof import("./totals-files.js")) => import("./groups.js").Grouping["listing"]} */
  const listingOf = (file) => async (job) => {
    const answer = shown;
    if (!answer) throw new Failure(null, "The period is not known yet");
    return (await loaded(import("./totals-files.js")))[file](answer, job);
  };
  const savingTotals = download("Download live totals", listingOf("liveTotals"));
  const savingBars = download("Download CSV", listingOf("bars"));
  const savingTenants = download("Download tenants", listingOf("tenants"));
  const savings = [savingTotals, savingBars, savingTenants];
  savingTotals.button.className = "";
  const [chart, legend, tenants] = [bars(), h("div"), tenantList(apply, savingTenants)];
  const picking = narrower(chart, [], ({ bar, where: [where = ""] }) => apply({ bar, where }));
  const groups = groupRanking("h2", place, (where) => picking.apply({ where }));
  const [headline, compared] = [h("p", { role: "status" }), h("p", { class: "quiet" })];
  const head = h("div", { class: "row" }, compared, savingBars.button, savingTotals.button);
  const summary = h("div", { class: "box summary" }, headline, head, savingBars.status, savingTotals.status, legend, chart.element, picking.element);
  const empty = h("div", { class: "box", role: "status" });
  const element = h("div", { class: "results", hidden: true }, summary, empty, groups.element, tenants.elements);
  /** @type {(answer: Answer, notes: {expiry: HTMLElement[], counts: HTMLElement[]}) => void} `counts` replace the period's zeros. */
  const show = (answer, { expiry, counts }) => {
    const { whole, totals, selection } = answer;
    const drawn = chartOf(whole, selection);
    const tables = totals.rows.length && !counts.length ? tablesOf(totals, selection, drawn) : undefined;
    shown = answer;
    element.hidden = false;
    for (const { button } of savings) button.disabled = false;
    markOld(element, false);
    summary.hidden = !tables;
    refill(headline, tables ? headlineOf(totals, selection) : null);
    const remark = selection.measure === "distinct" ? ` A total counts ${selection.of ? "a value" : "an id"} once, so it is not the sum of the bars.` : "";
    setText(compared, comparison(totals, selection.tz) + remark + (drawn?.isUnstacked ? ` ${UNSTACKED}` : ""));
    refill(legend, legendOf(drawn?.ofGroups ?? [], () => null, pickedAt(whole.buckets, selection.bar)));
    chart.element.hidden = savingBars.button.hidden = !drawn;
    if (drawn) chart.set(whole.buckets, whole.step, drawn.content);
    picking.show(whole.buckets, { bar: selection.bar, where: filterOf(selection).where });
    groups.show(tables && { ...tables.grouping, listing: listingOf("groups") });
    tenants.show(tables, totals, selection);
    refill(empty, counts.length ? counts : [expiry, whyEmpty(whole, selection, session)]);
    empty.hidden = !empty.firstChild;
  };
  /** The last answer stays in view, so that the page does not jump, but is no longer offered for download. */
  const expire = () => {
    shown = undefined;
    for (const part of [...savings, groups]) part.expire();
  };
  /** @type {(failure: Failure, selection: Selection) => (HTMLElement | null)[]} */
  const fail = (failure, selection) => {
    if (!mayPass(failure)) expire();
    element.hidden = !shown;
    markOld(element, Boolean(shown));
    if (failure.expiredBefore) return [expiredNotice(failure.expiredBefore, selection.tz, (kept) => hrefOf({ ...selection, ...kept }))];
    return [trouble(shown ? `${failure.message}. The numbers below are old.` : failure.message, failure.detail), shown ? warningOf(shown) : null];
  };
  return { element, show, expire, fail, close: () => [expire(), chart.close()] };
}

/**
 * Reads what an address selects. If the address leaves the meter open, the meter with the most readings in the period is
 * written into it. A period without readings shows its ids, and without those, the busiest meter of all time.
 * @param {URLSearchParams} address
 * @param {ReturnType<typeof allUsageForm>} form
 * @param {AbortSignal} signal
 */
async function readAddress(address, form, signal) {
  const selection = selectionOf(address);
  const meters = await findMeters(selection, signal);
  form.offer(meters);
  if (!meters.length || selection.meter || address.get("measure") || selection.cursor) return readTotals(selection, signal);
  const pathOf = (/** @type {string} */ meter) => `${routeOf(meter)}/total?${new URLSearchParams({ prefix: selection.prefix })}`;
  let meter = await busiestMeter(meters, pathOf, selection, signal);
  if (!meter) {
    const ids = await readTotals(selection, signal);
    if (!isIdle(ids)) return ids;
    meter = await busiestMeter(meters, pathOf, allTime(), signal) || meters[0].meter;
  }
  signal.throwIfAborted();
  address.set("meter", meter);
  pinMeasure(address);
  form.set(selectionOf(address));
  return readTotals(selectionOf(address), signal);
}

/** @type {(whole: Totals, selection: Selection, signal: AbortSignal) => Promise<Answer>} */
async function readPicked(whole, selection, signal) {
  const span = pickedSpan(whole.buckets, selection.bar);
  return { whole, selection, totals: span ? await readTotals({ ...selection, range: "", ...span }, signal) : whole };
}

/** @type {(failure?: Failure) => HTMLElement | null} */
const ungrouped = (failure) => (failure ? trouble("The total could not be grouped", failure.status === 400 && /groups/.test(failure.detail ?? "")
  ? "This dimension has too many values. Choose a shorter range or a tenant prefix, or open a tenant for its ranking."
  : `${failure.message}. ${failure.detail ?? ""}`) : null);

/**
 * @param {URLSearchParams} first The address with which the page opens.
 * @param {Session} session
 */
export function allUsage(first, session) {
  const [place, problem] = [addressed(first), h("div", { role: "alert" })];
  /** @type {import("./address.js").Page["load"]} */
  const load = async (address, signal) => {
    const began = performance.now();
    try {
      const whole = await readAddress(address, form, signal);
      const answer = await readPicked(whole, selectionOf(address), signal);
      const { meter, tz, prefix } = answer.selection;
      const hasOnlyZeros = !meter && whole.rows.length > 0 && isIdle(whole);
      const isFirstPage = !["range", "from", "measure"].some((name) => address.has(name));
      const counts = hasOnlyZeros && isFirstPage ? await (await loaded(import("./untimed.js"))).allTimeCounts(prefix, signal) : [];
      view.show(answer, { counts, expiry: hasOnlyZeros ? await expiryRemark(tz, signal) : [] });
      refill(problem, warningOf(answer), ungrouped(answer.totals.grand?.failure));
      return (whole.rows.length && !counts.length) || meter ? pauseAfter(began) : pauseAfter(began, WAITING_MS);
    } catch (error) {
      if (signal.aborted) return null;
      if (!(error instanceof Failure)) throw error;
      const selection = selectionOf(address);
      // A page by name reads few tenants, so it works where a ranking takes too long.
      refill(problem, view.fail(error, selection), ranks(selection) && mayPass(error) ? h("p", {}, orderLink(selection)) : null);
      return mayPass(error) ? pauseAfter(began) : null;
    }
  };
  const go = (/** @type {Selection} */ selection) => place.go(new URLSearchParams(addressOf(selection)));
  const form = allUsageForm((chosen) => {
    const { bar, where: [where = ""] } = keptNarrowing(place.current(), chosen);
    // A failed page has no button that removes the filter, which may be the cause.
    go({ ...chosen, bar, where: view.element.hidden && problem.hasChildNodes() ? "" : where });
  });
  const view = results(session, place, (change) => go({ ...selectionOf(place.current()), ...change }));
  const element = h("div", { class: "usage all" }, h("div", { class: "row" }, h("h1", {}, "Usage"), place.loading), form.element, problem, view.element);
  place.open({ path: PATH, element, problem, load, prepare: (address) => [view.expire(), form.set(selectionOf(address))] });
  return { element, close: () => [place.close(), view.close()] };
}
