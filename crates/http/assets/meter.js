// A tenant's meter by period: reads it with its greatest groups, and says what the page shows and saves of it.
// Invariant: names and dimensions stay text, amounts keep every digit, and a file has all groups.

import { csvField, dimensionColumns, fileName, marksOf, saveCsv } from "./csv.js";
import { amount } from "./decimal.js";
import { figure, h } from "./dom.js";
import { pagesOf } from "./download.js";
import { GROUPS_MAX } from "./groups.js";
import { unexpired, withSince } from "./horizon.js";
import { measurePhrase } from "./measures.js";
import { groupSuffix, pickedAt, pickedSpan } from "./narrowing.js";
import { addressOf, allTime, instantLabel, periodLabel, spanOf, withinSpan } from "./period.js";
import { collect, rankingListing } from "./ranking-file.js";
import { ranked } from "./ranking.js";
import { UNSTACKED, addsUp, amountsOf, contentOf, groupsOf, legendOf, seriesOf } from "./stacks.js";

export { readings } from "./readings.js";

/** @typedef {import("./stacks.js").Group} Group */
/**
 * @typedef {import("./stacks.js").Grouped & import("./notices.js").Exactness
 *   & {tenant: string, meter: string, measure: string, of?: string, tz: string, next_cursor?: string}} Answer
 */
/** @typedef {(query: URLSearchParams) => Promise<Answer>} Ask */
/** @typedef {import("./download.js").Job} Job */

/** The most buckets of groups that the service ranks. */
const BUCKETS_MAX = 100_000;
/** The groups of a request of a download: the most that the service gives, then fewer. */
const DOWNLOAD_LIMITS = [10_000, 1000];
/** The parameters `where` that fit beside the one for estimates, and their bytes in a URL: a proxy may refuse one of 8 KiB. */
const WHERE_MAX = 255;
const WHERE_BYTES_MAX = 4096;

/** @type {Record<string, string>} */
const MEANINGS = {
  sum: "Each reading counts once, in its greatest revision. The total is the sum of the bars. For a level such as seats, choose Maximum or Latest.",
  count: "The number of readings. The total is the sum of the bars.",
  max: "The greatest value of each period.",
  latest: "The last value of each period.",
  distinct: "A value counts once in each period and once in the total, so the total is not their sum.",
};

/**
 * Reads all groups if they fit on a page, and otherwise the greatest. The page also tells the number of buckets, which
 * limits a ranking.
 * @param {Ask} ask
 * @param {URLSearchParams} query
 */
async function readGroups(ask, query) {
  const page = await ask(query.has("by") ? new URLSearchParams(`${query}&limit=${GROUPS_MAX}`) : query);
  if (!page.next_cursor) return { answer: page, hasAll: true };
  const top = Math.min(GROUPS_MAX, Math.floor(BUCKETS_MAX / page.buckets.length));
  return { answer: await ask(new URLSearchParams(`${query}&top=${top}`)), hasAll: false };
}

/** @type {(answer: Answer, by: string[], where: string[]) => {head: string, row: (group: Group) => string, name: string}} */
function fileOf(answer, by, where) {
  const { tenant, meter, measure, of, buckets, exact } = answer;
  const marks = marksOf({ where });
  const last = [...(of ? [of] : []), ...marks.cells].map((cell) => `,${csvField(cell)}`).join("");
  const [before, after] = [["tenant", "meter", "measure"], ["from", "to", "value", "exact", ...(of ? ["of"] : []), ...marks.head]];
  const head = [...before, ...dimensionColumns(by, [...before, ...after]), ...after].map(csvField);
  const row = (/** @type {Group} */ { names, values }) => {
    const labels = [tenant, meter, measure, ...names].map((name) => csvField(name ?? "")).join();
    // An amount is a number even with its minus, so it gets no mark.
    return buckets.map(({ from, to }, at) => `${labels},${from},${to},${values[at] ?? ""},${exact}${last}`).join("\n");
  };
  return { head: head.join(), row, name: fileName([meter, tenant], { measure, of, by, where, ...spanOf(buckets) }) };
}

