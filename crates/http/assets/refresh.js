// Reads numbers again and again, and marks those that could not be read.
// Invariant: each reader runs one round at a time, and a hidden page starts no further round.

/**
 * @typedef {object} Reader
 * @property {number} dueAt When its pause ends, by the clock: timers stand still while a computer sleeps.
 * @property {boolean} isBroken Whether its last round has thrown.
 * @property {() => Promise<void>} run
 */

/** The event that follows each change of `markOld` or `hasBroken`. */
export const AGE_CHANGED = "age-changed";

/** The least pause between two reads that may scan, in milliseconds. */
export const REFRESH_MS = 60_000;
/** A pause is at least this many times as long as the read before it, so that an open page scans little. */
const PAUSE_FACTOR = 20;

/** @type {(began: number, least?: number) => number} `began` is the read's `performance.now()`. */
export const pauseAfter = (began, least = REFRESH_MS) => Math.max(least, (performance.now() - began) * PAUSE_FACTOR);

/** @type {Set<Reader>} */
const readers = new Set();

/**
 * Calls `work` now and after each pause that it returns, until it returns null or `signal` ends it.
 * @param {() => Promise<number | null>} work Returns milliseconds.
 * @param {AbortSignal} signal
 */
export function refreshing(work, signal) {
  let timer = 0;
  /** @type {number | null} A round that throws keeps the pause before it. */
  let pause = REFRESH_MS;
  let latest = Promise.resolve();
  const setBroken = (/** @type {boolean} */ isBroken) => {
    if (reader.isBroken === isBroken) return;
    reader.isBroken = isBroken;
    dispatchEvent(new Event(AGE_CHANGED));
  };
  const end = () => [readers.delete(reader), setBroken(false)];
  const round = async () => {
    clearTimeout(timer);
    reader.dueAt = Infinity;
    try {
      pause = readers.has(reader) ? await work() : null;
      setBroken(false);
    } catch (error) {
      reportError(error);
      setBroken(true);
    }
    if (pause == null) return void end();
    reader.dueAt = Date.now() + pause;
    timer = setTimeout(() => (document.hidden ? (reader.dueAt = 0) : reader.run()), pause);
  };
  /** @type {Reader} */
  const reader = { dueAt: Infinity, isBroken: false, run: () => (latest = latest.then(round)) };
  readers.add(reader);
  signal.addEventListener("abort", end);
  reader.run();
}

/** @type {(work: () => Promise<void>, ms: number) => () => void} With a fixed pause. Returns a function that ends it. */
export function repeat(work, ms) {
  const running = new AbortController();
  refreshing(() => work().then(() => ms), running.signal);
  return () => running.abort();
}

/** @type {(which: "all" | "due") => Promise<unknown>} Starts a round of these readers now, and waits for its end. */
export const catchUp = (which) =>
  Promise.allSettled([...readers].filter(({ dueAt }) => dueAt <= Date.now() || which === "all").map(({ run }) => run()));

/** @type {(ms: number) => boolean} Whether a round should have begun more than this long ago. */
export const isLate = (ms) => [...readers].some(({ dueAt }) => dueAt + ms < Date.now());

/** Whether some numbers are old because their reader has thrown. */
export const hasBroken = () => [...readers].some(({ isBroken }) => isBroken);

/** @type {(element: Element, isOld: boolean) => void} Says whether the last read of an element's numbers has failed. */
export function markOld(element, isOld) {
  if (element.classList.contains("old") === isOld) return;
  element.classList.toggle("old", isOld);
  dispatchEvent(new Event(AGE_CHANGED));
}
