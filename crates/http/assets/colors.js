// Gives each group of a chart a colour, which the group keeps on other pages of this tab.
// Invariant: the groups of one chart have different colours, and the page works without the browser's storage.

/** The groups that are told apart; style.css has a colour for each. */
export const COLORS = 6;
/** The groups whose colours are remembered. */
const GROUPS_MAX = 200;
const STORAGE_KEY = "headcount-colors";

/** @type {Map<string, number>} The oldest first. */
let remembered = new Map();
try {
  remembered = new Map(JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "[]"));
} catch {
  // The storage is blocked, so a reload may change the colours.
}

/** @param {string[]} labels The largest group first. It wins a colour that two groups had on different pages. */
export function colorsOf(labels) {
  const free = new Set(Array.from({ length: COLORS }, (_, at) => at + 1));
  const kept = labels.map((label) => remembered.get(label)).map((color) => (color && free.delete(color) ? color : 0));
  const uses = (/** @type {number} */ color) => [...remembered.values()].filter((it) => it === color).length;
  const colors = labels.map((label, at) => {
    // The least used colour is the least likely to meet its other groups.
    const color = kept[at] || [...free].sort((a, b) => uses(a) - uses(b))[0];
    free.delete(color);
    if (!remembered.has(label)) remembered.set(label, color);
    return `--chart-${color}`;
  });
  remembered = new Map([...remembered].slice(-GROUPS_MAX));
  try {
    sessionStorage.setItem(STORAGE_KEY, JSON.stringify([...remembered]));
  } catch {
    // The storage is blocked or full.
  }
  return colors;
}
