// Keeps a page of usage and its address together.
// Invariant: each choice of the user is one entry of the history, and only the answer to the latest one is shown.

import { h, reveal, setText } from "./dom.js";
import { HORIZON_MOVED } from "./horizon.js";
import { pinMeasure } from "./measures.js";
import { pinPeriod, textOfAddress } from "./period.js";
import { refreshing } from "./refresh.js";

/**
 * @typedef {object} Page
 * @property {string} path Its address without a query.
 * @property {HTMLElement} element
 * @property {HTMLElement} problem Where it says what went wrong.
 * @property {(address: URLSearchParams) => void} prepare Is told of a new address at once.
 * @property {(address: URLSearchParams, signal: AbortSignal) => Promise<number | null>} load Shows the numbers, and
 *   returns the pause until the next read. It writes what it chose itself, such as a meter, into the address.
 */

/** The parameters that outlast a new selection: the id that is looked up, and whether the groups are unfolded. */
const KEPT = ["id", "groups"];

/** @type {(tenant: string) => string} The address of a tenant's page, without a query. */
export const pageOf = (tenant) => `#/tenants/${encodeURIComponent(tenant)}`;

/** @param {URLSearchParams} address */
export function addressed(address) {
  let running = new AbortController();
  let hash = location.hash;
  /** @type {Page} */
  let page;
  const loading = h("span", { class: "quiet", role: "status" });
  const hrefOf = (/** @type {URLSearchParams} */ it) => `${page.path}?${textOfAddress(it)}`;
  let written = "";
  /** Another browser may have other defaults, so a link names those that were used. The bare address stays bare. */
  const settle = () => {
    if (!hash || hash !== location.hash || String(address) === written) return;
    history.replaceState(history.state, "", hrefOf(address));
    [hash, written] = [location.hash, String(address)];
  };
  /** @param {boolean} isAsked Whether the user waits for this read. */
  const restart = (isAsked) => {
    running.abort();
    const { signal } = (running = new AbortController());
    addEventListener(HORIZON_MOVED, () => restart(false), { signal });
    refreshing(async () => {
      const pause = await page.load(address, signal).finally(() => {
        if (signal.aborted) return;
        settle();
        setText(loading, "");
        page.element.classList.remove("pending");
      });
      if (signal.aborted) return null;
      if (isAsked && page.problem.firstChild) reveal(page.problem);
      isAsked = false;
      return pause;
    }, signal);
  };
  const begin = () => {
    [hash, written] = [location.hash, String(address)];
    pinPeriod(address);
    pinMeasure(address);
    page.prepare(address);
    setText(loading, "Loading…");
    page.element.classList.add("pending");
    restart(true);
  };
  return {
    loading,
    current: () => address,
    /** @param {Page} shown */
    open(shown) {
      page = shown;
      begin();
    },
    /** @param {URLSearchParams} next Unlike a new hash, this keeps the page and the focus. */
    go(next) {
      for (const [name, value] of address) if (KEPT.includes(name)) next.set(name, value);
      history[location.hash === hrefOf(next) ? "replaceState" : "pushState"](null, "", hrefOf(next));
      address = next;
      begin();
    },
    /** @type {(name: string, value: string, state?: unknown) => void} Records a choice that changes only one panel. */
    note(name, value, state = history.state) {
      if (running.signal.aborted || (address.get(name) ?? "") === value) return;
      if (value) address.set(name, value);
      else address.delete(name);
      history.pushState(state, "", hrefOf(address));
      [hash, written] = [location.hash, String(address)];
    },
    reload: () => running.signal.aborted || restart(false),
    close: () => running.abort(),
  };
}

/** @typedef {Pick<ReturnType<typeof addressed>, "current" | "note">} Place What a panel needs to keep its state in the address. */
