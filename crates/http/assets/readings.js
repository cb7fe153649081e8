// The readings below a meter's chart: newest first, in pages, and narrowed by a bar or a group. Below a distinct
// count, the list has the counted values instead.
// Invariant: the rows and the download are those of the narrowing that is shown, which the address has too.

import { COUNTED } from "./counted.js";
import { Failure, h, name, refill, setText, trouble } from "./dom.js";
import { download } from "./download.js";
import { tableOf } from "./entries-view.js";
import { listingOf, readPage } from "./entries.js";
import { announceExpiry } from "./horizon.js";
import { warning } from "./notices.js";
import { spanLabel, spanOf } from "./period.js";

/** @typedef {import("./entries.js").Page} Page */
/**
 * @typedef {{tenant: string, meter: string, of: string, tz: string, buckets: import("./period.js").Span[],
 *   isFiltered: boolean, cut?: {from: string, since: string}}} Source
 *   What the chart shows. `isFiltered` leaves out estimates. `cut` has the chosen beginning and the later horizon.
 */
/** @typedef {{bar: string, where: string[]}} Narrowing `bar` is the beginning of a bucket, or empty. */
/** @typedef {import("./notices.js").Exactness & {rows: HTMLElement | null, remark: string, next_cursor?: string}} Shown */
/**
 * @typedef {object} Kind What differs between the lists of readings and of counted values.
 * @property {string} noun
 * @property {string} order
 * @property {string[]} turns The labels of the buttons to the previous and the next page.
 * @property {(of: string) => (Node | string)[]} titleOf
 * @property {(selection: import("./counted.js").Selection, cursor: string, signal: AbortSignal) => Promise<Shown>} read
 * @property {(selection: import("./counted.js").Selection) => import("./download.js").Listing} listingOf
 */
/**
 * @typedef {object} Host The page around the list.
 * @property {Pick<ReturnType<typeof import("./bars.js").bars>, "offer">} chart
 * @property {HTMLElement} legend Each of its buttons has a group's `where` in `data-where`, as JSON.
 * @property {HTMLElement} ranking Has such buttons too, which also move to the list.
 * @property {HTMLElement} total A button in it leads to the whole list.
 * @property {() => Narrowing} narrowing
 * @property {(narrowing: Narrowing) => void} narrow Writes it to the address.
 */

/** The pages that "Newer" goes back through. From the earliest of them, it goes to the first. */
const CURSORS_MAX = 1000;

/** @type {(where: string[]) => (Node | string)[]} */
const groupLabel = (where) => where.flatMap((it, at) => {
  const [dimension, text] = [it.slice(0, it.indexOf(":") + 1), it.slice(it.indexOf(":") + 1)];
  const isNamed = at > 0 && where[at - 1].startsWith(dimension);
  return [at ? ", " : "", ...(isNamed ? [] : [name(dimension), " "]), text ? name(text) : h("i", {}, "(none)")];
});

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

