// Periods: from the address to the service's parameters, and from its times to labels. The service writes times in
// the chosen zone. Labels are cut from that text, so the browser's zone plays no part.

import { Failure } from "./dom.js";

/** @typedef {{from: string, to: string}} Span Its end is excluded. */

export const DAY_MS = 86_400_000;
export const QUARTER_MS = 900_000;
/** @type {Record<string, string>} What each step is called after a number. */
export const UNITS = { "15m": "quarter-hour", hour: "hour", day: "day", week: "week", month: "month", year: "year" };
const MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(" ");

/**
 * A date some days later; empty unless `date` is one.
 * @param {string} date
 * @param {number} days
 */
export function addDays(date, days) {
  const time = /^\d{4}-\d\d-\d\d$/.test(date) ? Date.parse(date) : NaN;
  return Number.isNaN(time) ? "" : new Date(time + days * DAY_MS).toISOString().slice(0, 10);
}

/** @type {(date: string, months: number) => string} The first day of a month some months later. */
const monthOf = (date, months) =>
  new Date(Date.UTC(Number(date.slice(0, 4)), Number(date.slice(5, 7)) - 1 + months)).toISOString().slice(0, 10);

/**
 * A local time, without its offset, some months and days later. As in the service, a short month ends on its last day.
 * @param {string} time
 * @param {{months?: number, days?: number}} by
 */
export function shifted(time, { months = 0, days = 0 }) {
  const [day, last] = [addDays(monthOf(time, months), Number(time.slice(8, 10)) - 1), addDays(monthOf(time, months + 1), -1)];
  return addDays(day < last ? day : last, days) + time.slice(10, 19);
}

/** @type {(buckets: Span[]) => Span} */
export const spanOf = (buckets) => ({ from: buckets[0].from, to: buckets[buckets.length - 1].to });

/**
 * @typedef {object} Range
 * @property {string} label
 * @property {(today: string) => string} from
 * @property {(today: string) => string} [to] By default tomorrow.
 * @property {number} [months] The calendar months of which it is the beginning.
 */

/** @type {Map<string, Range>} */
export const RANGES = new Map([
  ["today", { label: "Today", from: (today) => today }],
  ["7d", { label: "Last 7 days", from: (today) => addDays(today, -6) }],
  ["30d", { label: "Last 30 days", from: (today) => addDays(today, -29) }],
  ["90d", { label: "Last 90 days", from: (today) => addDays(today, -89) }],
  ["this-month", { label: "This month", from: (today) => monthOf(today, 0), months: 1 }],
  ["last-month", { label: "Last month", from: (today) => monthOf(today, -1), to: (today) => monthOf(today, 0) }],
  ["12mo", { label: "Last 12 months", from: (today) => monthOf(today, -11), months: 12 }],
]);

/** @type {(timeZone: string, ms: number) => string} A moment as a zone's clocks show it, such as 2025-05-01T14:00:00. */
export function localTime(timeZone, ms) {
  try {
    const two = "2-digit";
    const format = new Intl.DateTimeFormat("en-US", { timeZone, year: "numeric", month: two, day: two, hour: two, minute: two, hourCycle: "h23" });
    const parts = Object.fromEntries(format.formatToParts(ms).map(({ type, value }) => [type, value]));
    return `${parts.year.padStart(4, "0")}-${parts.month}-${parts.day}T${parts.hour}:${parts.minute}:00`;
  } catch {
    // The service says what is wrong with the zone.
    return new Date(ms).toISOString().slice(0, 19);
  }
}

/** @param {string} timeZone The service may know one that the browser does not. */
export function knownZone(timeZone) {
  try {
    new Intl.DateTimeFormat("en-US", { timeZone });
    return timeZone;
  } catch {
    return "UTC";
  }
}

/** @type {(timeZone: string) => string} */
export const todayIn = (timeZone) => localTime(timeZone, Date.now()).slice(0, 10);

/** @type {(tz?: string) => Span & {tz: string}} Covers every event and reading. */
export const allTime = (tz = "UTC") => ({ from: "1979-12-01", to: addDays(todayIn(tz), 3), tz });

/** @type {(bound: string) => boolean} Whether it begins with a day of the calendar. `Date` takes 30 February for 2 March. */
const hasDay = (bound) => bound !== "" && addDays(bound.slice(0, 10), 0) === bound.slice(0, 10);

