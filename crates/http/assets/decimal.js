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

/** @type {(text: string | null) => string} An amount for people: every digit, with commas between thousands. */
export const amount = (text) => text?.replace(/\d+/, (whole) => whole.replace(/\B(?=(\d{3})+$)/g, ",")) ?? "–";
