// The usage of all tenants, a page at a time. The address has the choice, and only the latest answer is shown.

import { bars } from "./bars.js";
import { Failure, h, mayPass, refill, refreshing, setText, trouble } from "./dom.js";
import { download } from "./download.js";
import { howToSend, warning } from "./notices.js";
import { addressOf, choiceOf, spanLabel, spanOf } from "./period.js";
import { headlineOf, viewOf } from "./totals-view.js";
import { findMeters, invoiceRun, readTotals } from "./totals.js";
import { allUsageForm } from "./usage-form.js";

/** @typedef {import("./totals.js").Selection} Selection */
/** @typedef {import("./totals.js").Totals} Totals */
/** @typedef {{key: string | null, is_restricted: boolean}} Session */

/** The least pause between two reads, and that while there is no tenant, in milliseconds. */
const REFRESH_MS = 60_000;
const WAITING_MS = 2000;
/** A pause is at least this many times as long as the read before it, so that an open page scans little. */
const PAUSE_FACTOR = 20;

/** @type {(address: URLSearchParams) => Selection} */
const selectionOf = (address) =>
  ({ ...choiceOf(address), step: "", window: "", by: "", prefix: address.get("prefix") ?? "", cursor: address.get("cursor") ?? "" });

/** @type {(selection: Selection) => string} */
const hrefOf = (selection) => `#/usage?${addressOf(selection)}`;

/** @type {(totals: Totals) => boolean} */
const isIdle = ({ rows }) => rows.every((row) => row.total === "0");

/** @type {(totals: Totals, selection: Selection, session: Session) => HTMLElement[]} Says why there is nothing to see. */
function whyEmpty(totals, { meter, measure, prefix }, session) {
  const say = (/** @type {(Node | string)[]} */ ...parts) => [h("p", {}, parts)];
  if (!isIdle(totals)) return [];
  if (totals.rows.length && meter) return [];
  if (totals.rows.length) {
    return say(`These tenants have no ${measure === "new" ? "new ids" : "events"} in this period. `,
      h("a", { href: "#/tenants" }, "Their counts"), " also have the items without a time, which are in no period.");
  }
  if (!totals.isWhole || !totals.exact) return say("No tenants were found on this page.");
  if (meter) return say(`No tenant${prefix ? " that begins like this" : ""} has this meter.`);
  if (prefix) return say("No tenant begins like this.");
  if (session.is_restricted) return say("The tenants of this key have no items yet.");
  return howToSend("Nothing is counted yet.", "acme", session.key != null);
}

/** @type {(totals: Totals) => string} */
function comparison({ before, buckets, uncompared }) {
  if (uncompared) return `No change is shown, because the period before could not be read. ${uncompared.message}. ${uncompared.detail ?? ""}`;
  if (!before) return "";
  const isRunning = Date.now() < Date.parse(spanOf(buckets).to);
  return `${isRunning ? "Still running. " : ""}Compared with ${spanLabel(before)}.`;
}

