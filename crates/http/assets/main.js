// The frame of the page: which view is shown, who is signed in, and the events of the service.

import { pageOf } from "./address.js";
import { allUsage } from "./all-usage.js";
import { Failure, h, may, refill, request, reveal, setText, trouble, urlOf } from "./dom.js";
import { overview, withProblems } from "./overview.js";
import { counters } from "./counters.js";
import { loaded } from "./parts.js";
import { AGE_CHANGED, catchUp, hasBroken, isLate, markOld, repeat } from "./refresh.js";
import { tenant, tenants } from "./tenants.js";

/** How long to wait for an event or an answer before the connection counts as lost, in milliseconds. */
const SILENCE_MS = 5000;
/** How long to wait before the next attempt, or the next probe by a key that gets no events, in milliseconds. */
const RETRY_MS = 2000;
/** How long to wait for the tenants of a key before the page of all tenants opens, in milliseconds. */
const HOME_MS = 5000;
/** How often the page looks at the clock, in milliseconds. */
const WAKE_MS = 1000;

const main = document.getElementById("main");
const connection = document.getElementById("connection");
const account = document.getElementById("session");
const refusal = document.getElementById("refusal");

/** The last event; none while the service does not answer. */
let live = null;
/** The stream of events, and the timer for the next one. */
let source = null;
let overdue;
/** Whether the service answers: "up", "lost", or empty while that is not known. */
let link = "";
/** The rounds of reads that replace old numbers and have not ended. */
let updates = 0;
/** Counts the probes and the checks of the session, so that a late answer is ignored. */
let checks = 0;
/** Who is signed in. */
let session = null;
/** The page that the bare address shows to a key with the scope read. */
let home;
/** What is shown: an element, `close`, and `update` if it needs the events or `watch` if it can do without. */
let view = null;

