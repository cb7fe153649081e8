// A tenant's usage by period. The address has the choice, and only the answer to the latest request is shown.

import { bars, idCounts } from "./bars.js";
import { allTime, busiestMeter } from "./busiest.js";
import { csvField, filePart, saveCsv } from "./csv.js";
import { Failure, count, h, mayPass, name, read, refill, refreshing, setText, trouble } from "./dom.js";
import { download } from "./download.js";
import { HORIZON_MOVED, expiredNotice, expiryRemark, unexpired, withSince } from "./horizon.js";
import { pinMeasure } from "./measures.js";
import { howToSend, warning } from "./notices.js";
import { UNITS, addDays, addressOf, choiceOf, periodLabel, queryOf, spanOf, todayIn } from "./period.js";
import { groupRanking } from "./ranking.js";
import { usageForm } from "./usage-form.js";

/** @typedef {import("./bars.js").Bucket} Bucket */
/** @typedef {import("./period.js").Span} Span */
/**
 * @typedef {{tenant: string, measure: string, tz: string, total: number, buckets: Bucket[], exact: boolean,
 *   window?: number, missing_partitions?: number[]}} Usage
 */
/** @typedef {import("./notices.js").Exactness} Exactness */
/**
 * @typedef {Exactness & {headline: (Node | string)[], meaning: string, isEmpty: boolean, save: () => void,
 *   legend?: Node | null, buckets?: Span[], content?: import("./bars.js").Content,
 *   grouping?: import("./ranking.js").Grouping, listing?: import("./download.js").Listing,
 *   source?: import("./readings.js").Source, readings?: typeof import("./readings.js").readings,
 *   explain: () => Promise<HTMLElement[]>}} Report The parts of the page for an answer. `explain` says why it is empty.
 *   `listing` replaces `save` if the answer has only a part of the file.
 */
/**
 * @typedef {object} Reading What one read of the page works with.
 * @property {string} tenant
 * @property {boolean} hasKey
 * @property {import("./period.js").Choice} choice
 * @property {Map<string, Span | null>} months Those with events, by zone. Finding them scans everything, so it is done once.
 * @property {AbortSignal} signal
 */

/** The pause between two reads, each of which may be a scan, in milliseconds. */
const REFRESH_MS = 60_000;

/** @param {Usage} usage */
function saveIds({ tenant, measure, window, buckets, exact }) {
  const [column, cell] = window ? [",window", `,${window}`] : ["", ""];
  const rows = buckets.map((it) => `${csvField(tenant)},${measure},${it.from},${it.to},${it.count},${exact}${cell}\n`);
  const head = `tenant,measure,from,to,count,exact${column}\n`;
  saveCsv([head, ...rows], `usage-${filePart(tenant)}-${buckets[0].from.slice(0, 10)}.csv`);
}

/** @type {(usage: Usage, step: string) => string} */
function meaningOf({ measure, window, buckets }, step) {
  if (measure === "new") return "An id counts once, in the bar of its earliest event ever. The total is the sum of the bars.";
  if (!window) return "The total is not the sum of the bars: an id counts in each bar in which it was seen, and once in the total.";
  const steps = window === 1 ? `its ${UNITS[step]}` : `the ${count(window)} ${UNITS[step]}s that end with it`;
  return `Each bar counts the ids of ${steps}: ${count(buckets[buckets.length - 1].count)} in the last. The total is that of the range alone.`;
}

/** @type {(part: string) => () => never} */
const notLoaded = (part) => () => {
  throw new Failure(null, `The ${part} could not be loaded`, "Reload the page.");
};

/** @type {(tenant: string) => string} */
const pageOf = (tenant) => `#/tenants/${encodeURIComponent(tenant)}`;

/** @type {<Answer>(reading: Pick<Reading, "tenant" | "signal">, route: string, query?: URLSearchParams) => Promise<Answer>} */
const get = ({ tenant, signal }, route, query) => read(`${route}?tenant=${encodeURIComponent(tenant)}${query ? `&${query}` : ""}`, signal);

