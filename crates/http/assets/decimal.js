// The service's decimal strings: their sums, their order and how the page writes them.
// Invariant: no amount passes through a float.

/** The decimals of every amount, at most. */
const DECIMALS = 12;

/**
 * An amount as a whole number of its least steps.
 * @param {string} text
 */
export function unitsOf(text) {
  const [whole, fraction = ""] = text.split(".");
  return BigInt(whole + fraction.padEnd(DECIMALS, "0"));
}

/** @type {(units: bigint) => bigint} */
export const magnitude = (units) => (units < 0n ? -units : units);

/**
 * An amount as the service would write it.
 * @param {bigint} units
 */
export function textOf(units) {
  const digits = String(magnitude(units)).padStart(DECIMALS + 1, "0");
  const fraction = digits.slice(-DECIMALS).replace(/0+$/, "");
  return `${units < 0n ? "-" : ""}${digits.slice(0, -DECIMALS)}${fraction && `.${fraction}`}`;
}

/** @type {(amounts: (string | null)[]) => string | null} Unknown if a part is. */
export const sumOf = (amounts) =>
  (amounts.includes(null) ? null : textOf(amounts.reduce((sum, it) => sum + unitsOf(it ?? "0"), 0n)));

/** @type {(text: string | null) => string} An amount for people: every digit, with commas between thousands. */
export const amount = (text) => text?.replace(/\d+/, (whole) => whole.replace(/\B(?=(\d{3})+$)/g, ",")) ?? "–";

/**
 * What each amount of a column lacks of the longest fraction. style.css leaves that much room, so the points align.
 * @param {(string | null)[]} column
 * @returns {(text: string | null) => string | null}
 */
export function paddingFor(column) {
  const lengthOf = (/** @type {string | null} */ text) => text?.match(/\.\d+$/)?.[0].length ?? 0;
  const longest = column.reduce((most, it) => Math.max(most, lengthOf(it)), 0);
  return (text) => ".".padEnd(longest, "0").slice(lengthOf(text), longest) || null;
}

/**
 * An answer with its revisions as strings: they go up to 2^63. No user's text matches, because its quotes are escaped
 * and no meter or dimension has a bare number.
 * @type {(json: string) => unknown}
 */
export const parseExactly = (json) => JSON.parse(json.replace(/"revision":\s*(\d+)/g, '"revision":"$1"'));
