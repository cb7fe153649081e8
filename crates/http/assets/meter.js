// A tenant's meter by period: reads it with all its groups, and says what the page shows and saves of it.
// Invariant: names and dimensions stay text, amounts keep every digit, and a file has either all groups or none.

import { csvField, filePart, saveCsv } from "./csv.js";
import { amount } from "./decimal.js";
import { count, h, name, trouble } from "./dom.js";
import { addDays, addressOf, periodLabel, todayIn } from "./period.js";
import { addsUp, contentOf, legendOf, seriesOf } from "./stacks.js";

export { readings } from "./readings.js";

/** @typedef {import("./stacks.js").Group} Group */
/** @typedef {{total: string | null, buckets: (import("./period.js").Span & {value: string | null})[]}} Totals */
/**
 * @typedef {Totals & {tenant: string, meter: string, measure: string, of?: string, tz: string, exact: boolean, next_cursor?: string,
 *   groups?: (Totals & {dimensions: Record<string, string | null>})[], missing_partitions?: number[]}} Answer
 */
/** @typedef {(query: URLSearchParams) => Promise<Answer>} Ask */

/** The groups that a request asks for, and the requests of one read. A page has at most 100,000 buckets. */
const PAGE_GROUPS = 10_000;
const PAGES_MAX = 5;
/** The parameters `where` that the service takes, and their bytes in a URL: a proxy may refuse one of 8 KiB. */
const WHERE_MAX = 256;
const WHERE_BYTES_MAX = 4096;

/** @type {Record<string, string>} */
const MEANINGS = {
  sum: "Each reading counts once, in its greatest revision. The total is the sum of the bars.",
  count: "The number of readings. The total is the sum of the bars.",
  max: "The greatest value of each period.",
  latest: "The last value of each period.",
  distinct: "A value counts once in each period and once in the total, so the total is not their sum.",
};

/** @type {(totals: Totals) => import("./stacks.js").Amounts} */
const amountsOf = ({ total, buckets }) => ({ total, values: buckets.map((bucket) => bucket.value) });

/**
 * Groups come by name, so the largest may be on any page.
 * @param {Ask} ask
 * @param {URLSearchParams} first
 * @param {string[]} by
 */
async function readPages(ask, first, by) {
  const query = new URLSearchParams(first);
  if (by.length) query.set("limit", String(PAGE_GROUPS));
  /** @type {Group[]} */
  const groups = [];
  let page = await ask(query);
  const answer = { ...page, groups: undefined };
  for (let pages = 1; ; pages++) {
    for (const group of page.groups ?? []) groups.push({ names: by.map((name) => group.dimensions[name]), ...amountsOf(group) });
    answer.exact &&= page.exact;
    answer.missing_partitions ??= page.missing_partitions;
    if (!page.next_cursor || pages === PAGES_MAX) return { answer, groups, isCut: Boolean(page.next_cursor) };
    query.set("cursor", page.next_cursor);
    page = await ask(query);
  }
}

/** @type {(answer: Answer, by: string[], groups: Group[]) => void} */
function download(answer, by, groups) {
  const { tenant, meter, measure, of, buckets, exact } = answer;
  const last = of ? `,${csvField(of)}` : "";
  const [before, after] = [["tenant", "meter", "measure"], ["from", "to", "value", "exact", ...(of ? ["of"] : [])]];
  // As in `headcount usage`. No dimension has a colon in its name, so no two columns have one name.
  const columns = by.map((name) => ([...before, ...after].includes(name) ? `dimension:${name}` : name));
  const head = [...before, ...columns, ...after].map(csvField);
  const rows = (by.length ? groups : [{ names: [], ...amountsOf(answer) }]).map(({ names, values }) => {
    const labels = [tenant, meter, measure, ...names].map((name) => csvField(name ?? "")).join();
    // An amount is a number even with its minus, so it gets no mark.
    return buckets.map(({ from, to }, at) => `${labels},${from},${to},${values[at] ?? ""},${exact}${last}\n`).join("");
  });
  const name = [meter, tenant].map(filePart).join("-");
  saveCsv([`${head.join()}\n`, ...rows], `${name}-${buckets[0].from.slice(0, 10)}.csv`);
}

