// The period before a period, and the change since then.
// Invariant: a running period is compared with as much of the one before as has passed of it. No amount passes
// through a float.

import { amount, magnitude, textOf, unitsOf } from "./decimal.js";
import { DAY_MS, QUARTER_MS, RANGES, addDays, localTime, shifted } from "./period.js";

/** @typedef {import("./period.js").Span} Span */

/** @type {(time: string) => number} */
const monthNumber = (time) => Number(time.slice(0, 4)) * 12 + Number(time.slice(5, 7));

/** @type {(span: Span, range: string) => {months?: number, days?: number} | null} Its length, if that is whole days. */
function calendarLength(span, range) {
  const months = RANGES.get(range)?.months;
  if (months) return { months };
  const ends = [span.from, span.to];
  if (ends.every((time) => time.slice(8, 16) === "01T00:00")) return { months: monthNumber(span.to) - monthNumber(span.from) };
  if (span.from.slice(11, 16) !== span.to.slice(11, 16)) return null;
  const days = (Date.parse(span.to.slice(0, 10)) - Date.parse(span.from.slice(0, 10))) / DAY_MS;
  // When the clocks go back, a time of day comes twice.
  return days ? { days } : null;
}

/**
 * The period to compare with, as parameters; none if `span` has not begun.
 * @param {Span} span As the service wrote it, in the chosen zone.
 * @param {{range: string, tz: string}} choice
 * @returns {Span | null}
 */
export function periodBefore(span, { range, tz }) {
  const [from, to] = [span.from, span.to].map(Date.parse);
  const end = Math.min(to, (Math.floor(Date.now() / QUARTER_MS) + 1) * QUARTER_MS);
  if (end <= from) return null;
  const length = calendarLength(span, range);
  if (!length) {
    const earlier = (/** @type {number} */ ms) => new Date(ms - (to - from)).toISOString().replace(".000", "");
    return { from: earlier(from), to: earlier(end) };
  }
  const { months = 0, days = 0 } = length;
  const earlier = (/** @type {string} */ time) => shifted(time, { months: -months, days: -days });
  const now = end === to ? span.to : localTime(tz, end);
  // On 30 March, all of February has passed.
  const isPast = months > 0 && earlier(now).slice(8, 10) !== now.slice(8, 10);
  return { from: earlier(span.from), to: isPast ? addDays(earlier(now).slice(0, 10), 1) : earlier(now) };
}

/**
 * A percentage, or the difference where the amount before is none to divide by.
 * @param {string | null} now
 * @param {string | null} before
 */
export function changeOf(now, before) {
  if (now == null || before == null) return "–";
  const [base, difference] = [unitsOf(before), unitsOf(now) - unitsOf(before)];
  if (difference === 0n) return "no change";
  const sign = difference > 0n ? "↑ +" : "↓ -";
  if (base <= 0n) return sign + amount(textOf(magnitude(difference)));
  const tenths = (magnitude(difference) * 2000n + base) / (2n * base);
  return tenths === 0n ? `${sign[0]} <0.1%` : `${sign}${amount(String(tenths / 10n))}.${tenths % 10n}%`;
}
