// Saves all pages of a list as one CSV file, with progress and a way to cancel.
// Invariant: a file is complete and exact, or is not saved: it could not carry a warning.

import { saveCsv } from "./csv.js";
import { Failure, count, h, mayPass, read, refill, reveal, setText, trouble } from "./dom.js";
import { announceExpiry } from "./horizon.js";

/** @typedef {{tenants?: unknown[], readings?: unknown[], exact: boolean, next_cursor?: string}} Page */
/**
 * @typedef {object} Listing
 * @property {string} route
 * @property {URLSearchParams} query Without `limit` and `cursor`.
 * @property {"tenant" | "reading" | "value" | "group"} [unit] What is listed, by default tenants.
 * @property {(page: never) => unknown[]} [entriesOf]
 * @property {(json: string) => unknown} [parse]
 * @property {number[]} limits The entries of a request, the most first. After a failure, the next is tried.
 * @property {string} head
 * @property {(entry: never) => string} row
 * @property {string} name Of the file.
 * @property {string} command What saves a list that is too large.
 * @property {string} [remark] What to know about the saved file.
 */

/** The largest file, in bytes: the browser holds all of it. */
const FILE_BYTES_MAX = 256 * 2 ** 20;
/** How often one page is asked for, and the pause in between, in milliseconds. */
const ATTEMPTS_MAX = 4;
const RETRY_MS = 1000;
/** After this many pages without a failure, larger ones are tried again. */
const RECOVERY_PAGES = 20;

/** @type {(listing: Listing, signal: AbortSignal) => AsyncGenerator<Page>} */
async function* pagesOf({ route, query: first, limits, parse }, signal) {
  const query = new URLSearchParams(first);
  for (let [level, failed, passed] = [0, 0, 0]; ;) {
    query.set("limit", String(limits[level]));
    try {
      /** @type {Page} */
      const page = await read(`${route}?${query}`, signal, parse);
      yield page;
      if (!page.next_cursor) return;
      query.set("cursor", page.next_cursor);
      failed = 0;
      if (++passed % RECOVERY_PAGES === 0) level = Math.max(level - 1, 0);
    } catch (failure) {
      if (!(failure instanceof Failure)) throw failure;
      // A scan may be too large for a page of this size.
      const hasSmaller = failure.status !== 429 && level + 1 < limits.length;
      if (!(mayPass(failure) || (failure.status === 400 && hasSmaller)) || ++failed === ATTEMPTS_MAX) throw failure;
      [level, passed] = [level + Number(hasSmaller), 0];
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
}

/** @type {(listing: Listing, signal: AbortSignal, progress: (listed: number) => void) => Promise<number>} */
async function save(listing, signal, progress) {
  const parts = [new Blob([`${listing.head}\n`])];
  let [listed, size] = [0, 0];
  progress(listed);
  for await (const page of pagesOf(listing, signal)) {
    const { tenants, readings, exact } = page;
    const entries = listing.entriesOf?.(/** @type {never} */ (page)) ?? tenants ?? readings ?? [];
    if (!exact) throw new Failure(null, `The ${readings ? "readings" : "counts"} are not exact`, "See the overview, then try again.");
    const part = new Blob([entries.map((entry) => `${listing.row(/** @type {never} */ (entry))}\n`).join("")]);
    parts.push(part);
    [listed, size] = [listed + entries.length, size + part.size];
    if (size > FILE_BYTES_MAX) throw new Failure(null, "The list is too large for a browser", `Use ${listing.command}.`);
    progress(listed);
  }
  saveCsv(parts, listing.name);
  return listed;
}

/**
 * A button that downloads a list or cancels that, and what it has to say.
 * @param {string} label
 * @param {() => Listing} listingOf
 */
export function download(label, listingOf) {
  const status = h("div", { role: "status" });
  const say = (/** @type {string} */ text) => refill(status, h("p", { class: "quiet" }, text));
  /** @type {AbortController | null} */
  let running = null;
  const stop = () => {
    running?.abort();
    running = null;
    setText(button, label);
  };
  const cancel = () => {
    if (running) say("The download is cancelled.");
    else status.replaceChildren();
    stop();
  };
  const start = async () => {
    running = new AbortController();
    const { signal } = running;
    setText(button, "Cancel download");
    try {
      const listing = listingOf();
      const { unit = "tenant" } = listing;
      const listed = await save(listing, signal, (listed) => say(`${unit === "tenant" ? "Reading tenants" : `Listing ${unit}s`}: ${count(listed)}`));
      say(`Downloaded ${count(listed)} ${unit}${listed === 1 ? "" : "s"}.${listing.remark ? ` ${listing.remark}` : ""}`);
    } catch (error) {
      if (signal.aborted) return;
      const failure = error instanceof Failure ? error : new Failure(null, String(error));
      const remedy = (failure.status !== 0 && failure.detail) || "Try again.";
      refill(status, trouble("Nothing was downloaded", `${failure.message}. ${remedy}`));
      reveal(status);
      announceExpiry(failure);
    }
    stop();
  };
  const button = h("button", { type: "button", onclick: () => (running ? cancel() : start()) }, label);
  return { button, status, cancel, relabel: (/** @type {string} */ next) => setText(button, (label = next)) };
}
