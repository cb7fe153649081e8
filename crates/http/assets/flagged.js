// The items that were refused, left out or warned of, above every view that is shown while there are any.
// Invariant: tenants and fields stay text, and the list stays open or closed as its user left it.

import { count, h, refill, setText } from "./dom.js";

/**
 * @typedef {{outcome: string, reason: string, tenant?: string, items: number, posts: number, field?: string,
 *   last_ms_ago: number, advice: string}} Row
 */

/** The rows that are listed; the summary counts all. */
const ROWS_MAX = 50;

/** @type {(number: number, what: string) => string} */
const counted = (number, what) => `${count(number)} ${what}${number === 1 ? "" : "s"}`;

/** @type {(row: Row) => string} */
const amount = ({ items, posts }) => (posts ? counted(posts, "post") : counted(items, "item"));

/** @type {(row: Row) => string} */
const cause = ({ outcome, reason }) => `${outcome.replace("-", " ")}: ${reason}`;

/** @type {(ms: number) => string} */
function ago(ms) {
  const minutes = Math.floor(ms / 60_000);
  if (minutes === 0) return "just now";
  return minutes < 60 ? `${minutes} min ago` : `${Math.floor(minutes / 60)} h ago`;
}

/** @type {(rows: Row[]) => string} */
function summary(rows) {
  /** @type {Map<string, Row>} */
  const sums = new Map();
  for (const row of rows) {
    const { items, posts } = sums.get(cause(row)) ?? { items: 0, posts: 0 };
    sums.set(cause(row), { ...row, items: items + row.items, posts: posts + row.posts });
  }
  return [...sums.values()].map((sum) => `${amount(sum)} ${cause(sum)}`).join(" · ");
}

/** @type {(row: Row) => HTMLElement} */
const line = (row) =>
  h("p", {},
    h("b", {}, `${amount(row)} `, row.tenant == null ? null : ["of ", h("bdi", { class: "name" }, row.tenant), " "], cause(row)),
    `${row.field ? ` (${row.field})` : ""}, last ${ago(row.last_ms_ago)}. ${row.advice}`);

/**
 * Shows `rows` at the top of `parent`.
 * @param {HTMLElement} parent
 * @param {Row[]} rows
 */
export function show(parent, rows) {
  const box = parent.querySelector(".flagged") ?? h("details", { class: "trouble flagged" }, h("summary", {}), h("div", {}));
  if (rows.length === 0) return box.remove();
  setText(box.children[0], `Flagged posts: ${summary(rows)}`);
  const more = rows.length > ROWS_MAX ? h("p", {}, h("a", { href: "flagged" }, `All ${count(rows.length)} entries`)) : null;
  refill(box.children[1], rows.slice(0, ROWS_MAX).map(line), more);
  if (!box.parentNode) parent.prepend(box);
}
