// Loads the modules that the first page does not need.
// Invariant: a module that could not be fetched reloads the page once the service answers, because a browser never
// fetches such a module again. The address restores the view.

import { Failure, urlOf } from "./dom.js";

/** The pause between two probes of the service, in milliseconds. */
const PROBE_MS = 2000;
/** If a module fails this soon after a reload, a proxy may be blocking it. The next reload then waits a minute. */
const SOON_MS = 10_000;
const REPEAT_MS = 60_000;

let isWaiting = false;

async function reloadWhenBack() {
  const answer = await fetch(urlOf("dashboard/main.js"), { signal: AbortSignal.timeout(PROBE_MS) }).catch(() => null);
  if (answer?.ok) location.reload();
  else setTimeout(reloadWhenBack, PROBE_MS);
}

/** @type {<Part>(importing: Promise<Part>) => Promise<Part>} */
export const loaded = (importing) => importing.catch((error) => {
  // Only a failed fetch is a TypeError.
  if (!(error instanceof TypeError)) throw error;
  const [navigation] = /** @type {PerformanceNavigationTiming[]} */ (performance.getEntriesByType("navigation"));
  const isRepeated = navigation?.type === "reload" && performance.now() < SOON_MS;
  if (!isWaiting) setTimeout(reloadWhenBack, isRepeated ? REPEAT_MS : PROBE_MS);
  isWaiting = true;
  throw new Failure(0, "The service does not answer", "This page tries again.");
});