/** @param {Host} host */
export function readings(host) {
  /** @type {Source | undefined} */
  let source;
  /** @type {Shown | undefined} */
  let page;
  let kind = READINGS;
  /** @type {string[]} Of each page after the first, up to the one that is shown. */
  let cursors = [];
  let isChartEmpty = false;
  let running = new AbortController();

  const barAt = () => source?.buckets.findIndex((it) => it.from === host.narrowing().bar) ?? -1;
  const selection = () => {
    if (!source) throw new Failure(null, "The period is not known yet");
    const { tenant, meter, of, tz, buckets, cut, isFiltered } = source;
    const { from, to } = buckets[barAt()] ?? spanOf(buckets);
    // A link from the horizon would have bars that begin at its time of day.
    const linkedFrom = cut && from === buckets[0].from ? cut.from : from;
    return { tenant, meter, of, tz, from, to, linkedFrom, isFiltered, where: host.narrowing().where };
  };
  const saving = download("Download readings", () => kind.listingOf(selection()));
  const title = h("h3", { tabindex: -1 }, "Readings");
  const [filters, problem, table] = [h("div", { class: "row filters" }), h("div", { role: "status" }), h("div")];
  const remark = h("p", { class: "quiet", role: "status" });
  const newer = h("button", { class: "plain", onclick: () => turnPage(cursors.slice(0, -1)) }, "Newer");
  const older = h("button", { class: "plain", onclick: () => page?.next_cursor && turnPage([...cursors, page.next_cursor]) }, "Older");
  const pages = h("nav", { class: "pages", "aria-label": "Pages of the readings", hidden: true }, newer, older);
  const element = h("div", { class: "box readings", hidden: true },
    h("div", { class: "row" }, title, saving.button), filters, saving.status, problem, remark, table, pages);
  saving.button.className = "plain";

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
  /** @param {string[]} next */
  const restartAt = (next) => {
    expire();
    cursors = next.slice(-CURSORS_MAX);
    load();
  };
  /** @param {string[]} next The buttons are below the rows, and the new page is read from its top. */
  const turnPage = (next) => {
    title.scrollIntoView({ block: "nearest" });
    restartAt(next);
  };
  /** @param {Partial<Narrowing>} change */
  const narrow = (change) => {
    if (!source) return;
    host.narrow({ ...host.narrowing(), ...change });
    saving.cancel();
    mark();
    restartAt([]);
  };
  /** @type {(label: (Node | string)[], change: Partial<Narrowing>) => HTMLElement} */
  const filter = (label, change) => {
    const onclick = () => [title.focus(), narrow(change)];
    return h("button", { class: "plain", onclick }, h("span", { class: "hidden" }, "Remove the filter "), label);
  };
  /** Shows the narrowing in the chart, in its legend and above the rows. */
  const mark = () => {
    if (!source) return;
    const [{ buckets }, at, { where }] = [source, barAt(), host.narrowing()];
    host.chart.offer({ at, noun: kind.noun, pick: (picked) => narrow({ bar: picked === at ? "" : buckets[picked].from }) });
    const groups = [...host.legend.querySelectorAll("button")];
    for (const group of groups) group.ariaPressed = String(group.dataset.where === JSON.stringify(where));
    const set = [at < 0 ? null : filter([spanLabel(buckets[at])], { bar: "" }), where.length ? filter(groupLabel(where), { where: [] }) : null];
    const hint = `${kind.order}. Choose a bar${groups.length ? " or a group" : ""} to narrow them.`;
    refill(filters, set.some(Boolean) ? set : h("span", { class: "quiet" }, hint));
  };
  host.legend.addEventListener("click", ({ target }) => {
    const group = target instanceof Element ? target.closest("button") : null;
    if (group?.dataset.where) narrow({ where: group.ariaPressed === "true" ? [] : JSON.parse(group.dataset.where) });
  });
  /** @param {string[]} where The list then has all that is behind a number of the whole period. */
  const goTo = (where) => {
    narrow({ bar: "", where });
    title.focus();
    title.scrollIntoView();
  };
  host.ranking.addEventListener("click", ({ target }) => {
    const where = target instanceof Element && target.closest("button")?.dataset.where;
    if (where) goTo(JSON.parse(where));
  });
  host.total.addEventListener("click", ({ target }) => target instanceof HTMLButtonElement && goTo([]));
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
    /** @type {(next: Source, isEmpty: boolean) => void} Follows a new answer of the chart. A later page stays as it is. */
    show(next, isEmpty) {
      // The rows and the cursor of a later page may have expired.
      if (next.cut?.since !== source?.cut?.since) cursors = [];
      [source, isChartEmpty] = [next, isEmpty];
      switchTo(next.of ? COUNTED : READINGS);
      refill(title, kind.titleOf(next.of));
      saving.button.disabled = false;
      element.hidden &&= isEmpty;
      mark();
      if (!page) expire();
      if (!page || cursors.length === 0) load();
    },
    /** Ends all requests, until the next `show`. */
    stop() {
      expire();
      [source, cursors] = [undefined, []];
      saving.cancel();
      saving.button.disabled = true;
      host.chart.offer(null);
    },
  };
}
