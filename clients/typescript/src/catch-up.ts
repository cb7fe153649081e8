// Delivers a tenant's readings before its spend is sent.
//
// The spend posts them itself, because the sender may be held up by a silent URL or by other tenants' backlog.
// Concurrent spends of a tenant share one post. The sender posts the readings again later, and reports refused ones.
//
// Invariant: a spend waits only for readings that were added before it began, so a busy tenant cannot starve it.

import { Deadline } from "./deadline.js";
import { post } from "./delivery.js";
import { DeadlineError, RequestError, SpendError } from "./errors.js";
import type { Sender } from "./sender.js";
import type { Transport } from "./transport.js";
import type { Reading } from "./types.js";
import { IS_WORKER } from "./workers.js";

/** The most readings in one post of a spend. */
const READINGS_PER_POST_MAX = 1000;
/** How long a spend relies on the posts of other spends, which may hang. It keeps half of its deadline in any case. */
const SHARING_MAX_MS = 1000;

const ignore = () => undefined;

/** Rejects with a `SpendError` if a reading is left without a verdict. */
export async function catchUp(transport: Transport, sender: Sender, spend: Reading, deadline: Deadline): Promise<void> {
  const { tenant } = spend;
  const { undelivered } = transport;
  const { serial, posts } = undelivered;
  const sharing = new Deadline(Math.min(SHARING_MAX_MS, deadline.ms / 2));
  try {
    while (undelivered.has(tenant, serial)) {
      const other = posts.get(tenant);
      if (other && !sharing.isWithin(0)) {
        await sharing.bound(other).catch(ignore);
        continue;
      }
      const batch = undelivered.oldest(tenant, Math.min(sender.batchSize, READINGS_PER_POST_MAX));
      const own = post(transport, batch, { deadline });
      // In a Cloudflare Worker, a post silently ends with the request that began it.
      if (!IS_WORKER) posts.set(tenant, own);
      await own.finally(() => posts.get(tenant) === own && posts.delete(tenant));
    }
  } catch (cause) {
    if (!(cause instanceof RequestError || cause instanceof DeadlineError)) throw cause;
    const isRefusal = cause instanceof RequestError && !cause.retryable;
    if (isRefusal && (cause.foreign || cause.status === 403 || cause.status === 413)) {
      // The sender finds the readings that the post was refused for.
      await sender.drain(deadline).catch(ignore);
      if (!undelivered.has(tenant, serial)) return;
    }
    const error = new SpendError(cause, spend.time, false);
    error.message = `not sent, because the tenant's queued readings are undelivered: ${error.message}`;
    throw error;
  }
}
