// The form that chooses a period, its step and zone, the meter, the measure, and the dimension.

import { h, refill } from "./dom.js";
import { RANGES, addDays } from "./period.js";

/** @typedef {import("./period.js").Choice} Choice */
/** @typedef {{meter: string, dimensions: string[]}} Meter */

const STEPS = { "": "Automatic", "15m": "15 minutes", hour: "Hour", day: "Day", week: "Week", month: "Month", year: "Year", none: "Whole range" };
const METER_MEASURES = [["sum", "Sum"], ["count", "Count"], ["max", "Maximum"], ["latest", "Latest"]];

/** @type {(options: string[][]) => HTMLSelectElement} */
const select = (options) => h("select", {}, options.map(([value, label]) => h("option", { value }, label)));

/** @type {(list: HTMLSelectElement, none: string, names: string[], chosen: string) => void} An address may choose any name. */
function offerNames(list, none, names, chosen) {
  refill(list, [...new Set(["", ...names, chosen])].map((value) => h("option", { value }, value || none)));
  list.value = chosen;
}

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
  const [ofIds, ofMeters] = [[...measure.options], [...select(METER_MEASURES).options]];
  const [meter, by] = [select([]), select([])];
  const zones = new Set(["UTC", Intl.DateTimeFormat().resolvedOptions().timeZone, ...Intl.supportedValuesOf("timeZone")]);
  const fields = { Range: range, "First day": first, "Last day": last, Step: step, "Time zone": zone, Meter: meter, Measure: measure, "Group by": by };
  let shown = { from: "", to: "", meter: "", by: "" };
  /** @type {Meter[]} */
  let meters = [];
  const dimensions = () => meters.find((it) => it.meter === meter.value)?.dimensions ?? [];
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    // An address may have instants, which these fields can't show. They stay until a day is chosen.
    const from = first.value === addDays(shown.from, 0) ? shown.from : first.value;
    const to = last.value === addDays(shown.to, -1) ? shown.to : addDays(last.value, 1);
    // Ids and meters share no measure, and another meter may lack the dimension.
    if (!meter.value !== !shown.meter) measure.replaceChildren((meter.value ? ofMeters : ofIds)[0]);
    if (meter.value !== shown.meter && !dimensions().includes(by.value)) by.value = "";
    apply({ range: range.value, from, to, step: step.value, tz: zone.value.trim(), meter: meter.value, measure: measure.value, by: by.value });
  };
  for (const list of [range, step, meter, measure, by]) list.addEventListener("change", submit);
  const element = h("form", { class: "fields", onsubmit: submit },
    Object.entries(fields).map(([label, field], index) => {
      field.id = `usage-${index}`;
      return h("div", {}, h("label", { for: field.id }, label), field);
    }),
    h("datalist", { id: "zones" }, [...zones].map((value) => h("option", { value }))),
    h("button", {}, "Show"));
  const offer = (/** @type {Meter[]} */ next) => {
    meters = next;
    offerNames(meter, "None (ids)", meters.map((it) => it.meter), shown.meter);
    offerNames(by, "Nothing", dimensions(), shown.by);
    by.disabled = !shown.meter;
    const isMetered = element.classList.toggle("metered", meter.length > 1);
    for (const list of [meter, by]) list.parentElement?.toggleAttribute("hidden", !isMetered);
  };
  const set = (/** @type {Choice} */ choice) => {
    shown = choice;
    offer(meters);
    measure.replaceChildren(...(choice.meter ? ofMeters : ofIds));
    [range.value, step.value, zone.value, measure.value] = [choice.range, choice.step, choice.tz, choice.measure];
    [first.value, last.value] = [addDays(choice.from, 0), addDays(choice.to, -1)];
  };
  return { element, set, offer };
}
