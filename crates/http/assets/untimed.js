// What the first page shows if its period is empty but tenants have ids. Plain items have no time, so they are in no period.

import { pageOf } from "./address.js";
import { count, figure, h, name, read } from "./dom.js";
import { PAGE_TENANTS } from "./totals.js";

/** @typedef {{tenants: {tenant: string, count: number}[], exact: boolean, next_cursor?: string}} Page */

/** @type {(prefix: string, signal: AbortSignal) => Promise<HTMLElement[]>} Empty if no tenant of the first page has ids. */
export async function allTimeCounts(prefix, signal) {
  /** @type {Page} */
  const page = await read(`tenants?${new URLSearchParams({ prefix, limit: String(PAGE_TENANTS) })}`, signal);
  const total = page.tenants.reduce((sum, it) => sum + it.count, 0);
  if (total === 0) return [];
  const headline = page.next_cursor ? ["Each tenant's distinct ids"] : [figure(count(total)), ` distinct ${total === 1 ? "id" : "ids"}`];
  const rows = page.tenants.map((it) =>
    h("tr", {}, h("td", {}, h("a", { href: pageOf(it.tenant) }, name(it.tenant))), h("td", { class: "number" }, count(it.count))));
  return [
    h("p", {}, headline, page.exact ? "" : " (not exact)", h("span", { class: "quiet" }, " · all time")),
    h("table", { class: "list" },
      h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Tenant"), h("th", { scope: "col", class: "number" }, "Ids"))),
      h("tbody", {}, rows)),
    h("p", { class: "quiet" }, "These tenants have no events or readings in this period, and items without a time are in no period. ",
      h("a", { href: `#/tenants?${new URLSearchParams({ prefix })}` }, "See all counts"), "."),
  ];
}
