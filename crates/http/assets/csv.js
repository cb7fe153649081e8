// Downloads for spreadsheets.

import { h } from "./dom.js";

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
export const filePart = (text) => text.replace(/[^\w-]+/g, "_").slice(0, 64);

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
 * @property {string} name Of the file, without its extension.
 * @property {string[]} head
 * @property {string[]} numeric The columns of amounts. An amount is a number even with its minus, so it gets no mark.
 * @property {(string | number | boolean | null | undefined)[][]} rows
 */

/** @typedef {{where?: string[], prefix?: string}} Filter */

/** @param {Filter} filter The last columns and the end of the name that tell a filtered file from the whole usage. */
export function marksOf({ where = [], prefix = "" }) {
  const given = Object.entries({ where: where.join("&"), prefix }).filter(([, text]) => text);
  return { head: given.map(([key]) => key), cells: given.map(([, text]) => text), suffix: given.map((it) => `-${filePart(it.join("-"))}`).join("") };
}

/** @type {(table: Table, filter: Filter) => Table} */
export function marked({ name, head, numeric, rows }, filter) {
  const marks = marksOf(filter);
  return { name: name + marks.suffix, head: [...head, ...marks.head], numeric, rows: rows.map((row) => [...row, ...marks.cells]) };
}

/** @type {(label: string, tableOf: () => Table | undefined) => HTMLButtonElement} A button that saves a table as it is shown. */
export const tableButton = (label, tableOf) => h("button", {
  type: "button",
  class: "plain",
  onclick() {
    const table = tableOf();
    if (!table) return;
    const { name, head, numeric, rows } = table;
    const lines = rows.map((row) => row.map((cell, at) => (numeric.includes(head[at]) ? cell : csvField(String(cell ?? "")))));
    saveCsv([head.map(csvField), ...lines].map((cells) => `${cells.join()}\n`), `${name}.csv`);
  },
}, label);
