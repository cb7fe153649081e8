// Counts ids in calendar months or years if the period begins within one. Unlike the routes of meters, those of ids
// have no `since`, so the first bar and the total are read on their own.
// Invariant: no total, and no bar without a window, has ids from before the period.

import { spanOf, withinSpan } from "./period.js";

/** @typedef {{tenant: string, total: unknown, buckets: import("./period.js").Span[]}} Entry */

/**
 * @template {import("./notices.js").Exactness} Answer
 * @param {(query: URLSearchParams) => Promise<Answer>} ask
 * @param {URLSearchParams} query
 * @param {(answer: Answer) => Entry[]} entriesOf
 */
export async function readIds(ask, query, entriesOf) {
  const [from, uncut] = [query.get("since"), new URLSearchParams(query)];
  uncut.delete("since");
  const answer = await ask(uncut);
  const entries = entriesOf(answer);
  if (!from || entries.length === 0) return answer;
  const ends = [entries[0].buckets[0].to, spanOf(entries[0].buckets).to];
  const parts = await Promise.all(ends.map((to) => ask(withinSpan(query, { from, to }))));
  for (const entry of entries) {
    const [first, whole] = parts.map((part) => entriesOf(part).find(({ tenant }) => tenant === entry.tenant));
    // A new tenant may have pushed this one off the page.
    if (!first || !whole) answer.exact = false;
    else [entry.total, entry.buckets[0]] = [whole.total, query.has("window") ? { ...entry.buckets[0], from: first.buckets[0].from } : first.buckets[0]];
  }
  answer.exact &&= parts.every(({ exact }) => exact);
  return answer;
}
