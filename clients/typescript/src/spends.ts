// The request of a spend, and what its answer means.
//
// Invariant: all attempts send the same bytes, and only an admission removes the doubt about an earlier attempt.

import type { Deadline } from "./deadline.js";
import { DeadlineError, RequestError, SpendError } from "./errors.js";
import { filters } from "./meters.js";
import { checkFields, decimal, name } from "./readings.js";
import type { Written } from "./session.js";
import { LIMIT_EXCEEDED, type Transport } from "./transport.js";
import type { Limit, LimitState, Reading, SpendResult } from "./types.js";

const LIMIT_FIELDS = ["meter", "max", "from", "to", "tz", "measure", "of", "where"];

interface Answer extends Written {
  type?: string;
  repeat?: boolean;
  limits: LimitState[];
}

export async function spend(
  transport: Transport,
  { revision, ...reading }: Reading,
  given: readonly Limit[],
  deadline: Deadline,
): Promise<SpendResult> {
  if (revision !== "0") throw new RangeError("a spend has no revision; settle a spend with addReading");
  if (!Array.isArray(given)) throw new TypeError('limits must be an array, such as [{ meter: "tokens", max: 1000 }]');
  const body = JSON.stringify({ ...reading, limits: given.map(limitOf) });
  const { time } = reading;
  const held = transport.session.held();
  const doubt = { requests: 0 };
  try {
    const extras = { body, contentType: "application/json", held, deadline, doubt };
    const answer = (await transport.request("POST", "/spend", "limits", extras)) as Answer;
    const { type, repeat, limits } = answer;
    if (type === LIMIT_EXCEEDED) return { admitted: false, repeat: false, limits, time, mayCount: doubt.requests > 0 };
    if (typeof repeat !== "boolean" || !answer.token) {
      throw new RequestError("the response is not from Headcount", { status: 200, foreign: true });
    }
    transport.session.record(held, answer);
    return { admitted: true, repeat, limits, time, mayCount: false };
  } catch (error) {
    if (!(error instanceof RequestError || error instanceof DeadlineError)) throw error;
    throw new SpendError(error, time, doubt.requests > 0);
  }
}

function limitOf(limit: Limit): object {
  checkFields("a limit", limit, LIMIT_FIELDS);
  const { meter, max, tz, measure, of, where } = limit;
  // `JSON.stringify` would turn an invalid date or NaN into null, which is an open end.
  const [from, to] = [limit.from, limit.to].map((at) => (typeof at === "string" ? at : at?.toISOString()));
  return { meter: name(meter), max: decimal("max", max), from, to, tz, measure, of, where: filters(where) };
}
