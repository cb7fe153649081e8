// Tenants or groups as a ranked table, with a trend and a share in each row.
// Invariant: names stay text, and floats give only the sizes of bars.

import { changeOf } from "./change.js";
import { amount, paddingFor, unitsOf } from "./decimal.js";
import { count, h } from "./dom.js";
import { MEASURES, measurePhrase } from "./measures.js";
import { groupSuffix } from "./narrowing.js";

/**
 * @typedef {import("./stacks.js").Amounts & {rank: number | null, label: Node, color: string, before?: string | null,
 *   totalHref?: string}} Line A group that was searched for may have no rank and no trend.
 */
/**
 * @typedef {import("./measures.js").Measure & import("./period.js").Span & {meter: string, period: string,
 *   tenant?: string, where?: string[], prefix?: string}} Caption What the figures of a table measure. `period` is the span in words.
 */
/** @typedef {{lines: Line[], isRanked: boolean, whole: string | null, caption: Caption}} Ranking Shares are shown if `whole` is known. */

/** With an amount of more characters, a phone's row has no room for a name beside it. */
const SHORT_AMOUNT_MAX = 15;
/** The height of a small chart in its own units, and the least of a bar that is not 0. */
const SPARK_HEIGHT = 100;
const BAR_HEIGHT_MIN = 3;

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

/** @type {(part: string | null, whole: string | null) => bigint | null} In tenths of a percent. With credits, a part may be no fraction. */
export function tenthsOf(part, whole) {
  const [units, all] = [unitsOf(part ?? "0"), unitsOf(whole ?? "0")];
  return all <= 0n || units < 0n || units > all ? null : (units * 2000n + all) / (2n * all);
}

/** @type {(tenths: bigint | null) => string | null} */
export const percentOf = (tenths) => (tenths == null ? null : `${tenths / 10n}.${tenths % 10n}`);

/** @type {(part: string | null, whole: string) => (Element | string)[]} */
function shareOf(part, whole) {
  const tenths = tenthsOf(part, whole);
  if (tenths == null) return ["–"];
  const bar = svg("svg", { viewBox: "0 0 1000 1", preserveAspectRatio: "none", "aria-hidden": "true" },
    svg("rect", { width: String(tenths), height: "1" }));
  return [tenths === 0n && unitsOf(part ?? "0") > 0n ? "<0.1%" : `${percentOf(tenths)}%`, bar];
}

/** @type {<Row extends {total: string | null}>(rows: Row[]) => Row[]} The greatest first, and unknown totals last. */
export const ranked = (rows) => rows.toSorted((a, b) =>
  (a.total == null || b.total == null ? Number(a.total == null) - Number(b.total == null) : Number(unitsOf(b.total) - unitsOf(a.total))));

/** @type {(ranking: Ranking, subject: string) => HTMLElement} `subject` is the heading of the names. */
export function rankingTable({ lines, isRanked, whole, caption }, subject) {
  const [ofTotal, ofBefore] = [paddingFor(lines.map((line) => line.total)), paddingFor(lines.map((line) => line.before ?? null))];
  const [hasTrend, hasBefore] = [lines.some((line) => line.values.length > 1), lines.some((line) => line.before !== undefined)];
  /** @type {(line: Line) => HTMLElement} */
  const row = ({ rank, label, color, values, total, totalHref, before = null }) => h("tr", {},
    isRanked ? h("td", { class: "rank" }, count(rank)) : null,
    h("th", { scope: "row", class: "subject" }, label),
    hasTrend ? h("td", { class: "trend" }, values.length ? spark(values, color) : null) : null,
    h("td", { class: "number amount", "data-padding": ofTotal(total) }, totalHref ? h("a", { href: totalHref }, amount(total)) : amount(total)),
    whole == null ? null : h("td", { class: "share", "data-color": color }, shareOf(total, whole)),
    hasBefore ? h("td", { class: "number before", "data-padding": ofBefore(before) }, amount(before)) : null,
    hasBefore ? h("td", { class: "number delta" }, changeOf(total, before)) : null);
  /** @type {(label: string, kind: string, isShown?: boolean) => HTMLElement | null} */
  const head = (label, kind, isShown = true) => (isShown ? h("th", { scope: "col", class: kind }, label) : null);
  const isLong = lines.some(({ total, before = null }) =>
    [amount(total) + (ofTotal(total) ?? ""), changeOf(total, before)].some((text) => text.length > SHORT_AMOUNT_MAX));
  return h("table", { class: `list totals${isLong ? " long" : ""}` },
    h("caption", { class: "quiet" }, measurePhrase(caption), ` · ${caption.period}`, groupSuffix(caption.where)),
    h("thead", {}, h("tr", {},
      head("#", "rank", isRanked), head(subject, "subject"), head("Trend", "trend", hasTrend),
      head(caption.meter ? MEASURES[caption.measure] : "Ids", "number amount"),
      head("Share", "share", whole != null), head("Before", "number before", hasBefore), head("Change", "number delta", hasBefore))),
    h("tbody", {}, lines.map(row)));
}