/** @param {Session} session */
function results(session) {
  /** @type {{totals: Totals, selection: Selection} | undefined} */
  let shown;
  const saving = download("Download invoice run", () => {
    if (!shown) throw new Failure(null, "The period is not known yet");
    return invoiceRun(shown.selection, spanOf(shown.totals.buckets));
  });
  const chart = bars();
  const [headline, compared] = [h("p", { role: "status" }), h("p", { class: "quiet" })];
  const summary = h("div", { class: "box summary" }, h("div", { class: "row" }, headline, saving.button), compared, saving.status, chart.element);
  const [empty, table] = [h("div", { class: "box", role: "status" }), h("div")];
  const pages = h("nav", { class: "pages", "aria-label": "Pages of the list" });
  const element = h("div", { class: "results", hidden: true }, summary, empty, table, pages);
  /** @type {(totals: Totals, selection: Selection) => void} */
  const show = (totals, selection) => {
    shown = { totals, selection };
    const { prefix, cursor, ...choice } = selection;
    const view = viewOf(totals, choice);
    element.hidden = saving.button.disabled = false;
    summary.hidden = table.hidden = totals.rows.length === 0;
    if (!summary.hidden) refill(headline, headlineOf(totals, choice));
    const remark = choice.measure === "distinct" ? ` A total counts ${choice.of ? "a value" : "an id"} once, so it is not the sum of the bars.` : "";
    setText(compared, comparison(totals) + remark);
    chart.element.hidden = !view.content;
    if (view.content) chart.set(totals.buckets, totals.step, view.content);
    refill(table, view.table);
    refill(empty, whyEmpty(totals, selection, session));
    empty.hidden = !empty.firstChild;
    refill(pages,
      cursor ? h("a", { href: hrefOf({ ...choice, prefix, cursor: "" }) }, "First page") : null,
      totals.next ? h("a", { href: hrefOf({ ...choice, prefix, cursor: totals.next }) }, "Next page") : null);
  };
  /** The last answer stays in view, so that the page does not jump, but is no longer offered for download. */
  const expire = () => {
    shown = undefined;
    saving.cancel();
    saving.button.disabled = true;
  };
  /** @param {Failure} failure */
  const fail = (failure) => {
    if (!mayPass(failure)) expire();
    element.hidden = !shown;
    return [trouble(shown ? `${failure.message}. The numbers below are old.` : failure.message, failure.detail), shown ? warning(shown.totals) : null];
  };
  return { element, show, expire, fail, close: () => [saving.cancel(), chart.close()] };
}

/**
 * @param {URLSearchParams} address
 * @param {Session} session
 */
export function allUsage(address, session) {
  let running = new AbortController();
  const known = { asked: new Set(), meters: new Map() };
  const view = results(session);
  const [problem, loading] = [h("div", { role: "alert" }), h("span", { class: "quiet", role: "status" })];
  /** @type {(signal: AbortSignal) => Promise<number | null>} */
  const load = async (signal) => {
    const [selection, began] = [selectionOf(address), performance.now()];
    const pause = (/** @type {number} */ least) => Math.max(least, (performance.now() - began) * PAUSE_FACTOR);
    try {
      const totals = await readTotals(selection, signal);
      const next = pause(totals.rows.length || selection.meter ? REFRESH_MS : WAITING_MS);
      view.show(totals, selection);
      refill(problem, warning(totals));
      setText(loading, "");
      await findMeters(totals.rows.map((row) => row.tenant), known, signal);
      const meters = [...known.meters.keys()].sort();
      form.offer(meters.map((meter) => ({ meter, dimensions: known.meters.get(meter) })));
      if (!meters.length || !isIdle(totals) || address.get("meter") || address.get("measure") || selection.cursor) return next;
      // There are readings, and no ids to show.
      address.set("meter", meters[0]);
      begin();
      return null;
    } catch (error) {
      if (signal.aborted) return null;
      if (!(error instanceof Failure)) throw error;
      refill(problem, view.fail(error));
      setText(loading, "");
      return mayPass(error) ? pause(REFRESH_MS) : null;
    }
  };
  const begin = () => {
    running.abort();
    const { signal } = (running = new AbortController());
    view.expire();
    form.set(selectionOf(address));
    setText(loading, "Loading…");
    refreshing(() => load(signal), signal);
  };
  const form = allUsageForm((selection) => {
    // Unlike a new hash, this keeps the page and the focus.
    if (location.hash !== hrefOf(selection)) history.pushState(null, "", hrefOf(selection));
    address = new URLSearchParams(addressOf(selection));
    begin();
  });
  begin();
  const title = h("div", { class: "row" }, h("h1", {}, "Usage"), loading);
  return { element: h("div", { class: "usage all" }, title, form.element, problem, view.element), close: () => [running.abort(), view.close()] };
}
