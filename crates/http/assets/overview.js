// The overview: whether the service works, how much it does, and what is wrong.

import { pageOf } from "./address.js";
import { CONFLICTS, byName, moves } from "./counters.js";
import { tableButton } from "./csv.js";
import { clock, count, duration, h, name, rate, refill, request, sentence, setText, trouble, urlOf } from "./dom.js";
import { markOld, repeat } from "./refresh.js";

/** Seconds between two points of a chart. */
const POINT_S = 5;
/** Without an event for this long, the points of the charts are asked for again, in milliseconds. */
const GAP_MS = 15_000;
/** Points of an hour. */
const POINTS_MAX = 720;

/** A number with its label. */
function tile(label, hint) {
  const value = h("dd", {}, "–");
  return { element: h("div", { class: "tile", title: hint }, h("dt", {}, label), value), value };
}

/** Whether something works: a sign, a sentence, and the reason if it does not. */
function check(good, bad) {
  const title = h("strong", {}, "…");
  const detail = h("p", {});
  const element = h("div", { class: "check", "data-state": "waiting" }, title, detail);
  const update = (reason) => {
    element.dataset.state = reason == null ? "good" : "bad";
    setText(title, reason == null ? good : bad);
    setText(detail, reason ?? "");
  };
  const lost = () => {
    element.dataset.state = "waiting";
    setText(title, "Not known");
    setText(detail, "There is no connection to the service.");
  };
  return { element, update, lost };
}

/** What is wrong with a counter, in the service's words. */
function troubles(counter) {
  const { state, reason, problem, warning, catch_up: catchUp } = counter;
  const isComplete = state === "complete";
  const found = [problem, warning, ...(isComplete ? [] : [reason, catchUp])].filter(Boolean);
  if (isComplete && found.length === 0) return [];
  const title = `Counter ${counter.name} ${isComplete ? "has a problem" : `is ${state}`}`;
  return [[title, found.map(sentence).join(" ")]];
}

/** The problems of spends and of all counters, each as a title and a detail. */
function problems(live, counters) {
  const spends = [["Spends cannot be decided", live.why_not_spends], ["Spends are slow", live.slow_spends]]
    .filter(([, why]) => why != null).map(([title, why]) => [title, sentence(why)]);
  const conflicts = counters.some((counter) => counter.conflicting_readings);
  return [...spends, ...counters.flatMap(troubles), ...(conflicts ? [["Some readings conflict", CONFLICTS]] : [])];
}

/** A view with the titles of whatever is wrong above it, so that operators see them on the first page. */
export function withProblems({ element, close }) {
  const notice = h("div", { role: "status" });
  const watch = (live) => {
    const titles = [
      live.refuses_posts == null ? null : "Posts are refused",
      live.is_inexact == null ? null : "Counts are not exact",
      ...problems(live, byName(live.counters)).map(([title]) => title),
    ].filter(Boolean);
    refill(notice, titles.length ? trouble(titles.join(" · "), h("a", { href: "#/" }, "See the reasons")) : null);
  };
  return { element: h("div", {}, notice, element), watch, close };
}

/** A chart over the last hour. `lines` are a label and the field of a point for each. */
function chart(title, lines, format) {
  const plot = h("div", { class: "plot" });
  const summary = h("figcaption", {}, title);
  const element = h("figure", {}, summary, plot);
  const dark = matchMedia("(prefers-color-scheme: dark)");
  let points = [];
  let drawn = null;
  const data = () => [
    points.map((point) => point.time_ms / 1000),
    ...lines.map(([, field]) => points.map((point) => point[field])),
  ];
  const draw = () => {
    drawn?.destroy();
    const color = (variable) => getComputedStyle(element).getPropertyValue(variable).trim();
    const axis = { stroke: color("--quiet"), grid: { stroke: color("--line"), width: 1 }, ticks: { show: false }, font: "12px system-ui" };
    const series = lines.map(([label], index) => ({
      label,
      stroke: color(`--chart-${index + 1}`),
      width: 2,
      dash: index === 0 ? undefined : [6, 3],
      points: { show: false },
      value: (_, value) => format(value),
    }));
    const options = {
      width: plot.clientWidth || 300,
      height: 180,
      cursor: { drag: { x: false, y: false } },
      scales: { y: { range: (_, __, most) => [0, Math.max(most, 1) * 1.1] } },
      axes: [
        { ...axis, space: 80, size: 32, values: (_, times) => times.map(clock) },
        { ...axis, size: 64, values: (_, values) => values.map(format) },
      ],
      series: [{ label: "Time", value: (_, time) => (time == null ? "–" : clock(time)) }, ...series],
    };
    drawn = new uPlot(options, data(), plot);
  };
  const resized = new ResizeObserver(() => {
    if (drawn && plot.clientWidth) drawn.setSize({ width: plot.clientWidth, height: 180 });
  });
  const set = (next) => {
    points = next;
    if (drawn) drawn.setData(data());
    else draw();
  };
  resized.observe(plot);
  dark.addEventListener("change", draw);
  const close = () => {
    resized.disconnect();
    dark.removeEventListener("change", draw);
    drawn?.destroy();
  };
  return { element, set, close };
}

/** The mean of points of a second each, as one point. */
function mean(points) {
  const average = (field) => points.reduce((sum, point) => sum + point[field], 0) / points.length;
  const most = (field) => Math.max(...points.map((point) => point[field] ?? 0)) || null;
  return {
    time_ms: points.at(-1).time_ms,
    posted: average("posted"),
    new: average("new"),
    duplicates: average("duplicates"),
    append_p50_ms: most("append_p50_ms"),
    append_p99_ms: most("append_p99_ms"),
  };
}

