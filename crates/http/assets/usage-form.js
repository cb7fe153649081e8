// The forms that choose usage, of one tenant and of all: a period and its zone, the meter, the measure, and more.
// Lists apply at once. Dates and texts wait for the button: they pass through other values while they are typed.

import { h, refill } from "./dom.js";
import { MEASURES, preferredMeasure, rememberMeasure } from "./measures.js";
import { RANGES, UNITS, addDays, daysOf } from "./period.js";
import { addsUp } from "./stacks.js";

/** @typedef {import("./period.js").Choice} Choice */
/** @typedef {{meter: string, dimensions: string[]}} Meter */

const STEPS = { "": "Automatic", "15m": "15 minutes", hour: "Hour", day: "Day", week: "Week", month: "Month", year: "Year", none: "Whole range" };
/** @type {Record<string, number[]>} The windows that are offered for each step. An address may choose any. */
const WINDOWS = { "15m": [4, 96], hour: [6, 24, 168], day: [7, 14, 28, 30, 90], week: [2, 4, 13], month: [3, 6, 12], year: [2, 3] };
/** The value of the entry that lets the user type a meter. No meter's name has a slash. */
const TYPED = "/";

/** @type {(options: string[][]) => HTMLSelectElement} */
const select = (options) => h("select", {}, options.map(([value, label]) => h("option", { value }, label)));

/** @type {(list: HTMLSelectElement, none: string, names: string[], chosen: string) => void} An address may choose any name. */
function offerNames(list, none, names, chosen) {
  refill(list, [...new Set(["", ...names, chosen])].map((value) => h("option", { value }, value || none)));
  list.value = chosen;
}

/** @type {(properties: Record<string, unknown>) => HTMLInputElement} */
const text = (properties) => h("input", { autocomplete: "off", spellcheck: "false", ...properties });

/** @type {(field: HTMLElement, isShown: boolean) => void} */
const showField = (field, isShown) => void field.parentElement?.toggleAttribute("hidden", !isShown);

/** @type {(list: HTMLSelectElement, step: string, chosen: string) => void} */
function offerWindows(list, step, chosen) {
  const unit = Object.hasOwn(UNITS, step) ? step : "day";
  const label = (/** @type {string} */ size) => (size ? `${size} ${UNITS[unit]}${size === "1" ? "" : "s"}` : "None");
  refill(list, [...new Set(["", ...WINDOWS[unit].map(String), chosen])].map((value) => h("option", { value }, label(value))));
  list.value = chosen;
}

/**
 * The fields that both forms have.
 * @param {string[][]} more Further measures of ids.
 */
function commonFields(more) {
  const range = select([...[...RANGES].map(([value, { label }]) => [value, label]), ["", "Custom"]]);
  const [first, last] = [0, 1].map(() => h("input", { type: "date", max: "9998-12-31", oninput: () => (range.value = "") }));
  const zone = text({ list: "zones", maxlength: 64 });
  const measure = select([["distinct", "Distinct ids"], ["new", "New ids"], ...more]);
  const [ofIds, ofMeters] = [[...measure.options], [...select(Object.entries(MEASURES)).options]];
  const of = select([]);
  let shown = { from: "", to: "", tz: "", meter: "", measure: "", of: "" };
  /** @type {Meter[]} */
  let meters = [];
  const dimensionsOf = (/** @type {string} */ meter) => meters.find((known) => known.meter === meter)?.dimensions ?? [];
  /** @param {string} meter */
  const counted = (meter) => {
    if (!meter || measure.value !== "distinct") return "";
    const names = dimensionsOf(meter);
    return of.value || (["user", ...names].find((name) => names.includes(name)) ?? "");
  };
  /** @param {string} meter Each meter has its own measure, and so have ids. */
  const chooseMeasure = (meter) => {
    if (meter !== shown.meter) return meter ? preferredMeasure(meter) : { measure: ofIds[0].value, of: "" };
    const chosen = { measure: measure.value, of: counted(meter) };
    if (meter && chosen.measure && (chosen.measure !== shown.measure || chosen.of !== shown.of)) rememberMeasure({ meter, ...chosen });
    return chosen;
  };
  const offer = (/** @type {Meter[]} */ next) => {
    meters = next;
    const names = shown.of ? [...new Set([...dimensionsOf(shown.meter), shown.of])] : [];
    refill(of, names.map((value) => h("option", { value }, value)));
    of.value = shown.of;
    showField(of, Boolean(shown.of));
  };
  const get = (/** @type {string} */ meter) => {
    // An address may have instants, whose days these fields show. They stay until another day is chosen.
    const [firstDay, lastDay] = daysOf(shown);
    const from = first.value === firstDay ? shown.from : first.value;
    const to = last.value === lastDay ? shown.to : addDays(last.value, 1);
    return { range: range.value, from, to, step: "", tz: zone.value.trim(), meter, ...chooseMeasure(meter), by: "", window: "" };
  };
  const set = (/** @type {Choice} */ choice) => {
    shown = choice;
    offer(meters);
    measure.replaceChildren(...(choice.meter ? ofMeters : ofIds));
    [range.value, zone.value, measure.value] = [choice.range, choice.tz, choice.measure];
    [first.value, last.value] = daysOf(choice);
  };
  return { days: { Range: range, "First day": first, "Last day": last }, zone, measure, of, get, set, offer, dimensionsOf };
}

