// The day or month that contains a time, in a time zone.
//
// Invariant: a period contains its time. Its ends are instants, so that holds even if the service has newer zone rules.

const DAY_MS = 86_400_000;
/** Above the number of zones. A format is cached because it is slow to build. */
const FORMATS_MAX = 1000;
/** The service refuses an offset, but an offset has only one meaning, and programs for release 0.8 may pass one. */
const FIXED_OFFSET = /^([+-])([01]\d|2[0-3]):?([0-5]\d)$/;
/** Besides names, `Intl` takes further forms of offsets. */
const NAME = /^[a-z]/i;
/** ICU's names that IANA lacks. They include Java's abbreviations, where BST is Dhaka and AST is Anchorage. */
const ICU_ONLY = /^(?:[a-z]{3}|SystemV\/.*|US\/Pacific-New|Canada\/East-Saskatchewan|Etc\/Unknown)$/i;
const IANA_THREE_LETTERS = /^(?:CET|EET|EST|GMT|HST|MET|MST|PRC|ROC|ROK|UCT|UTC|WET)$/i;
/** IANA's placeholder, which has the offset 0 and which `Intl` may lack. */
const FACTORY = /^Factory$/i;
const formats = new Map<string, Intl.DateTimeFormat>();

interface Span {
  from: Date;
  to: Date;
}

export function dayOf(timeMs: number, tz: string): Span {
  const today = Math.floor((timeMs + offsetMs(timeMs, tz)) / DAY_MS);
  return containing(timeMs, (shift) => startOf((today + shift) * DAY_MS, tz));
}

/** The month begins on `day`, or on the last day of a shorter month. */
export function monthOf(timeMs: number, tz: string, day: number): Span {
  const local = new Date(timeMs + offsetMs(timeMs, tz));
  const [year, month] = [local.getUTCFullYear(), local.getUTCMonth()];
  return containing(timeMs, (shift) =>
    startOf(Math.min(Date.UTC(year, month + shift, day), Date.UTC(year, month + shift + 1, 0)), tz),
  );
}

/** Takes the names that the service takes: IANA's zones and links, in any case. */
function zoneFormat(tz: string): Intl.DateTimeFormat {
  let format = formats.get(tz);
  if (format) return format;
  const unknown = `unknown time zone "${tz}"; use an IANA name, such as Europe/Berlin`;
  if (!NAME.test(tz) || (ICU_ONLY.test(tz) && !IANA_THREE_LETTERS.test(tz))) throw new RangeError(unknown);
  try {
    format = new Intl.DateTimeFormat("en-US", { timeZone: FACTORY.test(tz) ? "UTC" : tz, timeZoneName: "longOffset" });
  } catch (cause) {
    throw new RangeError(`${unknown}, and update the runtime if the zone is new`, { cause });
  }
  if (formats.size < FORMATS_MAX) formats.set(tz, format);
  return format;
}

/** `start` returns the start of a period, counted from the period of the local date. */
function containing(timeMs: number, start: (shift: number) => number): Span {
  let [from, to] = [start(0), start(1)];
  if (timeMs < from) [from, to] = [start(-1), from];
  // Clocks that go back across midnight show the previous date again.
  else if (timeMs >= to) [from, to] = [to, start(2)];
  return { from: new Date(from), to: new Date(to) };
}

/** The first instant of a date, which is given as its midnight in UTC. Local midnight may be skipped or repeated. */
function startOf(dateMs: number, tz: string): number {
  const candidates = [dateMs - DAY_MS, dateMs + DAY_MS].map((near) => dateMs - offsetMs(near, tz));
  return Math.min(...candidates.filter((at) => at + offsetMs(at, tz) >= dateMs));
}

/** @throws {RangeError} for an unknown zone. */
export function offsetMs(timeMs: number, tz: string): number {
  if (tz === "UTC") return 0;
  const offset = FIXED_OFFSET.exec(tz) ?? /GMT(\D)(\d+):(\d+)(?::(\d+))?/.exec(zoneFormat(tz).format(timeMs));
  const [, sign, hours = 0, minutes = 0, seconds = 0] = offset ?? [];
  return (sign === "+" ? 1000 : -1000) * (Number(hours) * 3600 + Number(minutes) * 60 + Number(seconds));
}
