// The limits of a spend, including those whose period depends on the spend's time or on the horizon.
//
// Invariant: a limit is plain data and never reads the clock, so it may be copied, and kept for the life of a program.

import { unixMs } from "./clock.js";
import { filters } from "./meters.js";
import { dayOf, monthOf, offsetMs } from "./periods.js";
import { checkFields, decimal, name } from "./readings.js";
import type { Amount, DailyOptions, Limit, MonthlyOptions } from "./types.js";

const DAILY_FIELDS = ["tz", "measure", "of", "where"];
const LIMIT_FIELDS = ["meter", "max", "from", "to", ...DAILY_FIELDS];
/** A Unix time, or a time with an offset. `Date.parse` would read other times in this machine's zone. */
const INSTANT = /^\d[\d.e+]*$|:[\d.]+(?:Z|[+-]\d\d:?\d\d)$/i;

type Rule = { kind: "monthly"; day: number } | { kind: "daily" } | { kind: "balance" };

interface RuledLimit extends Limit {
  periodRule?: Rule;
}

/** A limit as it is sent. */
interface EncodedLimit extends Pick<Limit, "meter" | "tz" | "measure" | "of"> {
  max: string;
  from?: string;
  to?: string;
  where: string[];
}

/** Returns a limit as it is sent, given the service's horizon. */
export type LimitEncoder = (horizon: string | undefined) => EncodedLimit;

/** A limit on the month that contains the spend's time. */
export function monthly(meter: string, max: Amount, options: MonthlyOptions = {}): Limit {
  checkFields("a monthly limit", options, [...DAILY_FIELDS, "day"]);
  const { day = 1, ...rest } = options;
  if (!(Number.isInteger(day) && day >= 1 && day <= 31)) throw new RangeError("day must be an integer from 1 to 31");
  return withRule({ meter, max, ...rest }, { kind: "monthly", day });
}

/** A limit on the day that contains the spend's time. */
export function daily(meter: string, max: Amount, options: DailyOptions = {}): Limit {
  checkFields("a daily limit", options, DAILY_FIELDS);
  return withRule({ meter, max, ...options }, { kind: "daily" });
}

/**
 * A prepaid balance: a maximum of 0 from the service's horizon on. Post purchases as negative amounts.
 *
 * Beside a balance, a `daily` or `monthly` cap on the same meter counts only positive amounts, so a purchase does not
 * lift the cap.
 */
export function balance(meter: string, options: Pick<Limit, "where"> = {}): Limit {
  checkFields("a balance", options, ["where"]);
  return withRule({ meter, max: 0, ...options }, { kind: "balance" });
}

function withRule(limit: Limit, periodRule: Rule): RuledLimit {
  // A mistyped zone should fail at startup, not in the first request.
  offsetMs(0, limit.tz ?? "UTC");
  return { ...limit, periodRule };
}

/** Checks a limit of a spend that has this time. */
export function encoderOf(given: RuledLimit, time: string): LimitEncoder {
  const { periodRule: rule, ...own } = given;
  checkFields("a limit", own, LIMIT_FIELDS);
  const { meter, max, tz, measure, of, where } = given;
  // `JSON.stringify` would turn an invalid date or NaN into null, which is an open end.
  const [from, to] = [given.from, given.to].map((at) => (typeof at === "string" ? at : at?.toISOString()));
  const limit = { meter: name(meter), max: decimal("max", max), from, to, tz, measure, of, where: filters(where) };
  if (!rule) return () => limit;
  if ((from ?? to) !== undefined) throw new TypeError(`a ${rule.kind} limit chooses its period; omit from and to`);
  if (rule.kind === "balance") return (horizon) => ({ ...limit, from: horizon });
  const timeMs = INSTANT.test(time) ? Math.floor(unixMs(time)) : NaN;
  if (Number.isNaN(timeMs)) {
    throw new RangeError(`a ${rule.kind} limit needs the time as a Date, or like 2025-05-14T09:00:00Z`);
  }
  const period = rule.kind === "daily" ? dayOf(timeMs, tz ?? "UTC") : monthOf(timeMs, tz ?? "UTC", rule.day);
  return () => ({ ...limit, from: period.from.toISOString(), to: period.to.toISOString(), tz: undefined });
}
