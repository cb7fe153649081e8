// Lets the requests of a Cloudflare Worker share a client. There, each timer and `fetch` belongs to the request that
// started it, and silently ends with that request.
//
// Invariant: in a Worker, no request clears a timer or settles a promise of another request.

import { TIMER_MAX_MS } from "./deadline.js";

export const IS_WORKER = "WebSocketPair" in globalThis;
/** How often a waiting request looks for its result. */
const POLL_MS = 5;
const HEARTBEAT_MS = 100;
/** The silence after which a round counts as lost. A wrong guess only repeats a post. */
const SILENCE_MAX_MS = 1000;

/** Starts a timer that may fire early. Returns a function that cancels the timer from any request. */
export function startTimer(callback: () => void, ms: number, keepsAlive: boolean): () => void {
  let action: typeof callback | undefined = callback;
  // Short in a Worker, so that cancelled timers do not pile up.
  const timer = setTimeout(() => action?.(), Math.min(ms, IS_WORKER ? HEARTBEAT_MS : TIMER_MAX_MS));
  if (!keepsAlive) (timer as { unref?: () => void }).unref?.();
  return () => {
    action = undefined;
    if (!IS_WORKER) clearTimeout(timer);
  };
}

/** Returns a `resolve` that any request may call. Until then, a Worker runs `poll` within the current request. */
export function relay<T extends object>(resolve: (result: T) => void, poll: () => void): (result: T) => void {
  if (!IS_WORKER) return resolve;
  let result: T | undefined;
  const timer = setInterval(() => {
    if (result) {
      clearInterval(timer);
      resolve(result);
    } else poll();
  }, POLL_MS);
  return (given) => (result = given);
}

/** Shows other requests whether the current request is still alive. */
export class Heartbeat {
  #last = performance.now();
  readonly #timer = IS_WORKER ? setInterval(() => (this.#last = performance.now()), HEARTBEAT_MS) : undefined;

  get isLost(): boolean {
    return IS_WORKER && performance.now() - this.#last > SILENCE_MAX_MS;
  }

  stop(): void {
    clearInterval(this.#timer);
  }
}
