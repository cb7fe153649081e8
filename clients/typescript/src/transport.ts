// Retries a request, at one coordinator after another.
//
// Invariant: only the service's own JSON is returned as an answer. Any other response is a `foreign` error.

import { Addresses, BY_NAME, isConnectTimeout, isUnsent } from "./addresses.js";
import { isRenderSignal, uncached } from "./caching.js";
import { Conflicts } from "./conflicts.js";
import { Deadline, TIMER_MAX_MS } from "./deadline.js";
import { parseEndpoint, USAGE, type Endpoint } from "./endpoints.js";
import { EXPIRED, ExpiredError, RequestError } from "./errors.js";
import { Throttle } from "./log.js";
import { Session } from "./session.js";
import { Abandoned, PATIENCE_MS, watchSilence, type Health, type Patience } from "./silence.js";
import type { ClientOptions } from "./types.js";
import { UndeliveredReadings } from "./undelivered.js";

const BACKOFF_MIN_MS = 50;
export const BACKOFF_MAX_MS = 2000;
/** A longer `Retry-After`, such as that of a proxy's maintenance page, counts as this. */
const RETRY_AFTER_MAX_MS = 10_000;
const PROBLEM_PREFIX = "urn:headcount:problem:";
export const LIMIT_EXCEEDED = `${PROBLEM_PREFIX}limit-exceeded`;
const SPEND_PATHS = ["/spend", "/reserve"];
const BASIC_CHALLENGE = /(?:^|,)\s*basic(?:[\s,]|$)/i;
const PASSWORD_REQUIRED =
  "a proxy in front of the service asks for basic authentication, and got no user and password that it accepts; " +
  "put them into the URL, percent-encoded";
/** How many addresses of a URL may hang, each for a whole timeout, before an attempt fails. */
const TURNS_MAX = 4;
/**
 * The fields with revisions: `"revision":1` and `"expired":{"tokens":1}`. Within a string, the second quote would be
 * escaped.
 */
const REVISIONS = /"revision":\s*\d+|"expired":\s*\{(?:\s*"(?:[^"\\]|\\.)*":\s*\d+,?)+/g;

interface Pause {
  readyAt: number;
  error?: RequestError;
}

interface Coordinator extends Endpoint, Pause, Health {
  readonly addresses: Addresses;
}

/** The failed attempts of one request. */
interface Failures {
  readonly isSpend: boolean;
  readonly once: boolean;
  readonly retryUntil: number;
  readonly errors: Map<Coordinator, RequestError>;
  /** When each coordinator was last abandoned. */
  readonly abandonedAt: Map<Coordinator, number>;
  /** These pauses delay only this request. */
  readonly pauses: Map<Coordinator, Pause>;
}

/** Counts the requests that may have taken effect: all that were sent and did not get the service's own 4xx. */
export interface Doubt {
  requests: number;
  /** How many requests got a 4xx, even from a proxy. A refusal by a limit is an answer, and does not count. */
  rejections: number;
}

interface Problem {
  detail?: string;
  type?: string;
  code?: string;
  expired_before?: unknown;
  errors?: { detail: string; code?: string }[];
}

interface Extras {
  body?: string;
  /** Default: NDJSON. */
  contentType?: string;
  doubt?: Doubt;
  /** The tokens to merge with that of a write. */
  held?: readonly string[];
  /** Whether a 408 is thrown, instead of sending the same bytes again. */
  hasHalves?: boolean;
  /** Whether each URL is asked once, and only a rate limit is waited for. */
  once?: boolean;
  /** Whether a slow URL is left before it is known to be silent. */
  isUrgent?: boolean;
  extraTimeMs?: number;
  deadline?: Deadline;
}

/** A request at one URL. */
interface Attempt {
  readonly path: string;
  readonly request: RequestInit;
  /** What the answer must have. */
  readonly field: string;
  readonly timeoutMs: number;
  readonly deadline: Deadline;
  readonly doubt: Doubt;
  /** Undefined if the request stays at its URL until the timeout. */
  readonly patience: Patience | undefined;
}

type Outcome = { answer: object } | { error: RequestError; retryAfterMs: number };

