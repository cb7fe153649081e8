// The panel with the groups of a meter: the greatest as a ranking, a search for any other, and a download of all.
// Invariant: a picked group has a row, whatever its rank.

import { h, refill, reveal, setText } from "./dom.js";
import { download } from "./download.js";
import { ranked, rankingTable } from "./ranking.js";
import { addsUp, colorOf, isSameAs, labelOf, nameOf } from "./stacks.js";

/** @typedef {import("./stacks.js").Group} Group */
/**
 * @typedef {object} Grouping
 * @property {string[]} by
 * @property {Group[]} groups
 * @property {boolean} hasAll False if the groups are only the greatest.
 * @property {Group} [picked] With its total, since it may not be among `groups`.
 * @property {string | null} total Of all groups, listed or not.
 * @property {string} measure
 * @property {import("./ranking.js").Caption} caption
 * @property {import("./stacks.js").Series[]} series The chart's series, whose colours the rows share.
 * @property {(groups: Group[]) => string[] | null} [whereOf] The filters for a group's readings, which make its name a button.
 * @property {(job: import("./download.js").Job) => Promise<import("./download.js").Listing>} listing Of all groups.
 */

/** The most groups that are ranked, and the groups that are shown until the user asks for more. */
export const GROUPS_MAX = 100;
const FIRST_GROUPS = 10;

/** @type {(grouping: Grouping, length: number) => import("./ranking.js").Line[]} */
function linesOf({ groups, picked, series, whereOf }, length) {
  const all = ranked(groups).map((group, at) => ({ ...group, rank: at + 1 }));
  const greatest = all.slice(0, length);
  const further = picked && !greatest.some(isSameAs(picked)) ? [all.find(isSameAs(picked)) ?? { ...picked, rank: null }] : [];
  return [...greatest, ...further].map((group) => {
    const where = whereOf?.([group]);
    const text = nameOf(labelOf(group));
    return { ...group, color: colorOf(group, series), label: where ? h("button", { "data-where": JSON.stringify(where) }, text) : text };
  });
}

/** @type {(grouping: Grouping) => boolean} Whether a search has left only one group, which then has no rank and no share. */
const isSearched = ({ by, caption: { where = [] } }) => where.some((filter) => filter.startsWith(`${by[0]}:`));

/**
 * @param {"h2" | "h3"} heading
 * @param {import("./address.js").Place} place Its parameter `groups` says that the table is unfolded.
 * @param {(where: string[]) => void} find Is told the filters for a value that the user searches.
 */
export function groupRanking(heading, place, find) {
  /** @type {Grouping} The panel is hidden until there is one. */
  let shown;
  const [title, hint, table] = [h(heading), h("span", { class: "quiet" }), h("div")];
  const more = h("button", { class: "plain" });
  const label = h("label", { for: "group" });
  const value = h("input", { id: "group", type: "search", required: true, placeholder: "Exact value", autocomplete: "off", spellcheck: "false" });
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    find(shown.whereOf?.([{ names: [value.value], total: null, values: [] }]) ?? [`${shown.by[0]}:${value.value}`]);
  };
  const search = h("form", { class: "row", role: "search", onsubmit }, label, value, h("button", { class: "plain" }, "Find"));
  const saving = download("Download groups", (job) => shown.listing(job));
  const element = h("div", { class: "ranking groups", hidden: true },
    h("div", { class: "row" }, title, hint, saving.button), saving.status, table, more, search);
  const isUnfolded = () => place.current().has("groups");
  const draw = () => {
    const { by, groups, hasAll, total, measure, caption, whereOf } = shown;
    const length = Math.min(groups.length, isUnfolded() ? GROUPS_MAX : FIRST_GROUPS);
    const isRanked = length > 0 && !isSearched(shown);
    const extent = hasAll && length === groups.length ? "Ranked" : `Top ${length}`;
    setText(title, `${isRanked ? extent : "Search"} by ${by.join(", ")}`);
    setText(hint, whereOf ? `Choose a name for its ${measure === "distinct" ? "values" : "readings"}.` : "");
    const whole = isRanked && addsUp(measure) ? total : null;
    refill(table, length ? rankingTable({ lines: linesOf(shown, length), isRanked, whole, caption }, by.join(", ")) : null);
    saving.button.disabled = length === 0;
    more.hidden = groups.length <= FIRST_GROUPS;
    setText(more, isUnfolded() ? "Fewer groups" : "More groups");
    search.hidden = by.length > 1 || (more.hidden && isRanked);
    setText(label, `Find a value of ${by[0]}`);
  };
  more.addEventListener("click", () => {
    place.note("groups", isUnfolded() ? "" : String(GROUPS_MAX));
    draw();
    if (!isUnfolded()) reveal(element);
  });
  const show = (/** @type {Grouping | undefined} */ next) => {
    // The search stays if it has found nothing, or if the groups are too many to rank.
    element.hidden = !next || (next.groups.length === 0 && next.hasAll && !isSearched(next));
    if (!next || element.hidden) return table.replaceChildren();
    shown = next;
    draw();
  };
  return { element, show, expire: saving.expire };
}