/** The tenants that grow fastest. */
function growing(session) {
  const rows = h("tbody", {});
  const note = h("p", { class: "quiet" }, "Loading…");
  const table = h("table", { class: "list", hidden: true },
    h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Tenant"), h("th", { scope: "col", class: "number" }, "New"))),
    rows);
  let file;
  const saving = tableButton("Download CSV", () => file);
  saving.hidden = true;
  const element = h("section", { class: "ranking" }, h("div", { class: "row" }, h("h2", {}, "Growing fastest"), saving), table, note);
  if (session.is_restricted) {
    setText(note, "The key is for some tenants only, and this compares all of them.");
    return { element, close: () => {} };
  }
  const close = repeat(async () => {
    try {
      const answer = await request("tenants/growing");
      const shown = answer.tenants.slice(0, 8);
      refill(rows, shown.map(({ tenant, new: added }) =>
        h("tr", {},
          h("td", {}, h("a", { href: pageOf(tenant) }, name(tenant))),
          h("td", { class: "number" }, count(added)))));
      const lines = answer.tenants.map(({ tenant, new: added }) => [tenant, added, answer.seconds, Boolean(answer.approximate)]);
      file = { name: `growing-top-${lines.length}.csv`, head: ["tenant", "new", "seconds", "approximate"], numeric: [], rows: lines };
      table.hidden = saving.hidden = shown.length === 0;
      markOld(table, false);
      const about = answer.approximate ? "About " : "";
      const total = `${about}${count(answer.new)} new items and readings in the last ${duration(answer.seconds * 1000)}`;
      setText(note, shown.length ? total : "No new items or readings in the last minutes.");
    } catch (failure) {
      markOld(table, !table.hidden);
      setText(note, failure.detail ?? failure.message);
    }
  }, 5000);
  return { element, close };
}

export function overview(session) {
  const writes = check("Posts are accepted", "Posts are refused");
  const reads = check("Counts are exact", "Counts are not exact");
  const tiles = {
    items: tile("Items", "Different ids, over all tenants"),
    readings: tile("Readings", "Readings of all tenants, including voided and expired readings"),
    tenants: tile("Tenants"),
    posted: tile("Ingest rate", "Items and readings that this node has acknowledged, with duplicates"),
    new: tile("New", "Items and readings that were counted for the first time, whichever node got them"),
    duplicates: tile("Duplicates", "Items and readings that had been counted before, whichever node got them"),
    corrections: tile("Corrections", "Changes to stored readings, including voids"),
    append: tile("Commit p99", "p99 latency until a batch is durable"),
  };
  const wrong = h("section", { "aria-label": "Problems", hidden: true });
  const moving = h("p", { class: "hint", hidden: true });
  const rates = chart("Items and readings per second", [["Ingest rate", "posted"], ["New", "new"]], rate);
  const times = chart("Commit latency", [["p99", "append_p99_ms"], ["p50", "append_p50_ms"]], duration);
  const fastest = growing(session);
  const first = h("p", { class: "hint", hidden: true }, "Nothing is counted yet. Post the first item: ",
    h("code", {}, `curl ${urlOf("items")} -H 'Content-Type: application/json' -d '{"id":"5","tenant":"asd"}'`));
  const element = h("div", {},
    h("h1", { class: "hidden" }, "Overview"),
    h("div", { class: "checks", role: "status" }, writes.element, reads.element),
    wrong, moving, first,
    h("dl", { class: "tiles" }, Object.values(tiles).map((tile) => tile.element)),
    h("div", { class: "charts" }, rates.element, times.element),
    fastest.element);

  let points = null;
  let recent = [];
  const drawAll = () => [rates, times].forEach((chart) => chart.set(points));
  const load = async () => {
    points = await request("dashboard/history").catch(() => points ?? []);
    recent = [];
    if (element.isConnected) drawAll();
  };
  load();

  const update = (live) => {
    const known = live.counters.filter((counter) => counter.tenants != null);
    const tenants = known.length ? Math.max(...known.map((counter) => counter.tenants)) : null;
    writes.update(live.refuses_posts);
    reads.update(live.is_inexact);
    setText(tiles.items.value, count(live.items));
    setText(tiles.readings.value, count(live.readings));
    setText(tiles.tenants.value, count(tenants));
    setText(tiles.posted.value, rate(live.now.posted));
    setText(tiles.new.value, rate(live.now.new));
    setText(tiles.duplicates.value, rate(live.now.duplicates));
    setText(tiles.corrections.value, rate(live.now.corrections));
    setText(tiles.append.value, duration(live.now.append_p99_ms));
    first.hidden = live.items !== 0 || tenants > 0;
    const counters = byName(live.counters);
    const lock = live.spend_lock_moved == null ? [] : [`The spend lock moved ${live.spend_lock_moved}.`];
    setText(moving, [...counters.flatMap(moves), ...lock].join(" "));
    moving.hidden = moving.textContent === "";
    const found = problems(live, counters);
    refill(wrong, found.map(([title, detail]) => trouble(title, detail)));
    wrong.hidden = found.length === 0;
    const last = recent.at(-1) ?? points?.at(-1);
    // The service has recorded what this page has missed.
    if (last && live.now.time_ms - last.time_ms > GAP_MS) load();
    recent.push(live.now);
    if (points && recent.length >= POINT_S) {
      points = [...points, mean(recent)].slice(-POINTS_MAX);
      recent = [];
      drawAll();
    }
  };
  const lost = () => [writes, reads].forEach((check) => check.lost());
  const close = () => [rates, times, fastest].forEach((part) => part.close());
  return { element, update, lost, close };
}
