// The readings below a meter's chart: newest first, in pages, and narrowed by a bar or a group. Below a distinct
// count, the list has the counted values instead.
// Invariant: the rows and the download are those of the narrowing that is shown, which the list names.

import { COUNTED } from "./counted.js";
import { Failure, h, refill, reveal, setText, trouble } from "./dom.js";
import { download } from "./download.js";
import { tableOf } from "./entries-view.js";
import { listingOf, readPage } from "./entries.js";
import { announceExpiry } from "./horizon.js";
import { groupSuffix } from "./narrowing.js";
import { warning } from "./notices.js";

/** @typedef {import("./entries.js").Page} Page */
/** @typedef {import("./counted.js").Selection & {since: string, period: string}} Source `since` is the horizon, if it cuts the chart. */
/** @typedef {import("./notices.js").Exactness & {rows: HTMLElement | null, remark: string, next_cursor?: string}} Shown */
/**
 * @typedef {object} Kind What differs between the lists of readings and of counted values.
 * @property {string} noun
 * @property {string} order
 * @property {string[]} turns The labels of the buttons to the previous and the next page.
 * @property {(of: string) => (Node | string)[]} titleOf
 * @property {(selection: import("./counted.js").Selection, cursor: string, signal: AbortSignal) => Promise<Shown>} read
 * @property {(selection: import("./counted.js").Selection, job: import("./download.js").Job) => import("./download.js").Listing} listingOf
 */

/** The pages that "Newer" goes back through. From the earliest of them, it goes to the first. */
const CURSORS_MAX = 1000;

/** @type {(page: Page, isFirst: boolean) => string} */
function remarkOf({ readings, exact, next_cursor: next }, isFirst) {
  if (readings.length) return "";
  if (next) return "None found so far. Older readings have not been searched yet.";
  return `No ${isFirst ? "" : "older "}readings${exact ? "" : " were found"}.`;
}

/** @type {Kind} */
const READINGS = {
  noun: "readings",
  order: "Newest first",
  turns: ["Newer", "Older"],
  titleOf: () => ["Readings"],
  async read(selection, cursor, signal) {
    const page = await readPage(selection, cursor, signal);
    const rows = page.readings.length ? tableOf(page.readings, selection.meter, selection.tz) : null;
    return { ...page, rows, remark: remarkOf(page, !cursor) };
  },
  listingOf,
};

/** @param {import("./address.js").Place} place Its parameter `after` is the cursor of the page that is shown. */
export function readings(place) {
  /** @type {Source | undefined} */
  let source;
  /** @type {Shown | undefined} */
  let page;
  let kind = READINGS;
  /** @type {string[]} Of each page after the first, up to the one that is shown. */
  let cursors = [];
  let isChartEmpty = false;
  let running = new AbortController();

  const selection = () => {
    if (!source) throw new Failure(null, "The period is not known yet");
    return source;
  };
  const saving = download("Download readings", (job) => kind.listingOf(selection(), job));
  const title = h("h3", { tabindex: -1 }, "Readings");
  const [caption, problem, table] = [h("p", { class: "quiet" }), h("div", { role: "status" }), h("div")];
  const remark = h("p", { class: "quiet", role: "status" });
  const newer = h("button", { class: "plain", onclick: () => turnPage(cursors.slice(0, -1)) }, "Newer");
  const older = h("button", { class: "plain", onclick: () => page?.next_cursor && turnPage([...cursors, page.next_cursor]) }, "Older");
  const pages = h("nav", { class: "pages", "aria-label": "Pages of the readings", hidden: true }, newer, older);
  const element = h("div", { class: "box readings", hidden: true },
    h("div", { class: "row" }, title, saving.button), caption, saving.status, problem, remark, table, pages);

  const setCursors = (/** @type {string[]} */ next) => {
    cursors = next.slice(-CURSORS_MAX);
    place.note("after", cursors.at(-1) ?? "", cursors);
  };
  const load = async () => {
    if (!source) return;
    running.abort();
    const { signal } = (running = new AbortController());
    try {
      page = await kind.read(selection(), cursors.at(-1) ?? "", signal);
      refill(problem, warning(page));
    } catch (error) {
      if (signal.aborted) return;
      if (!(error instanceof Failure)) throw error;
      page = undefined;
      refill(problem, error.expiredBefore
        ? h("p", { class: "quiet" }, `${error.message}. Updating…`)
        : trouble(`The ${kind.noun} could not be listed. ${error.message}`, error.detail));
      // A link may have a cursor from before the horizon.
      if (error.expiredBefore) setCursors([]);
      announceExpiry(error);
    }
    setText(remark, page?.remark ?? "");
    refill(table, page?.rows ?? null);
    table.inert = false;
    const focused = document.activeElement;
    [newer.disabled, older.disabled] = [cursors.length === 0, !page?.next_cursor];
    pages.hidden = newer.disabled && older.disabled;
    if ([newer, older].some((it) => it === focused && it.disabled)) title.focus();
    // The chart says so itself. Readings that add up to 0 are still listed.
    element.hidden = isChartEmpty && pages.hidden && !page?.rows;
  };
  /** The last rows stay in view, dimmed, so that the page does not jump. */
  const expire = () => {
    running.abort();
    page = undefined;
    table.inert = true;
    if (!table.firstChild) setText(remark, "Loading…");
  };
  /** @param {string[]} next The buttons are below the rows, and the new page is read from its top. */
  const turnPage = (next) => {
    reveal(title);
    expire();
    setCursors(next);
    load();
  };
  /** @param {Kind} next */
  const switchTo = (next) => {
    if (kind === next) return;
    kind = next;
    [newer.textContent, older.textContent] = kind.turns;
    pages.ariaLabel = `Pages of the ${kind.noun}`;
    saving.relabel(`Download ${kind.noun}`);
    table.replaceChildren();
  };

  return {
    element,
    /** @type {(next: Source, isEmpty: boolean) => Promise<void>} Follows a new answer of the chart. Ends once no old rows look current. */
    async show(next, isEmpty) {
      // The history knows the pages before this one, but a link does not.
      if (!source) cursors = history.state ?? place.current().getAll("after");
      // The rows and the cursor of a later page may have expired.
      else if (next.since !== source.since) setCursors([]);
      [source, isChartEmpty] = [next, isEmpty];
      switchTo(next.of ? COUNTED : READINGS);
      refill(title, kind.titleOf(next.of));
      saving.button.disabled = false;
      element.hidden &&= isEmpty;
      refill(caption, `${kind.order} · ${next.period}`, groupSuffix(next.where));
      if (page) return load();
      // These rows are dimmed, so the chart need not wait for a slow list.
      expire();
      load();
    },
    focus() {
      title.focus();
      title.scrollIntoView();
    },
    /** Ends all requests, until the next `show`. */
    stop() {
      expire();
      [source, cursors] = [undefined, []];
      saving.expire();
    },
  };
}