/** @type {(fields: Record<string, HTMLElement>, submit: () => void) => HTMLFormElement} */
function formOf(fields, submit) {
  const zones = new Set(["UTC", Intl.DateTimeFormat().resolvedOptions().timeZone, ...Intl.supportedValuesOf("timeZone")]);
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    submit();
  };
  return h("form", { class: "fields", onsubmit },
    Object.entries(fields).map(([label, field], index) => {
      field.id = `usage-${index}`;
      // The browser refuses to submit a day that is half typed or does not exist. A range replaces the days.
      if (field instanceof HTMLSelectElement) field.addEventListener("change", label === "Range" ? submit : () => field.form?.requestSubmit());
      return h("div", {}, h("label", { for: field.id }, label), field);
    }),
    h("datalist", { id: "zones" }, [...zones].map((value) => h("option", { value }))),
    h("button", {}, "Show"));
}

/** @param {(choice: Choice) => void} apply */
export function usageForm(apply) {
  const common = commonFields([["cohorts", "Cohorts"]]);
  const [step, meter, by, rolling] = [select(Object.entries(STEPS)), select([]), select([]), select([])];
  let shown = { step: "", meter: "", by: "" };
  /** @type {Meter[]} */
  let meters = [];
  const dimensions = () => meters.find((it) => it.meter === meter.value)?.dimensions ?? [];
  const canRoll = () => !meter.value && common.measure.value === "distinct" && step.value !== "none";
  const submit = () => {
    const choice = common.get(meter.value);
    // Another meter may lack the dimension, and with another step 30 days would become 30 weeks.
    if (meter.value !== shown.meter && !dimensions().includes(by.value)) by.value = "";
    if (!canRoll() || (step.value || "day") !== (shown.step || "day")) rolling.value = "";
    apply({ ...choice, step: step.value, by: by.value, window: rolling.value });
  };
  const fields = { ...common.days, Step: step, "Time zone": common.zone, Meter: meter, Measure: common.measure, "Values of": common.of, "Rolling window": rolling, "Group by": by };
  const element = formOf(fields, submit);
  const offer = (/** @type {Meter[]} */ next) => {
    meters = next;
    common.offer(next);
    offerNames(meter, "None (ids)", meters.map((it) => it.meter), shown.meter);
    offerNames(by, "Nothing", dimensions(), shown.by);
    showField(meter, meter.length > 1);
  };
  const set = (/** @type {Choice} */ choice) => {
    shown = choice;
    offer(meters);
    common.set(choice);
    step.value = choice.step;
    offerWindows(rolling, choice.step, choice.window);
    rolling.disabled = !canRoll();
    showField(rolling, !choice.meter);
    showField(by, Boolean(choice.meter));
  };
  return { element, set, offer };
}

/** @param {(selection: import("./totals.js").Selection) => void} apply */
export function allUsageForm(apply) {
  const common = commonFields([]);
  const [meter, typed, prefix] = [select([]), text({ maxlength: 64 }), text({ type: "search", maxlength: 256 })];
  const by = select([]);
  let shown = { meter: "", by: "", order: "" };
  /** @type {string[]} */
  let meters = [];
  const submit = () => {
    showField(typed, meter.value === TYPED);
    if (meter.value === TYPED && !typed.value) return typed.focus();
    const choice = common.get(meter.value === TYPED ? typed.value : meter.value);
    const hasDimension = choice.meter === shown.meter || common.dimensionsOf(choice.meter).includes(by.value);
    const grouped = hasDimension && addsUp(choice.measure) ? by.value : "";
    apply({ ...choice, by: grouped, prefix: prefix.value, order: shown.order, top: "", cursor: "", bar: "", where: "" });
  };
  const fields = { ...common.days, "Time zone": common.zone, Meter: meter, "Its name": typed, Measure: common.measure, "Values of": common.of, "Group by": by, "Tenant prefix": prefix };
  const element = formOf(fields, submit);
  /** @type {(value: string) => void} */
  const list = (value) => {
    const names = [...new Set(["", ...meters, shown.meter])].map((name) => [name, name || "None (ids)"]);
    refill(meter, [...select([...names, [TYPED, "Another…"]]).options]);
    meter.value = value;
    offerNames(by, "Nothing", common.dimensionsOf(shown.meter), shown.by);
  };
  const offer = (/** @type {Meter[]} */ next) => {
    meters = next.map((known) => known.meter);
    common.offer(next);
    list(meter.value);
  };
  const set = (/** @type {import("./totals.js").Selection} */ selection) => {
    [shown, prefix.value, typed.value] = [selection, selection.prefix, ""];
    list(shown.meter);
    showField(by, addsUp(selection.measure) && !selection.order);
    if (document.activeElement === typed) meter.focus();
    showField(typed, false);
    common.set(selection);
  };
  return { element, set, offer };
}
