// A ranking as a file, with every tenant or group instead of those that the page shows.
// Invariant: the shares of a file are those of its own rows.

import { csvLines, dimensionColumns, fileName, marked, marksOf } from "./csv.js";
import { sumOf } from "./decimal.js";
import { pagesOf, tooLarge } from "./download.js";
import { percentOf, tenthsOf } from "./ranking.js";
import { addsUp } from "./stacks.js";

/** @typedef {{names: (string | null)[], total: string | null, before?: string | null}} Entry */

/** The most entries that are held to be ranked. A spreadsheet has about as many rows. */
const ENTRIES_MAX = 1_000_000;

/**
 * The entries of all pages.
 * @template {import("./download.js").Page} Answer
 * @template Taken
 * @param {import("./download.js").Paged} list
 * @param {import("./download.js").Job} job
 * @param {string} unit
 * @param {(page: Answer) => Taken[]} entriesOf
 */
export async function collect(list, job, unit, entriesOf) {
  /** @type {Taken[]} */
  const entries = [];
  for await (const page of pagesOf(list, job, entriesOf)) {
    entries.push(...page);
    if (entries.length > ENTRIES_MAX) throw tooLarge();
    job.progress(unit, entries.length);
  }
  return entries;
}

/** @type {(table: import("./csv.js").Table, unit: string) => import("./download.js").Listing} */
export function tableListing(table, unit) {
  const [head, ...rows] = csvLines(table);
  return { name: table.name, head, lines: [rows], unit };
}

/**
 * @param {Entry[]} entries
 * @param {string[] | null} by The dimensions of groups, or null for tenants.
 * @param {import("./ranking.js").Caption} caption
 */
export function rankingListing(entries, by, caption) {
  const { tenant, meter, measure, of, from, to } = caption;
  const unit = by ? "group" : "tenant";
  const owner = tenant == null ? [] : [tenant];
  const numeric = ["value", "percent", "before"];
  const first = owner.map(() => "tenant");
  const others = ["meter", "measure", "of", "from", "to", ...numeric, "exact"];
  const whole = !meter || addsUp(measure) ? sumOf(entries.map(({ total }) => total)) : null;
  return tableListing(marked({
    name: fileName([meter || "usage", ...owner, `${unit}s`], { ...caption, by: by ?? [] }),
    head: [...first, ...dimensionColumns(by ?? ["tenant"], [...first, ...others, ...marksOf(caption).head]), ...others],
    numeric,
    rows: entries.map(({ names, total, before }) =>
      [...owner, ...names, meter, measure, of, from, to, total, percentOf(tenthsOf(total, whole)), before, true]),
  }, caption), unit);
}
