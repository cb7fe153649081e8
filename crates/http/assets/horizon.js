// Follows the horizon, before which readings have expired.
// Invariant: each read learns the horizon from the service, so no page uses a horizon that has moved.

import { Failure, h, read } from "./dom.js";
import { addDays, instantLabel, localTime, todayIn } from "./period.js";

/** @typedef {import("./period.js").Choice} Choice */

/** How often a period is read. The horizon may rise meanwhile, and may differ between partitions. */
const ATTEMPTS_MAX = 5;
/** The event that makes a page read its period again. */
export const HORIZON_MOVED = "horizon-moved";

let announced = "";

/**
 * Reads the part of a period that has not expired. If nothing is left, the failure has `expiredBefore`.
 * @template Value
 * @param {(since: string) => Promise<Value>} work `since` is the horizon if the period begins earlier, and otherwise empty.
 */
export async function unexpired(work) {
  /** @type {Failure | undefined} */
  let refusal;
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    try {
      return await work(refusal?.expiredBefore ?? "");
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      if (refusal && error.detail?.startsWith("since must be earlier than to")) throw refusal;
      if (!error.expiredBefore) throw error;
      refusal = error;
    }
  }
  throw new Failure(0, "Readings are being expired", "This page tries again.");
}

/** @type {(query: URLSearchParams, since: string) => URLSearchParams} A later `from` would move every bucket. */
export const withSince = (query, since) =>
  (since ? new URLSearchParams([...[...query].filter(([name]) => name !== "since"), ["since", since]]) : query);

/**
 * Updates the page if a list or a download of the shown period was refused as expired. Each horizon is announced once,
 * because a lagging counter may still answer for the whole period.
 * @param {Failure} failure
 */
export function announceExpiry({ expiredBefore }) {
  if (!expiredBefore || expiredBefore === announced) return;
  announced = expiredBefore;
  dispatchEvent(new Event(HORIZON_MOVED));
}

/** @type {(horizon: string, tz: string, hrefOf: (period: Pick<Choice, "range" | "from" | "to" | "step">) => string) => HTMLElement} */
export function expiredNotice(horizon, tz, hrefOf) {
  // From the first of the month, so that monthly bars are calendar months.
  const kept = { range: "", from: `${localTime(tz, Date.parse(horizon)).slice(0, 8)}01`, to: addDays(todayIn(tz), 1), step: "" };
  return h("div", { class: "box expired" }, h("strong", {}, "This period has expired"),
    h("p", {}, `Readings are kept since ${instantLabel(horizon, tz)}. `, h("a", { href: hrefOf(kept) }, "Show the readings since then")));
}

/** @type {(tz: string, signal: AbortSignal) => Promise<HTMLElement[]>} For an empty page, whose meters a purge may have removed. */
export async function expiryRemark(tz, signal) {
  /** @type {Promise<{expired_before: string | null}>} */
  const asking = read("expire?consistency=eventual", signal);
  const horizon = (await asking.catch(() => null))?.expired_before;
  signal.throwIfAborted();
  return horizon ? [h("p", {}, `Any readings before ${instantLabel(horizon, tz)} have expired.`)] : [];
}
