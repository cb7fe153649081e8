// The groups of a meter as a chart: the largest in colours, the rest folded into one.
// Invariant: floats give only heights. Every amount that is written is exact, and only amounts that add up are stacked.

import { COLORS, colorsOf } from "./colors.js";
import { amount, magnitude, textOf, unitsOf } from "./decimal.js";
import { count, digits, h } from "./dom.js";
import { MEASURES } from "./measures.js";

/** @typedef {{total: string | null, values: (string | null)[]}} Amounts Of the period, and of each bucket. */
/** @typedef {Amounts & {names: (string | null)[]}} Group `names` has its value of each dimension. */
/** @typedef {Amounts & {label: string, isOwn: boolean, color: string, groups: Group[]}} Series `isOwn`: the label is the page's. */
/** @typedef {{total: string | null, buckets: (import("./period.js").Span & {value: string | null})[]}} Totals As the service writes them. */
/** @typedef {Totals & {groups?: (Totals & {dimensions: Record<string, string | null>})[]}} Grouped */

/** If the other groups take more than this many times the room of the coloured ones, stacks would be nearly all grey. */
const OTHER_RATIO_MAX = 2n;
export const UNSTACKED = "There are too many groups to stack, so the chart shows their total.";

const short = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 4 });

/** @type {(measure: string) => boolean} */
export const addsUp = (measure) => measure === "sum" || measure === "count";

/** @type {(amounts: (string | null)[], measure: string) => string | null} */
function combine(amounts, measure) {
  const all = amounts.filter((it) => it != null).map(unitsOf);
  return all.length ? textOf(all.reduce((a, b) => (addsUp(measure) ? a + b : a > b ? a : b))) : null;
}

/** @type {(totals: Totals) => Amounts} */
export const amountsOf = ({ total, buckets }) => ({ total, values: buckets.map((bucket) => bucket.value) });

/** @type {(answer: Pick<Grouped, "groups">, by: string[]) => Group[]} */
export const groupsOf = ({ groups = [] }, by) =>
  groups.map((group) => ({ names: by.map((name) => group.dimensions[name]), ...amountsOf(group) }));

/** @type {(group: Group) => Pick<Series, "label" | "isOwn">} */
export const labelOf = ({ names }) => ({ label: names.map((name) => name ?? "(none)").join(", "), isOwn: names.every((name) => name == null) });

/** @type {(group: Group) => (other: Group) => boolean} The two may be of different answers, as for a picked bar. */
export const isSameAs = (group) => ({ names }) => names.every((name, at) => name === group.names[at]);

/** @type {(group: Group, series: Series[]) => string} */
export const colorOf = (group, series) =>
  series.find((it) => it.groups.some(isSameAs(group)))?.color ?? (series.length ? "--chart-other" : "--chart-1");

/** @type {(groups: Amounts[], measure: string) => Amounts} */
const folded = (groups, measure) => ({
  total: combine(groups.map((group) => group.total), measure),
  values: groups[0].values.map((_, at) => combine(groups.map((group) => group.values[at]), measure)),
});

/** @type {(whole: Amounts, part: Amounts) => Amounts} */
function remainder(whole, part) {
  /** @type {(a: string | null, b: string | null) => string} */
  const minus = (a, b) => textOf(unitsOf(a ?? "0") - unitsOf(b ?? "0"));
  return { total: minus(whole.total, part.total), values: whole.values.map((value, at) => minus(value, part.values[at])) };
}

/**
 * The groups that take the most room, in the service's order. Then all others as one.
 * Empty if the others would dwarf the coloured groups.
 * @param {Group[]} groups
 * @param {string} measure
 * @param {Amounts | null} [whole] The amounts of all groups, if `groups` has only the greatest.
 * @returns {Series[]}
 */
