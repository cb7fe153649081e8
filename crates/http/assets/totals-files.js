// The files of the usage of all tenants.
// Invariant: a file has every tenant or group of its selection, however few the page shows.

import { csvField, dimensionColumns, fileName, marked } from "./csv.js";
import { sumOf } from "./decimal.js";
import { pagesOf } from "./download.js";
import { withSince } from "./horizon.js";
import { spanOf } from "./period.js";
import { collect, rankingListing, tableListing } from "./ranking-file.js";
import { ranked } from "./ranking.js";
import { amountsOf, groupsOf, labelOf } from "./stacks.js";
import { captionOf, grandOf } from "./totals-view.js";
import { asText, baseQuery, filterOf, routeOf, wholeQuery } from "./totals.js";

/** @typedef {import("./all-usage.js").Answer} Answer */
/** @typedef {import("./download.js").Job} Job */
/** @typedef {import("./period.js").Span} Span */
/** @typedef {import("./stacks.js").Group} Group */
/** @typedef {import("./totals.js").Page} Page */
/** @typedef {import("./totals.js").Selection} Selection */
/** @typedef {import("./totals.js").Total} Total */
/** @typedef {(answer: Answer, job: Job) => Promise<import("./download.js").Listing>} File */

/** The entries of a request: the most that the service gives, then ever fewer. */
const TENANT_LIMITS = [1000, 100, 10, 1];
/** The bars of one request for groups. A total may have 10,000 groups, and 100,000 buckets of groups. */
const REQUEST_BARS = 10;

/** @type {(selection: Selection) => string[]} */
const dimensionsOf = ({ by }) => (by ? by.split(",") : []);

/** @type {(selection: Selection, span: Span) => import("./download.js").Paged} The span has an end, so all pages have one period. */
const tenantList = (selection, span) =>
  ({ route: routeOf(selection.meter), query: wholeQuery({ ...selection, cursor: "" }, span), limits: TENANT_LIMITS });

/** @type {(selection: Selection, query: URLSearchParams, job: Job) => Promise<Total>} The total of all tenants, with all its groups. */
async function readGrouped({ meter, by }, query, job) {
  const list = { route: `${routeOf(meter)}/total`, query: new URLSearchParams([...query, ["by", by]]) };
  const { value } = await pagesOf(list, job, (/** @type {Total} */ total) => total).next();
  return /** @type {Total} */ (value);
}

/** @type {File} A row for each tenant and group, with the columns of `headcount usage --format csv`. */
export async function liveTotals({ selection, totals }, job) {
  const { meter, measure, of } = selection;
  const by = dimensionsOf(selection);
  const span = spanOf(totals.buckets);
  const list = tenantList(selection, span);
  if (by.length) list.query.set("by", selection.by);
  const first = meter ? ["tenant", "meter", "measure"] : ["tenant", "measure"];
  const last = ["from", "to", meter ? "value" : "count", "exact", ...(of ? ["of"] : [])];
  const rowsOf = (/** @type {import("./totals.js").Entry} */ entry) => {
    const groups = by.length ? groupsOf(entry, by) : [{ names: [], total: entry.total }];
    const labels = [entry.tenant, ...(meter ? [meter] : []), measure];
    // An amount is a number even with its minus, so it gets no mark.
    return groups.map(({ names, total }) =>
      [...[...labels, ...names].map((it) => csvField(it ?? "")), span.from, span.to, total, true, ...(of ? [csvField(of)] : [])].join());
  };
  return {
    name: fileName([meter || "usage"], { measure, of, by, ...span, ...filterOf(selection) }),
    head: [...first, ...dimensionColumns(by, [...first, ...last]), ...last].map(csvField).join(),
    lines: pagesOf(list, job, (/** @type {Page} */ page) => page.tenants.flatMap(rowsOf)),
    unit: by.length ? "row" : "tenant",
    remark: Date.now() < Date.parse(span.to) ? "The period has not ended, so the totals are not final." : "",
  };
}

/** @type {File} */
export async function tenants({ selection, totals }, job) {
  const totalsOf = (/** @type {Span} */ span) => collect(tenantList(selection, span), job, "tenant", (/** @type {Page} */ page) =>
    page.tenants.map(({ tenant, total }) => /** @type {const} */ ([tenant, asText(total)])));
  const before = new Map(totals.before ? await totalsOf(totals.before) : []);
  const now = await totalsOf(spanOf(totals.buckets));
  const entries = now.map(([tenant, total]) => ({ names: [tenant], total, before: before.get(tenant) }));
  return rankingListing(totals.isRanked || totals.isWhole ? ranked(entries) : entries, null, captionOf(totals, selection));
}

/** @type {File} */
export async function groups({ selection, totals }, job) {
  const by = dimensionsOf(selection);
  const total = await readGrouped(selection, wholeQuery(selection, spanOf(totals.buckets)), job);
  return rankingListing(ranked(groupsOf(total, by)), by, captionOf(totals, selection));
}

/** @type {(answer: Answer, job: Job) => Promise<{values: (string | null)[], columns: Group[]}>} The bars of all groups. */
async function readGroupedBars({ selection, whole: { buckets } }, job) {
  const values = [];
  /** @type {Map<string, Omit<Group, "total">>} */
  const columns = new Map();
  for (let first = 0; first < buckets.length; first += REQUEST_BARS) {
    const { from, to } = spanOf(buckets.slice(first, first + REQUEST_BARS));
    const query = withSince(baseQuery({ ...selection, cursor: "" }), from);
    query.set("to", to);
    const total = await readGrouped(selection, query, job);
    values.push(...amountsOf(total).values);
    for (const group of groupsOf(total, dimensionsOf(selection))) {
      const key = JSON.stringify(group.names);
      const column = columns.get(key) ?? { names: group.names, values: buckets.map(() => "0") };
      column.values.splice(first, group.values.length, ...group.values);
      columns.set(key, column);
    }
    job.progress("bar", values.length);
  }
  return { values, columns: [...columns.values()].map((column) => ({ ...column, total: sumOf(column.values) })) };
}

/** @type {File} A row for each bar, and a column for each group, or else for each tenant if the chart stacks them. */
export async function bars(answer, job) {
  const { whole } = answer;
  // With too many groups to read, the chart has only their total.
  const selection = { ...answer.selection, ...(whole.grand?.failure && { by: "" }) };
  const { meter, measure, by } = selection;
  const { values, columns } = by ? await readGroupedBars(answer, job) : {
    values: grandOf(whole, selection)?.values ?? [],
    columns: whole.isWhole ? whole.rows.map((row) => ({ ...row, names: [row.tenant] })) : [],
  };
  const series = ranked(columns);
  // The prefix keeps a name apart from the other columns.
  const numeric = ["value", ...series.map((column) => `${by || "tenant"}:${labelOf(column).label}`)];
  return tableListing(marked({
    name: fileName([meter || "usage", "bars"], { measure, by: dimensionsOf(selection), ...spanOf(whole.buckets), ...filterOf(selection) }),
    head: ["meter", "measure", "from", "to", ...numeric, "exact"],
    numeric,
    rows: whole.buckets.map(({ from, to }, at) =>
      [meter, measure, from, to, values[at], ...series.map((column) => column.values[at]), Boolean(by) || whole.exact]),
  }, filterOf(selection)), "bar");
}
