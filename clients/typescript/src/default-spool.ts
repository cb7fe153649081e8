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
import type { Session } from "./session.js";
import { belongsTo, BYTES_MAX_DEFAULT, listFolder, makeFolder, Spool } from "./spool.js";
import type { Transport } from "./transport.js";
import type { ClientOptions, Item } from "./types.js";

const NAME_DIGITS = 32;
const TAG_DIGITS = 8;
/** A hash, and the id of the service if the writer knew it. */
const FOLDER_NAME = /^([0-9a-f]{32})(?:\.([0-9a-f]{32}))?$/;
/** Another client may remove an empty folder under a writer. */
const ATTEMPTS_PER_FOLDER = 3;
const PERMISSIONS = 0o777;
const PRIVATE = 0o700;

/** One of the folders in which the spools may be. */
interface Root {
  readonly path: string;
  /** Whether all users may write in its parent. */
  readonly isShared: boolean;
}

export class DefaultSpool {
  /** What stands for the client's key in the names of files. */
  readonly tag: string;
  readonly #urls: string[];
  readonly #session: Session;
  readonly #keylessName: string = "";
  readonly #ownName: string = "";
  readonly #bytesMax: number;
  /** In the order of preference. */
  readonly #roots: Root[] = [];
  readonly #opened = new Map<string, Spool>();
  /** Whether the folders of other keys belong to these URLs. */
  readonly #hasUrls = new Map<string, boolean | undefined>();
  /** The items in memory that have a copy. */
  readonly #copied = new WeakSet<Item>();
  readonly #unreadableLog = new Throttle();

  constructor({ coordinators, session }: Transport, { key = "", spoolMaxBytes = BYTES_MAX_DEFAULT }: ClientOptions) {
    if (!(spoolMaxBytes >= 1)) throw new RangeError("spoolMaxBytes must be positive");
    this.#urls = [...new Set(coordinators.map(({ url }) => url))].sort();
    this.#session = session;
    this.#bytesMax = spoolMaxBytes;
    if (POSIX_PROCESS) {
      this.#roots = rootsOf(POSIX_PROCESS);
      this.#keylessName = nameOf(this.#urls, [], "");
      this.#ownName = nameOf(this.#urls, coordinators, key.trim());
    }
    this.tag = this.#ownName.slice(0, TAG_DIGITS);
  }

