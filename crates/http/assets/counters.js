// The counters: a card for each, with its state, and what it does or waits for.

import { bytes, count, duration, h, name, refill, sentence, setText, trouble } from "./dom.js";

/** What a card lists: a label, and the text of a counter. */
const FACTS = [
  ["Partitions", (counter) => counter.partitions],
  ["Joining partitions", (counter) => counter.joining],
  ["Leaving partitions", (counter) => counter.leaving],
  ["Items", (counter) => count(counter.items)],
  ["Readings", (counter) => count(counter.readings)],
  ["Tenants", (counter) => count(counter.tenants)],
  ["Duplicates", (counter) => count(counter.duplicates)],
  ["Corrections", (counter) => count(counter.corrections)],
  ["Conflicting readings", (counter) => (counter.conflicting_readings ? count(counter.conflicting_readings) : null)],
  ["A commit takes", (counter) => duration(counter.commit_us == null ? null : counter.commit_us / 1000)],
  ["Behind", (counter) => duration(counter.lag_ms)],
  ["Batches waiting", (counter) => count(counter.lag_batches)],
  ["Disk", (counter) => bytes(counter.disk_bytes)],
  ["Free disk space", (counter) => bytes(counter.disk_free_bytes)],
  ["Memory of the store", (counter) => bytes(counter.memory_bytes)],
  ["Release", (counter) => counter.version ?? "–"],
  ["Seen", seen],
];

/** What is said about the state, the most urgent first. */
const NOTES = ["problem", "reason", "catch_up", "warning"];

/** The states of a counter, the worst first. */
const STATES = ["unreachable", "incomplete", "busy", "complete"];

/** The parts of a replica in a move of its partition. */
const MOVES = ["joining", "leaving"];

/** What a counter joins and leaves, as sentences. */
export const moves = (counter) =>
  MOVES.filter((way) => counter[way] != null).map((way) => `Counter ${counter.name} is ${way} partition ${counter[way]}.`);

/** What conflicting readings are, and their remedy. */
export const CONFLICTS =
  "An id came again in the same revision with other values or dimensions, so the earliest and then the least counts. " +
  "To correct a reading, post it with a greater revision.";

/** The counters. Where they share the items, each is one for all partitions that it holds. */
export function byName(replicas) {
  const counters = new Map();
  for (const replica of replicas) {
    const { name, partition } = replica;
    const own = partition == null ? name : name.slice(0, name.lastIndexOf(`-p${partition}`));
    counters.set(own, [...(counters.get(own) ?? []), replica.busy ? { ...replica, state: "busy" } : replica]);
  }
  return [...counters].map(([name, [first, ...more]]) =>
    first.partition == null ? first : together(name, [first, ...more]));
}

const fields = (names, value) => Object.fromEntries(names.map((name) => [name, value(name)]));

/** One counter of several replicas: their sums, the slowest, and what is said about any of them. */
function together(name, replicas) {
  const values = (field) => replicas.map((replica) => replica[field]).filter((value) => value != null);
  const sum = (field) => values(field).reduce((all, value) => all + value, null);
  const most = (field) => (values(field).length ? Math.max(...values(field)) : null);
  const said = (field) => {
    const texts = [...new Set(values(field))].map((text) => {
      const of = replicas.filter((replica) => replica[field] === text).map(({ partition }) => partition);
      return of.length === replicas.length ? text : `partition ${of.join(", ")}: ${text}`;
    });
    return texts.map(sentence).join(" ");
  };
  const state = STATES.find((state) => replicas.some((replica) => replica.state === state));
  // If only some are in that state, it is said where.
  const isSame = replicas.every((replica) => replica.state === state);
  const partitions = replicas.map((replica) =>
    isSame || replica.state === "complete" ? replica.partition : `${replica.partition} (${replica.state})`);
  const moving = (way) =>
    replicas.filter((replica) => replica.moving === way).map(({ partition }) => partition).join(", ") || null;
  return {
    name,
    state,
    partitions: partitions.join(", "),
    ...fields(MOVES, moving),
    ...fields(NOTES, said),
    ...fields(["items", "readings", "duplicates", "corrections", "conflicting_readings", "lag_batches", "disk_bytes", "memory_bytes"], sum),
    ...fields(["tenants", "commit_us", "lag_ms", "last_seen_ms_ago"], most),
    disk_free_bytes: values("disk_free_bytes").sort((a, b) => a - b)[0],
    version: values("version")[0],
  };
}

function seen({ state, last_seen_ms_ago: agoMs }) {
  if (state !== "unreachable") return "now";
  return agoMs == null ? "never" : `${duration(agoMs)} ago`;
}

function card(counter) {
  const state = h("span", { class: "state" });
  const notes = h("div", { class: "notes" });
  const facts = FACTS.map(([label, text]) => ({ value: h("dd", {}), label, text }));
  const element = h("article", { class: "card", "aria-label": `Counter ${counter.name}` },
    h("h2", {}, name(counter.name), state),
    notes,
    h("dl", {}, facts.map(({ label, value }) => h("div", {}, h("dt", {}, label), value))));
  const update = (next) => {
    element.dataset.state = next.state;
    setText(state, next.state);
    const texts = [...NOTES.map((field) => next[field]), next.conflicting_readings && CONFLICTS].filter(Boolean);
    refill(notes, texts.map((text) => h("p", {}, sentence(text))));
    for (const { value, text } of facts) {
      setText(value, text(next) ?? "");
      value.parentElement.hidden = text(next) == null;
    }
  };
  update(counter);
  return { element, update };
}

export function counters() {
  const list = h("div", { class: "cards" }, h("p", { class: "quiet" }, "Loading…"));
  const element = h("div", {}, h("h1", {}, "Counters"), list);
  let cards = new Map();
  const update = (live) => {
    const counters = byName(live.counters);
    const names = counters.map((counter) => counter.name);
    const isSame = names.length === cards.size && names.every((name) => cards.has(name));
    if (!isSame || cards.size === 0) {
      cards = new Map(counters.map((counter) => [counter.name, card(counter)]));
      const none = trouble("No counter is known", "Start one, or look at the log of this node.");
      list.replaceChildren(...(names.length ? [...cards.values()].map((card) => card.element) : [none]));
    }
    for (const counter of counters) cards.get(counter.name).update(counter);
  };
  return { element, update };
}
