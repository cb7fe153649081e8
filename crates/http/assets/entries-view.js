// A page of readings as a table.
// Invariant: ids and dimensions stay text, and a time is shown in the zone that its column names.

import { amount, paddingFor } from "./decimal.js";
import { h, name } from "./dom.js";
import { dimensionsOf } from "./entries.js";
import { knownZone, localTime } from "./period.js";

/** @typedef {import("./entries.js").Entry} Entry */

/** @type {(time: string, zone: string) => HTMLElement} The title tells the two of a repeated hour apart. */
function timeOf(time, zone) {
  const [minute, seconds] = [localTime(zone, Date.parse(time)).slice(0, 16), time.slice(16, -1)];
  return h("time", { datetime: time, title: time }, minute.replace("T", " ") + seconds);
}

/** @type {(entries: Entry[], meter: string, tz: string) => HTMLElement} */
export function tableOf(entries, meter, tz) {
  const zone = knownZone(tz);
  const padding = paddingFor(entries.map((it) => it.values[meter]));
  const [hasDimensions, hasRevisions] = [entries.some((it) => dimensionsOf(it).length), entries.some((it) => it.revision !== "0")];
  const head = (/** @type {string} */ kind, /** @type {Node | string} */ label) => h("th", { scope: "col", class: kind }, label);
  const pair = (/** @type {string[]} */ [dimension, text]) => [h("span", {}, h("bdi", { class: "quiet" }, `${dimension}:`), " ", name(text)), " "];
  const line = (/** @type {Entry} */ entry) => h("tr", {},
    h("td", { class: "time" }, timeOf(entry.time, zone)),
    h("td", { class: "id" }, entry.id == null ? h("i", { class: "quiet" }, "(hashed)") : name(entry.id)),
    hasDimensions ? h("td", { class: "dimensions" }, dimensionsOf(entry).map(pair)) : null,
    hasRevisions ? h("td", { class: "number revision", "data-revision": entry.revision }, entry.revision) : null,
    h("td", { class: "number value", "data-padding": padding(entry.values[meter]) }, amount(entry.values[meter])));
  return h("table", { class: "list" },
    h("thead", {}, h("tr", {},
      head("time", `Time (${zone})`),
      head("id", "Id"),
      hasDimensions ? head("dimensions", "Dimensions") : null,
      hasRevisions ? head("number revision", "Revision") : null,
      head("number value", name(meter)))),
    h("tbody", {}, entries.map(line)));
}
