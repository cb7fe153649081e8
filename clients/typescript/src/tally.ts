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
  readonly #estimate: ReadonlyMap<string, bigint>;
  #noted = new Map<string, bigint>();

  constructor(estimate: Reading["values"]) {
    this.#estimate = new Map(Object.entries(estimate).map(([meter, amount]) => [meter, unitsOf(amount)]));
    if (this.unnoted.length === 0 || [...this.#estimate.values()].some((units) => units < 0n)) {
      throw new RangeError("an estimate needs an amount above 0 at 12 decimals, and no negative one");
    }
  }

  note(mode: "add" | "set", values: NewReading["values"]): void {
    const noted = new Map(this.#noted);
    for (const [meter, amount] of valuesOf(values)) {
      const sum = unitsOf(amount) + (mode === "add" ? (noted.get(meter) ?? 0n) : 0n);
      value(meter, textOf(sum));
      noted.set(meter, sum);
    }
    if (new Map([...this.#estimate, ...noted]).size > VALUES_MAX) {
      throw new RangeError(`a reservation has at most ${String(VALUES_MAX)} meters`);
    }
    this.#noted = noted;
  }

  clear(): void {
    this.#noted.clear();
  }

  /** Notes the estimate for each meter that needs a note and has none. */
  keepEstimates(): void {
    for (const meter of this.unnoted) this.#noted.set(meter, this.#estimate.get(meter) ?? 0n);
  }

  /** The meters with an estimate above 0, and without a note. */
  get unnoted(): string[] {
    return [...this.#estimate].flatMap(([meter, units]) => (units > ZERO_MAX && !this.#noted.has(meter) ? meter : []));
  }

  get hasNote(): boolean {
    return this.#noted.size > 0;
  }

  get isZero(): boolean {
    return [...this.#noted.values()].every((sum) => sum >= -ZERO_MAX && sum <= ZERO_MAX);
  }

  /** A reserved meter without a note is 0. */
  get values(): Reading["values"] {
    const meters = [...this.#estimate.keys(), ...this.#noted.keys()];
    return Object.fromEntries(meters.map((meter) => [meter, textOf(this.#noted.get(meter) ?? 0n)]));
  }
}

/** Converts a checked amount to units of 10^-DECIMALS. */
function unitsOf(amount: string): bigint {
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
