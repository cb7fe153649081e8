// The buckets of a period: bars that the pointer and the arrow keys read, and a table.

import { count, h, setText } from "./dom.js";
import { axisLabels, spanLabel } from "./period.js";

/** @typedef {import("./period.js").Span & {count: number}} Bucket */

/** The chart's height, and the least distance of labels, in pixels. */
const HEIGHT = 240;
const LABEL_SPACE = 64;
/** @type {Record<string, number[]>} Round numbers of buckets between labels. The last is multiplied as needed. */
const STRIDES = { "15m": [1, 2, 4, 8, 12, 24, 48, 96], hour: [1, 2, 3, 6, 12, 24], day: [1, 2, 7], month: [1, 2, 3, 6, 12] };
const HINT = "Point at a bar, or use the arrow keys.";

/** @param {Bucket} bucket */
function labelOf(bucket) {
  const isOpen = Date.parse(bucket.from) <= Date.now() && Date.now() < Date.parse(bucket.to);
  return `${spanLabel(bucket)}${isOpen ? " (so far)" : ""}`;
}

export function bars() {
  /** @type {Bucket[]} */
  let buckets = [];
  let step = "";
  let chosen = 0;
  /** @type {import("uplot") | undefined} */
  let drawn;
  const plot = h("div", { class: "plot", tabindex: 0, role: "slider", "aria-label": "Bars", "aria-valuemin": 1 });
  const reading = h("p", { class: "reading" }, HINT);
  const rows = h("tbody");
  const table = h("details", {}, h("summary", {}, "Table"),
    h("div", { class: "scrolled", tabindex: 0, role: "group", "aria-label": "Buckets" },
      h("table", { class: "list" },
        h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Period"), h("th", { scope: "col", class: "number" }, "Ids"))),
        rows)));

  // There may be 10,000 rows, so they are made only to be seen.
  const list = () => rows.replaceChildren(...(table.open ? buckets : []).map((bucket) =>
    h("tr", {}, h("td", {}, labelOf(bucket)), h("td", { class: "number" }, count(bucket.count)))));
  const choose = (/** @type {number} */ index) => {
    chosen = Math.max(0, Math.min(index, buckets.length - 1));
    plot.ariaValueNow = String(chosen + 1);
    const bucket = buckets[chosen];
    plot.ariaValueText = `${labelOf(bucket)} · ${count(bucket.count)} ${bucket.count === 1 ? "id" : "ids"}`;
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
    const counts = buckets.map((bucket) => bucket.count);
    const top = Math.max(1, ...counts) * 1.1;
    const incrs = Array.from({ length: 48 }, (_, at) => [1, 2, 5][at % 3] * 10 ** Math.floor(at / 3));
    // Gaps would leave nothing of thin bars.
    const paths = uPlot.paths.bars?.({ size: [buckets.length * 5 > plot.clientWidth ? 1 : 0.8, 96, 1] });
    drawn = new uPlot({
      width: plot.clientWidth,
      height: HEIGHT,
      padding: [8, 20, 0, 0],
      legend: { show: false },
      cursor: {
        y: false,
        drag: { x: false, y: false },
        points: { show: false },
        move: (chart, left, y) => [left < 0 ? left : chart.valToPos(chart.posToIdx(left), "x"), y],
      },
      scales: { x: { time: false, range: () => [-0.5, buckets.length - 0.5] }, y: { range: [0, top] } },
      axes: [
        { ...axis, size: 44, grid: { show: false }, splits, values: (_, all) => axisLabels(all.map((at) => buckets[at].from), step) },
        { ...axis, size: 20 + 8 * count(top).length, grid: { stroke: color("--line"), width: 1 }, incrs, values: (_, all) => all.map(count) },
      ],
      series: [{}, { fill: color("--chart-1"), width: 0, paths, points: { show: false } }],
      hooks: { setCursor: [({ cursor: { idx } }) => setText(reading, idx == null ? HINT : choose(idx))] },
    }, [[...buckets.keys()], counts], plot);
  };

  plot.addEventListener("focus", () => plot.matches(":focus-visible") && point(chosen));
  plot.addEventListener("keydown", (event) => {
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
    /** @type {(next: Bucket[], nextStep: string) => void} */
    set(next, nextStep) {
      if (JSON.stringify([next, nextStep]) === JSON.stringify([buckets, step])) return;
      [buckets, step] = [next, nextStep];
      plot.ariaValueMax = String(buckets.length);
      choose(chosen);
      setText(reading, HINT);
      draw();
      list();
    },
    close() {
      resized.disconnect();
      dark.removeEventListener("change", draw);
      drawn?.destroy();
    },
  };
}
