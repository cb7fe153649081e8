// Where a request about one tenant goes. A name that a proxy could change is never in a path. Other names are, because
// every release has those routes.

import { RequestError } from "./errors.js";

/** What may change when a proxy decodes a path, perhaps twice, and normalizes or trims it. All clients have this rule. */
const CHANGES_IN_PATH = /[^ -~\x80-\uffff]|[/\\%?#;]|^ |[ .]$/;
const OF_METERS = /^\/(?:readings|meters|items\/[^/]+\/(?:readings|meters)|tenant\/(?:reading|meters?))(?:[/?]|$)/;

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

/** Explains the 404 of a release that has no meters, or takes names only in paths. */
export function explain(target: string, error: RequestError): RequestError {
  const isOfMeters = OF_METERS.test(target);
  if (error.status !== 404 || !(isOfMeters || /^\/tenant[/?]/.test(target))) return error;
  const detail = isOfMeters
    ? "the release of the service has no readings and meters yet, so upgrade the service; " +
      "or the URL is not that of a coordinator, or a proxy hides the path"
    : "a proxy could change this name in a path, and the service has no routes below /tenant: " +
      "upgrade it, or let the proxy pass them";
  return new RequestError(`404: ${detail}`, { status: error.status, type: error.type, foreign: error.foreign });
}
