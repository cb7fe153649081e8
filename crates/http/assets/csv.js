// Downloads for spreadsheets.

import { h } from "./dom.js";

/** How long the browser has to begin saving a file, in milliseconds. */
const SAVE_MS = 60_000;

/**
 * A text as a field of CSV that no spreadsheet computes, by the rules of `csv_field` in the crate `model`.
 * @param {string} text
 */
export function csvField(text) {
  const mark = /^['\p{White_Space}]*[=+\-@＝＋－＠]/u.test(text) ? "'" : "";
  const isQuoted = mark || /[,;"\r\n\ufeff]|^\p{White_Space}|\p{White_Space}$/u.test(text);
  return isQuoted ? `"${mark}${text.replaceAll('"', '""')}"` : text;
}

/** @type {(text: string) => string} A name as a part of a file's name. */
export const filePart = (text) => text.replace(/[^\w-]+/g, "_").slice(0, 64);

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
