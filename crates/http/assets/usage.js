// A tenant's usage by period.
// Invariant: the figure, the ranking and the list have the narrowing of the address.

import { addressed, pageOf } from "./address.js";
import { bars, idCounts } from "./bars.js";
import { busiestMeter } from "./busiest.js";
import { csvField, fileName, saveButton, saveCsv } from "./csv.js";
import { readIds } from "./cut-ids.js";
import { Failure, count, figure, h, mayPass, name, read, refill, setText, trouble } from "./dom.js";
import { download } from "./download.js";
import { groupRanking } from "./groups.js";
import { expiredNotice, expiryRemark, unexpired } from "./horizon.js";
import { pinMeasure } from "./measures.js";
import { keptNarrowing, narrowedAddress, narrower, narrowingOf, pickedAt, pickedSpan } from "./narrowing.js";
import { howToSend, warning } from "./notices.js";
import { loaded } from "./parts.js";
import { UNITS, addressOf, allTime, choiceOf, periodLabel, queryOf, spanOf } from "./period.js";
import { REFRESH_MS, markOld } from "./refresh.js";
import { usageForm } from "./usage-form.js";

/** @typedef {import("./bars.js").Bucket} Bucket */
/** @typedef {import("./narrowing.js").Narrowing} Narrowing */
/** @typedef {import("./period.js").Span} Span */
/**
 * @typedef {{tenant: string, measure: string, tz: string, total: number, buckets: Bucket[], exact: boolean,
 *   window?: number, missing_partitions?: number[]}} Usage
 */
/** @typedef {import("./notices.js").Exactness} Exactness */
/**
 * @typedef {Exactness & {headline: (Node | string)[], meaning: string, isEmpty: boolean, save: () => void,
 *   legend?: Node | null, buckets?: Span[], content?: import("./bars.js").Content,
 *   grouping?: import("./groups.js").Grouping, listing?: (job: import("./download.js").Job) => import("./download.js").Listing,
 *   source?: import("./readings.js").Source, readings?: typeof import("./readings.js").readings,
 *   explain: () => Promise<HTMLElement[]>}} Report The parts of the page for an answer. `explain` says why it is empty.
 *   `listing` replaces `save` if the answer has only a part of the file.
 */
/**
 * @typedef {object} Reading What one read of the page works with.
 * @property {string} tenant
 * @property {boolean} hasKey
 * @property {import("./period.js").Choice} choice
 * @property {Narrowing} narrowing
 * @property {Map<string, Span | null>} months Those with events, by zone. Finding them scans everything, so it is done once.
 * @property {AbortSignal} signal
 */

/** @param {Usage} usage */
function saveIds({ tenant, measure, window, buckets, exact }) {
  const [column, cell] = window ? [",window", `,${window}`] : ["", ""];
  const rows = buckets.map((it) => `${csvField(tenant)},${measure},${it.from},${it.to},${it.count},${exact}${cell}\n`);
  const head = `tenant,measure,from,to,count,exact${column}\n`;
  saveCsv([head, ...rows], fileName(["usage", tenant], { measure, window, ...spanOf(buckets) }));
}

/** @type {(usage: Usage, step: string) => string} */
function meaningOf({ measure, window, buckets }, step) {
  if (measure === "new") return "An id counts once, in the bar of its earliest event ever. The total is the sum of the bars.";
  if (!window) return "The total is not the sum of the bars: an id counts in each bar in which it was seen, and once in the total.";
  const steps = window === 1 ? `its ${UNITS[step]}` : `the ${count(window)} ${UNITS[step]}s that end with it`;
  return `Each bar counts the ids of ${steps}: ${count(buckets[buckets.length - 1].count)} in the last. Unless you pick a bar, the total is that of the range alone.`;
}

/** @type {<Answer>(reading: Pick<Reading, "tenant" | "signal">, route: string, query?: URLSearchParams) => Promise<Answer>} */
const get = ({ tenant, signal }, route, query) => read(`${route}?tenant=${encodeURIComponent(tenant)}${query ? `&${query}` : ""}`, signal);

