// The buckets of a period: bars that the pointer and the arrow keys read, and a table.

import { paddingFor } from "./decimal.js";
import { count, h, setText } from "./dom.js";
import { axisLabels, spanLabel } from "./period.js";

/** @typedef {import("./period.js").Span} Span */
/** @typedef {Span & {count: number}} Bucket */
/** @typedef {{color: string, values: (number | null)[], isLine?: boolean}} Layer Bars begin at 0, and cover earlier ones. */
/**
 * @typedef {object} Content What is shown of the buckets.
 * @property {string} key Changes whenever the rest does.
 * @property {Layer[]} layers
 * @property {boolean} isWhole Whether the axis has only whole numbers.
 * @property {(value: number) => string} tick
 * @property {(Node | string)[]} heads The table's columns after the period.
 * @property {(at: number) => string[]} cells
 * @property {(at: number) => string} text A bucket in words.
 */
/** @typedef {{at: number, pick: (at: number) => void}} Picking The bucket that is picked, or -1, and who is told of a click. */

/** The chart's height, and the least distance of labels, in pixels. */
const HEIGHT = 240;
const LABEL_SPACE = 64;
/** @type {Record<string, number[]>} Round numbers of buckets between labels. The last is multiplied as needed. */
const STRIDES = { "15m": [1, 2, 4, 8, 12, 24, 48, 96], hour: [1, 2, 3, 6, 12, 24], day: [1, 2, 7], month: [1, 2, 3, 6, 12] };
const HINT = "Click a bar to select it, or use the arrow keys and Enter.";

/** @param {Span} bucket */
function labelOf(bucket) {
  const isOpen = Date.parse(bucket.from) <= Date.now() && Date.now() < Date.parse(bucket.to);
  return `${spanLabel(bucket)}${isOpen ? " (so far)" : ""}`;
}

/** @type {(counts: number[]) => Content} */
export const idCounts = (counts) => ({
  key: counts.join(),
  layers: [{ color: "--chart-1", values: counts }],
  isWhole: true,
  tick: count,
  heads: ["Ids"],
  cells: (at) => [count(counts[at])],
  text: (at) => `${count(counts[at])} ${counts[at] === 1 ? "id" : "ids"}`,
});

/** @type {(layers: Layer[]) => [number, number]} The ends of an axis that has 0 and every value. */
function rangeOf(layers) {
  const values = layers.flatMap((layer) => layer.values);
  const [low, high] = [Math.min, Math.max].map((pick) => values.reduce((/** @type {number} */ end, it) => pick(end, it ?? 0), 0));
  return [low * 1.1, (low === high ? 1 : high) * 1.1];
}

