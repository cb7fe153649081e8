// A tenant's cohorts as a heat map: a table of how many of each bucket's new ids came back.
// Invariant: colour only repeats the numbers, and a bucket that is not complete is marked.

import { csvField, fileName, saveCsv } from "./csv.js";
import { count, figure, h } from "./dom.js";
import { UNITS, periodLabel, shifted, spanLabel, spanOf } from "./period.js";

/** @typedef {import("./period.js").Span & {active: number[]}} Cohort */
/** @typedef {import("./notices.js").Exactness & {tenant: string, tz: string, cohorts: Cohort[]}} Answer */

const HOUR_MS = 3_600_000;
/** The shades of a cell, beside none; style.css has each. */
const SHADES = 8;
/** @type {Record<string, {months?: number, days?: number}>} */
const LENGTHS = { day: { days: 1 }, week: { days: 7 }, month: { months: 1 }, year: { months: 12 } };

/** @type {(cohorts: Cohort[], step: string) => boolean} Whether the range ends within the last bucket. */
function isCutShort(cohorts, step) {
  const { from, to } = cohorts[cohorts.length - 1];
  if (step === "hour") return Date.parse(to) - Date.parse(from) < HOUR_MS;
  if (!LENGTHS[step]) return false;
  const { months = 0, days = 0 } = LENGTHS[step];
  return shifted(to, {}) < shifted(cohorts[0].from, { months: months * cohorts.length, days: days * cohorts.length });
}

/** @type {(part: number, whole: number) => string} Only none is 0%, and only all are 100%. */
function percent(part, whole) {
  const rounded = Math.round((100 * part) / whole);
  if (rounded === 0 && part > 0) return "<1%";
  return rounded === 100 && part < whole ? ">99%" : `${rounded}%`;
}

/** @type {(cohorts: Cohort[], step: string) => HTMLElement} */
function heatMap(cohorts, step) {
  const isCut = isCutShort(cohorts, step);
  const isOpen = cohorts.map(({ to }, at) => Date.now() < Date.parse(to) || (isCut && at === cohorts.length - 1));
  const isAhead = cohorts.map(({ from }) => Date.now() < Date.parse(from));
  const greatest = Math.max(...cohorts.map(({ active: [size, ...later] }) => Math.max(0, ...later) / (size || 1)));
  /** @type {(cohort: Cohort, at: number) => HTMLElement} */
  const row = (cohort, at) => h("tr", {}, h("th", { scope: "row" }, spanLabel(cohort)), cohort.active.map((active, later) => {
    const [size, mark] = [cohort.active[0], isOpen[at + later] ? "*" : ""];
    if (later && (size === 0 || (isAhead[at + later] && active === 0))) return h("td", { class: "quiet" }, "–");
    if (later === 0) return h("td", { class: mark && "open" }, count(size), mark);
    const shade = active && Math.max(1, Math.round((active / size / greatest) * SHADES));
    return h("td", { class: mark && "open", "data-shade": shade }, percent(active, size), mark, " ", h("small", {}, count(active)));
  }));
  const heads = ["First seen", "New ids", ...cohorts.slice(1).map((_, at) => `+${at + 1}`)];
  return h("div", {},
    h("div", { class: "scrolled heat", tabindex: 0, role: "group", "aria-label": "Cohorts" },
      h("table", {}, h("thead", {}, h("tr", {}, heads.map((head) => h("th", { scope: "col" }, head)))), h("tbody", {}, cohorts.map(row)))),
    isOpen.includes(true) ? h("p", { class: "quiet" }, "* Incomplete: this bucket is still running, or the range ends within it.") : null);
}

/** @param {Answer} answer */
function download({ tenant, cohorts, exact }) {
  const rows = cohorts.flatMap(({ from, to, active }) =>
    active.map((ids, later) => `${csvField(tenant)},${from},${to},${active[0]},${later},${ids},${exact}\n`));
  saveCsv(["tenant,from,to,size,later,active,exact\n", ...rows], fileName(["cohorts", tenant], spanOf(cohorts)));
}

/**
 * The parts of the page for an answer.
 * @param {Answer} answer
 * @param {string} step
 */
export function reportOf(answer, step) {
  const { cohorts, tz, exact, missing_partitions } = answer;
  const total = cohorts.reduce((sum, { active }) => sum + active[0], 0);
  return {
    exact,
    missing_partitions,
    isEmpty: total === 0,
    headline: [
      figure(count(total)),
      ` new ${total === 1 ? "id" : "ids"}${exact ? "" : " (not exact)"}`,
      h("span", { class: "quiet" }, ` · ${periodLabel(cohorts, tz)}`),
    ],
    meaning: step
      ? `A row has the ids whose earliest event ever is in its bucket, and how many of them were seen 1, 2, … ${UNITS[step]}s later.`
      : "Choose a step to see how many of them came back.",
    legend: total ? heatMap(cohorts, step) : null,
    save: () => download(answer),
  };
}
