// Downloads for spreadsheets.

import { h } from "./dom.js";
import { addDays } from "./period.js";

/** How long the browser has to begin saving a file, in milliseconds. */
const SAVE_MS = 60_000;

/**
 * A text as a field of CSV that no spreadsheet computes, by the rules of `csv_field` in the crate `model`.
 * @param {string} text
 */
export function csvField(text) {
  // A spreadsheet that splits at semicolons ignores the quotes, so a cell also begins after a semicolon or a line break.
  const marked = text.replace(/^(?=['\p{White_Space}]*[=+\-@＝＋－＠])|(?<=[;\r\n])(?=['"\p{White_Space}]*[=+\-@＝＋－＠])/gu, "'");
  const isQuoted = marked !== text || /[,;"\r\n\ufeff]|^\p{White_Space}|\p{White_Space}$/u.test(text);
  return isQuoted ? `"${marked.replaceAll('"', '""')}"` : text;
}

/** @type {(text: string) => string} A name as a part of a file's name. */
const filePart = (text) => text.replace(/[^\p{L}\p{N}_+-]+/gu, "_").slice(0, 64);

/** @type {(by: string[], others: string[]) => string[]} As in `headcount usage`. No dimension has a colon, so no two columns have one name. */
export const dimensionColumns = (by, others) => by.map((name) => (others.includes(name) ? `dimension:${name}` : name));

/**
 * Saves a CSV file.
 * @param {BlobPart[]} parts
 * @param {string} name
 */
export function saveCsv(parts, name) {
  // Without the byte order mark, Excel does not read the file as UTF-8.
  const href = URL.createObjectURL(new Blob(["\ufeff", ...parts], { type: "text/csv;charset=utf-8" }));
  h("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), SAVE_MS);
}

/**
 * @typedef {object} Table
 * @property {string} name Of the file.
 * @property {string[]} head
 * @property {string[]} numeric The columns of amounts. An amount is a number even with its minus, so it gets no mark.
 * @property {(string | number | boolean | null | undefined)[][]} rows
 */

/** @typedef {{where?: string[], prefix?: string}} Filter */

/** @param {Filter} filter The last columns, which tell a filtered file from the whole usage. */
export function marksOf({ where = [], prefix = "" }) {
  const given = Object.entries({ where: where.join("&"), prefix }).filter(([, text]) => text);
  return { head: given.map(([key]) => key), cells: given.map(([, text]) => text) };
}

/** @param {import("./period.js").Span} span Whole days are named up to the last one, as on the page. */
function periodPart({ from, to }) {
  const isMidnight = (/** @type {string} */ time) => /T00:00:00[Z+-]/.test(time);
  const stamp = (/** @type {string} */ time) => time.slice(0, isMidnight(time) ? 10 : 16).replace(":", "");
  const last = isMidnight(to) ? addDays(to.slice(0, 10), -1) : stamp(to);
  const isRunning = Date.now() < Date.parse(to);
  const zone = /[+-]\d\d:\d\d$/.exec(from)?.[0].replace(":", "");
  return `${last === stamp(from) ? "" : `${stamp(from)}-to-`}${last}${zone ? `-utc${zone}` : ""}${isRunning ? "-so-far" : ""}`;
}

/**
 * A name that says what a file has, such as tokens-acme-max-by-model-2025-05-01-to-2025-05-31-where-user_ann.csv.
 * @param {string[]} subjects
 * @param {Filter & Partial<import("./period.js").Span> & {measure?: string, of?: string, window?: number, by?: string[]}} selection
 */
export function fileName(subjects, { measure, of, window, by = [], from, to, where = [], prefix }) {
  const named = (/** @type {string} */ key, /** @type {unknown} */ value) => (value ? `${key}-${value}` : "");
  const measured = [measure === "sum" ? "" : measure, of, named("window", window), named("by", by.join())];
  const parts = [...subjects, ...measured, from && to && periodPart({ from, to }), named("where", where.join()), named("prefix", prefix)];
  return `${parts.flatMap((part) => (part ? [filePart(part)] : [])).join("-")}.csv`;
}

/** @type {(table: Table, filter: Filter) => Table} */
export function marked({ head, rows, ...table }, filter) {
  const marks = marksOf(filter);
  return { ...table, head: [...head, ...marks.head], rows: rows.map((row) => [...row, ...marks.cells]) };
}

/** @type {(table: Table) => string[]} The header, and then each row. */
export function csvLines({ head, numeric, rows }) {
  const amounts = new Set(numeric);
  const cells = rows.map((row) => row.map((cell, at) => (amounts.has(head[at]) ? cell : csvField(String(cell ?? "")))));
  return [head.map(csvField), ...cells].map((row) => row.join());
}

/** @type {(label: string, action: () => void) => HTMLButtonElement} A button for which a double click is one click. */
export const saveButton = (label, action) =>
  h("button", { type: "button", class: "plain", onclick: (/** @type {MouseEvent} */ { detail }) => detail > 1 || action() }, label);

/** @type {(label: string, tableOf: () => Table) => HTMLButtonElement} A button that saves a table as it is shown. */
export const tableButton = (label, tableOf) => saveButton(label, () => {
  const table = tableOf();
  saveCsv(csvLines(table).map((line) => `${line}\n`), table.name);
});
