// Voids an id, erases a tenant, and reopens its name. Nothing is voided or erased without a confirmation.

import { Failure, h, request, setText } from "./dom.js";

/** How long the page waits for a reopening, which purges first, in milliseconds. */
const REOPEN_MS = 3_600_000;

/** @type {(id: string) => HTMLInputElement} */
const field = (id) => h("input", { id, required: true, autocomplete: "off", spellcheck: "false" });

/** @type {(input: HTMLInputElement, label: string, action: string) => HTMLElement[]} */
const asking = (input, label, action) => [
  h("label", { for: input.id }, label),
  h("div", { class: "row" }, input, h("button", { class: "danger" }, action)),
];

/** @param {unknown} error */
function reason(error) {
  if (!(error instanceof Failure)) throw error;
  if (error.status === 0) return "No answer. It is safe to try again.";
  return [error.message, error.detail].filter(Boolean).join(". ");
}

/** @type {(tenant: string, input: HTMLInputElement) => Promise<string>} */
async function voidId(tenant, { value: id }) {
  if (id === "." || id === "..") return "An id can't be . or .. alone.";
  if (!confirm(`Void the id ${id} of ${tenant} for ever?`)) return "Nothing was voided.";
  const [headers, body] = [{ "Content-Type": "application/json" }, JSON.stringify({ id, tenant })];
  const answer = await request("voids?partial=true", { method: "POST", headers, body });
  const [refusal] = /** @type {{errors?: {detail: string}[]}} */ (answer).errors ?? [];
  return refusal ? `Nothing was voided: the ${refusal.detail}.` : `${id} is voided.`;
}

/**
 * Fills `element` with the forms. Returns a function that is told whether the tenant is erased.
 * @param {HTMLElement} element
 * @param {string} tenant
 * @param {() => Promise<void>} changed Reads the tenant's numbers again.
 */
export async function takingBack(element, tenant, changed) {
  // Not in a path, where a proxy could change it.
  const named = `tenant=${encodeURIComponent(tenant)}`;
  const state = /** @type {{erased: boolean, can_reopen: boolean}} */ (await request(`tenant?${named}&dry_run=true`, { method: "DELETE" }));
  const status = h("p", { role: "status", class: "name", tabindex: "-1" });
  let isBusy = false;

  /** @type {(title: string, text: string, work: () => Promise<string>, controls: HTMLElement[]) => HTMLElement} */
  const form = (title, text, work, controls) => {
    const onsubmit = async (/** @type {Event} */ event) => {
      event.preventDefault();
      if (isBusy) return;
      isBusy = true;
      setText(status, "Working…");
      setText(status, await work().catch(reason));
      isBusy = false;
      if (made.hidden) status.focus();
      await changed();
    };
    const made = h("form", { class: "box", onsubmit }, h("h2", {}, title), h("p", { class: "quiet" }, text), controls);
    return made;
  };

  const [id, name] = [field("void-id"), field("erase-name")];
  const erase = async () => {
    if (name.value !== tenant) return "That is not this tenant's name. Nothing was erased.";
    await request(`tenant?${named}`, { method: "DELETE" });
    name.value = "";
    show(true);
    return "The erasure is done.";
  };
  const reopen = async () => {
    const options = { method: "POST", signal: AbortSignal.timeout(REOPEN_MS) };
    const { reopened } = /** @type {{reopened: boolean}} */ (await request(`tenant/reopen?${named}`, options));
    show(false);
    return reopened ? "The name is open again, and empty." : "The name was open already.";
  };
  const never = "A cluster can never use the name again.";
  const voiding = form("Void an id", "The id leaves the count and every period for ever, even if it is posted again later.",
    () => voidId(tenant, id), asking(id, "Id to void", "Void"));
  const erasing = form("Erase the tenant",
    `All its ids and readings are lost, and new ones are refused. ${state.can_reopen ? "You can then reopen the name, empty." : never}`,
    erase, asking(name, "Type its name to confirm", "Erase"));
  const reopening = form("Start over",
    state.can_reopen ? "Reopening gives the name back, without ids and voids. It may take minutes, and goes on if you leave." : never,
    reopen, state.can_reopen ? [h("button", {}, "Reopen")] : []);
  const show = (/** @type {boolean} */ isErased) => {
    voiding.hidden = erasing.hidden = isErased;
    reopening.hidden = !isErased;
  };
  show(state.erased);
  element.replaceChildren(h("div", { class: "boxes" }, voiding, erasing, reopening), status);
  return show;
}