/** @type {(reading: Reading, answer: {tz: string, exact: boolean}) => Promise<HTMLElement[]>} Says why a period has no ids. */
async function explain(reading, { tz, exact }) {
  const { tenant, months, choice: { measure } } = reading;
  const none = `No ${measure === "distinct" ? "events" : "new ids"} ${exact ? "" : "were found "}in this period.`;
  if (exact && !months.has(tz)) {
    /** @type {Promise<Usage>} */
    const ever = get(reading, "tenant/usage", new URLSearchParams({ ...allTime(tz), step: "month" }));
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
  /** @type {(asked: URLSearchParams) => Promise<Usage>} */
  const ask = (asked) => get(reading, "tenant/usage", asked);
  const answer = await readIds(ask, query, (usage) => [usage]);
  const { measure, buckets, tz, window = 1 } = answer;
  const step = query.get("step") ?? "";
  const picked = buckets[pickedAt(buckets, reading.narrowing.bar)];
  const lead = picked ? { total: picked.count, buckets: [picked] } : answer;
  const reach = picked && window > 1 ? `${count(window)} ${UNITS[step]}s that end with ` : "";
  return {
    ...answer,
    headline: [
      figure(count(lead.total)),
      ` ${measure} ${lead.total === 1 ? "id" : "ids"}${answer.exact ? "" : " (not exact)"}`,
      h("span", { class: "quiet" }, ` · ${reach}${periodLabel(lead.buckets, tz)}`),
    ],
    meaning: meaningOf(answer, step),
    // A window may have ids from before the range.
    isEmpty: buckets.every((bucket) => bucket.count === 0),
    content: idCounts(buckets.map((bucket) => bucket.count)),
    save: () => saveIds(answer),
    explain: () => explain(reading, answer),
  };
}

/** @type {(reading: Reading, query: URLSearchParams) => Promise<Report>} */
async function ofCohorts(reading, query) {
  const { reportOf } = await loaded(import("./cohorts.js"));
  query.delete("measure");
  // A cohort is a whole month or year, and the headline names the longer period.
  query.delete("since");
  /** @type {import("./cohorts.js").Answer} */
  const answer = await get(reading, "tenant/cohorts", query);
  return { ...reportOf(answer, query.get("step") ?? ""), explain: () => explain(reading, answer) };
}

/** @type {(reading: Reading, query: URLSearchParams) => Promise<Report>} */
async function ofMeter(reading, query) {
  const { readMeter, readings, whyEmpty } = await loaded(import("./meter.js"));
  /** @type {import("./meter.js").Ask} */
  const ask = (asked) => get(reading, "tenant/meter", asked);
  const report = await unexpired((since) => readMeter(ask, query, { narrowing: reading.narrowing, since }));
  return { ...report, readings, explain: async () => [await whyEmpty(ask, reading.choice, pageOf(reading.tenant), reading.signal)] };
}

/** @type {(failure: Failure, reading: Reading) => HTMLElement | string} For too many cohorts, a link to fewer. */
function remedyOf({ status, detail }, { tenant, choice }) {
  if (status !== 400 || choice.measure !== "cohorts" || !choice.step || !/buckets/.test(detail ?? "")) return "";
  return h("p", {}, h("a", { href: `${pageOf(tenant)}?${addressOf({ ...choice, step: "" })}` }, "Use a step that fits the range"));
}

/** @param {() => Report | undefined} shown */
function csvButtons(shown) {
  const whole = saveButton("Download CSV", () => shown()?.save());
  const paged = download("Download CSV", (job) => {
    const listing = shown()?.listing;
    if (!listing) throw new Failure(null, "The period is not known yet");
    return listing(job);
  });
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
 * @param {import("./address.js").Place} place
 * @param {(narrowing: Narrowing) => void} narrow
 */
function results(place, narrow) {
  /** @type {ReturnType<NonNullable<Report["readings"]>> | undefined} */
  let list;
  const ranking = groupRanking("h3", place, (where) => picking.apply({ where }));
  const below = h("div", {}, ranking.element);
  /** @type {Report | undefined} */
  let shown;
  const chart = bars();
  const [total, meaning] = [h("p", { role: "status" }), h("p", { class: "quiet" })];
  const [legend, empty, problem] = [h("div"), h("div", { role: "status" }), h("div", { role: "alert" })];
  const saving = csvButtons(() => shown);
  const [lead, head] = [h("div", { class: "lead", hidden: true }), h("div", { class: "row" }, meaning, saving.buttons)];
  const picking = narrower(chart, [legend, ranking.element], narrow);
  const result = h("div", { class: "box summary", hidden: true }, head, saving.status, empty, legend, chart.element, picking.element);
  total.addEventListener("click", ({ target }) => target instanceof HTMLButtonElement && list?.focus());
  // A key makes a click without a count, and then the focus stays in its row.
  ranking.element.addEventListener("click", ({ target, detail }) =>
    detail > 0 && target instanceof Element && target.closest("[aria-pressed=true]") && list?.focus());
  /** @type {(report: Report, step: string, narrowing: Narrowing) => Promise<void>} */
  const show = async (report, step, narrowing) => {
    shown = report;
    for (const part of [lead, result]) markOld(part, false);
    result.hidden = false;
    saving.update();
    ranking.show(report.grouping);
    refill(problem, warning(report));
    // Plain items have no time, so an empty period of ids leaves the lead to the tenant's count.
    lead.hidden = report.isEmpty && !report.source;
    const parent = lead.hidden ? head : lead;
    if (total.parentElement !== parent) parent.prepend(total);
    refill(total, report.headline);
    const isNarrowed = narrowing.where.length > 0 || pickedSpan(report.buckets ?? [], narrowing.bar);
    setText(meaning, `${report.meaning}${isNarrowed ? " The figure at the top has only your selection." : ""}`);
    // New numbers leave a heat map where its user has scrolled it.
    const { scrollLeft = 0, scrollTop = 0 } = legend.querySelector(".heat") ?? {};
    refill(legend, report.legend ?? null);
    legend.querySelector(".heat")?.scrollTo(scrollLeft, scrollTop);
    [meaning.hidden, chart.element.hidden] = [report.isEmpty, report.isEmpty || !report.content];
    if (report.buckets && report.content) chart.set(report.buckets, step, report.content);
    picking.show(report.buckets ?? [], narrowing);
    if (!list && report.readings) below.append((list = report.readings(place)).element);
    below.hidden = !report.source;
    const listed = report.source && list?.show(report.source, report.isEmpty);
    refill(empty, report.isEmpty ? await report.explain() : null);
    await listed;
    markOld(below, false);
  };
  /** @type {(horizon: string, reading: Reading) => void} Keeps the lead, which would otherwise show 0 ids. */
  const showExpired = (horizon, { tenant, choice }) => {
    lead.hidden = false;
    lead.prepend(total);
    refill(total, figure("Expired"), " readings of ", name(choice.meter));
    refill(problem, expiredNotice(horizon, choice.tz, (kept) => `${pageOf(tenant)}?${addressOf({ ...choice, ...kept })}`));
  };
  /** @type {(failure: Failure, reading: Reading) => void} */
  const fail = (failure, reading) => {
    if (!mayPass(failure)) shown = undefined;
    for (const part of [lead, result, below]) markOld(part, Boolean(shown));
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
    ranking.expire();
    empty.replaceChildren();
    list?.stop();
  };
  const isFailed = () => result.hidden && problem.hasChildNodes();
  return { lead, problem, elements: [problem, result, below], show, fail, expire, isFailed, close: () => [expire(), chart.close()] };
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
 * @param {URLSearchParams} first The address with which the page opens.
 * @param {{key: string | null}} session
 */
export function usage(tenant, first, session) {
  const [place, months] = [addressed(first), new Map()];
  const view = results(place, (narrowing) => place.go(narrowedAddress(choiceOf(place.current()), narrowing)));
  /** @type {import("./address.js").Page["load"]} */
  const load = async (address, signal) => {
    await findMeters({ tenant, signal }, address, form);
    const choice = choiceOf(address);
    const { bar, where } = narrowingOf(address);
    // Ids have no dimensions.
    const reading = { tenant, signal, months, hasKey: session.key != null, choice, narrowing: { bar, where: choice.meter ? where : [] } };
    try {
      const query = queryOf(choice);
      const reportOf = query.has("meter") ? ofMeter : query.get("measure") === "cohorts" ? ofCohorts : ofIds;
      await view.show(await reportOf(reading, query), query.get("step") ?? "", reading.narrowing);
      return REFRESH_MS;
    } catch (error) {
      if (signal.aborted) return null;
      if (!(error instanceof Failure)) throw error;
      view.fail(error, reading);
      return mayPass(error) ? REFRESH_MS : null;
    }
  };
  // A failed page has no button that removes a filter, which may be the cause.
  const form = usageForm((choice) =>
    place.go(narrowedAddress(choice, view.isFailed() ? { bar: "", where: [] } : keptNarrowing(place.current(), choice))));
  const element = h("section", { class: "usage" }, h("div", { class: "row" }, h("h2", {}, "Usage"), place.loading), form.element, view.elements);
  place.open({ path: pageOf(tenant), element, problem: view.problem, load, prepare: (address) => [view.expire(), form.set(choiceOf(address))] });
  return { element, lead: view.lead, note: place.note, reload: () => [months.clear(), place.reload()], close: () => [place.close(), view.close()] };
}
