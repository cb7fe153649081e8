// The query of a meter, and the joining of its pages.
//
// Invariant: all pages have one period, and a tenant comes once, with all its groups.

import { InexactError, RequestError } from "./errors.js";
import { log } from "./log.js";
import { dimension, entries, name } from "./readings.js";
import type { MeterGroup, MeterQuery, MeterTotal, MeterUsage } from "./types.js";

type Begun = Omit<MeterUsage, "groups" | "warnings"> & { groups?: MeterGroup[]; continued?: undefined };

interface Continued {
  tenant: string;
  groups: MeterGroup[];
  continued: true;
}

/** A page of all tenants, or of one, which repeats its total in each. */
export type Page = { meter: string; next_cursor?: string; warnings?: string[]; exact: boolean } & (
  | { tenants: (Begun | Continued)[] }
  | Begun
);

export type TotalAnswer = { meter: string } & Pick<MeterTotal, "total" | "buckets"> & Partial<MeterTotal>;

/** Adds the parameters `by`, `where` and `of`. */
export function select(
  query: URLSearchParams,
  by: MeterQuery["by"] = [],
  where: MeterQuery["where"] = {},
  of?: string,
): void {
  if (of !== undefined) query.set("of", name(of));
  const names = [by].flat().map(name);
  if (names.length > 0) query.set("by", names.join());
  for (const filter of filters(where)) query.append("where", filter);
}

/** Returns filters like `model:large`. */
export function filters(where: MeterQuery["where"] = {}): string[] {
  return entries(where).flatMap(([key, given]) => {
    const texts: (string | number | bigint | boolean | null | undefined)[] = [given].flat();
    if (texts.length === 0 || texts.includes(undefined)) {
      throw new RangeError(`where needs a value for "${key}"; null asks for readings without that dimension`);
    }
    return texts.map((text) => `${name(key)}:${dimension(key, text)}`);
  });
}

/** Reads page after page, and changes `query` for each. */
export async function* joined(
  meter: string,
  query: URLSearchParams,
  read: () => Promise<Page>,
): AsyncGenerator<MeterUsage, void> {
  let last: MeterUsage | undefined;
  for (;;) {
    const page = await read();
    const { next_cursor: cursor, warnings = [] } = page;
    checkMeter(page, meter);
    if (cursor && cursor === query.get("cursor")) {
      throw unexpected("a page repeats; check that no proxy ignores the query");
    }
    if (!page.exact) {
      if (!("tenants" in page)) throw new InexactError(usageOf(page, warnings));
      throw new InexactError(page.tenants.flatMap((row) => (row.continued ? [] : [usageOf(row, warnings)])));
    }
    // With a mistyped name, there may be no tenant that could have them.
    if ("tenants" in page && page.tenants.length === 0 && warnings.length > 0) {
      log("warn", `the service warns: ${warnings.join("; ")}`);
    }
    for (const row of "tenants" in page ? page.tenants : [page]) {
      if (row.continued || (last && !("tenants" in page))) {
        if (last?.tenant !== row.tenant) throw unexpected("a page continues a tenant that has not begun");
        for (const group of row.groups ?? []) last.groups.push(group);
        continue;
      }
      // The default end of a period moves every quarter of an hour.
      const end = row.buckets.at(-1)?.to;
      if (end && !query.has("to")) query.set("to", end);
      if (last) yield last;
      last = usageOf(row, warnings);
    }
    if (!cursor) break;
    query.set("cursor", cursor);
  }
  if (last) yield last;
}

export function totalOf(meter: string, answer: TotalAnswer): MeterTotal {
  checkMeter(answer, meter);
  const { total, buckets, groups = [], warnings = [] } = answer;
  return { total, buckets, groups, warnings };
}

/** The routes of all tenants take the meter only in the path, where a proxy could change the name. */
function checkMeter(answer: { meter: string }, meter: string): void {
  if (answer.meter !== meter) throw unexpected("the response has another meter; check the proxy's paths");
}

function usageOf({ tenant, total, buckets, groups = [], erased }: Begun, warnings: string[]): MeterUsage {
  return { tenant, total, buckets, groups, warnings: [...warnings], ...(erased && { erased }) };
}

function unexpected(why: string): RequestError {
  return new RequestError(why, { status: 200 });
}