/** The cause of an attempt that took longer than `timeoutMs`. */
class Timeout extends Error {}

export class Transport {
  readonly session = new Session();
  readonly undelivered = new UndeliveredReadings();
  readonly warnings = new Throttle();
  readonly conflicts = new Conflicts();
  /** In the order of preference. */
  readonly coordinators: Coordinator[];
  readonly retryForMs: number;
  readonly #bearer: string | undefined;
  readonly #timeoutMs: number;
  readonly #fetch: typeof fetch | undefined;

  constructor(urls: readonly (string | URL)[], options: ClientOptions) {
    const { key = "", timeoutMs = 15_000, retryForMs = 60_000 } = options;
    if (urls.length === 0) throw new TypeError(USAGE);
    if (/[^ -~]/.test(key.trim())) throw new TypeError("the API key has characters that no key has");
    if (!(timeoutMs > 0 && retryForMs >= 0)) throw new RangeError("timeoutMs must be positive, retryForMs at least 0");
    this.coordinators = urls
      .map(parseEndpoint)
      .map((it) => ({ ...it, addresses: new Addresses(it.url), readyAt: 0, isSilent: false, respondedAt: 0 }));
    this.#bearer = key ? `Bearer ${key.trim()}` : undefined;
    this.#timeoutMs = timeoutMs;
    this.retryForMs = retryForMs;
    this.#fetch = options.fetch;
  }

  /** Returns the answer, which has `field`. */
  async request(method: string, path: string, field: string, extras: Extras = {}): Promise<object> {
    const { body, held = [], hasHalves = false, once = false, extraTimeMs = 0, deadline = new Deadline() } = extras;
    const { contentType = "application/x-ndjson", doubt = { requests: 0, rejections: 0 }, isUrgent = false } = extras;
    const headers: Record<string, string> = {};
    if (body) headers["Content-Type"] = contentType;
    if (held.length > 0) headers["Headcount-After"] = held.join();
    const retryUntil = performance.now() + this.retryForMs;
    const failures: Failures = {
      isSpend: SPEND_PATHS.includes(path),
      once,
      retryUntil,
      errors: new Map(),
      abandonedAt: new Map(),
      pauses: new Map(),
    };
    // A reopening takes minutes, and a repetition would report that the name was not erased.
    const mayAbandon = this.coordinators.length > 1 && field !== "reopened";
    let patienceMs = PATIENCE_MS;
    for (let attempts = 0; ; ) {
      const now = performance.now();
      const { node, pause } = this.#readyFirst(failures, now);
      const wait = Math.max(0, pause.readyAt - now);
      // A coordinator that hangs must not use up the turn of the others.
      const hasTurn = attempts < this.coordinators.length && wait === 0;
      if (pause.error && !hasTurn && (now + wait > retryUntil || (once && pause.error.status !== 429))) {
        // That a coordinator is down says more than that another URL leads elsewhere.
        throw [pause.error, ...failures.errors.values()].find((error) => error.retryable) ?? pause.error;
      }
      if (deadline.isWithin(wait)) throw deadline.error(wait > 0 ? pause.error : undefined);
      await sleepUntil(pause.readyAt);

      const authorization = node.authorization ?? this.#bearer;
      const authorized = authorization ? { ...headers, Authorization: authorization } : headers;
      const request = { method, body, headers: authorized, ...uncached(node.url, method) };
      const timeoutMs = this.#timeoutMs + extraTimeMs;
      const hasAlternative = () => this.#alternative(failures, node) !== undefined;
      const patience = mayAbandon ? { ms: patienceMs, isUrgent, hasAlternative } : undefined;
      const outcome = await this.#attempt(node, { path, request, field, timeoutMs, deadline, doubt, patience });
      if ("answer" in outcome) return outcome.answer;
      if (outcome.error.cause instanceof Abandoned) {
        patienceMs *= 2;
        failures.abandonedAt.set(node, performance.now());
        const other = this.#alternative(failures, node);
        if (other) this.coordinators.unshift(...this.coordinators.splice(this.coordinators.indexOf(other), 1));
        continue;
      }
      const { error } = outcome;
      if (hasHalves && error.status === 408) throw error;
      this.#note(failures, node, error, Math.max(backoffMs(attempts++), outcome.retryAfterMs));
    }
  }

