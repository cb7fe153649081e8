// The bar and the group that the user has picked. The chart keeps all its bars and a ranking all its groups, so that
// others can be picked. Every other figure and list is narrowed.
// Invariant: the address has the narrowing, and each part of it is shown with a button that removes it.

import { h, name, refill } from "./dom.js";
import { addressOf, choiceOf, spanLabel, stepOf } from "./period.js";

/** @typedef {import("./period.js").Choice} Choice */
/** @typedef {import("./period.js").Span} Span */
/** @typedef {{bar: string, where: string[]}} Narrowing `bar` is the beginning of a bucket, or empty. */

/** @type {(address: URLSearchParams) => Narrowing} An address turns the + of a typed offset into a space. */
export const narrowingOf = (address) => ({ bar: address.get("bar")?.replace(/(?<=T.+) /, "+") ?? "", where: address.getAll("where") });

/** @type {(choice: Choice, narrowing: Narrowing) => URLSearchParams} */
export function narrowedAddress(choice, { bar, where }) {
  const address = new URLSearchParams(addressOf(choice));
  if (bar) address.set("bar", bar);
  for (const filter of where) address.append("where", filter);
  return address;
}

/** @type {(address: URLSearchParams, next: Choice) => Narrowing} A bar stays if the bars do, and a group if the groups do. */
export function keptNarrowing(address, next) {
  const { bar, where } = narrowingOf(address);
  const keeps = (/** @type {(choice: Choice) => unknown[]} */ partsOf) => partsOf(choiceOf(address)).join() === partsOf(next).join();
  return {
    bar: keeps((it) => [it.range, it.from, it.to, it.tz, stepOf(it), it.measure === "cohorts"]) ? bar : "",
    where: keeps((it) => [it.meter, it.by]) ? where : [],
  };
}

/** @type {(buckets: Span[], bar: string) => number} -1 if no bar is picked. */
export const pickedAt = (buckets, bar) => buckets.findIndex(({ from }) => from === bar);

/** @type {(buckets: Span[], bar: string) => Span | undefined} */
export function pickedSpan(buckets, bar) {
  const picked = buckets[pickedAt(buckets, bar)];
  return picked && { from: picked.from, to: picked.to };
}

/** @type {(where: string[]) => (Node | string)[]} */
const groupLabel = (where) => where.flatMap((it, at) => {
  const [dimension, text] = [it.slice(0, it.indexOf(":") + 1), it.slice(it.indexOf(":") + 1)];
  const isNamed = at > 0 && where[at - 1].startsWith(dimension);
  return [at ? ", " : "", ...(isNamed ? [] : [name(dimension), " "]), text ? name(text) : h("i", {}, "(none)")];
});

/** @type {(where?: string[]) => (Node | string)[]} What follows the period in the label of a narrowed figure. */
export const groupSuffix = (where = []) => (where.length ? [" · ", ...groupLabel(where)] : []);

/**
 * Lets the user pick and remove a bar and a group.
 * @param {Pick<ReturnType<typeof import("./bars.js").bars>, "offer" | "focus">} chart
 * @param {HTMLElement[]} pickers Each of their buttons with a `data-where` picks that group. The attribute is JSON.
 * @param {(narrowing: Narrowing) => void} narrow
 */
export function narrower(chart, pickers, narrow) {
  /** @type {Span[]} */
  let buckets = [];
  /** @type {Narrowing} */
  let shown = { bar: "", where: [] };
  const element = h("div", { class: "row filters" });
  /** @param {Partial<Narrowing>} change Is marked at once, since the numbers may take long. */
  const apply = (change) => {
    show(buckets, { ...shown, ...change });
    narrow(shown);
  };
  /** A filter's button goes with it. An empty period hides the chart, and then the box around both keeps the focus. */
  const moveFocus = () => {
    element.parentElement?.setAttribute("tabindex", "-1");
    element.parentElement?.focus({ preventScroll: true });
    chart.focus();
  };
  /** @type {(label: (Node | string)[], change: Partial<Narrowing>) => HTMLElement} */
  const filter = (label, change) =>
    h("button", { class: "plain", onclick: () => [moveFocus(), apply(change)] }, h("span", { class: "hidden" }, "Remove the filter "), label);
  /** @type {(next: Span[], narrowing: Narrowing) => void} */
  const show = (next, narrowing) => {
    [buckets, shown] = [next, narrowing];
    const { bar, where } = shown;
    const at = pickedAt(buckets, bar);
    chart.offer({ at, pick: (picked) => apply({ bar: picked === at ? "" : buckets[picked].from }) });
    for (const group of pickers.flatMap((picker) => [...picker.querySelectorAll("button")])) {
      if (group.dataset.where) group.ariaPressed = String(group.dataset.where === JSON.stringify(where));
    }
    refill(element,
      bar ? filter(at < 0 ? [name(bar), " is not a bar of this period, and is ignored"] : [spanLabel(buckets[at])], { bar: "" }) : null,
      where.length ? filter(groupLabel(where), { where: [] }) : null);
  };
  for (const picker of pickers) {
    picker.addEventListener("click", ({ target }) => {
      const group = target instanceof Element ? target.closest("button") : null;
      if (group?.dataset.where) apply({ where: group.ariaPressed === "true" ? [] : JSON.parse(group.dataset.where) });
      // The click may have unfolded further groups.
      else show(buckets, shown);
    });
  }
  return { element, show, apply };
}
