// Tells an item whose time is wrong from a service whose clock is.
//
// Invariant: in doubt an item is not invalid, because a spool then keeps it.

import type { Failure } from "./errors.js";

/** How far the service lets a time be ahead of its clock. */
const AHEAD_MAX_MS = 86_400_000;
/** How the service refuses a later time. */
const AHEAD_CODE = "time-ahead";
/** A greater Unix time is in a smaller unit. */
const UNIX_SECONDS_MAX = 1e11;

/** Whether the service calls an item ahead that is not so by this machine's clock. */
export function isServiceBehind({ item: { time }, error }: Failure): boolean {
  return time !== undefined && error.code === AHEAD_CODE && !(unixMs(time) > Date.now() + AHEAD_MAX_MS);
}

/** NaN if the form is unknown. */
export function unixMs(time: string): number {
  let seconds = Number(time);
  if (!Number.isFinite(seconds)) return Date.parse(time);
  while (seconds >= UNIX_SECONDS_MAX) seconds /= 1000;
  return seconds * 1000;
}
