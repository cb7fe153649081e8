// The form that chooses a period, its step and zone, and the measure.

import { h } from "./dom.js";
import { RANGES, addDays } from "./period.js";

/** @typedef {import("./period.js").Choice} Choice */

const STEPS = { "": "Automatic", "15m": "15 minutes", hour: "Hour", day: "Day", week: "Week", month: "Month", year: "Year", none: "Whole range" };

/** @type {(options: string[][]) => HTMLSelectElement} */
const select = (options) => h("select", {}, options.map(([value, label]) => h("option", { value }, label)));

/**
 * Lists apply at once. Dates and the zone wait for the button: they pass through other values while they are typed.
 * @param {(choice: Choice) => void} apply
 */
export function usageForm(apply) {
  const range = select([...[...RANGES].map(([value, [label]]) => [value, label]), ["", "Custom"]]);
  const [first, last] = [0, 1].map(() => h("input", { type: "date", max: "9998-12-31", oninput: () => (range.value = "") }));
  const step = select(Object.entries(STEPS));
  const zone = h("input", { list: "zones", maxlength: 64, autocomplete: "off", spellcheck: "false" });
  const measure = select([["distinct", "Distinct ids"], ["new", "New ids"]]);
  const zones = new Set(["UTC", Intl.DateTimeFormat().resolvedOptions().timeZone, ...Intl.supportedValuesOf("timeZone")]);
  const fields = { Range: range, "First day": first, "Last day": last, Step: step, "Time zone": zone, Measure: measure };
  let shown = { from: "", to: "" };
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    // An address may have instants, which these fields can't show. They stay until a day is chosen.
    const from = first.value === addDays(shown.from, 0) ? shown.from : first.value;
    const to = last.value === addDays(shown.to, -1) ? shown.to : addDays(last.value, 1);
    apply({ range: range.value, from, to, step: step.value, tz: zone.value.trim(), measure: measure.value });
  };
  for (const list of [range, step, measure]) list.addEventListener("change", submit);
  const element = h("form", { class: "fields", onsubmit: submit },
    Object.entries(fields).map(([label, field], index) => {
      field.id = `usage-${index}`;
      return h("div", {}, h("label", { for: field.id }, label), field);
    }),
    h("datalist", { id: "zones" }, [...zones].map((value) => h("option", { value }))),
    h("button", {}, "Show"));
  const set = (/** @type {Choice} */ choice) => {
    shown = choice;
    [range.value, step.value, zone.value, measure.value] = [choice.range, choice.step, choice.tz, choice.measure];
    [first.value, last.value] = [addDays(choice.from, 0), addDays(choice.to, -1)];
  };
  return { element, set };
}
