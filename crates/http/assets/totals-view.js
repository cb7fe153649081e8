// Tenants as a headline, a chart and a table.
// Invariant: a grand total, a share or a rank covers all selected tenants, never only a page of them.

import { pageOf } from "./address.js";
import { changeOf } from "./change.js";
import { amount, sumOf } from "./decimal.js";
import { count, digits, figure, h, name } from "./dom.js";
import { measurePhrase } from "./measures.js";
import { groupSuffix, narrowedAddress } from "./narrowing.js";
import { periodLabel, spanOf, textOfAddress } from "./period.js";
import { ranked } from "./ranking.js";
import { addsUp, colorOf, contentOf, seriesOf } from "./stacks.js";
import { filterOf } from "./totals.js";

/** @typedef {import("./totals.js").Row} Row */
/** @typedef {import("./totals.js").Totals} Totals */
/** @typedef {import("./period.js").Choice} Choice */
/** @typedef {import("./totals.js").Selection} Selection */

/** @type {(choice: Choice) => boolean} Each tenant has its own ids, so their counts add up. */
const isAdditive = ({ meter, measure }) => !meter || addsUp(measure);

/** @type {(totals: Totals, choice: Choice) => Omit<Row, "tenant"> | null} All tenants together, if that is known. */
export function grandOf({ grand, rows, buckets, isWhole }, choice) {
  if (grand || !isWhole || !isAdditive(choice)) return grand;
  const values = buckets.map((_, at) => sumOf(rows.map((row) => row.values[at])));
  return { total: sumOf(rows.map((row) => row.total)), before: sumOf(rows.map((row) => row.before)), values };
}

/** @type {(totals: Totals, choice: Selection) => (HTMLElement | string | null)[]} */
export function headlineOf(totals, choice) {
  const { tenantCount, buckets, exact } = totals;
  const grand = grandOf(totals, choice);
  const tenants = tenantCount ? `${count(tenantCount)} ${tenantCount === 1 ? "tenant" : "tenants"} · ` : "";
  const change = grand ? changeOf(grand.total, grand.before) : "–";
  return [
    grand ? figure(amount(grand.total)) : "Each tenant's",
    " ",
    ...measurePhrase(choice, grand?.total),
    exact ? "" : " (not exact)",
    change === "–" ? null : " · ",
    change === "–" ? null : digits(change, "change"),
    h("span", { class: "quiet" }, ` · ${tenants}${periodLabel(buckets, choice.tz, totals.isCut)}`, groupSuffix(filterOf(choice).where)),
  ];
}

/** @type {(totals: Totals) => (Row & {names: string[]})[]} */
const rowsOf = ({ rows, isWhole }) => (isWhole ? ranked(rows) : rows).map((row) => ({ ...row, names: [row.tenant] }));

/** @type {(choice: Choice) => string} Counts of ids stack as counts of readings do. */
const measureOf = ({ meter, measure }) => (meter ? measure : "count");

/**
 * The chart, if there is one. It stacks the groups, or else the tenants if all are listed.
 * @param {Totals} totals
 * @param {Choice} choice
 */
export function chartOf(totals, choice) {
  const { groups = [], hasAll = true } = totals.grand ?? {};
  const [rows, grand, measure] = [rowsOf(totals), grandOf(totals, choice), measureOf(choice)];
  if (!grand || [grand, ...rows].every(({ values }) => values.every((it) => it === "0"))) return null;
  const ofGroups = groups[0]?.values.length === grand.values.length ? seriesOf(groups, measure, hasAll ? null : grand) : [];
  const ofTenants = totals.isWhole && !choice.by ? seriesOf(rows, measure) : [];
  const series = [...ofTenants, ...ofGroups];
  return { content: contentOf(grand, series, measure), ofGroups, ofTenants, isUnstacked: groups.length > 0 && ofGroups.length === 0 };
}

/** @type {(totals: Totals, selection: Selection) => import("./ranking.js").Caption} */
export function captionOf({ buckets, isCut }, selection) {
  const { meter, measure, of, tz } = selection;
  return { meter, measure, of, ...spanOf(buckets), ...filterOf(selection), period: periodLabel(buckets, tz, isCut) };
}

/**
 * The tables, which share the colours of the chart.
 * @param {Totals} totals Of the picked bar, or of the whole period. It has a tenant.
 * @param {Selection} selection
 * @param {ReturnType<typeof chartOf>} chart
 */
export function tablesOf(totals, selection, chart) {
  const choice = { ...selection, prefix: "", order: "", top: "", cursor: "", bar: "", where: "" };
  const { isWhole, isRanked } = totals;
  const { groups = [], hasAll = true } = totals.grand ?? {};
  const address = textOfAddress(narrowedAddress(choice, { bar: selection.bar, where: filterOf(selection).where }));
  const lines = rowsOf(totals).map((row, at) => {
    const href = `${pageOf(row.tenant)}?${address}`;
    const before = totals.expiredBefore ? undefined : row.before;
    const color = colorOf(row, chart?.ofTenants ?? []);
    return { ...row, rank: at + 1, before, label: h("a", { href }, name(row.tenant)), color, totalHref: choice.of && href };
  });
  const total = grandOf(totals, choice)?.total ?? null;
  const caption = captionOf(totals, selection);
  return {
    title: isWhole ? "Ranked by tenant" : isRanked ? `Top ${lines.length} tenants` : "Tenants by name",
    ranking: { lines, isRanked: isRanked || isWhole, whole: total, caption },
    grouping: { by: choice.by.split(","), groups, hasAll, total, measure: measureOf(choice), caption, series: chart?.ofGroups ?? [] },
  };
}
