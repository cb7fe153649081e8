// Where a request about one tenant goes. A name that a proxy could change is never in a path.

import { RequestError } from "./errors.js";

/** What may change when a proxy decodes a path, perhaps twice, and normalizes or trims it. All clients have this rule. */
const CHANGES_IN_PATH = /[^ -~\x80-\uffff]|[/\\%?#;]|^ |[ .]$/;
export const OF_LISTS = /^\/(?:items\/[^/]+|tenant)\/readings(?:\?|$)/;

export interface Route {
  readonly path: string;
  readonly query: URLSearchParams;
}

/** Puts the names into the fields of `byPath`, or else into the query of `byQuery`. */
export function route(byPath: string, byQuery: string, names: Record<string, string>): Route {
  const invalid = Object.values(names).find((name) => /^\.{0,2}$/.test(name));
  if (invalid !== undefined) throw new RequestError(`"${invalid}" cannot be a tenant or an id`, { status: 400 });
  if (Object.values(names).some((name) => CHANGES_IN_PATH.test(name))) {
    return { path: byQuery, query: new URLSearchParams(names) };
  }
  const path = byPath.replace(/\{(\w+)\}/g, (_, field: string) => encodeURIComponent(names[field] ?? ""));
  return { path, query: new URLSearchParams() };
}
