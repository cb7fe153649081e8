// Saves all pages of a list as one CSV file, with progress and a way to cancel.
// Invariant: a file from several requests is complete and exact, or is not saved: it could not carry a warning.

import { saveButton, saveCsv } from "./csv.js";
import { Failure, count, h, mayPass, read, refill, reveal, setText, trouble } from "./dom.js";
import { announceExpiry } from "./horizon.js";

/** @typedef {{readings?: unknown[], exact: boolean, next_cursor?: string}} Page */
/**
 * @typedef {object} Paged A list of the service.
 * @property {string} route
 * @property {URLSearchParams} query Without `limit` and `cursor`.
 * @property {number[]} [limits] The entries of a request, the most first. After a failure, the next is tried. A total has none.
 * @property {(json: string) => unknown} [parse]
 */
/**
 * @typedef {object} Listing
 * @property {string} name Of the file.
 * @property {string} head
 * @property {AsyncIterable<string[]> | string[][]} lines The text of each entry, a page at a time.
 * @property {string} unit What an entry is, such as "tenant".
 * @property {string} [remark] What to know about the saved file.
 */
/** @typedef {{signal: AbortSignal, progress: (unit: string, listed: number) => void}} Job */

/** The largest file, in bytes: the browser holds all of it. */
const FILE_BYTES_MAX = 256 * 2 ** 20;
/** How often one page is asked for, and the pause in between, in milliseconds. */
const ATTEMPTS_MAX = 4;
const RETRY_MS = 1000;
/** After this many pages without a failure, larger ones are tried again. */
const RECOVERY_PAGES = 20;

export const tooLarge = () =>
  new Failure(null, "The list is too large for a browser", "Use headcount usage, readings or export, with --format csv.");

/**
 * What `take` makes of each page.
 * @template {Page} Answer
 * @template Taken
 * @param {Paged} list
 * @param {Job} job
 * @param {(page: Answer) => Taken} take
 */
export async function* pagesOf({ route, query: first, limits = [], parse }, { signal }, take) {
  const query = new URLSearchParams(first);
  for (let [level, failed, passed] = [0, 0, 0]; ;) {
    if (limits.length) query.set("limit", String(limits[level]));
    try {
      /** @type {Answer} */
      const page = await read(`${route}?${query}`, signal, parse);
      if (!page.exact) throw new Failure(null, `The ${page.readings ? "readings" : "counts"} are not exact`, "See the overview, then try again.");
      yield take(page);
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

/** @type {(listing: Listing, job: Job) => Promise<number>} */
async function save({ name, head, lines, unit }, { signal, progress }) {
  const parts = [new Blob([`${head}\n`])];
  let [listed, size] = [0, 0];
  for await (const page of lines) {
    const part = new Blob([page.map((line) => `${line}\n`).join("")]);
    parts.push(part);
    [listed, size] = [listed + page.length, size + part.size];
    if (size > FILE_BYTES_MAX) throw tooLarge();
    progress(unit, listed);
  }
  signal.throwIfAborted();
  saveCsv(parts, name);
  return listed;
}

/**
 * A button that downloads a list or cancels that, and what it has to say.
 * @param {string} label
 * @param {(job: Job) => Listing | Promise<Listing>} listingOf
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
    /** @type {Job} */
    const job = { signal, progress: (unit, listed) => signal.aborted || say(`${unit === "reading" ? "Listing" : "Reading"} ${unit}s: ${count(listed)}`) };
    setText(button, "Cancel download");
    say("Reading…");
    try {
      const listing = await listingOf(job);
      const listed = await save(listing, job);
      say(`Downloaded ${count(listed)} ${listing.unit}${listed === 1 ? "" : "s"}.${listing.remark ? ` ${listing.remark}` : ""}`);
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
  const button = saveButton(label, () => (running ? cancel() : start()));
  /** The page is about to show another selection. */
  const expire = () => {
    cancel();
    button.disabled = true;
  };
  return { button, status, cancel, expire, relabel: (/** @type {string} */ next) => setText(button, (label = next)) };
}