export function bars() {
  /** @type {Span[]} */
  let buckets = [];
  let content = idCounts([]);
  let step = "";
  let chosen = 0;
  /** @type {import("uplot") | undefined} */
  let drawn;
  /** @type {Picking | null} */
  let picking = null;
  const plot = h("div", { class: "plot", tabindex: 0, role: "slider", "aria-label": "Bars", "aria-valuemin": 1 });
  const reading = h("p", { class: "reading" }, HINT);
  const [heads, rows] = [h("tr"), h("tbody")];
  const table = h("details", {}, h("summary", {}, "Table"),
    h("div", { class: "scrolled", tabindex: 0, role: "group", "aria-label": "Buckets" },
      h("table", { class: "list" }, h("thead", {}, heads), rows)));

  // There may be 10,000 rows, so they are made only to be seen.
  const list = () => {
    const lines = (table.open ? buckets : []).map((_, at) => content.cells(at));
    const paddings = content.heads.map((_, column) => paddingFor(lines.map((cells) => cells[column])));
    rows.replaceChildren(...lines.map((cells, at) => h("tr", {}, h("td", {}, labelOf(buckets[at])),
      cells.map((cell, column) => h("td", { class: "number", "data-padding": paddings[column](cell) }, cell)))));
  };
  const choose = (/** @type {number} */ index) => {
    // A page without a chart still has a picked bar.
    if (buckets.length === 0) return HINT;
    chosen = Math.max(0, Math.min(index, buckets.length - 1));
    plot.ariaValueNow = String(chosen + 1);
    plot.ariaValueText = `${labelOf(buckets[chosen])} · ${content.text(chosen)}`;
    return plot.ariaValueText;
  };
  const point = (/** @type {number} */ index) => {
    const text = choose(index);
    drawn?.setCursor({ left: drawn.valToPos(chosen, "x"), top: 0 }, false);
    setText(reading, text);
  };
  const splits = () => {
    const least = (buckets.length * LABEL_SPACE) / Math.max(plot.clientWidth - LABEL_SPACE, 1);
    const round = STRIDES[step] ?? [1];
    const most = Math.max(...round);
    const stride = round.find((it) => it >= least) ?? Math.ceil(least / most) * most;
    return [...buckets.keys()].filter((index) => index % stride === 0);
  };
  const draw = () => {
    drawn?.destroy();
    drawn = undefined;
    if (buckets.length === 0 || plot.clientWidth === 0) return;
    const color = (/** @type {string} */ name) => getComputedStyle(plot).getPropertyValue(name).trim();
    const axis = { stroke: color("--quiet"), ticks: { show: false }, font: "12px system-ui" };
    const { layers, isWhole, tick } = content;
    /** @type {(chart: unknown, labels: string[] | null) => number} */
    const size = (_, labels) => 20 + 8 * Math.max(1, ...(labels ?? []).map((label) => label.length));
    const incrs = Array.from({ length: 48 }, (_, at) => [1, 2, 5][at % 3] * 10 ** Math.floor(at / 3));
    // Gaps would leave nothing of thin bars.
    const paths = uPlot.paths.bars?.({ size: [buckets.length * 5 > plot.clientWidth ? 1 : 0.8, 96, 1] });
    const shade = (/** @type {import("uplot")} */ chart) => {
      if (!picking || picking.at < 0) return;
      const [left, right] = [picking.at - 0.5, picking.at + 0.5].map((at) => chart.valToPos(at, "x", true));
      chart.ctx.save();
      chart.ctx.fillStyle = color("--picked");
      chart.ctx.fillRect(left, chart.bbox.top, Math.max(right - left, 1), chart.bbox.height);
      chart.ctx.restore();
    };
    drawn = new uPlot({
      width: plot.clientWidth,
      height: HEIGHT,
      padding: [8, 20, 0, 0],
      legend: { show: false },
      cursor: {
        y: false,
        // `move` makes uPlot take every click for the end of a drag, which it would swallow.
        drag: { x: false, y: false, click: () => {} },
        points: { show: false },
        move: (chart, left, y) => [left < 0 ? left : chart.valToPos(chart.posToIdx(left), "x"), y],
      },
      scales: { x: { time: false, range: () => [-0.5, buckets.length - 0.5] }, y: { range: rangeOf(layers) } },
      axes: [
        { ...axis, size: 44, grid: { show: false }, splits, values: (_, all) => axisLabels(all.map((at) => buckets[at].from), step) },
        { ...axis, size, grid: { stroke: color("--line"), width: 1 }, ...(isWhole && { incrs }), values: (_, all) => all.map(tick) },
      ],
      series: [{}, ...layers.map((it) => (it.isLine
        ? { stroke: color(it.color), width: 2, points: { show: true, size: 5, fill: color(it.color) } }
        : { fill: color(it.color), width: 0, paths, points: { show: false } }))],
      hooks: { drawClear: [shade], setCursor: [({ cursor: { idx } }) => setText(reading, idx == null ? HINT : choose(idx))] },
    }, [[...buckets.keys()], ...layers.map((layer) => layer.values)], plot);
  };

  plot.addEventListener("focus", () => plot.matches(":focus-visible") && point(chosen));
  plot.addEventListener("click", ({ target, clientX }) => {
    if (drawn && target === drawn.over) picking?.pick(drawn.posToIdx(clientX - drawn.over.getBoundingClientRect().left));
  });
  plot.addEventListener("keydown", (event) => {
    if (event.key === "Enter") picking?.pick(chosen);
    const by = { ArrowLeft: -1, ArrowDown: -1, ArrowRight: 1, ArrowUp: 1, Home: -Infinity, End: Infinity }[event.key];
    if (!by || event.altKey || event.metaKey) return;
    event.preventDefault();
    point(chosen + by);
  });
  table.addEventListener("toggle", list);
  const dark = matchMedia("(prefers-color-scheme: dark)");
  dark.addEventListener("change", draw);
  const resized = new ResizeObserver(() => drawn?.width !== plot.clientWidth && draw());
  resized.observe(plot);
  return {
    element: h("div", { class: "bars" }, plot, reading, table),
    /** @type {(next: Span[], nextStep: string, nextContent: Content) => void} */
    set(next, nextStep, nextContent) {
      if (JSON.stringify([next, nextStep, nextContent.key]) === JSON.stringify([buckets, step, content.key])) return;
      [buckets, step, content] = [next, nextStep, nextContent];
      heads.replaceChildren(h("th", { scope: "col" }, "Period"), ...content.heads.map((head) => h("th", { scope: "col", class: "number" }, head)));
      plot.ariaValueMax = String(buckets.length);
      choose(chosen);
      setText(reading, HINT);
      draw();
      list();
    },
    /** @param {Picking} next */
    offer(next) {
      const isMoved = next.at !== (picking?.at ?? -1);
      picking = next;
      if (isMoved && next.at >= 0) choose(next.at);
      if (isMoved) drawn?.redraw(false);
    },
    focus: () => plot.focus({ preventScroll: true }),
    close() {
      resized.disconnect();
      dark.removeEventListener("change", draw);
      drawn?.destroy();
    },
  };
}
