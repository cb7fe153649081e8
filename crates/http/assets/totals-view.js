// A page of tenants as a headline, a chart and a table with a small chart in each row.
// Invariant: names stay text, floats give only heights, and tenants are ranked and charted only if the page has all.

import { changeOf } from "./change.js";
import { amount, paddingFor, textOf, unitsOf } from "./decimal.js";
import { count, h, name } from "./dom.js";
import { addressOf, periodLabel } from "./period.js";
import { addsUp, contentOf, seriesOf } from "./stacks.js";

/** @typedef {import("./totals.js").Row} Row */
/** @typedef {import("./totals.js").Totals} Totals */
/** @typedef {import("./period.js").Choice} Choice */

/** The height of a small chart in its own units, and the least of a bar that is not 0. */
const SPARK_HEIGHT = 100;
const BAR_HEIGHT_MIN = 3;

/** @type {(choice: Choice) => boolean} Each tenant has its own ids, so their counts add up. */
const isAdditive = ({ meter, measure }) => !meter || addsUp(measure);

/** @type {(amounts: (string | null)[]) => string | null} Unknown if a part is. */
const sumOf = (amounts) =>
  (amounts.includes(null) ? null : textOf(amounts.reduce((sum, it) => sum + unitsOf(it ?? "0"), 0n)));

/** @type {(tag: string, attributes: Record<string, string>, ...children: Element[]) => Element} */
function svg(tag, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [attribute, value] of Object.entries(attributes)) element.setAttribute(attribute, value);
  element.append(...children);
  return element;
}

/** @type {(values: (string | null)[], color: string) => Element} Bars from 0, on a scale of their own. */
function spark(values, color) {
  const heights = values.map(Number);
  const [low, high] = [Math.min(0, ...heights), Math.max(0, ...heights)];
  const scale = SPARK_HEIGHT / (high - low || 1);
  const zero = low === high ? SPARK_HEIGHT : high * scale;
  const width = values.length > 48 ? 1 : 0.8;
  const bars = heights.map((it, at) =>
    (it ? `M${at} ${zero}h${width}v${-Math.sign(it) * Math.max(Math.abs(it) * scale, BAR_HEIGHT_MIN)}h${-width}z` : ""));
  const [least, most] = [Math.min, Math.max].map((pick) => {
    const known = values.filter((it) => it != null);
    return amount(known[known.map(Number).indexOf(pick(...known.map(Number)))] ?? null);
  });
  return svg("svg", {
    class: "spark", "data-color": color, viewBox: `0 0 ${values.length} ${SPARK_HEIGHT}`, preserveAspectRatio: "none",
    role: "img", "aria-label": `Lowest ${least}, highest ${most}`,
  }, svg("path", { class: "zero", d: `M0 ${zero}H${values.length}` }), svg("path", { d: bars.join("") }));
}

/** @type {(totals: Totals, choice: Choice) => (HTMLElement | string | null)[]} */
export function headlineOf({ rows, buckets, exact, isWhole }, choice) {
  const { meter, measure, of, tz } = choice;
  const what = of ? [" distinct values of ", name(of), " in "] : [` ${measure} of `];
  const total = sumOf(rows.map((row) => row.total));
  const hasSum = isWhole && isAdditive(choice);
  const tenants = isWhole ? `${count(rows.length)} ${rows.length === 1 ? "tenant" : "tenants"} · ` : "";
  const change = hasSum ? changeOf(total, sumOf(rows.map((row) => row.before))) : "–";
  return [
    hasSum ? h("span", { class: "total" }, amount(total)) : "Each tenant's",
    ...(meter ? [...what, name(meter)] : [` ${measure} ${hasSum && total === "1" ? "id" : "ids"}`]),
    exact ? "" : " (not exact)",
    change === "–" ? null : " · ",
    change === "–" ? null : h("span", { class: "change" }, change),
    h("span", { class: "quiet" }, ` · ${tenants}${periodLabel(buckets, tz)}`),
  ];
}

/** @type {(rows: Row[]) => Row[]} The largest first. */
const ranked = (rows) => rows.toSorted((a, b) =>
  (a.total == null || b.total == null ? Number(a.total == null) - Number(b.total == null) : Number(unitsOf(b.total) - unitsOf(a.total))));

/** @type {(rows: Row[], colorOf: (row: Row) => string, choice: Choice) => HTMLElement} */
function tableOf(rows, colorOf, choice) {
  const [ofTotal, ofBefore] = [paddingFor(rows.map((row) => row.total)), paddingFor(rows.map((row) => row.before))];
  /** @type {(row: Row, label: Node | string) => HTMLElement} */
  const link = (row, label) => h("a", { href: `#/tenants/${encodeURIComponent(row.tenant)}?${addressOf(choice)}` }, label);
  const line = (/** @type {Row} */ row) => h("tr", {},
    h("th", { scope: "row" }, link(row, name(row.tenant))),
    h("td", { class: "trend" }, spark(row.values, colorOf(row))),
    h("td", { class: "number", "data-padding": ofTotal(row.total) }, choice.of ? link(row, amount(row.total)) : amount(row.total)),
    h("td", { class: "number before", "data-padding": ofBefore(row.before) }, amount(row.before)),
    h("td", { class: "number" }, changeOf(row.total, row.before)));
  const heads = [["Tenant", ""], ["Trend", "trend"], ["Total", "number"], ["Before", "number before"], ["Change", "number"]];
  return h("table", { class: "list totals" },
    h("thead", {}, h("tr", {}, heads.map(([label, kind]) => h("th", { scope: "col", class: kind }, label)))),
    h("tbody", {}, rows.map(line)));
}

/**
 * The table, and the content of the chart that stacks the tenants, if there is one. They share their colours.
 * @param {Totals} totals
 * @param {Choice} choice
 */
export function viewOf(totals, choice) {
  const rows = totals.isWhole ? ranked(totals.rows) : totals.rows;
  const hasChart = totals.isWhole && isAdditive(choice) && rows.some((row) => row.values.some((it) => it !== "0"));
  if (!hasChart) return { table: tableOf(rows, () => "--chart-1", choice), content: null };
  const measure = choice.meter ? choice.measure : "count";
  const series = seriesOf(rows.map((row) => ({ ...row, names: [row.tenant] })), measure);
  const colorOf = (/** @type {Row} */ row) => series.find((it) => !it.isOwn && it.label === row.tenant)?.color ?? "--chart-other";
  const values = totals.buckets.map((_, at) => sumOf(rows.map((row) => row.values[at])));
  return { table: tableOf(rows, colorOf, choice), content: contentOf({ total: null, values }, series, measure) };
}