/** @type {(groups: Group[], by: string[]) => string[] | null} What selects exactly these groups, if a request can. */
function whereOf(groups, by) {
  // With several dimensions, it would also select the other combinations of their values.
  if (groups.length > (by.length === 1 ? WHERE_MAX : 1)) return null;
  const where = groups.flatMap(({ names }) => names.map((name, at) => `${by[at]}:${name ?? ""}`));
  const bytes = String(new URLSearchParams(where.map((it) => ["where", it]))).length;
  return groups.length === 1 || bytes <= WHERE_BYTES_MAX ? where : null;
}

/** @type {(answer: Answer) => (HTMLElement | string)[]} */
const headlineOf = ({ total, meter, measure, of, exact, buckets, tz }) => [
  of && total !== "0"
    ? h("button", { class: "total", title: "List the counted values" }, amount(total))
    : h("span", { class: "total" }, amount(total)),
  ...(of ? [` distinct ${total === "1" ? "value" : "values"} of `, name(of), " in "] : [` ${measure} of `]),
  h("bdi", { class: "name" }, meter),
  exact ? "" : " (not exact)",
  h("span", { class: "quiet" }, ` · ${periodLabel(buckets, tz)}`),
];

/**
 * Reads a period, and returns the parts of the page for it.
 * @param {Ask} ask
 * @param {URLSearchParams} query
 */
export async function readMeter(ask, query) {
  const asked = query.get("by")?.split(",") ?? [];
  const { answer, groups, isCut } = await readPages(ask, query, asked);
  const { measure, of = "", buckets, exact, missing_partitions } = answer;
  const series = seriesOf(isCut ? [] : groups, measure);
  const unseen = (measure === "latest" || of) && !isCut ? groups.length - series.length : 0;
  const meaning = [
    MEANINGS[measure],
    series.length && !addsUp(measure) ? "Groups do not add up, so each is a line." : "",
    unseen ? `Groups that are only in the download: ${count(unseen)}.` : "",
  ];
  const remedy = "The chart and the download have none. Choose a longer step, or use headcount usage --meter --by.";
  return {
    exact,
    missing_partitions,
    buckets,
    notice: isCut ? trouble(`There are more than ${count(groups.length)} groups`, remedy) : null,
    headline: headlineOf(answer),
    meaning: meaning.filter(Boolean).join(" "),
    legend: legendOf(series, (some) => whereOf(some, asked)),
    source: { tenant: answer.tenant, meter: answer.meter, of, tz: answer.tz, buckets },
    content: contentOf(amountsOf(answer), series, measure),
    isEmpty: of ? answer.total === "0" : groups.length === 0 && buckets.every(({ value }) => value === (addsUp(measure) ? "0" : null)),
    save: () => download(answer, isCut ? [] : asked, groups),
  };
}

/**
 * Says that a period has no amounts, and links to the months that have readings.
 * @param {Ask} ask
 * @param {import("./period.js").Choice} choice
 * @param {string} page The address of the tenant's page.
 * @param {AbortSignal} signal
 */
export async function whyEmpty(ask, choice, page, signal) {
  const { meter, tz } = choice;
  const ever = new URLSearchParams({ meter, measure: "count", from: "1979-12-01", to: addDays(todayIn(tz), 3), step: "month", tz });
  const all = await ask(ever).catch(() => null);
  signal.throwIfAborted();
  if (all?.exact && all.total === "0") return h("p", {}, "This tenant has no readings of this meter.");
  const none = `No ${choice.of ? "readings with this dimension" : "amounts"} were found in this period.`;
  const months = all?.buckets.filter((bucket) => bucket.value !== "0") ?? [];
  if (months.length === 0) return h("p", {}, none);
  const dates = { range: "", from: months[0].from.slice(0, 10), to: months[months.length - 1].to.slice(0, 10), step: "" };
  return h("p", {}, `${none} `, h("a", { href: `${page}?${addressOf({ ...choice, ...dates })}` }, "Show the months with readings"));
}