  /** The spools that have records, or with a tag, records that this key may try. What cannot be read is logged. */
  found(tag?: string): Spool[] {
    return this.#roots.flatMap((root) => {
      const list = () => (fs.existsSync(root.path) && isSafe(root) ? listFolder(root.path) : []);
      return this.#logging(root.path, list).flatMap((name) => {
        const folder = `${root.path}/${name}`;
        const open = () => (this.#mayDeliver(folder, name) ? [this.#open(folder)] : []);
        return this.#logging(folder, () => open().filter((spool) => spool.hasRecords(tag)));
      });
    });
  }

  /** Writes the items that have no copy yet, of which there may be none. Returns the folder that has them. */
  store(items: readonly Item[], refused: readonly Item[], { isDurable }: { isDurable: boolean }): string {
    const { service } = this.#session;
    const name = service ? `${this.#keylessName}.${service}` : this.#ownName;
    const isNew = (item: Item) => !this.#copied.has(item);
    const [newItems, newRefused] = [items.filter(isNew), refused.filter(isNew)];
    const causes = new Map<Root, string>();
    // The root that worked last comes first, so that a home that cannot be written does not slow down each `add`.
    for (const root of [...this.#roots]) {
      for (let attempts = 0; attempts < ATTEMPTS_PER_FOLDER; attempts++) {
        try {
          if (root.isShared) prepare(root);
          const spool = this.#open(`${root.path}/${name}`);
          spool.addAll(newItems, newRefused);
          for (const item of newItems.concat(newRefused)) this.#copied.add(item);
          if (isDurable) spool.finish();
          if (root !== this.#roots[0]) this.#roots.reverse();
          return spool.folder;
        } catch (error) {
          causes.set(root, String(error));
        }
      }
    }
    const why = [...causes.values()].join("; ") || "this runtime has no POSIX files";
    throw new SpoolError(`cannot use the default spool (${why})`);
  }

  /** The parameter `service` for the posts of a spool's items. */
  serviceOf({ folder }: Spool): string | undefined {
    const name = folder.slice(folder.lastIndexOf("/") + 1);
    return FOLDER_NAME.exec(name)?.[2] ?? (name === this.#ownName ? undefined : "keyed");
  }

  /** Takes a tenant's items out of the spools that this service may get. */
  async discard(tenant: string): Promise<void> {
    for (const spool of this.found()) {
      if ([undefined, this.#session.service].includes(this.serviceOf(spool))) await spool.discard(tenant);
    }
  }

  removeEmpty(): void {
    for (const spool of this.#opened.values()) {
      try {
        spool.removeIfEmpty();
      } catch {
        // It is gone, or stays.
      }
    }
    this.#opened.clear();
  }

  #mayDeliver(folder: string, name: string): boolean {
    const [, hash, id] = FOLDER_NAME.exec(name) ?? [];
    if (name === this.#ownName || (id && hash === this.#keylessName)) return true;
    // Without an id, only a key tells production's items from a test's.
    if (!hash || id || [name, this.#ownName].includes(this.#keylessName)) return false;
    const hasUrls = this.#hasUrls.get(folder) ?? belongsTo(folder, this.#urls);
    this.#hasUrls.set(folder, hasUrls);
    return hasUrls ?? false;
  }

  #open(folder: string): Spool {
    const open = () => new Spool(folder, this.#urls, this.#bytesMax, { renamesToRead: true });
    const spool = this.#opened.get(folder) ?? open();
    this.#opened.set(folder, spool);
    return spool;
  }

  #logging<T>(folder: string, list: () => T[]): T[] {
    try {
      return list();
    } catch (error) {
      // Another client may have removed it.
      if (!fs.existsSync(folder)) return [];
      this.#unreadableLog.warn(`items of earlier clients may wait in ${folder}: ${String(error)}`);
      return [];
    }
  }
}

/** A hash, so that the name shows no secret. All clients compute the same. */
function nameOf(urls: readonly string[], endpoints: readonly Endpoint[], key: string): string {
  const hash = crypto.createHash("sha256").update(urls.map((url) => `${url}\n`).join(""), "utf8");
  const sorted = urls.flatMap((url) => endpoints.filter((it) => it.url === url));
  const basic = sorted.find(({ authorization }) => authorization)?.authorization?.slice("Basic ".length) ?? "";
  return (key ? hash.update(key, "utf8") : hash.update(basic, "base64")).digest("hex").slice(0, NAME_DIGITS);
}

function rootsOf(process: NodeProcess): Root[] {
  const [state, home, temporary = "/tmp"] = ["XDG_STATE_HOME", "HOME", "TMPDIR"]
    .map((variable) => process.env[variable])
    .map((path) => (path?.startsWith("/") ? path : undefined));
  const own = state ?? (home && `${home}/.local/state`);
  const shared = { path: `${temporary}/headcount-${String(process.geteuid?.())}`, isShared: true };
  return own ? [{ path: `${own}/headcount`, isShared: false }, shared] : [shared];
}

function prepare(root: Root): void {
  makeFolder(root.path);
  if (!isSafe(root)) throw new SpoolError(`${root.path} is not a folder of this user with mode 0700`);
}

function isSafe({ path, isShared }: Root): boolean {
  if (!isShared) return true;
  const status = fs.lstatSync(path);
  return status.isDirectory() && status.uid === POSIX_PROCESS?.geteuid?.() && (status.mode & PERMISSIONS) === PRIVATE;
}
