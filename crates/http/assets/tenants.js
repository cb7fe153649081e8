// The tenants: a list by prefix, and a page for each.

import { pageOf } from "./address.js";
import { csvField, fileName, tableButton } from "./csv.js";
import { count, h, may, mayPass, name, rate, refill, replace, request, reveal, setText, trouble } from "./dom.js";
import { download, pagesOf } from "./download.js";
import { loaded } from "./parts.js";
import { instantLabel } from "./period.js";
import { markOld, repeat } from "./refresh.js";

/** Tenants on a page of the list. */
const PAGE = 50;
/** How often lists and counts are read again, in milliseconds. */
const REFRESH_MS = 2000;
/** Tenants in one request of a download, and in one that every release allows. */
const DOWNLOAD_LIMITS = [10_000, 1000];

/** sums.js, which the list loads before its first read. */
let summing;

/** The address of the list with these parameters. Empty ones are left out. */
function listHref(parameters) {
  const given = Object.entries(parameters).filter(([, value]) => value);
  return given.length ? `#/tenants?${new URLSearchParams(given)}` : "#/tenants";
}

const sumsTitle = (since) => (since ? `Readings since ${instantLabel(since, "UTC")}` : "Readings, all time");

const whyUnsummed = (failure) => `Totals of readings may be old or missing. ${failure.message}.`;

/** A row whose count can change. */
function row({ tenant, count: value }) {
  const cell = h("td", { class: "number" }, count(value));
  const sums = h("td", { class: "sums" });
  const element = h("tr", {}, h("td", {}, h("a", { href: pageOf(tenant) }, name(tenant))), sums, cell);
  const set = (next) => {
    value = next;
    setText(cell, value === 0 && sums.firstChild ? "" : count(value));
  };
  const setSums = (found) => {
    refill(sums, found ? summing.phrasesOf(found) : null);
    set(value);
  };
  return { element, set, setSums };
}

/** All tenants with a prefix, as `headcount export` writes them. */
const listing = (prefix, job) => ({
  name: fileName(["tenants"], { prefix }),
  head: "tenant,count",
  lines: pagesOf({ route: "tenants", query: new URLSearchParams({ prefix }), limits: DOWNLOAD_LIMITS }, job,
    (page) => page.tenants.map(({ tenant, count }) => `${csvField(tenant)},${count}`)),
  unit: "tenant",
});

