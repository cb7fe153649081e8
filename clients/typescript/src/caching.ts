// Keeps requests out of the cache of `fetch`, which in Next.js 14 holds reads and posts by default.
//
// Invariant: `fetch` gets no option that the runtime rejects.

let acceptsNoStore: boolean | undefined;

/** What to add to the options of `fetch`. */
export function uncached(url: string, method: string): object {
  if (!(acceptsNoStore ??= tryNoStore(url))) return {};
  // Next.js refuses `no-store` while it prerenders. A post may carry the items of other pages, and must get through.
  return method === "GET" ? { cache: "no-store" } : { cache: "no-store", next: { internal: true } };
}

/** Whether Next.js has interrupted a read to make a page dynamic. Such an error must reach Next.js unchanged. */
export function isRenderSignal(error: unknown): boolean {
  return typeof error === "object" && error !== null && "digest" in error;
}

/** Cloudflare Workers with a compatibility date before 2024-11-11 throw. */
function tryNoStore(url: string): boolean {
  try {
    new Request(url, { cache: "no-store" });
    return true;
  } catch {
    return false;
  }
}
