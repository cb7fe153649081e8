// A tenant's usage by period. The address has the choice, and only the answer to the latest request is shown.

import { bars, idCounts } from "./bars.js";
import { csvField, saveCsv } from "./csv.js";
import { Failure, count, h, refill, request, setText, trouble } from "./dom.js";
import { addDays, addressOf, choiceOf, queryOf, spanLabel, todayIn } from "./period.js";
import { usageForm } from "./usage-form.js";

/** @typedef {import("./bars.js").Bucket} Bucket */
/** @typedef {import("./period.js").Span} Span */
/**
 * @typedef {{tenant: string, measure: string, tz: string, total: number, buckets: Bucket[], exact: boolean,
 *   missing_partitions?: number[]}} Usage
 */
/** @typedef {Pick<Usage, "exact" | "missing_partitions">} Exactness */

/** The pause between two reads, each of which may be a scan, in milliseconds. */
const REFRESH_MS = 60_000;
/** How long a read may wait and scan, in milliseconds. */
const READ_MS = 100_000;
const QUARTER_MS = 900_000;

/** @type {(buckets: Bucket[]) => Span} */
const spanOf = (buckets) => ({ from: buckets[0].from, to: buckets[buckets.length - 1].to });

/** @param {Usage} usage */
function download({ tenant, measure, buckets, exact }) {
  const rows = buckets.map((it) => `${csvField(tenant)},${measure},${it.from},${it.to},${it.count},${exact}\n`);
  const name = `usage-${tenant.replace(/[^\w-]+/g, "_").slice(0, 64)}-${buckets[0].from.slice(0, 10)}.csv`;
  saveCsv(["tenant,measure,from,to,count,exact\n", ...rows], name);
}

/** @param {Exactness} usage */
function warning({ exact, missing_partitions: missing }) {
  const cause = missing ? `Partitions that did not answer: ${missing.join(", ")}.` : "Events or readings may be missing.";
  return exact ? null : trouble("These numbers are not exact", `${cause} See the overview.`);
}