/** @type {(reading: Reading, answer: {tz: string, exact: boolean}) => Promise<HTMLElement[]>} Says why a period has no ids. */
async function explain(reading, { tz, exact }) {
  const { tenant, months, choice: { measure } } = reading;
  const none = `No ${measure === "distinct" ? "events" : "new ids"} ${exact ? "" : "were found "}in this period.`;
  if (exact && !months.has(tz)) {
    /** @type {Promise<Usage>} */
    const ever = get(reading, "tenant/usage", new URLSearchParams({ from: "1979-12-01", to: addDays(todayIn(tz), 3), step: "month", tz }));
    // Without an exact answer, the page does not claim that there are no events.
    const all = await ever.catch(() => null);
    reading.signal.throwIfAborted();
    if (all?.exact && all.total === 0) {
      return [...await expiryRemark(tz, reading.signal), ...howToSend("This tenant has no events yet.", tenant, reading.hasKey)];
    }
    months.set(tz, all?.total ? spanOf(all.buckets.filter((bucket) => bucket.count)) : null);
  }
  const span = months.get(tz);
  if (!span) return [h("p", {}, none)];
  const dates = { ...reading.choice, range: "", from: span.from.slice(0, 10), to: span.to.slice(0, 10), step: "", window: "" };
  return [h("p", {}, `${none} `, h("a", { href: `${pageOf(tenant)}?${addressOf(dates)}` }, "Show the months with events"))];
}

/** @type {(reading: Reading, query: URLSearchParams) => Promise<Report>} */
async function ofIds(reading, query) {
  /** @type {Usage} */
  const answer = await get(reading, "tenant/usage", query);
  const { total, measure, buckets, exact, tz } = answer;
  return {
    ...answer,
    headline: [
      h("span", { class: "total" }, count(total)),
      ` ${measure} ${total === 1 ? "id" : "ids"}${exact ? "" : " (not exact)"}`,
      h("span", { class: "quiet" }, ` · ${periodLabel(buckets, tz)}`),
    ],
    meaning: meaningOf(answer, query.get("step") ?? ""),
    // A window may have ids from before the range.
    isEmpty: buckets.every((bucket) => bucket.count === 0),
    content: idCounts(buckets.map((bucket) => bucket.count)),
    save: () => saveIds(answer),
    explain: () => explain(reading, answer),
  };
}

/** @type {(reading: Reading, query: URLSearchParams) => Promise<Report>} */
async function ofCohorts(reading, query) {
  const { reportOf } = await import("./cohorts.js").catch(notLoaded("cohorts"));
  query.delete("measure");
  /** @type {import("./cohorts.js").Answer} */
  const answer = await get(reading, "tenant/cohorts", query);
  return { ...reportOf(answer, query.get("step") ?? ""), explain: () => explain(reading, answer) };
}

/** @type {(reading: Reading, query: URLSearchParams) => Promise<Report>} */
async function ofMeter(reading, query) {
  const { needsFilter, readMeter, readings, whyEmpty } = await import("./meter.js").catch(notLoaded("meters"));
  /** @type {import("./meter.js").Ask} */
  const ask = (asked) => get(reading, "tenant/meter", asked);
  const isFiltered = await needsFilter(query, () => get(reading, "tenant/meters"));
  const report = await unexpired((since) => readMeter(ask, withSince(query, since), isFiltered));
  return { ...report, readings, explain: async () => [await whyEmpty(ask, reading.choice, pageOf(reading.tenant), reading.signal)] };
}

/** @type {(failure: Failure, reading: Reading) => HTMLElement | string} For too many cohorts, a link to fewer. */
function remedyOf({ status, detail }, { tenant, choice }) {
  if (status !== 400 || choice.measure !== "cohorts" || !choice.step || !/buckets/.test(detail ?? "")) return "";
  return h("p", {}, h("a", { href: `${pageOf(tenant)}?${addressOf({ ...choice, step: "" })}` }, "Use a step that fits the range"));
}

/** @param {() => Report | undefined} shown */
function csvButtons(shown) {
  const whole = h("button", { class: "plain", onclick: () => shown()?.save() }, "Download CSV");
  const paged = download("Download CSV", () => {
    const listing = shown()?.listing;
    if (!listing) throw new Failure(null, "The period is not known yet");
    return listing;
  });
  paged.button.className = "plain";
  const update = () => {
    const report = shown();
    whole.disabled = paged.button.disabled = !report;
    if (report) [whole.hidden, paged.button.hidden] = [Boolean(report.listing), !report.listing];
    else paged.cancel();
  };
  return { buttons: [whole, paged.button], status: paged.status, update, cancel: paged.cancel };
}

