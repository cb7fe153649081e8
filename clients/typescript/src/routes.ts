// Where a request about one tenant goes. A name that a proxy could change is never in a path. Other names are, because
// every release has those routes.

import { RequestError } from "./errors.js";

/** What may change when a proxy decodes a path, perhaps twice, and normalizes or trims it. All clients have this rule. */
const CHANGES_IN_PATH = /[^ -~\x80-\uffff]|[/\\%?#;]|^ |[ .]$/;
const OF_METERS = /^\/(?:readings|meters|items\/[^/]+\/(?:readings|meters)|tenant\/(?:reading|meters?))(?:[/?]|$)/;
export const OF_LISTS = /^\/(?:items\/[^/]+|tenant)\/readings(?:\?|$)/;
const OF_COHORTS = /^\/(?:items\/[^/]+|tenant)\/cohorts(?:\?|$)/;
const OF_TOTALS = /^\/meters\/[^/?]+\/total(?:\?|$)/;
/** The first match counts. */
const FEATURES = [
  [OF_LISTS, "lists of readings"],
  [OF_TOTALS, "totals of all tenants"],
  [OF_METERS, "readings and meters"],
  [OF_COHORTS, "cohorts"],
] as const;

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

/** Explains the refusal of a release that lacks a feature, or takes names only in paths. */
export function explain(target: string, error: RequestError): RequestError {
  const { status, type, foreign } = error;
  const detail = explanation(target, error);
  if (status === undefined || detail === undefined) return error;
  return new RequestError(`${String(status)}: ${detail}`, { status, type, foreign });
}

function explanation(target: string, { status, message }: RequestError): string | undefined {
  const lacks = (feature: string) => `the release of the service has no ${feature} yet, so upgrade the service`;
  const feature = FEATURES.find(([paths]) => paths.test(target))?.[1];
  // Only usage has windows, in any release.
  if (!feature && message.startsWith('400: Unknown parameter "window"')) return lacks("rolling windows");
  const canRank = OF_METERS.test(target) && !OF_LISTS.test(target);
  if (canRank && message.startsWith('400: Unknown parameter "top"')) return lacks("rankings");
  if (status !== 404) return undefined;
  if (target === "/spend") {
    return `spends need a release after 0.6, so upgrade the service: ${message.replace("404: ", "")}`;
  }
  if (feature) return `${lacks(feature)}; or the URL is not that of a coordinator, or a proxy hides the path`;
  if (!/^\/tenant[/?]/.test(target)) return undefined;
  return (
    "a proxy could change this name in a path, and the service has no routes below /tenant: " +
    "upgrade it, or let the proxy pass them"
  );
}