export function tenants(parameters) {
  const prefix = parameters.get("prefix") ?? "";
  const cursor = parameters.get("cursor") ?? "";
  const order = parameters.get("order") ?? "";
  const search = h("input", { type: "search", id: "prefix", value: prefix, maxlength: "256", autocomplete: "off", spellcheck: "false" });
  const by = h("select", { id: "order" },
    h("option", { value: "" }, "name"),
    h("option", { value: "count", selected: order === "count" }, "count, on this page"));
  const go = (event) => {
    event.preventDefault();
    location.hash = listHref({ prefix: search.value, order: by.value });
  };
  by.addEventListener("change", () => {
    location.hash = listHref({ prefix, cursor, order: by.value });
  });
  const sumsHead = h("th", { scope: "col", class: "sums" }, sumsTitle(""));
  const rows = h("tbody", {});
  const table = h("table", { class: "list tenants", hidden: true },
    h("thead", {}, h("tr", {},
      h("th", { scope: "col" }, "Tenant"),
      sumsHead,
      h("th", { scope: "col", class: "number" }, "Distinct ids, all time"))),
    rows);
  const note = h("div", { role: "status" }, h("p", { class: "quiet" }, "Loading…"));
  const pages = h("nav", { class: "pages", "aria-label": "Pages of the list" });
  const unsummed = h("div", { role: "status" });
  const saving = download("Download CSV", (job) => listing(prefix, job));
  saving.button.className = "";
  let page = null;
  const savingPage = tableButton("Download this page", () => summing.sumsFile(page, sums, prefix));
  savingPage.disabled = true;
  const element = h("div", {},
    h("h1", {}, "Tenants"),
    h("form", { class: "row", role: "search", onsubmit: go },
      h("label", { for: "prefix" }, "Begins with"), search,
      h("button", { id: "search" }, "Search"),
      h("label", { for: "order" }, "Order"), by,
      saving.button, savingPage),
    saving.status, note, unsummed, table, pages);

  let shown = new Map();
  // By tenant. They outlast the rows, which are made anew whenever the order changes.
  let sums = new Map();
  let [stopSums, hasLeft] = [null, false];
  const offerPage = () => (savingPage.disabled = sums.size === 0 || [...sums.values()].includes(undefined));
  const setSums = (tenant, found) => {
    sums.set(tenant, found);
    shown.get(tenant).setSums(found);
    offerPage();
  };
  const sumUp = (listed) => {
    if (hasLeft || (listed.length === sums.size && listed.every(({ tenant }) => sums.has(tenant)))) return;
    stopSums?.();
    // New tenants first, and among them those that have nothing else to show.
    const rank = ({ tenant, count }) => (sums.get(tenant) ? 2 : Math.sign(count));
    const names = listed.toSorted((a, b) => rank(a) - rank(b)).map(({ tenant }) => tenant);
    sums = new Map(names.map((tenant) => [tenant, sums.get(tenant)]));
    stopSums = summing.followSums(names, (tenant, found) => {
      if (found.sums.length && sumsHead.textContent !== sumsTitle(found.since)) {
        setText(sumsHead, sumsTitle(found.since));
        // Sums of the previous heading go. A tenant without meters may have been read in this round already.
        for (const other of names) if (sums.get(other)?.since !== found.since) setSums(other, undefined);
      }
      setSums(tenant, found);
    }, (failure) => {
      refill(unsummed, failure ? h("p", { class: "quiet" }, whyUnsummed(failure)) : null);
      markOld(rows, failure != null);
    });
  };
  const close = repeat(async () => {
    try {
      summing ??= await loaded(import("./sums.js"));
      const query = new URLSearchParams({ prefix, cursor, limit: PAGE });
      if (!cursor) query.delete("cursor");
      const answer = await request(`tenants?${query}`);
      if (order === "count") answer.tenants.sort((a, b) => b.count - a.count);
      const names = answer.tenants.map(({ tenant }) => tenant);
      if (names.join("\n") !== [...shown.keys()].join("\n")) {
        shown = new Map(answer.tenants.map((tenant) => [tenant.tenant, row(tenant)]));
        replace(rows, [...shown.values()].map((row) => row.element));
        for (const [tenant, row] of shown) row.setSums(sums.get(tenant));
        sumUp(answer.tenants);
      }
      for (const { tenant, count } of answer.tenants) shown.get(tenant).set(count);
      page = answer;
      offerPage();
      markOld(table, false);
      table.hidden = names.length === 0;
      const empty = prefix ? "No tenant begins like this." : "No tenant has items or readings yet.";
      const inexact = "These counts may lack items. See the overview.";
      const text = names.length === 0 ? empty : answer.exact ? "" : inexact;
      refill(note, text ? h("p", { class: "quiet" }, text) : null);
      const next = answer.next_cursor;
      refill(pages,
        cursor ? h("a", { href: listHref({ prefix, order }) }, "First page") : null,
        next ? h("a", { href: listHref({ prefix, order, cursor: next }) }, "Next page") : null);
    } catch (failure) {
      markOld(table, !table.hidden);
      refill(note, trouble(table.hidden ? failure.message : `${failure.message}. The numbers below are old.`, failure.detail));
    }
  }, REFRESH_MS);
  const leave = () => {
    close();
    hasLeft = true;
    stopSums?.();
    saving.cancel();
  };
  return { element, close: leave };
}

/** A form with one field for an id, whose answer is shown below it. With `first`, it asks at once. `repeat` asks for the last id again. */
function idForm(label, action, work, first) {
  const id = `id-${action.toLowerCase().replaceAll(" ", "-")}`;
  const field = h("input", { id, value: first, required: true, autocomplete: "off", spellcheck: "false" });
  const answer = h("p", { role: "status" });
  let asked = first;
  const ask = async () => {
    try {
      if (asked) refill(answer, await work(asked));
    } catch (failure) {
      const isSilent = failure.status === 0;
      const text = [failure.message, failure.detail].filter(Boolean).join(". ");
      setText(answer, isSilent ? "No answer. Send it again: an id counts once." : text);
    }
  };
  const submit = async (event) => {
    event.preventDefault();
    asked = field.value;
    await ask();
    reveal(answer);
  };
  ask();
  const element = h("form", { class: "box", onsubmit: submit },
    h("label", { for: id }, label),
    h("div", { class: "row" }, field, h("button", {}, action)),
    answer);
  return { element, repeat: ask };
}

