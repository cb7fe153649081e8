// The groups of a meter as a chart: the largest in colours, the rest folded into one.
// Invariant: floats give only heights. Every amount that is written is exact, and only amounts that add up are stacked.

import { amount, magnitude, textOf, unitsOf } from "./decimal.js";
import { count, h } from "./dom.js";

/** @typedef {{total: string | null, values: (string | null)[]}} Amounts Of the period, and of each bucket. */
/** @typedef {Amounts & {names: (string | null)[]}} Group `names` has its value of each dimension. */
/** @typedef {Amounts & {label: string, isOwn: boolean, color: string, groups: Group[]}} Series `isOwn`: the label is the page's. */

/** The groups that are told apart; style.css has a colour for each. */
const COLORS = 6;

const short = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 4 });

/** @type {(measure: string) => boolean} */
export const addsUp = (measure) => measure === "sum" || measure === "count";

/** @type {(amounts: (string | null)[], measure: string) => string | null} */
function combine(amounts, measure) {
  const all = amounts.filter((it) => it != null).map(unitsOf);
  return all.length ? textOf(all.reduce((a, b) => (addsUp(measure) ? a + b : a > b ? a : b))) : null;
}

/**
 * The groups that take the most room, in the service's order, so that they keep their colours. Then all others as one.
 * @param {Group[]} groups
 * @param {string} measure
 * @returns {Series[]}
 */
export function seriesOf(groups, measure) {
  // A charge and its refund take room, although their total is 0.
  const room = (/** @type {Group} */ { total, values }) =>
    (addsUp(measure) ? values : [total]).reduce((sum, it) => sum + magnitude(unitsOf(it ?? "0")), 0n);
  const ranked = groups.map((group) => ({ group, size: room(group) })).sort((a, b) => Number(b.size - a.size));
  const largest = new Set(ranked.slice(0, COLORS).map(({ group }) => group));
  const series = groups.filter((group) => largest.has(group)).map((group, at) => ({
    label: group.names.map((name) => name ?? "(none)").join(", "),
    isOwn: group.names.every((name) => name == null),
    color: `--chart-${at + 1}`,
    total: group.total,
    values: group.values,
    groups: [group],
  }));
  const rest = groups.filter((group) => !largest.has(group));
  // An answer does not say which group's latest value is the latest of all, or which values groups share.
  if (rest.length === 0 || measure === "latest" || measure === "distinct") return series;
  const total = combine(rest.map((group) => group.total), measure);
  const values = rest[0].values.map((_, at) => combine(rest.map((group) => group.values[at]), measure));
  return [...series, { label: `other (${count(rest.length)})`, isOwn: true, color: "--chart-other", total, values, groups: rest }];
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

/** @type {(series: Series) => HTMLElement} */
const nameOf = ({ label, isOwn }) => (isOwn ? h("i", {}, label) : h("bdi", { class: "name" }, label));

/**
 * @param {Series[]} series
 * @param {(groups: Group[]) => string[] | null} whereOf What selects the readings of a series. With that, it is a button.
 */
export function legendOf(series, whereOf) {
  const entry = (/** @type {Series} */ it) => {
    const [where, label] = [whereOf(it.groups), [nameOf(it), " ", h("span", { class: "quiet" }, amount(it.total))]];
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
    heads: [series.length ? "All" : "Value", ...series.map(nameOf)],
    cells: (at) => [whole, ...series].map((it) => amount(it.values[at])),
    text: (at) => [amount(whole.values[at]), ...parts(at)].join(" · "),
  };
}