export function seriesOf(groups, measure, whole) {
  // A charge and its refund take room, although their total is 0.
  const room = (/** @type {Amounts} */ { total, values }) =>
    (addsUp(measure) ? values : [total]).reduce((sum, it) => sum + magnitude(unitsOf(it ?? "0")), 0n);
  const ranked = groups.map((group) => ({ group, size: room(group) })).sort((a, b) => Number(b.size - a.size));
  const largest = ranked.slice(0, COLORS).map(({ group }) => group);
  const colors = colorsOf(largest.map((group) => labelOf(group).label));
  const series = groups.filter((group) => largest.includes(group)).map((group) => ({
    ...labelOf(group),
    color: colors[largest.indexOf(group)],
    total: group.total,
    values: group.values,
    groups: [group],
  }));
  const rest = groups.filter((group) => !largest.includes(group));
  // An answer does not say which group's latest value is the latest of all, or which values groups share.
  const canFold = addsUp(measure) || (measure === "max" && !whole);
  if (rest.length === 0 || !canFold) return series;
  const other = whole
    ? { ...remainder(whole, folded(series, measure)), label: "other", groups: [] }
    : { ...folded(rest, measure), label: `other (${count(rest.length)})`, groups: rest };
  if (addsUp(measure) && room(other) > OTHER_RATIO_MAX * series.reduce((sum, it) => sum + room(it), 0n)) return [];
  return [...series, { ...other, isOwn: true, color: "--chart-other" }];
}

/** @type {(amounts: Amounts) => (number | null)[]} */
const heights = ({ values }) => values.map((it) => (it == null ? null : Number(it)));

/** @type {(series: Series[]) => import("./bars.js").Layer[]} Charges pile up from 0, and credits down. */
const stacked = (series) => [Math.max, Math.min].flatMap((part) => {
  let ends = series[0].values.map(() => 0);
  const layers = series.map((it) => {
    ends = heights(it).map((height, at) => ends[at] + part(height ?? 0, 0));
    return { color: it.color, values: ends.map((end) => end || null) };
  });
  return layers.reverse();
});

/** @type {(series: Pick<Series, "label" | "isOwn">) => HTMLElement} */
export const nameOf = ({ label, isOwn }) => (isOwn ? h("i", {}, label) : h("bdi", { class: "name" }, label));

/**
 * @param {Series[]} series
 * @param {(groups: Group[]) => string[] | null} whereOf What selects the readings of a series. With that, it is a button.
 * @param {number} at The picked bar, whose amounts are shown, or -1 for those of the period.
 */
export function legendOf(series, whereOf, at) {
  const entry = (/** @type {Series} */ it) => {
    const [where, label] = [whereOf(it.groups), [nameOf(it), " ", digits(amount(at < 0 ? it.total : it.values[at]), "quiet")]];
    return h("li", { "data-color": it.color }, where ? h("button", { "data-where": JSON.stringify(where) }, label) : h("span", {}, label));
  };
  return series.length === 0 ? null : h("ul", { class: "legend", "aria-label": "Groups" }, series.map(entry));
}

/**
 * @param {Amounts} whole
 * @param {Series[]} series Empty without a dimension.
 * @param {string} measure
 * @returns {import("./bars.js").Content}
 */
export function contentOf(whole, series, measure) {
  const lines = () => series.map((it) => ({ color: it.color, values: heights(it), isLine: true }));
  const grouped = () => (addsUp(measure) ? stacked(series) : lines());
  const isSaid = (/** @type {string | null} */ value) => value != null && (value !== "0" || !addsUp(measure));
  // The isolates keep a right-to-left name from turning the amounts around it.
  const parts = (/** @type {number} */ at) =>
    series.filter((it) => isSaid(it.values[at])).map((it) => `\u2068${it.label}\u2069: ${amount(it.values[at])}`);
  return {
    key: JSON.stringify([measure, whole.values, series.map((it) => ({ ...it, groups: null }))]),
    layers: series.length ? grouped() : [{ color: "--chart-1", values: heights(whole) }],
    isWhole: measure === "count" || measure === "distinct",
    tick: (value) => short.format(value || 0),
    heads: [series.length ? `${MEASURES[measure]}, all` : MEASURES[measure], ...series.map(nameOf)],
    cells: (at) => [whole, ...series].map((it) => amount(it.values[at])),
    text: (at) => [`${MEASURES[measure]}: ${amount(whole.values[at])}`, ...parts(at)].join(" · "),
  };
}