/**
 * The elements that show a report, or why there is none.
 * @param {Pick<import("./readings.js").Host, "narrowing" | "narrow">} address
 */
function results(address) {
  /** @type {ReturnType<NonNullable<Report["readings"]>> | undefined} */
  let list;
  const ranking = groupRanking("h3");
  const below = h("div", {}, ranking.element);
  /** @type {Report | undefined} */
  let shown;
  const chart = bars();
  const [total, meaning] = [h("p", { role: "status" }), h("p", { class: "quiet" })];
  const [legend, empty, problem] = [h("div"), h("div", { role: "status" }), h("div", { role: "alert" })];
  const saving = csvButtons(() => shown);
  const [lead, head] = [h("div", { class: "lead", hidden: true }), h("div", { class: "row" }, meaning, saving.buttons)];
  const result = h("div", { class: "box summary", hidden: true }, head, saving.status, empty, legend, chart.element);
  /** @type {(report: Report, step: string) => Promise<void>} */
  const show = async (report, step) => {
    shown = report;
    result.hidden = false;
    saving.update();
    ranking.show(report.grouping);
    refill(problem, warning(report));
    const hadFocus = total.contains(document.activeElement);
    // Plain items have no time, so an empty period of ids leaves the lead to the tenant's count.
    lead.hidden = report.isEmpty && !report.source;
    const place = lead.hidden ? head : lead;
    if (total.parentElement !== place) place.prepend(total);
    refill(total, report.headline);
    if (hadFocus) total.querySelector("button")?.focus({ preventScroll: true });
    setText(meaning, report.meaning);
    // New numbers leave a heat map where its user has scrolled it.
    const { scrollLeft = 0, scrollTop = 0 } = legend.querySelector(".heat") ?? {};
    const group = [...legend.querySelectorAll("button")].find((it) => it === document.activeElement)?.dataset.where;
    refill(legend, report.legend ?? null);
    if (group) [...legend.querySelectorAll("button")].find((it) => it.dataset.where === group)?.focus({ preventScroll: true });
    legend.querySelector(".heat")?.scrollTo(scrollLeft, scrollTop);
    [meaning.hidden, chart.element.hidden] = [report.isEmpty, report.isEmpty || !report.content];
    if (report.buckets && report.content) chart.set(report.buckets, step, report.content);
    if (!list && report.readings) below.append((list = report.readings({ ...address, chart, legend, total, ranking: ranking.element })).element);
    below.hidden = !report.source;
    if (report.source) list?.show(report.source, report.isEmpty);
    refill(empty, report.isEmpty ? await report.explain() : null);
  };
  /** @type {(horizon: string, reading: Reading) => void} Keeps the lead, which would otherwise show 0 ids. */
  const showExpired = (horizon, { tenant, choice }) => {
    lead.hidden = false;
    lead.prepend(total);
    refill(total, h("span", { class: "total" }, "Expired"), " readings of ", name(choice.meter));
    refill(problem, expiredNotice(horizon, choice.tz, (kept) => `${pageOf(tenant)}?${addressOf({ ...choice, ...kept })}`));
  };
  /** @type {(failure: Failure, reading: Reading) => void} */
  const fail = (failure, reading) => {
    if (!mayPass(failure)) shown = undefined;
    result.hidden = !shown;
    lead.hidden ||= !shown;
    below.hidden = !shown?.source;
    if (!shown) list?.stop();
    if (failure.expiredBefore) return showExpired(failure.expiredBefore, reading);
    const box = trouble(shown ? `${failure.message}. The numbers below are old.` : failure.message, failure.detail);
    box.append(remedyOf(failure, reading));
    refill(problem, box, shown ? warning(shown) : null);
  };
  /** The last answer stays in view, so that the page does not jump, but is no longer offered for download. */
  const expire = () => {
    shown = undefined;
    saving.update();
    empty.replaceChildren();
    list?.stop();
  };
  return { lead, elements: [problem, result, below], show, fail, expire, close: () => [list?.stop(), saving.cancel(), chart.close()] };
}