/** @type {(bound: string, tz: string, shiftMs: number) => string} The day of a date or an instant; empty for other text. */
function dayOf(bound, tz, shiftMs) {
  // An address turns the + of an offset into a space.
  const [, date, clock = "00:00", offset] = /^(\d{4}-\d\d-\d\d)(?:[T ]([\d:.]+)(Z|[ +-][\d:]+)?)?$/i.exec(bound) ?? [];
  const ms = date && hasDay(date) ? Date.parse(`${date}T${clock}${offset?.replace(" ", "+") ?? "Z"}`) : NaN;
  return Number.isNaN(ms) ? "" : localTime(offset ? tz : "UTC", ms + shiftMs).slice(0, 10);
}

/** @type {(period: Span & {tz: string}) => string[]} The first and the last day that a period touches. */
export const daysOf = ({ from, to, tz }) => [dayOf(from, tz, 0), dayOf(to, tz, -1)];

/**
 * What an address chooses. `range` is empty if it has dates of its own, and `step` if that follows from their distance.
 * @param {URLSearchParams} address
 */
export function choiceOf(address) {
  const get = (/** @type {string} */ name) => address.get(name) ?? "";
  // An address turns the + of Etc/GMT+5 into a space.
  const tz = get("tz").replace("GMT ", "GMT+") || "UTC";
  const today = todayIn(tz);
  const ended = [...RANGES].find(([, { from, to }]) => to?.(today) === get("to") && from(today) === get("from"));
  const range = get("from") || get("to") ? ended?.[0] ?? "" : get("range") || "30d";
  const meter = get("meter");
  const measure = get("measure") || (meter ? "sum" : "distinct");
  const of = meter && measure === "distinct" ? get("of") || "user" : "";
  const choice = { range, from: get("from"), to: get("to"), step: get("step"), tz, meter, measure, of, by: meter && get("by"), window: get("window") };
  const { from, to } = RANGES.get(range) ?? {};
  return from ? { ...choice, from: from(today), to: to?.(today) ?? addDays(today, 1) } : choice;
}

/** @typedef {ReturnType<typeof choiceOf>} Choice */

/** @type {(fields: Record<string, string>) => URLSearchParams} */
const given = (fields) => new URLSearchParams(Object.entries(fields).filter(([, value]) => value));

/** @type {(address: URLSearchParams) => string} */
export const textOfAddress = (address) => String(address).replaceAll("%2F", "/");

/** @param {Choice} choice A range that has ended is written as dates, so that its link does not move with the calendar. */
export function addressOf(choice) {
  const { from, to } = RANGES.get(choice.range) ?? {};
  const today = todayIn(choice.tz);
  const period = from && to ? { range: "", from: from(today), to: to(today) } : choice.range && { from: "", to: "" };
  return textOfAddress(given({ ...choice, ...period }));
}

/** @param {URLSearchParams} address Gets the dates of a range that has ended, in place of its name. */
export function pinPeriod(address) {
  const { range, from, to } = choiceOf(address);
  if (!RANGES.get(range)?.to) return;
  address.delete("range");
  address.set("from", from);
  address.set("to", to);
}

/** @param {Choice} choice */
function fittingStep({ from, to, measure, window }) {
  // A window of 30 must not turn from days into months with the range.
  if (window) return "day";
  const days = ((to ? Date.parse(to) : Date.now()) - Date.parse(from)) / DAY_MS;
  if (measure === "cohorts" && days <= 190) return days <= 1 ? "hour" : days <= 21 ? "day" : "week";
  if (measure === "cohorts") return days <= 1900 ? "month" : "year";
  if (days <= 3) return "hour";
  if (days > 3700) return "year";
  return days > 190 ? "month" : "day";
}

/** @type {(choice: Choice) => string} Empty for one bucket. */
export const stepOf = (choice) => (choice.step === "none" ? "" : choice.step || fittingStep(choice));

/** @param {Choice} choice The service would speak of `from` and an excluded `to`, which the form does not show. */
function checkDays(choice) {
  const { range, from, to } = choice;
  if (range && !RANGES.has(range)) throw new Failure(null, "The address has an unknown range", "Choose another.");
  if (!from) throw new Failure(null, "The period has no first day", "Choose a first day or a range: from is missing in the address.");
  for (const [which, bound] of [["first", from], ["last", to]]) {
    if (bound && !hasDay(bound)) throw new Failure(null, `The ${which} day is not a date`, `The day “${bound}” does not exist. Choose one such as 2025-05-01.`);
    // A date field takes a typed 25 for the year 0025.
    if (bound.startsWith("0")) throw new Failure(null, `The year of the ${which} day is incomplete`, "Type all four digits, as in 2025.");
  }
  const [first, last] = daysOf(choice);
  if (first && last && last < first) {
    throw new Failure(null, "The last day is before the first day", `Choose a last day on or after ${partsOf(first).date}.`);
  }
}

