// Loads the modules that the first page does not need.
// Invariant: a module that could not be fetched reloads the page once the service answers, because a browser never
// fetches such a module again. The address restores the view.

import { Failure, urlOf } from "./dom.js";

/** The pause between two probes of the service, in milliseconds. */
const PROBE_MS = 2000;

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
  if (!isWaiting) setTimeout(reloadWhenBack, PROBE_MS);
  isWaiting = true;
  throw new Failure(0, "The service does not answer", "This page tries again.");
});
