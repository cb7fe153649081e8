// Refuses a mistyped option in an object that may also have unrelated fields, such as a program's whole configuration.
//
// Invariant: a field is refused only if its name resembles that of an option which is not given.

import type { ClientOptions, Paging, ReadOptions } from "./types.js";

const CLIENT_OPTIONS = Object.keys({
  key: 0,
  batchSize: 0,
  maxAgeMs: 0,
  maxPending: 0,
  timeoutMs: 0,
  retryForMs: 0,
  strong: 0,
  fetch: 0,
  spool: 0,
  spoolMaxBytes: 0,
  keepTrying: 0,
  block: 0,
} satisfies Record<keyof ClientOptions, 0>);
const READ_OPTIONS: readonly (keyof ReadOptions)[] = ["deadlineMs", "flush"];
export const LIST_OPTIONS: readonly (keyof (Paging & ReadOptions))[] = [...READ_OPTIONS, "prefix", "pageSize"];
/** What people put around an option's name, as in `apiKey`, `spoolDir` and `timeout` for `timeoutMs`. */
const AFFIXES = /^(?:api|tenant)|(?:ms|seconds|dir|directory|folder|path|reads)$/g;

export function checkClientOptions(given: ClientOptions): void {
  if (typeof given !== "object") throw new TypeError("the options of a client must be an object, such as { key }");
  checkSpelling(given, CLIENT_OPTIONS);
}

/** As a callback, a read gets arbitrary arguments, of which only plain objects can be options. */
export function checkReadOptions(given: unknown, known: readonly string[] = READ_OPTIONS): void {
  if (given instanceof Object && Object.getPrototypeOf(given) === Object.prototype) checkSpelling(given, known);
}

export function checkSpelling(given: object, known: readonly string[]): void {
  const missing = known.filter((name) => (given as Record<string, unknown>)[name] === undefined);
  for (const [field, value] of Object.entries(given)) {
    if (value === undefined || known.includes(field)) continue;
    const meant = missing.find((name) => isNear(stem(field), stem(name)));
    if (meant) throw new TypeError(`there is no option "${field}"; did you mean "${meant}"?`);
  }
}

function stem(name: string): string {
  return name.toLowerCase().replace(/[_-]/g, "").replace(AFFIXES, "");
}

/** Whether they differ by at most one letter, or by a swap of two. With another first letter it is another word. */
function isNear(a: string, b: string): boolean {
  let same = 0;
  while (same < a.length && a[same] === b[same]) same++;
  const [x, y] = [a.slice(same), b.slice(same)];
  const swapped = x.charAt(1) + x.charAt(0) + x.slice(2);
  return same > 0 && (x.slice(1) === y.slice(1) || x.slice(1) === y || x === y.slice(1) || swapped === y);
}