  /** When some coordinator may be asked again. */
  readyAt(): number {
    return Math.min(...this.coordinators.map(({ readyAt }) => readyAt));
  }

  demote(index: number): void {
    this.coordinators.push(...this.coordinators.splice(index, 1));
  }

  /** The coordinator that a request may ask first, with the later of the shared pause and the request's own. */
  #readyFirst({ pauses }: Failures, now: number): { node: Coordinator; pause: Pause } {
    const choices = this.coordinators.map((node) => {
      const own = pauses.get(node);
      return { node, pause: own && own.readyAt > node.readyAt ? own : node };
    });
    return choices.reduce((best, it) => (Math.max(it.pause.readyAt, now) < best.pause.readyAt ? it : best));
  }

  /** A coordinator that a request could ask at once, instead of waiting for `node`. */
  #alternative({ once, retryUntil, errors, abandonedAt, pauses }: Failures, node: Coordinator): Coordinator | undefined {
    const now = performance.now();
    const mayRetry = !once && now < retryUntil;
    return this.coordinators.find((other) => {
      const isPaused = Math.max(other.readyAt, pauses.get(other)?.readyAt ?? 0) > now;
      // Without this, an urgent request would alternate between URLs that all drop packets.
      const isTried = other.respondedAt < (abandonedAt.get(other) ?? 0);
      return other !== node && !other.isSilent && !isPaused && !isTried && (mayRetry || !errors.has(other));
    });
  }

  /** Leaves a coordinator alone after its error, or throws the error if no retry can help. */
  #note({ isSpend, errors, pauses }: Failures, node: Coordinator, error: RequestError, pauseMs: number): void {
    // A spend's 503 or timeout may concern only its tenant.
    const isOwn = isSpend && (error.status === 503 || error.cause instanceof Timeout);
    errors.set(node, error);
    if (!isAstray(error) && !error.retryable) throw error;
    if ([...errors.values()].filter(isAstray).length === this.coordinators.length) {
      if (!isOwn) for (const it of this.coordinators) Object.assign(it, { error: undefined, readyAt: 0 });
      throw error;
    }
    const pause = { error, readyAt: performance.now() + (isAstray(error) ? BACKOFF_MAX_MS : pauseMs) };
    if (isOwn) {
      pauses.set(node, pause);
    } else {
      // A rate limit is meant for the key, so failing over would evade it.
      for (const paused of error.status === 429 ? this.coordinators : [node]) Object.assign(paused, pause);
    }
    if (error.status !== 429) this.demote(this.coordinators.indexOf(node));
  }

  /** Gives the addresses of a URL a turn each, until one responds. */
  async #attempt(node: Coordinator, attempt: Attempt): Promise<Outcome> {
    const { deadline } = attempt;
    // After a missed deadline the next read begins elsewhere, but nobody is paused.
    const demote = () => {
      node.isSilent = true;
      this.demote(this.coordinators.indexOf(node));
    };
    const nextRoute = () => (this.#fetch ? BY_NAME : deadline.bound(node.addresses.route(), demote));
    let route = await nextRoute();
    for (let turns = 1; ; turns++) {
      const timeout = new AbortController();
      const outcome = await deadline.bound(this.#exchange(node, attempt, route.options ?? {}, timeout), () => {
        timeout.abort();
        demote();
        node.addresses.noteFailure(route, true);
      });
      if ("answer" in outcome || outcome.error.status !== undefined) return outcome;
      const hasHung = timeout.signal.aborted || isConnectTimeout(outcome.error.cause);
      node.addresses.noteFailure(route, hasHung);
      if (outcome.error.cause instanceof Abandoned) return outcome;
      const { address } = route;
      if (hasHung || address) route = await nextRoute();
      const hasRival = (hasHung || route.address !== address) && turns < Math.min(route.choices, TURNS_MAX);
      if (hasRival) continue;
      node.isSilent = true;
      return outcome;
    }
  }

  async #exchange(node: Coordinator, attempt: Attempt, options: object, timeout: AbortController): Promise<Outcome> {
    const { path, request, field, timeoutMs, doubt, patience } = attempt;
    // Unlike `AbortSignal.timeout`, this timer keeps the process alive and is released with its request.
    const abort = () => {
      timeout.abort(new Timeout("timed out"));
    };
    const timer = setTimeout(abort, Math.min(timeoutMs, TIMER_MAX_MS));
    const stopWatching = patience && watchSilence(node, patience, timeout);
    doubt.requests++;
    try {
      // A redirect can turn a POST into a GET, which loses its body.
      const init: RequestInit = { ...request, ...options, redirect: "manual", signal: timeout.signal };
      const response = await (this.#fetch ?? fetch)(node.url + path, init);
      const { status } = response;
      this.session.noteService(response);
      if (isClientError(status)) doubt.rejections++;
      const answer = parse(await response.text());
      node.isSilent = false;
      node.respondedAt = performance.now();
      const foreign = !String(answer?.type).startsWith(PROBLEM_PREFIX);
      if (!foreign && isClientError(status)) doubt.requests--;
      if (answer && (response.ok || answer.type === LIMIT_EXCEEDED) && field in answer) {
        if (isClientError(status)) doubt.rejections--;
        return { answer };
      }
      const invalid = SPEND_PATHS.includes(path) && !foreign ? answer?.errors?.[0] : undefined;
      const isBasic = foreign && status === 401 && BASIC_CHALLENGE.test(response.headers.get("WWW-Authenticate") ?? "");
      let detail = (invalid ?? answer)?.detail ?? "the response is not from Headcount";
      if (status === 404) {
        const hidden = `a proxy hides the path ${path.replace(/\?.*/, "")}`;
        detail = `${detail.replace(/\.$/, "")}. Either the URL is not that of a coordinator, or ${hidden}`;
      }
      const message = `${String(status)}: ${isBasic ? PASSWORD_REQUIRED : detail}`;
      if (status === 410 && answer?.type === EXPIRED && typeof answer.expired_before === "string") {
        return { error: new ExpiredError(message, answer.expired_before), retryAfterMs: 0 };
      }
      const code = foreign ? undefined : (invalid ?? answer)?.code;
      return {
        error: new RequestError(message, { status, type: answer?.type, foreign, code }),
        retryAfterMs: Math.min(retryAfter(response.headers.get("Retry-After") ?? ""), RETRY_AFTER_MAX_MS),
      };
    } catch (cause) {
      if (isRenderSignal(cause)) throw cause;
      if (isUnsent(cause)) doubt.requests--;
      // Not every `fetch` rejects with the signal's reason.
      const reason: unknown = timeout.signal.reason instanceof Abandoned ? timeout.signal.reason : cause;
      const error = new RequestError(`no response: ${String(reason)}`, { cause: reason });
      return { error, retryAfterMs: 0 };
    } finally {
      clearTimeout(timer);
      stopWatching?.();
    }
  }
}