/** The view of an address such as `#/tenants/a%2Fb` or `#/tenants?prefix=a`. */
function viewOf(hash) {
  // The bare address is the first page that the key may see. `#/` has always been the overview.
  if (hash === "" && may(session, "read")) return viewOf(home);
  const [path, query] = hash.replace(/^#\/?/, "").split("?");
  const [page, ...rest] = path.split("/");
  if (page === "") return { page, title: "Overview", ...overview(session) };
  if (page === "usage") return { page, title: "Usage", ...withProblems(allUsage(new URLSearchParams(query), session)) };
  if (page === "counters") return { page, title: "Counters", ...counters() };
  if (page === "tenants" && rest.length === 0) {
    return { page, title: "Tenants", ...tenants(new URLSearchParams(query), session) };
  }
  if (page === "tenants" && rest.length === 1) {
    const name = decodeURIComponent(rest[0]);
    return { page, title: name, ...tenant(name, new URLSearchParams(query), session) };
  }
  throw new Failure(404, "This page does not exist", "Choose one above.");
}

function show({ focus }) {
  const [title, control] = [view?.title, document.activeElement.id];
  view?.close?.();
  try {
    view = viewOf(location.hash);
  } catch (failure) {
    const { message, detail } = failure instanceof Failure ? failure : { message: "The address is not valid" };
    view = { page: null, title: "Not found", element: trouble(message, detail) };
  }
  if (view.update && !may(session, "metrics")) {
    view.close?.();
    const detail = `The key ${session.key} does not have the scope metrics. Usage and tenants can be seen with the scope read.`;
    view = { page: view.page, title: view.title, element: trouble("This key does not show the state of the cluster", detail) };
  }
  document.title = `${view.title} · Headcount`;
  for (const link of document.querySelectorAll("nav a")) {
    const isHere = link.hash === `#/${view.page}`;
    if (isHere) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  main.replaceChildren(view.element);
  if (live) (view.update ?? view.watch)?.(live);
  showConnection();
  // A field that has changed the address of its page keeps the focus.
  if (focus) ((title === view.title && document.getElementById(control)) || main).focus();
  const { element, close } = view;
  let list;
  const end = repeat(async () => {
    const { flagged } = await request("flagged").catch(() => null) ?? {};
    const box = element.querySelector(".flagged");
    if (box) markOld(box, !flagged);
    if (flagged?.length) list ??= await loaded(import("./flagged.js"));
    if (flagged) list?.show(element, flagged);
  }, 5000);
  view.close = () => [end(), close?.()];
}

/** Hides the tabs that the key cannot use. */
function offerTabs() {
  for (const link of document.querySelectorAll("header nav a")) {
    link.hidden = !session || !may(session, ["#/usage", "#/tenants"].includes(link.hash) ? "read" : "metrics");
  }
}

/** The state of the numbers on the page, and its words. */
function freshness() {
  if (link === "lost") return ["lost", "No connection. Values are old."];
  if (updates > 0) return ["updating", "Updating…"];
  if (link === "") return ["", ""];
  return hasBroken() || main.querySelector(".old") ? ["old", "Some values are old."] : ["live", "Live"];
}

function showConnection() {
  const [state, text] = freshness();
  connection.dataset.state = state;
  main.classList.toggle("old", state === "lost" || state === "updating");
  setText(connection, text);
}

/** Reads numbers again. The page is not called live until they have come. */
async function update(which) {
  updates++;
  showConnection();
  await catchUp(which);
  updates--;
  showConnection();
}

function setLink(next) {
  const isBack = link === "lost" && next === "up";
  link = next;
  if (isBack) update("all");
  else showConnection();
}

function stop() {
  source?.close();
  clearTimeout(overdue);
}

/** Says that the values are old, and tries again. */
function retry() {
  stop();
  live = null;
  view?.lost?.();
  setLink("lost");
  overdue = setTimeout(begin, RETRY_MS);
}

/** Asks whether the service answers, at no cost to the key's rate limit. The view's own reads notice a revoked key. */
async function probe() {
  const check = ++checks;
  const status = await request("healthz", { limitMs: SILENCE_MS }).then(() => 200, (failure) => failure.status);
  if (check !== checks) return;
  if (status === 200) follow();
  else if (status === 0 || status >= 500) retry();
  // A proxy may keep this route to itself.
  else begin();
}

/** Follows the events of the service, one each second. A key that may not see them probes instead. */
function follow() {
  stop();
  // A browser has few connections to one service, and every tab would keep one.
  if (document.hidden) return;
  if (!may(session, "metrics")) {
    overdue = setTimeout(probe, RETRY_MS);
    return setLink("up");
  }
  source = new EventSource(urlOf("dashboard/live"));
  source.onmessage = ({ data }) => {
    clearTimeout(overdue);
    overdue = setTimeout(retry, SILENCE_MS);
    live = JSON.parse(data);
    (view?.update ?? view?.watch)?.(live);
    setLink("up");
  };
  source.onerror = retry;
  overdue = setTimeout(retry, SILENCE_MS);
}

/** Why a pasted text is no key. A browser would not even send most such characters. */
function flawOf(key) {
  const quotes = new Set(key.match(/[\p{Quotation_Mark}`]/gu));
  if (quotes.size) return `The key has quotes: ${[...quotes].join(" ")}. Paste it without them.`;
  const code = key.match(/[^!-~]/u)?.[0].codePointAt(0).toString(16).toUpperCase().padStart(4, "0");
  return code && `The key has a space or another character that no key has (U+${code}). Copy it again.`;
}

/** Asks for an API key. */
function signIn() {
  stop();
  view?.close?.();
  view = live = session = null;
  checks++;
  offerTabs();
  setLink("");
  account.replaceChildren();
  refusal.replaceChildren();
  const key = h("input", { type: "password", id: "key", required: true, autocomplete: "current-password", spellcheck: "false" });
  const answer = h("div", { role: "alert" });
  const refuse = (reason) => {
    setText(answer, reason);
    key.select();
    reveal(answer);
  };
  const submit = async (event) => {
    event.preventDefault();
    const flaw = flawOf(key.value.trim());
    if (flaw) return refuse(flaw);
    // A proxy with basic authentication needs Authorization for itself.
    const headers = { "Headcount-Key": key.value.trim() };
    try {
      await request("dashboard/session", { method: "POST", headers });
      await begin();
    } catch (failure) {
      refuse(failure.status === 401 ? "This key is wrong, revoked or expired." : `${failure.message}. ${(failure.status && failure.detail) || "Try again."}`);
    }
  };
  document.title = "Sign in · Headcount";
  main.replaceChildren(
    h("form", { class: "sign-in", onsubmit: submit },
      h("h1", {}, "Sign in"),
      h("label", { for: "key" }, "API key"),
      key,
      h("button", {}, "Sign in"),
      answer,
      h("p", { class: "quiet" }, "An operator makes one with ", h("code", {}, "headcount key add"), ".")),
  );
  key.focus();
}

/** Only the service can remove the cookie, which scripts cannot touch. */
async function signOut() {
  refusal.replaceChildren();
  try {
    await request("dashboard/session", { method: "DELETE", limitMs: SILENCE_MS });
    signIn();
  } catch (failure) {
    const advice = `${failure.message}. Sign out again later, or delete this site's cookies.`;
    refill(refusal, h("div", { role: "alert" }, trouble("You are still signed in", advice)));
  }
}

/**
 * The page of the only tenant that a restricted key sees, and otherwise the page of all tenants.
 * @param {{key: string | null, scopes: string[], is_restricted: boolean}} signedIn
 */
async function findHome(signedIn) {
  if (!signedIn.is_restricted || !may(signedIn, "read")) return "#/usage";
  const page = await request("tenants?limit=2", { limitMs: HOME_MS }).catch((failure) => {
    // The page of all tenants reports other failures.
    if (failure.status === 401) throw failure;
  });
  const hasOne = page?.exact && page.tenants.length === 1 && !page.next_cursor;
  return hasOne ? pageOf(page.tenants[0].tenant) : "#/usage";
}

/** Finds out who is signed in, and shows the page or the form. */
async function begin() {
  const check = ++checks;
  let found;
  try {
    found = await request("dashboard/session", { limitMs: SILENCE_MS });
    // A proxy may answer with a page of its own.
    if (!found) throw new Failure(0, "The answer broke off", "This page tries again.");
    if (found.key !== session?.key) home = await findHome(found);
  } catch (failure) {
    if (failure.status === 401 || check !== checks) return;
    if (!view) refill(main, trouble(failure.message, failure.detail));
    if (failure.status !== 429) return retry();
    // The service answers, although the key is over its limit.
    if (session) follow();
    else overdue = setTimeout(begin, RETRY_MS);
    return;
  }
  if (check !== checks) return;
  const isSame = view != null && JSON.stringify(found) === JSON.stringify(session);
  session = found;
  // A new view reads its numbers anyway.
  if (!isSame) link = "";
  offerTabs();
  follow();
  // What the user has typed stays.
  if (isSame) return;
  const leave = h("button", { class: "plain", onclick: signOut }, "Sign out");
  account.replaceChildren(...(session.key ? [h("span", {}, session.key), leave] : []));
  show({ focus: document.getElementById("key") != null });
}

addEventListener("signed-out", () => {
  if (!document.getElementById("key")) signIn();
});
addEventListener("hashchange", () => {
  if (session) show({ focus: true });
});
document.addEventListener("visibilitychange", () => {
  if (!session) return;
  if (document.hidden) {
    stop();
    if (link === "up") setLink("");
  } else {
    update("due");
    begin();
  }
});
// No event says that the computer has slept.
setInterval(() => !document.hidden && isLate(SILENCE_MS) && update("due"), WAKE_MS);
addEventListener(AGE_CHANGED, showConnection);
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault();
  main.focus();
});
begin();
