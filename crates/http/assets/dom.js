// Elements, numbers and requests, as every part of the page needs them.

/**
 * Makes an element. A property whose name begins with "on" is a listener. Children are elements or
 * text; text is never read as HTML.
 */
export function h(tag, properties = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(properties)) {
    if (value === false || value == null) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat(Infinity).filter((child) => child != null));
  return element;
}

/** Sets a text that has changed. An equal one stays, and with it what the user has selected. */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** What tells a control from the others of its parent, also after both are made anew. */
const identityOf = (control) => `${control.parentElement.className} ${control.dataset.where ?? control.hash ?? control.className}`;

/** Shows other children. If one had the focus, its successor has it afterwards, or else the parent. */
export function replace(parent, children) {
  const { activeElement } = document;
  const focused = parent !== activeElement && parent.contains(activeElement) && identityOf(activeElement);
  parent.replaceChildren(...children);
  if (!focused) return;
  const successor = [...parent.querySelectorAll("a, button, [tabindex]")].find((control) => identityOf(control) === focused);
  if (!successor) parent.tabIndex = -1;
  (successor ?? parent).focus({ preventScroll: true });
}

/** Scrolls to the answer to what the user has just done, which a small screen may not show. */
export const reveal = (element) => element.scrollIntoView({ block: "nearest" });

/** Shows other children, unless they are the same: a screen reader is not told twice. */
export function refill(parent, ...children) {
  const next = h(parent.localName, {}, children);
  if (parent.innerHTML !== next.innerHTML) replace(parent, [...next.childNodes]);
}

/** A name that somebody has chosen, in whichever direction it is written. */
export const name = (text) => h("bdi", { class: "name" }, text);

/** A number that stays on one line, by default a large one. style.css needs its length to fit it on the screen. */
export function figure(text, tag = "span", properties = {}) {
  const element = h(tag, { class: "total", ...properties }, text);
  element.style.setProperty("--length", text.length);
  return element;
}

export const digits = (text, kind = "") => figure(text, "span", { class: `digits ${kind}` });

const whole = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const precise = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 2 });
const short = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });
const NONE = "–";

const number = (value) => (value < 10 ? precise : whole).format(value);

export const count = (value) => (value == null ? NONE : whole.format(value));
export const rate = (value) => (value == null ? NONE : `${(value < 1e4 ? number : short.format)(value)}/s`);

/** One of the service's reasons, which it gives as parts of sentences. */
export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1).replace(/([^.!?])$/, "$1.");

const clockFormat = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });

/** The time of day of a moment in seconds since the Unix epoch. Full minutes have no seconds. */
export const clock = (time) => clockFormat.format(time * 1000).replace(/:00$/, "");

export function duration(ms) {
  if (ms == null) return NONE;
  const units = [[1000, "ms"], [60, "s"], [60, "min"], [24, "h"], [Infinity, "d"]];
  for (const [size, unit] of units) {
    if (ms < size) return `${number(ms)} ${unit}`;
    ms /= size;
  }
}

export function bytes(value) {
  if (value == null) return NONE;
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  while (value >= 1024 && units.length > 1) {
    value /= 1024;
    units.shift();
  }
  return `${number(value)} ${units[0]}`;
}

/** What a request was refused with, in the service's words. */
export class Failure extends Error {
  constructor(status, title, detail) {
    super(title);
    Object.assign(this, { status, detail });
  }
}

/** The URL of a route, below the page's own path and without a password that its address may have. */
export const urlOf = (path) => new URL(path, location.origin + location.pathname).href;

/** The port and path of the page, which tell its session from those of other services on the host. */
const PLACE = (location.port || (location.protocol === "https:" ? 443 : 80)) + location.pathname.replace(/[^/]*$/, "");

/** Sends a request and returns the JSON of its answer, which may take as long as a read may wait. */
export async function request(path, { limitMs = 35_000, headers, parse = JSON.parse, ...options } = {}) {
  let response;
  try {
    response = await fetch(urlOf(path), { signal: AbortSignal.timeout(limitMs), headers: { ...headers, "Headcount-Page": PLACE }, ...options });
  } catch {
    throw new Failure(0, "The service does not answer", "This page tries again.");
  }
  const body = response.status === 204 ? null : await response.text().then(parse).catch(() => null);
  if (response.ok) return body;
  // Behind basic authentication it comes with 403, so that the browser keeps the proxy's password.
  const needsKey = body?.type === "urn:headcount:problem:key-required";
  if (response.status === 401 && !needsKey) {
    throw new Failure(403, "A proxy refused the request", "It asks for a login of its own. Reload the page to enter it.");
  }
  // A proxy that finds its services by itself, such as Traefik, has no route while this one is down.
  if (response.status === 404 && !body?.type) {
    throw Object.assign(new Failure(404, "The service does not answer", "This page tries again."), { lacksRoute: true });
  }
  if (response.status === 410 && body?.expired_before) {
    const expired = new Failure(410, "Readings of this period have expired", "Try again for the rest of the period.");
    throw Object.assign(expired, { expiredBefore: body.expired_before });
  }
  const failure = new Failure(needsKey ? 401 : response.status, body?.title ?? "The request failed", body?.detail);
  if (failure.status === 401) dispatchEvent(new CustomEvent("signed-out"));
  throw failure;
}

/** How long a read may wait and scan, in milliseconds. */
const READ_MS = 100_000;

/** A request that may scan, and that `signal` ends. */
export async function read(path, signal, parse) {
  const options = { parse, signal: AbortSignal.any([signal, AbortSignal.timeout(READ_MS)]) };
  const answer = await request(path, options).finally(() => signal.throwIfAborted());
  if (!answer) throw new Failure(0, "The answer broke off", "This page tries again.");
  return answer;
}

/** Whether the same request may succeed later. */
export const mayPass = ({ status, lacksRoute = false }) => lacksRoute || status >= 500 || [0, 408, 429].includes(status);

/** Whether the key of a session has a scope. A service without keys allows everything. */
export const may = ({ key, scopes }, scope) => key == null || scopes.includes(scope) || scopes.includes("admin");

/** Something that is wrong, and what to do. */
export const trouble = (title, detail) =>
  h("div", { class: "trouble" }, h("strong", {}, title), detail ? h("p", {}, detail) : null);
