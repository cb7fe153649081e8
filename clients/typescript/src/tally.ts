// The amounts that a reservation has noted.
//
// Invariant: sums use no floats, and always form a valid reading. A note that would break this changes nothing.

import { NUMBER, value, valuesOf, VALUES_MAX } from "./readings.js";
import type { NewReading, Reading } from "./types.js";

/** Far more than the service keeps, so that only the sum is rounded. */
const DECIMALS = 60;
/** The greatest amount that the service rounds to 0. */
const ZERO_MAX = unitsOf("0.5e-12");

export class Tally {
  /** The estimate of each meter that has no note. */
  readonly #unnoted: Map<string, string>;
  #sums: Map<string, bigint>;

  /** Begins with 0 in each meter of the estimate. */
  constructor(estimate: Reading["values"]) {
    for (const [meter, amount] of Object.entries(estimate)) {
      if (unitsOf(amount) <= ZERO_MAX) {
        throw new RangeError(`the estimate of "${meter}" must be above 0 at 12 decimals, or it would pass any limit`);
      }
    }
    this.#unnoted = new Map(Object.entries(estimate));
    this.#sums = new Map(Object.keys(estimate).map((meter) => [meter, 0n]));
  }

  note(mode: "add" | "set", values: NewReading["values"]): void {
    const notes = valuesOf(values);
    const sums = new Map(this.#sums);
    for (const [meter, amount] of notes) {
      const sum = unitsOf(amount) + (mode === "add" ? (sums.get(meter) ?? 0n) : 0n);
      value(meter, textOf(sum));
      sums.set(meter, sum);
    }
    if (sums.size > VALUES_MAX) throw new RangeError(`a reservation has at most ${String(VALUES_MAX)} meters`);
    this.#sums = sums;
    for (const [meter] of notes) this.#unnoted.delete(meter);
  }

  /** Notes the estimate for each meter that has no note. Returns those meters. */
  keepEstimates(): string[] {
    const meters = [...this.#unnoted.keys()];
    this.note("set", Object.fromEntries(this.#unnoted));
    return meters;
  }

  get isZero(): boolean {
    return [...this.#sums.values()].every((sum) => sum >= -ZERO_MAX && sum <= ZERO_MAX);
  }

  get values(): Reading["values"] {
    return Object.fromEntries([...this.#sums].map(([meter, sum]) => [meter, textOf(sum)]));
  }
}

/** Converts a checked amount to units of 10^-DECIMALS. */
export function unitsOf(amount: string): bigint {
  const [, whole = "", fraction = "", exponent = "0"] = NUMBER.exec(amount) ?? [];
  const digits = whole + fraction;
  // The exponent of a zero is unbounded.
  if (!/[1-9]/.test(digits)) return 0n;
  const length = Math.max(0, whole.length + Number(exponent) + DECIMALS);
  return BigInt(digits.padEnd(length, "0").slice(0, length)) * (amount.startsWith("-") ? -1n : 1n);
}

function textOf(units: bigint): string {
  if (units < 0n) return `-${textOf(-units)}`;
  const digits = String(units).padStart(DECIMALS + 1, "0");
  const fraction = digits.slice(-DECIMALS).replace(/0+$/, "");
  return digits.slice(0, -DECIMALS) + (fraction && `.${fraction}`);
}