/** @type {(answer: Answer, by: string[], where: string[]) => void} Saves an answer that has all groups. */
function save(answer, by, where) {
  const { head, row, name } = fileOf(answer, by, where);
  const groups = by.length ? groupsOf(answer, by) : [{ names: [], ...amountsOf(answer) }];
  saveCsv([head, ...groups.map(row)].map((line) => `${line}\n`), name);
}

/** @type {(tenant: string, query: URLSearchParams) => import("./download.js").Paged} */
const groupList = (tenant, query) => ({ route: "tenant/meter", query: new URLSearchParams([...query, ["tenant", tenant]]), limits: DOWNLOAD_LIMITS });

/**
 * The bars of all groups, for an answer that has only the greatest.
 * @param {Answer} answer
 * @param {{by: string[], where: string[], query: URLSearchParams}} asked
 * @param {Job} job
 * @returns {import("./download.js").Listing}
 */
function listingOf(answer, { by, where, query }, job) {
  // Only exact pages are saved.
  const { name, head, row } = fileOf({ ...answer, exact: true }, by, where);
  const list = groupList(answer.tenant, query);
  list.query.set("to", spanOf(answer.buckets).to);
  return { name, head, lines: pagesOf(list, job, (/** @type {Answer} */ page) => groupsOf(page, by).map(row)), unit: "group" };
}

/** @type {(groups: Group[], by: string[]) => string[] | null} What selects exactly these groups, if a request can. */
function whereOf(groups, by) {
  // With several dimensions, it would also select the other combinations of their values.
  if (groups.length === 0 || groups.length > (by.length === 1 ? WHERE_MAX : 1)) return null;
  const where = groups.flatMap(({ names }) => names.map((name, at) => `${by[at]}:${name ?? ""}`));
  const bytes = String(new URLSearchParams(where.map((it) => ["where", it]))).length;
  return groups.length === 1 || bytes <= WHERE_BYTES_MAX ? where : null;
}

/** @type {(answer: Answer, period: string, where: string[]) => (HTMLElement | string)[]} */
const headlineOf = ({ total, meter, measure, of, exact }, period, where) => [
  of && total !== "0" ? figure(amount(total), "button", { title: "List the counted values" }) : figure(amount(total)),
  " ",
  ...measurePhrase({ meter, measure, of }, total),
  exact ? "" : " (not exact)",
  h("span", { class: "quiet" }, ` · ${period}`, groupSuffix(where)),
];

/** @type {(query: URLSearchParams, where: string[]) => URLSearchParams} */
const filtered = (query, where) => new URLSearchParams([...query, ...where.map((filter) => ["where", filter])]);

/**
 * Reads the chart, the ranking of the picked bar, and the figure of the picked bar and group. A filter on a dimension
 * that is not grouped by narrows all three.
 * @param {Ask} ask
 * @param {URLSearchParams} chosen
 * @param {import("./narrowing.js").Narrowing} narrowing
 */
async function readNarrowed(ask, chosen, { bar, where }) {
  const by = chosen.get("by")?.split(",") ?? [];
  const ofGroup = where.filter((filter) => by.includes(filter.split(":")[0]));
  const ofAll = where.filter((filter) => !ofGroup.includes(filter));
  const query = filtered(chosen, ofAll);
  const whole = await readGroups(ask, query);
  const span = pickedSpan(whole.answer.buckets, bar) ?? spanOf(whole.answer.buckets);
  const ranking = span.from === bar ? await readGroups(ask, withinSpan(query, span)) : whole;
  const ungrouped = filtered(withinSpan(query, span), ofGroup);
  ungrouped.delete("by");
  const lead = ofGroup.length ? await ask(ungrouped) : ranking.answer;
  const names = by.map((name) => ofGroup.find((filter) => filter.startsWith(`${name}:`))?.slice(name.length + 1));
  const isOneGroup = by.length > 0 && ofGroup.length === by.length && !names.includes(undefined);
  const picked = isOneGroup ? { names: names.map((name) => name || null), total: lead.total, values: [] } : undefined;
  return { query, by, ofAll, span, whole, ranking, lead, picked };
}