/**
 * The parameters of the request. The service judges all but the days. It counts steps from `from`, so a period that
 * begins within a month or year is asked for from the beginning of that, and is cut with `since`.
 * @param {Choice} choice
 */
export function queryOf(choice) {
  checkDays(choice);
  const [step, [day]] = [stepOf(choice), daysOf(choice)];
  const first = day && (step === "month" ? `${day.slice(0, 8)}01` : step === "year" && `${day.slice(0, 5)}01-01`);
  return given({ ...choice, range: "", step, ...(first && first !== choice.from && { from: first, since: choice.from }) });
}

/** @type {(query: URLSearchParams, span: Span) => URLSearchParams} Asks the same of a part of the period, as one bucket. */
export function withinSpan(query, { from, to }) {
  const others = [...query].filter(([name]) => !["from", "to", "since", "step", "window"].includes(name));
  return new URLSearchParams([...others, ["from", from], ["to", to]]);
}

/** @param {string} time */
function partsOf(time) {
  const month = MONTHS[Number(time.slice(5, 7)) - 1];
  const day = `${Number(time.slice(8, 10))} ${month}`;
  const year = time.slice(0, 4);
  const offset = `UTC${/[+-][\d:]+$/.exec(time.slice(19))?.[0] ?? ""}`;
  // Seconds are shown unless they are zero.
  const clock = time.slice(11).replace(/[Z+-].*/, "").replace(/:00(\.0+)?$/, "");
  return { year, month, day, date: `${day} ${year}`, clock, offset };
}

/**
 * A span in words. Whole days are named up to the last one; times have their offset, since an hour can repeat.
 * @param {Span} span
 */
export function spanLabel(span) {
  const [from, to] = [span.from, span.to].map(partsOf);
  if (from.clock === "00:00" && to.clock === "00:00") {
    const last = partsOf(addDays(span.to.slice(0, 10), -1));
    return last.date === from.date ? from.date : `${last.year === from.year ? from.day : from.date} – ${last.date}`;
  }
  const first = from.offset === to.offset ? "" : ` ${from.offset}`;
  return `${from.date}, ${from.clock}${first} – ${to.date === from.date ? "" : `${to.date}, `}${to.clock} ${to.offset}`;
}

/** @type {(time: string) => string} A date, with the time of day unless that is midnight. */
function timeLabel(time) {
  const { date, clock } = partsOf(time);
  return clock === "00:00" ? date : `${date}, ${clock}`;
}

/** @type {(instant: string, tz: string) => string} An instant in UTC, as a zone's clocks show it. */
export const instantLabel = (instant, tz) =>
  `${timeLabel(localTime(tz, Date.parse(instant)).slice(0, 16) + instant.slice(16))} (${knownZone(tz)})`;

/**
 * The span of all buckets and its zone, which is named once.
 * @param {Span[]} buckets
 * @param {string} tz
 * @param {boolean} [isCut] Whether the beginning of the chosen period has expired.
 */
export function periodLabel(buckets, tz, isCut) {
  if (isCut) {
    const { from, to } = spanOf(buckets);
    const end = partsOf(to).clock === "00:00" ? `through ${partsOf(addDays(to.slice(0, 10), -1)).date}` : `until ${timeLabel(to)}`;
    return `since ${timeLabel(from)}, ${end} · ${tz}`;
  }
  const label = spanLabel(spanOf(buckets));
  return label.endsWith(` ${tz}`) ? label : `${label} · ${tz}`;
}

/**
 * The labels of an axis at these times. A second line has the day or the year, where that changes.
 * @param {string[]} times
 * @param {string} step
 */
export function axisLabels(times, step) {
  const lines = times.map(partsOf).map(({ year, month, day, clock }) => {
    if (step === "15m" || step === "hour") return [clock.slice(0, 5), day];
    if (step === "year" && day === "1 Jan") return [year, ""];
    return [step === "month" && day === `1 ${month}` ? month : day, year];
  });
  return lines.map(([fine, coarse], at) => (coarse === lines[at - 1]?.[1] ? fine : `${fine}\n${coarse}`));
}