/** @type {(tenant: string, hasKey: boolean) => HTMLElement[]} */
function howToSend(tenant, hasKey) {
  // As escapes of JSON, quotes can't end the shell's string, and invisible characters survive copying.
  const escape = (/** @type {string} */ text) =>
    text.split("").map((unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`).join("");
  const time = new Date(Date.now() - (Date.now() % QUARTER_MS)).toISOString().replace(".000", "");
  const body = JSON.stringify({ id: "user-1", tenant, time }).replace(/(?! )['\p{C}\p{Z}]/gu, escape);
  const url = new URL("events", document.baseURI).href.replaceAll("'", "%27");
  const key = hasKey ? ' -H "Authorization: Bearer $HEADCOUNT_KEY"' : "";
  return [
    h("p", {}, h("strong", {}, "This tenant has no events yet."), " Only items with a time are in a period. ",
      `This command counts the id user-1${hasKey ? ", with a key that has the scope write" : ""}:`),
    h("pre", {}, h("code", {}, `curl '${url}'${key} --json '${body}'`)),
    h("p", {}, "For a file, use ", h("code", {}, "headcount load --time-column"), "."),
  ];
}

/**
 * @param {string} tenant
 * @param {URLSearchParams} address
 * @param {{key: string | null}} session
 */
export function usage(tenant, address, session) {
  const page = `#/tenants/${encodeURIComponent(tenant)}`;
  let running = new AbortController();
  /** @type {Exactness & {save: () => void} | undefined} */
  let shown;
  /** @type {Map<string, Span | null>} The months with events, by zone. Finding them scans everything, so it is done once. */
  const months = new Map();

  const chart = bars();
  const total = h("p", { role: "status" });
  const meaning = h("p", { class: "quiet" });
  const legend = h("div");
  const empty = h("div", { role: "status" });
  const save = h("button", { class: "plain", onclick: () => shown?.save() }, "Download CSV");
  const result = h("div", { class: "box", hidden: true }, h("div", { class: "row" }, total, save), meaning, empty, legend, chart.element);
  const problem = h("div", { role: "alert" });
  const loading = h("span", { class: "quiet", role: "status" });

  /** @type {<Answer>(route: string, query: URLSearchParams | null, signal: AbortSignal) => Promise<Answer>} */
  const get = async (route, query, signal) => {
    const options = { signal: AbortSignal.any([signal, AbortSignal.timeout(READ_MS)]) };
    const answer = await request(`${route}?tenant=${encodeURIComponent(tenant)}${query ? `&${query}` : ""}`, options);
    signal.throwIfAborted();
    if (!answer) throw new Failure(0, "The answer broke off", "This page tries again.");
    return /** @type {never} */ (answer);
  };
  /** @type {(query: URLSearchParams, signal: AbortSignal) => Promise<Usage>} */
  const read = (query, signal) => get("tenant/usage", query, signal);

  /** @type {(answer: Usage, signal: AbortSignal) => Promise<void>} Says why a period has no ids. */
  const explain = async ({ tz, measure, exact }, signal) => {
    const none = `No ${measure === "new" ? "new ids" : "events"} ${exact ? "" : "were found "}in this period.`;
    if (exact && !months.has(tz)) {
      const ever = new URLSearchParams({ from: "1979-12-01", to: addDays(todayIn(tz), 3), step: "month", tz });
      // Without an exact answer, the page does not claim that there are no events.
      const all = await read(ever, signal).catch(() => null);
      signal.throwIfAborted();
      if (all?.exact && all.total === 0) return refill(empty, howToSend(tenant, session.key != null));
      months.set(tz, all?.total ? spanOf(all.buckets.filter((bucket) => bucket.count)) : null);
    }
    const span = months.get(tz);
    if (!span) return refill(empty, h("p", {}, none));
    const dates = { range: "", from: span.from.slice(0, 10), to: span.to.slice(0, 10), step: "", tz, meter: "", measure, by: "" };
    refill(empty, h("p", {}, `${none} `, h("a", { href: `${page}?${addressOf(dates)}` }, "Show the months with events")));
  };

  /** @type {(answer: Usage, step: string) => void} */
  const show = (answer, step) => {
    shown = { ...answer, save: () => download(answer) };
    legend.replaceChildren();
    save.disabled = false;
    refill(problem, warning(answer));
    refill(total, h("span", { class: "total" }, count(answer.total)),
      ` ${answer.measure} ${answer.total === 1 ? "id" : "ids"}${answer.exact ? "" : " (not exact)"}`,
      h("span", { class: "quiet" }, ` · ${spanLabel(spanOf(answer.buckets))} · ${answer.tz}`));
    setText(meaning, answer.measure === "new"
      ? "An id counts once, in the bar of its earliest event ever. The total is the sum of the bars."
      : "The total is not the sum of the bars: an id counts in each bar in which it was seen, and once in the total.");
    result.hidden = false;
    meaning.hidden = chart.element.hidden = answer.total === 0;
    if (answer.total) empty.replaceChildren();
    chart.set(answer.buckets, step, idCounts(answer.buckets.map((bucket) => bucket.count)));
  };

  /** @type {(query: URLSearchParams, signal: AbortSignal) => Promise<void>} */
  const showMeter = async (query, signal) => {
    const { readMeter, whyEmpty } = await import("./meter.js").catch(() => {
      throw new Failure(null, "The meters could not be loaded", "Reload the page.");
    });
    /** @type {import("./meter.js").Ask} */
    const ask = (asked) => get("tenant/meter", asked, signal);
    const report = await readMeter(ask, query);
    shown = report;
    save.disabled = result.hidden = false;
    refill(problem, warning(report), report.notice);
    refill(total, report.headline);
    setText(meaning, report.meaning);
    refill(legend, report.legend);
    meaning.hidden = chart.element.hidden = report.isEmpty;
    chart.set(report.buckets, query.get("step") ?? "", report.content);
    refill(empty, report.isEmpty ? await whyEmpty(ask, choiceOf(address), page, signal) : null);
  };

  /** @type {(signal: AbortSignal) => Promise<void>} Offers the meters, and opens the first if there are no ids to show. */
  const findMeters = async (signal) => {
    /** @type {Promise<{meters: import("./usage-form.js").Meter[]}>} */
    const listing = get("tenant/meters", null, signal);
    // What makes these reads fail also fails that of the period, which reports it.
    const offered = listing.then(({ meters }) => (form.offer(meters), meters), () => []);
    if (address.get("meter") || address.get("measure")) return;
    /** @type {Promise<{counts: {count: number}[]}>} */
    const counting = get("counts", null, signal);
    const [first] = (await counting.catch(() => null))?.counts[0].count === 0 ? await offered : [];
    signal.throwIfAborted();
    if (!first) return;
    address.set("meter", first.meter);
    form.set(choiceOf(address));
  };

  const load = async () => {
    running.abort();
    running = new AbortController();
    const { signal } = running;
    try {
      await findMeters(signal);
      const query = queryOf(choiceOf(address));
      if (query.has("meter")) await showMeter(query, signal);
      else {
        const answer = await read(query, signal);
        show(answer, query.get("step") ?? "");
        if (answer.total === 0) await explain(answer, signal);
      }
    } catch (error) {
      if (signal.aborted) return;
      if (!(error instanceof Failure)) throw error;
      const { status, message, detail } = error;
      const mayPass = status != null && (status >= 500 || [0, 408, 429].includes(status));
      if (!mayPass) shown = undefined;
      result.hidden = !shown;
      refill(problem, trouble(shown ? `${message}. The numbers below are old.` : message, detail), shown ? warning(shown) : null);
      if (!mayPass) return;
    } finally {
      if (!signal.aborted) setText(loading, "");
    }
    setTimeout(() => {
      if (document.hidden) document.addEventListener("visibilitychange", load, { signal });
      else if (!signal.aborted) load();
    }, REFRESH_MS);
  };

  const begin = () => {
    // The last answer stays in view, so that the page does not jump, but is no longer offered for download.
    shown = undefined;
    save.disabled = true;
    form.set(choiceOf(address));
    empty.replaceChildren();
    setText(loading, "Loading…");
    load();
  };
  const form = usageForm((choice) => {
    const next = addressOf(choice);
    // Unlike a new hash, this keeps the page and the focus.
    if (location.hash !== `${page}?${next}`) history.pushState(null, "", `${page}?${next}`);
    address = new URLSearchParams(next);
    begin();
  });
  begin();
  const reload = () => {
    months.clear();
    if (!running.signal.aborted) load();
  };
  const close = () => {
    running.abort();
    chart.close();
  };
  return { element: h("section", { class: "usage" }, h("div", { class: "row" }, h("h2", {}, "Usage"), loading), form.element, problem, result), reload, close };
}