export function backoffMs(earlierAttempts: number): number {
  return Math.min(BACKOFF_MIN_MS * 2 ** earlierAttempts, BACKOFF_MAX_MS) * (0.5 + Math.random() / 2);
}

export function isClientError(status: number | undefined): boolean {
  return status !== undefined && status >= 400 && status < 500;
}

/** Whether the URL leads to something else. A proxy's 413 and 414 are about the request. */
export function isAstray(error: RequestError): boolean {
  return error.foreign && !error.retryable && error.status !== 413 && error.status !== 414;
}

function parse(text: string): Problem | null {
  try {
    // A revision may have too many digits for a number. No meter has a colon in its name.
    const value: unknown = JSON.parse(text.replace(REVISIONS, (field) => field.replace(/:\s*(\d+)/g, ':"$1"')));
    return typeof value === "object" ? value : null;
  } catch {
    return null;
  }
}

function retryAfter(header: string): number {
  return /^\d+$/.test(header) ? Number(header) * 1000 : Date.parse(header) - Date.now() || 0;
}

async function sleepUntil(time: number): Promise<void> {
  // Timers can fire early.
  for (let wait: number; (wait = time - performance.now()) > 0; ) {
    await new Promise((resolve) => setTimeout(resolve, Math.min(wait, TIMER_MAX_MS)));
  }
}
