// Lets a request stop waiting for a URL at which another request has got no response.
//
// Invariant: a request leaves a URL only for one that is not silent, and its patience doubles each time. So a service
// that is merely slow gets the whole timeout in the end.

/** How long a request first waits at a silent URL. One missed deadline may mean no more than a slow tenant. */
export const PATIENCE_MS = 1000;
/** How soon a waiting request notices that it should leave. */
const SILENCE_POLL_MS = 100;

/** The cause of an attempt that has ended early, so that its request can go to another URL. */
export class Abandoned extends Error {}

/** The latest news of one URL. */
export interface Health {
  isSilent: boolean;
  respondedAt: number;
}

/** Decides when one attempt is abandoned. */
export interface Patience {
  readonly ms: number;
  /** An urgent attempt does not wait for another request to fail first. */
  readonly isUrgent: boolean;
  readonly hasAlternative: () => boolean;
}

/** Aborts a request once the patience is over. Returns a function that ends the watch. */
export function watchSilence(health: Health, patience: Patience, request: AbortController): () => void {
  const { ms, isUrgent, hasAlternative } = patience;
  const start = performance.now();
  // Polling, because in a Cloudflare Worker no request may abort the `fetch` of another request.
  const timer = setInterval(() => {
    if (!isUrgent && !health.isSilent) return;
    const since = isUrgent ? start : Math.max(start, health.respondedAt);
    if (performance.now() - since >= ms && hasAlternative()) request.abort(new Abandoned("the URL is silent"));
  }, SILENCE_POLL_MS);
  const stop = () => {
    clearInterval(timer);
  };
  // A `fetch` of the application may ignore the signal, and never settle.
  request.signal.addEventListener("abort", stop);
  return stop;
}
