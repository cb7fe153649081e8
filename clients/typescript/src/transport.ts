import { RequestError } from "./errors.js";
import { explain } from "./routes.js";
import { Session } from "./session.js";
import type { ClientOptions } from "./types.js";

const BACKOFF_MIN_MS = 50;
const BACKOFF_MAX_MS = 2000;
/** A longer timer would fire at once. */
export const TIMER_MAX_MS = 2 ** 31 - 1;

interface Coordinator {
  readonly url: string;
  readyAt: number;
  error?: RequestError;
}

interface Extras {
  body?: string;
  /** The tokens to merge with that of a write. */
  held?: readonly string[];
  /** Whether a 408 is thrown, instead of sending the same bytes again. */
  hasHalves?: boolean;
  extraTimeMs?: number;
}

type Outcome = { answer: object } | { error: RequestError; retryAfterMs: number };

/** Retries a request, at one coordinator after another. */
export class Transport {
  readonly session = new Session();
  /** In the order of preference. */
  readonly coordinators: Coordinator[];
  readonly #headers: Record<string, string>;
  readonly #timeoutMs: number;
  readonly #retryForMs: number;
  readonly #fetch: typeof fetch | undefined;

  constructor(urls: readonly (string | URL)[], options: ClientOptions) {
    const { key = "", timeoutMs = 15_000, retryForMs = 60_000 } = options;
    const parsed = urls.map((url) => new URL(url));
    if (parsed.length === 0 || !parsed.every((url) => /^https?:$/.test(url.protocol))) {
      throw new TypeError("give at least one URL, each like http://localhost:3000");
    }
    if (/[^ -~]/.test(key.trim())) throw new TypeError("the API key has characters that no key has");
    if (!(timeoutMs > 0 && retryForMs >= 0)) throw new RangeError("timeoutMs must be positive, retryForMs at least 0");
    this.coordinators = parsed.map((url) => ({ url: url.href.replace(/\/+$/, ""), readyAt: 0 }));
    this.#headers = key ? { Authorization: `Bearer ${key.trim()}` } : {};
    this.#timeoutMs = timeoutMs;
    this.#retryForMs = retryForMs;
    this.#fetch = options.fetch;
  }

  async request(method: string, path: string, extras: Extras = {}): Promise<object> {
    const { body, held = [], hasHalves = false, extraTimeMs = 0 } = extras;
    const headers = { ...this.#headers };
    if (body) headers["Content-Type"] = "application/x-ndjson";
    if (held.length > 0) headers["Headcount-After"] = held.join();
    const deadline = performance.now() + this.#retryForMs;
    for (let attempts = 0; ; attempts++) {
      const now = performance.now();
      const node = this.coordinators.reduce((best, it) => (Math.max(it.readyAt, now) < best.readyAt ? it : best));
      const wait = Math.max(0, node.readyAt - now);
      // A coordinator that hangs must not use up the turn of the others.
      const hasTurn = attempts < this.coordinators.length && wait === 0;
      if (node.error && now + wait > deadline && !hasTurn) throw node.error;
      await sleepUntil(node.readyAt);

      const outcome = await this.#attempt(node.url + path, { method, headers, body }, this.#timeoutMs + extraTimeMs);
      if ("answer" in outcome) return outcome.answer;
      const { error, retryAfterMs } = outcome;
      if (!error.retryable || (hasHalves && error.status === 408)) throw explain(path, error);
      const backoff = Math.min(BACKOFF_MIN_MS * 2 ** attempts, BACKOFF_MAX_MS) * (0.5 + Math.random() / 2);
      const pause = { error, readyAt: performance.now() + Math.max(backoff, retryAfterMs) };
      // A rate limit is meant for the key, so failing over would evade it.
      for (const paused of error.status === 429 ? this.coordinators : [node]) Object.assign(paused, pause);
      if (error.status !== 429) this.demote(this.coordinators.indexOf(node));
    }
  }

  demote(index: number): void {
    this.coordinators.push(...this.coordinators.splice(index, 1));
  }

  async #attempt(url: string, request: RequestInit, timeoutMs: number): Promise<Outcome> {
    // Unlike `AbortSignal.timeout`, this timer keeps the process alive and is released with its request.
    const timeout = new AbortController();
    const abort = () => {
      timeout.abort(new Error("timed out"));
    };
    const timer = setTimeout(abort, Math.min(timeoutMs, TIMER_MAX_MS));
    try {
      // A redirect can turn a POST into a GET, which loses its body.
      const response = await (this.#fetch ?? fetch)(url, { ...request, redirect: "manual", signal: timeout.signal });
      const answer = parse(await response.text());
      if (response.ok && answer) return { answer };
      const { status } = response;
      const detail = answer?.detail ?? "the response is not from Headcount";
      return {
        error: new RequestError(`${String(status)}: ${detail}`, { status, type: answer?.type }),
        retryAfterMs: retryAfter(response.headers.get("Retry-After") ?? ""),
      };
    } catch (cause) {
      return { error: new RequestError(`no response: ${String(cause)}`, { cause }), retryAfterMs: 0 };
    } finally {
      clearTimeout(timer);
    }
  }
}

function parse(text: string): { detail?: string; type?: string } | null {
  try {
    const value: unknown = JSON.parse(text);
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