/** The forms that void and erase. They are loaded when they are unfolded. */
function takeBack(tenant, session, changed) {
  const forms = h("div", {});
  let show;
  let hasFailed = false;
  const ontoggle = async () => {
    hasFailed = false;
    try {
      show ??= await (await loaded(import("./taking-back.js"))).takingBack(forms, tenant, may(session, "read"), changed);
    } catch (failure) {
      hasFailed = mayPass(failure);
      refill(forms, trouble(failure.message, failure.detail));
    }
  };
  const element = h("details", { class: "back", ontoggle }, h("summary", {}, "Void, erase or reopen"), forms);
  return { element, show: (isErased) => (hasFailed ? ontoggle() : show?.(isErased)) };
}

/** The usage of a tenant. Its code is loaded when a page first shows it. */
function usage(tenant, parameters, session) {
  const element = h("div", {}, h("p", { class: "quiet" }, "Loading…"));
  const lead = h("div", { class: "selected" });
  let [part, isClosed] = [null, false];
  const opening = loaded(import("./usage.js")).then((module) => {
    if (isClosed) return;
    part = module.usage(tenant, parameters, session);
    element.replaceChildren(part.element);
    lead.append(part.lead);
  }, (failure) => refill(element, trouble(failure.message, failure.detail)));
  const close = () => {
    isClosed = true;
    part?.close();
  };
  const lookUp = async (id) => {
    await opening;
    part?.note("id", id);
    return (await loaded(import("./look-up.js"))).lookUp(tenant, id);
  };
  return { element, lead, lookUp, reload: () => part?.reload(), close };
}

export function tenant(tenant, parameters, session) {
  // Not in a path, where a proxy could change it.
  const named = `tenant=${encodeURIComponent(tenant)}`;
  const value = h("p", { class: "big" }, "–");
  const detail = h("p", { class: "quiet" }, "Loading…");
  const ids = h("div", { class: "ids" }, value, detail);
  let before = null;
  let speed = "different ids, all time";
  let [asked, shown] = [0, 0];
  const refresh = async () => {
    try {
      const turn = ++asked;
      const { counts, exact } = await request(`counts?${named}`);
      const answer = { ...counts[0], exact };
      if (turn < shown) return;
      shown = turn;
      if (open.hidden && !answer.erased) used?.reload();
      open.hidden = answer.erased === true;
      if (used) used.lead.hidden = open.hidden;
      refill(erased, open.hidden ? trouble("This tenant is erased", "Its items are refused.") : null);
      back?.show(open.hidden);
      const at = performance.now();
      const passed = before ? at - before.at : Infinity;
      if (passed >= REFRESH_MS / 2) {
        if (before) speed = `different ids, all time, ${rate((Math.max(answer.count - before.count, 0) / passed) * 1000)} new`;
        before = { count: answer.count, at };
      }
      setText(value, count(answer.count));
      markOld(ids, false);
      ids.classList.toggle("none", answer.count === 0 && exact);
      setText(detail, answer.exact ? speed : `${speed}. The count may lack items: see the overview.`);
    } catch (failure) {
      ids.classList.remove("none");
      markOld(ids, shown > 0);
      setText(detail, [failure.message, failure.detail].filter(Boolean).join(". "));
    }
  };
  const find = (id) => request(`tenant/item?${named}&id=${encodeURIComponent(id)}`);
  const voided = (id) => `${id} is voided, and never counts.`;
  const add = async (id) => {
    const headers = { "Content-Type": "application/json" };
    const body = JSON.stringify({ id, tenant });
    const answer = await request("items", { method: "POST", headers, body });
    await refresh();
    if (answer.new == null) return `${id} is accepted.`;
    const known = answer.new ? null : await find(id);
    if (known?.voided) return voided(id);
    return answer.new ? `${id} is new, and counted.` : `${id} was counted before.`;
  };
  const used = may(session, "read") ? usage(tenant, parameters, session) : null;
  const lookingUp = used && idForm("Is an id counted?", "Look up", used.lookUp, parameters.get("id"));
  const changed = () => Promise.all([refresh().then(used?.reload), lookingUp?.repeat()]);
  const back = may(session, "delete") ? takeBack(tenant, session, changed) : null;
  const erased = h("div", { role: "status" });
  const open = h("div", {}, used?.element,
    h("div", { class: "boxes" },
      lookingUp?.element,
      may(session, "write") ? idForm("Count an id", "Add", add).element : null));
  const element = h("div", {},
    h("p", {}, h("a", { href: "#/tenants" }, "Tenants")),
    h("h1", {}, name(tenant)),
    h("div", { class: "figures" }, used?.lead, ids), erased, open, back?.element);
  const stop = repeat(refresh, REFRESH_MS);
  const close = () => {
    stop();
    used?.close();
  };
  return { element, close };
}