/**
 * Reads a period, and returns the parts of the page for it.
 * @param {Ask} ask
 * @param {URLSearchParams} chosen
 * @param {{narrowing: import("./narrowing.js").Narrowing, since: string}} options `since` is the
 *   horizon, if the period begins earlier.
 */
export async function readMeter(ask, chosen, { narrowing, since }) {
  const { query, by, ofAll, span, whole: { answer, hasAll }, ranking, lead, picked } = await readNarrowed(ask, withSince(chosen, since), narrowing);
  const { tenant, meter, measure, of = "", tz, buckets } = answer;
  const { exact, missing_partitions } = [answer, ranking.answer].find((it) => !it.exact) ?? lead;
  const groups = groupsOf(answer, by);
  const series = seriesOf(groups, measure, hasAll ? null : amountsOf(answer));
  // A picked group takes the place of the one before, and leaves the filters on other dimensions.
  const filtersOf = (/** @type {Group[]} */ some) => whereOf(some, by)?.concat(ofAll) ?? null;
  const isCut = Boolean(since) && span.from === buckets[0].from;
  const period = periodLabel([span], tz, isCut);
  const caption = { tenant, meter, measure, of, ...span, period, where: ofAll };
  const listing = async (/** @type {Job} */ job) => {
    const all = await collect(groupList(tenant, withinSpan(query, span)), job, "group", (/** @type {Answer} */ page) => groupsOf(page, by));
    return rankingListing(ranked(all), by, caption);
  };
  // A link from the horizon would have bars that begin at its time of day.
  const linkedFrom = isCut ? chosen.get("from") ?? "" : span.from;
  const meaning = [
    since ? `Readings before ${instantLabel(since, tz)} have expired.` : "",
    MEANINGS[measure],
    series.length && !addsUp(measure) ? "Groups do not add up, so the largest are lines." : "",
    groups.length && !series.length ? UNSTACKED : "",
  ];
  return {
    exact,
    missing_partitions,
    buckets,
    headline: headlineOf(lead, period, narrowing.where),
    meaning: meaning.filter(Boolean).join(" "),
    legend: legendOf(series, filtersOf, pickedAt(buckets, narrowing.bar)),
    grouping: {
      by, picked, measure, caption, series, listing,
      groups: groupsOf(ranking.answer, by), hasAll: ranking.hasAll, total: ranking.answer.total, whereOf: filtersOf,
    },
    source: { tenant, meter, of, tz, ...span, linkedFrom, by, where: narrowing.where, since, period },
    content: contentOf(amountsOf(answer), series, measure),
    isEmpty: of ? answer.total === "0" : groups.length === 0 && buckets.every(({ value }) => value === (addsUp(measure) ? "0" : null)),
    save: () => save(answer, by, ofAll),
    listing: hasAll ? undefined : (/** @type {Job} */ job) => listingOf(answer, { by, where: ofAll, query }, job),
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
  const ever = new URLSearchParams({ meter, measure: "count", ...allTime(tz), step: "month" });
  const all = await unexpired(async (since) => ({ ...await ask(withSince(ever, since)), since })).catch(() => null);
  signal.throwIfAborted();
  const expired = all?.since ? ` Readings before ${instantLabel(all.since, tz)} have expired.` : "";
  if (all?.exact && all.total === "0") return h("p", {}, `This tenant has no readings of this meter.${expired}`);
  const none = `No ${choice.of ? "readings with this dimension" : "amounts"} were found in this period.${expired}`;
  const months = all?.buckets.filter((bucket) => bucket.value !== "0") ?? [];
  if (months.length === 0) return h("p", {}, none);
  const dates = { range: "", from: `${months[0].from.slice(0, 8)}01`, to: months[months.length - 1].to.slice(0, 10), step: "" };
  return h("p", {}, `${none} `, h("a", { href: `${page}?${addressOf({ ...choice, ...dates })}` }, "Show the months with readings"));
}
