// The request of a spend, and what its answer means.
//
// Invariant: all attempts send the same reading, and only an admission removes the doubt about an earlier attempt.

import type { Deadline } from "./deadline.js";
import { DeadlineError, ExpiredError, RequestError, SpendError } from "./errors.js";
import { encoderOf, type LimitEncoder } from "./limits.js";
import type { Written } from "./session.js";
import { LIMIT_EXCEEDED, type Doubt, type Transport } from "./transport.js";
import type { Limit, LimitState, Reading, SpendResult } from "./types.js";

/** How often a spend follows a horizon that keeps moving. */
const RESENDS_MAX = 4;

interface Answer extends Written {
  type?: string;
  repeat?: boolean;
  limits: LimitState[];
}

/** A checked spend. With `releaseAfterMs`, its reading is the estimate of a reservation. */
export class Spend {
  readonly doubt: Doubt = { requests: 0, rejections: 0 };
  readonly #reading: Omit<Reading, "revision">;
  readonly #limits: LimitEncoder[];
  /** Each spend learns the horizon anew: a restore can lower it, and a later start would silently omit readings. */
  #horizon: string | undefined;

  constructor(
    private readonly transport: Transport,
    { revision, ...reading }: Reading,
    limits: readonly Limit[],
    private readonly releaseAfterMs?: number,
  ) {
    if (revision !== "0") throw new RangeError("a spend has no revision; settle a spend with addReading");
    if (!Array.isArray(limits)) throw new TypeError('limits must be an array, such as [monthly("tokens", 1000)]');
    this.#reading = reading;
    this.#limits = limits.map((limit: Limit) => encoderOf(limit, reading.time));
  }

  async send(deadline: Deadline): Promise<SpendResult> {
    for (let resends = 0; ; resends++) {
      const body = this.#body();
      try {
        return await this.#post(body, deadline);
      } catch (error) {
        if (!(error instanceof RequestError || error instanceof DeadlineError)) throw error;
        if (error instanceof ExpiredError) {
          this.#horizon = error.expiredBefore;
          // Only a balance depends on the horizon.
          if (resends < RESENDS_MAX && this.#body() !== body) {
            // This is no rejection: a service that cannot write answers 410 first, and 503 only to the resend.
            this.doubt.rejections--;
            continue;
          }
        }
        throw new SpendError(error, this.#reading.time, this.doubt.requests > 0);
      }
    }
  }

  #body(): string {
    const limits = this.#limits.map((encode) => encode(this.#horizon));
    const release = this.releaseAfterMs === undefined ? {} : { release_after_s: this.releaseAfterMs / 1000 };
    return JSON.stringify({ ...this.#reading, limits, ...release });
  }

  async #post(body: string, deadline: Deadline): Promise<SpendResult> {
    const { doubt } = this;
    const { time } = this.#reading;
    const held = this.transport.session.held();
    const extras = { body, contentType: "application/json", held, deadline, doubt };
    const path = this.releaseAfterMs === undefined ? "/spend" : "/reserve";
    const answer = (await this.transport.request("POST", path, "limits", extras)) as Answer;
    const { type, repeat, limits } = answer;
    if (type === LIMIT_EXCEEDED) return { admitted: false, repeat: false, limits, time, mayCount: doubt.requests > 0 };
    if (typeof repeat !== "boolean" || !answer.token) {
      throw new RequestError("the response is not from Headcount", { status: 200, foreign: true });
    }
    this.transport.session.record(held, answer);
    return { admitted: true, repeat, limits, time, mayCount: false };
  }
}
