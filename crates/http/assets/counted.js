// The values behind a distinct count: reads a page of them, shows it, and says how to save all pages.
// Invariant: all pages together have one entry for each counted value. Readings without the dimension have none.

import { pageOf } from "./address.js";
import { csvField, fileName, marksOf } from "./csv.js";
import { amount } from "./decimal.js";
import { h, name, read } from "./dom.js";
import { pagesOf } from "./download.js";
import { preferredMeasure } from "./measures.js";

/** @typedef {import("./entries.js").Selection & {of: string, tz: string, linkedFrom: string}} Selection */
/** @typedef {import("./meter.js").Answer} Answer */
/** @typedef {{value: string, readings: string | null}} Entry */

/** The values of a page, and of a request of a download: the most that the service gives, then fewer. */
const PAGE_VALUES = 100;
const DOWNLOAD_LIMITS = [10_000, 1000];
const ROUTE = "tenant/meter";

/** @type {(fields: Record<string, string>, where: string[]) => URLSearchParams} */
const paramsOf = (fields, where) => new URLSearchParams([...Object.entries(fields), ...where.map((filter) => ["where", filter])]);

/** @type {(selection: Selection) => URLSearchParams} */
const queryOf = ({ tenant, meter, from, to, tz, of, where }) => paramsOf({ tenant, meter, from, to, tz, measure: "count", by: of }, where);

/** @type {(answer: Answer, of: string) => Entry[]} */
const entriesOf = ({ groups = [] }, of) =>
  groups.flatMap(({ dimensions: { [of]: value }, total }) => (value == null ? [] : [{ value, readings: total }]));

/** @type {(entry: Entry, selection: Selection) => HTMLElement} A value, as a link to its readings. */
function itemOf({ value, readings }, { tenant, meter, linkedFrom, to, tz, of, where }) {
  // Filters on one dimension are alternatives, so another on `of` would widen the list.
  const filters = [...where.filter((filter) => !filter.startsWith(`${of}:`)), `${of}:${value}`];
  const dated = (/** @type {string} */ time) => (/T00:00:00[Z+-]/.test(time) ? time.slice(0, 10) : time);
  const preferred = preferredMeasure(meter);
  // A distinct count would list values again, instead of readings.
  const measure = preferred.of ? "sum" : preferred.measure;
  const address = paramsOf({ from: dated(linkedFrom), to: dated(to), tz, meter, measure }, filters);
  return h("li", {},
    h("a", { href: `${pageOf(tenant)}?${address}` }, name(value)), " ",
    h("span", { class: "quiet" }, `${amount(readings)} ${readings === "1" ? "reading" : "readings"}`));
}

/** @type {import("./readings.js").Kind} */
export const COUNTED = {
  noun: "values",
  order: "By name",
  turns: ["Previous", "Next"],
  titleOf: (of) => ["Counted values of ", name(of)],
  async read(selection, cursor, signal) {
    const query = queryOf(selection);
    query.set("limit", String(PAGE_VALUES));
    if (cursor) query.set("cursor", cursor);
    /** @type {Answer} */
    const answer = await read(`${ROUTE}?${query}`, signal);
    const items = entriesOf(answer, selection.of).map((entry) => itemOf(entry, selection));
    if (items.length) return { ...answer, rows: h("ul", { class: "counted" }, items), remark: "" };
    return { ...answer, rows: null, remark: `No values were found${cursor || answer.next_cursor ? " on this page" : ""}.` };
  },
  listingOf(selection, job) {
    const { tenant, meter, of, from, to, where } = selection;
    const marks = marksOf(selection);
    const list = { route: ROUTE, query: queryOf(selection), limits: DOWNLOAD_LIMITS };
    const row = (/** @type {Entry} */ { value, readings }) =>
      [...[tenant, meter, of, value].map(csvField), from, to, readings, ...marks.cells.map(csvField)].join();
    return {
      name: fileName([of, meter, tenant], { from, to, where }),
      head: ["tenant,meter,of,value,from,to,readings", ...marks.head].join(),
      lines: pagesOf(list, job, (/** @type {Answer} */ answer) => entriesOf(answer, of).map(row)),
      unit: "value",
    };
  },
};
