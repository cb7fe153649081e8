// The spool that a client uses without being given one. docs/internals/spool.md describes where it is.
//
// Invariant: nothing is created until an item must be stored, and no folder is used that another user could prepare.

// Without `node:`, so that `browser` in package.json can take them out of bundles for other runtimes.
import crypto from "crypto";
import * as fs from "fs";

import type { Endpoint } from "./endpoints.js";
import { SpoolError } from "./errors.js";
import { Throttle } from "./log.js";
import { POSIX_PROCESS } from "./runtime.js";
import { BYTES_MAX_DEFAULT, makeFolder, Spool } from "./spool.js";
import type { ClientOptions, Item } from "./types.js";

const NAME_DIGITS = 32;
const PERMISSIONS = 0o777;
const PRIVATE = 0o700;

/** One of the folders in which the spool may be. */
interface Place {
  readonly folder: string;
  /** The parent, if it is in a folder in which all users may write. */
  readonly guard?: string;
  spool?: Spool;
}

export class DefaultSpool {
  readonly #urls: string[];
  readonly #bytesMax: number;
  /** In the order of preference. */
  readonly #places: Place[];
  /** Where each item in memory has its copy. */
  readonly #copies = new WeakMap<Item, Spool>();
  readonly #unreadableLog = new Throttle();

  constructor(endpoints: readonly Endpoint[], { key = "", spoolMaxBytes = BYTES_MAX_DEFAULT }: ClientOptions) {
    if (!(spoolMaxBytes >= 1)) throw new RangeError("spoolMaxBytes must be positive");
    this.#urls = [...new Set(endpoints.map(({ url }) => url))].sort();
    this.#bytesMax = spoolMaxBytes;
    this.#places = POSIX_PROCESS ? placesOf(POSIX_PROCESS, nameOf(this.#urls, endpoints, key.trim())) : [];
  }

  /** The spools that have records. One that cannot be read is logged. */
  found(): Spool[] {
    return this.#places.flatMap((place) => {
      try {
        if (!fs.existsSync(place.folder) || !isSafe(place)) return [];
        const spool = this.#open(place);
        return spool.hasRecords() ? [spool] : [];
      } catch (error) {
        this.#unreadableLog.warn(`items of earlier clients may wait in ${place.folder}: ${String(error)}`);
        return [];
      }
    });
  }

  /** Writes the items that have no copy yet, of which there may be none. Returns the folder that has them. */
  store(items: readonly Item[], refused: readonly Item[], { isDurable }: { isDurable: boolean }): string {
    const isNew = (item: Item) => !this.#copies.has(item);
    const [newItems, newRefused] = [items.filter(isNew), refused.filter(isNew)];
    const causes: string[] = [];
    // The place that worked last comes first, so that a home that cannot be written does not slow down each `add`.
    for (const place of [...this.#places]) {
      try {
        if (place.guard !== undefined) prepareGuard(place, place.guard);
        const spool = this.#open(place);
        spool.addAll(newItems, newRefused);
        for (const item of newItems.concat(newRefused)) this.#copies.set(item, spool);
        if (isDurable) spool.finish();
        if (causes.length > 0) this.#places.reverse();
        return spool.folder;
      } catch (error) {
        causes.push(String(error));
      }
    }
    const why = causes.join("; ") || "this runtime has no POSIX files";
    throw new SpoolError(`cannot use the default spool (${why})`);
  }

  async discard(tenant: string): Promise<void> {
    for (const spool of this.found()) await spool.discard(tenant);
  }

  #open(place: Place): Spool {
    return (place.spool ??= new Spool(place.folder, this.#urls, this.#bytesMax, { renamesToRead: true }));
  }
}

/** A hash, so that the name shows no secret. All clients compute the same. */
function nameOf(urls: readonly string[], endpoints: readonly Endpoint[], key: string): string {
  const hash = crypto.createHash("sha256").update(urls.map((url) => `${url}\n`).join(""), "utf8");
  const sorted = urls.flatMap((url) => endpoints.filter((it) => it.url === url));
  const basic = sorted.find(({ authorization }) => authorization)?.authorization?.slice("Basic ".length) ?? "";
  return (key ? hash.update(key, "utf8") : hash.update(basic, "base64")).digest("hex").slice(0, NAME_DIGITS);
}

function placesOf(process: NodeProcess, name: string): Place[] {
  const [state, home, temporary = "/tmp"] = ["XDG_STATE_HOME", "HOME", "TMPDIR"]
    .map((variable) => process.env[variable])
    .map((path) => (path?.startsWith("/") ? path : undefined));
  const own = state ?? (home && `${home}/.local/state`);
  const guard = `${temporary}/headcount-${String(process.geteuid?.())}`;
  return [...(own ? [{ folder: `${own}/headcount/${name}` }] : []), { folder: `${guard}/${name}`, guard }];
}

function prepareGuard(place: Place, guard: string): void {
  makeFolder(guard);
  if (!isSafe(place)) throw new SpoolError(`${guard} is not a folder of this user with mode 0700`);
}

function isSafe({ guard }: Place): boolean {
  if (guard === undefined) return true;
  const status = fs.lstatSync(guard);
  return status.isDirectory() && status.uid === POSIX_PROCESS?.geteuid?.() && (status.mode & PERMISSIONS) === PRIVATE;
}