/**
 * Offers the meters, and chooses the busiest if the address leaves that open and there are no ids to show.
 * @param {Pick<Reading, "tenant" | "signal">} reading
 * @param {URLSearchParams} address
 * @param {{offer: (meters: import("./usage-form.js").Meter[]) => void, set: (choice: Reading["choice"]) => void}} form
 */
async function findMeters(reading, address, form) {
  /** @type {Promise<{meters: import("./usage-form.js").Meter[]}>} */
  const listing = get(reading, "tenant/meters");
  // What makes these reads fail also fails that of the period, which reports it.
  const offered = listing.then(({ meters }) => (form.offer(meters), meters), () => []);
  if (address.get("meter") || address.get("measure") || address.get("window")) return;
  /** @type {Promise<{counts: {count: number}[]}>} */
  const counting = get(reading, "counts");
  const meters = (await counting.catch(() => null))?.counts[0].count === 0 ? await offered : [];
  const pathOf = (/** @type {string} */ meter) => `tenant/meter?${new URLSearchParams({ tenant: reading.tenant, meter })}`;
  const search = (/** @type {import("./busiest.js").Period} */ period) => busiestMeter(meters, pathOf, period, reading.signal);
  const busiest = meters.length > 1 && (await search(choiceOf(address)) || await search(allTime()));
  if (meters.length === 0 || reading.signal.aborted) return;
  address.set("meter", busiest || meters[0].meter);
  pinMeasure(address);
  form.set(choiceOf(address));
}

/**
 * @param {string} tenant
 * @param {URLSearchParams} address
 * @param {{key: string | null}} session
 */
export function usage(tenant, address, session) {
  let running = new AbortController();
  const view = results({
    narrowing: () => ({ bar: address.get("bar") ?? "", where: address.getAll("where") }),
    narrow: ({ bar, where }) => {
      address = new URLSearchParams(addressOf(choiceOf(address)));
      if (bar) address.set("bar", bar);
      for (const it of where) address.append("where", it);
      history.replaceState(null, "", `${pageOf(tenant)}?${address}`);
    },
  });
  const [months, loading] = [new Map(), h("span", { class: "quiet", role: "status" })];
  /** @type {(signal: AbortSignal) => Promise<number | null>} */
  const load = async (signal) => {
    await findMeters({ tenant, signal }, address, form);
    const reading = { tenant, signal, months, hasKey: session.key != null, choice: choiceOf(address) };
    try {
      const query = queryOf(reading.choice);
      const reportOf = query.has("meter") ? ofMeter : query.get("measure") === "cohorts" ? ofCohorts : ofIds;
      await view.show(await reportOf(reading, query), query.get("step") ?? "");
      return REFRESH_MS;
    } catch (error) {
      if (signal.aborted) return null;
      if (!(error instanceof Failure)) throw error;
      view.fail(error, reading);
      return mayPass(error) ? REFRESH_MS : null;
    } finally {
      if (!signal.aborted) setText(loading, "");
    }
  };
  const restart = () => {
    running.abort();
    const { signal } = (running = new AbortController());
    addEventListener(HORIZON_MOVED, restart, { signal });
    refreshing(() => load(signal), signal);
  };
  const begin = () => {
    view.expire();
    pinMeasure(address);
    form.set(choiceOf(address));
    setText(loading, "Loading…");
    restart();
  };
  const form = usageForm((choice) => {
    const next = addressOf(choice);
    // Unlike a new hash, this keeps the page and the focus.
    if (location.hash !== `${pageOf(tenant)}?${next}`) history.pushState(null, "", `${pageOf(tenant)}?${next}`);
    address = new URLSearchParams(next);
    begin();
  });
  begin();
  const reload = () => {
    months.clear();
    if (!running.signal.aborted) restart();
  };
  const title = h("div", { class: "row" }, h("h2", {}, "Usage"), loading);
  return { element: h("section", { class: "usage" }, title, form.element, view.elements), lead: view.lead, reload, close: () => [running.abort(), view.close()] };
}
