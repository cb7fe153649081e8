// A spool's folder, which processes share without locks. docs/internals/spool.md describes it.
//
// All append to one open file. Whoever delivers renames it first, which seals it, and reads it afterwards. An append
// counts only if the file still has its name after the write, and is repeated otherwise.
//
// Invariant: so the reader of a sealed file sees every record that counts, and may delete the file once those are
// settled. Nothing depends on whether another process is alive.

// Without `node:`, so that `browser` in package.json can take them out of bundles for other runtimes.
import * as fs from "fs";
import * as paths from "path";

import { HeadcountError, SpoolError } from "./errors.js";
import { log } from "./log.js";
import { isReading } from "./readings.js";
import { decode, encode } from "./records.js";
import { POSIX_PROCESS } from "./runtime.js";
import type { Item } from "./types.js";

const VERSION = 1;
const MANIFEST = "spool.json";
/** The size at which a file is sealed. A delivery holds one file in memory. */
const FILE_BYTES_MAX = 1024 * 1024;
export const BYTES_MAX_DEFAULT = 2 ** 30;
/** The most records in one write. Their size stays below that of a file, unless they are unusually long. */
const WRITE_RECORDS_MAX = 500;
/** How often a step is repeated because another process came between. */
const RACES_MAX = 100;
/** How long a file is left to the client that named it, unless somebody flushes. */
export const CLAIM_MS = 5000;
/** The age at which a temporary file is taken for that of a dead process. */
const TEMPORARY_AGE_MAX_MS = 60_000;
/** The kind of the items that are forbidden to some keys begins with this. The tags of those keys follow. */
const FORBIDDEN = "refused.for";
/** The most keys that such a kind names. The name of a file has at most 255 bytes. */
const TAGS_MAX = 20;
/** The kind, and unless the file is open, the Unix milliseconds at which it was named and by whom. */
const FILE_NAME =
  /^(items|readings|refused(?:\.readings|\.for(?:-[0-9a-f]{8})+)?|temporary)\.(?:open|(\d+)-([0-9a-f]+)-\d+)$/;
const STICKY = 0o1000;

export type Kind = string;

/**
 * The kinds that are added to, each with that of its refused records. Readings have files of their own, which a client
 * without readings leaves alone: it would take their records for events.
 */
export const REFUSED: ReadonlyMap<Kind, Kind> = new Map([
  ["items", "refused"],
  ["readings", "refused.readings"],
]);

export interface Content {
  readonly name: string;
  readonly items: Item[];
  readonly damaged: number;
  readonly inode: bigint;
  readonly size: number;
}

class OpenFile {
  readonly fd: number;
  readonly inode: bigint;
  size: number;
  /** The size up to which it needs no look at the other files, of which only the open ones grow. */
  sizeMax = 0;

  constructor(readonly path: string) {
    this.fd = fs.openSync(path, "a", 0o600);
    const { ino, size } = fs.fstatSync(this.fd, { bigint: true });
    this.inode = ino;
    this.size = Number(size);
  }

  /** Returns whether they count. After a short write, the next attempt throws its cause. */
  append(records: string): boolean {
    const isWhole = fs.writeSync(this.fd, records) === records.length;
    const status = stat(this.path);
    this.size = Number(status?.size ?? 0);
    return isWhole && status?.ino === this.inode;
  }
}

export class Spool {
  readonly folder: string;
  readonly #urls: string[];
  readonly #bytesMax: number;
  readonly #renamesToRead: boolean;
  readonly #owner = Math.floor(Math.random() * Number.MAX_SAFE_INTEGER).toString(16);
  #serial = 0;
  readonly #files = new Map<Kind, OpenFile>();
  #synced = new Set<string>();

  constructor(folder: string, urls: readonly string[], bytesMax: number, { renamesToRead = false } = {}) {
    if (!folder) throw new TypeError("spool must name a folder");
    if (/^[a-z][a-z0-9+.-]+:\//i.test(folder)) {
      throw new SpoolError("spool must name a folder on this machine, not a URL");
    }
    if (!POSIX_PROCESS) throw new SpoolError("a spool needs Node.js on a POSIX system");
    this.folder = paths.resolve(folder);
    this.#urls = [...new Set(urls)].sort();
    this.#bytesMax = bytesMax;
    this.#renamesToRead = renamesToRead;
    try {
      this.bind();
    } catch (error) {
      throw this.explain(error);
    }
  }

  /** Creates the spool if it is missing. Throws unless it has this version and these URLs. */
  bind(): void {
    const path = this.#path(MANIFEST);
    if (!fs.existsSync(path)) this.#create();
    const { version, urls } = parseManifest(fs.readFileSync(path, "utf8"));
    if (version !== undefined && version !== VERSION) {
      throw new SpoolError(
        `the spool ${this.folder} has version ${JSON.stringify(version)}, and this client knows only ` +
          `${String(VERSION)}; upgrade the client, or use another folder`,
      );
    }
    if (version === undefined || !Array.isArray(urls)) {
      throw new SpoolError(`${path} is damaged; if the spool is for these URLs, delete that file`);
    }
    const [theirs, ours] = [urls.map(String).sort().join(", "), this.#urls.join(", ")];
    if (theirs !== ours) {
      throw new SpoolError(
        `the spool ${this.folder} belongs to ${theirs}, not to ${ours}; ` +
          `use another folder or, if the same service has moved, stop the old clients and delete ${path}`,
      );
    }
  }

  add(item: Item): void {
    this.#append(isReading(item) ? "readings" : "items", encode(item));
  }

  addAll(items: readonly Item[], refused: readonly Item[]): void {
    for (const [kind, refusedKind] of REFUSED) {
      const isOfKind = (item: Item) => isReading(item) === (kind === "readings");
      this.#appendAll(kind, items.filter(isOfKind));
      this.#appendAll(refusedKind, refused.filter(isOfKind));
    }
  }

  /** Closes the files, and makes them survive a power failure. Unlike `sync`, it works while the process exits. */
  finish(): void {
    this.release();
    for (const path of [...this.#names().map(([name]) => this.#path(name)), this.folder]) {
      const fd = attempt(["ENOENT"], fs.openSync, path, "r");
      if (fd === undefined) continue;
      try {
        fs.fsyncSync(fd);
      } finally {
        fs.closeSync(fd);
      }
    }
  }

  /** Appends refused items to a file of their own, durably. */
  async setAside(kind: Kind, items: readonly Item[]): Promise<void> {
    const records = items.map(encode).join("");
    for (let attempts = 0; attempts < RACES_MAX; attempts++) {
      const file = new OpenFile(this.#path(`${kind}.open`));
      try {
        if (!file.append(records)) continue;
        await fsync(file.fd);
      } finally {
        fs.closeSync(file.fd);
      }
      await sync(this.folder);
      if (file.size >= FILE_BYTES_MAX) this.seal(kind);
      return;
    }
    throw this.#contended();
  }

  /** Makes a sealed file one of refused items, which needs no space. Its other items must be settled. */
  setAsideWhole(kind: Kind, name: string): void {
    attempt(["ENOENT"], fs.renameSync, this.#path(name), this.#path(this.#newName(kind)));
  }

  seal(kind: Kind): void {
    attempt(["ENOENT"], fs.renameSync, this.#path(`${kind}.open`), this.#path(this.#newName(kind)));
    this.release();
  }

  /** Closes the open files, or that of one kind. A descriptor would keep its disk space after it is deleted. */
  release(only?: Kind): void {
    for (const [kind, file] of this.#files) {
      if (only && kind !== only) continue;
      this.#files.delete(kind);
      fs.closeSync(file.fd);
    }
  }

  /** Lists the sealed files, without those that other clients have named in the last `claimMs`. */
  sealed(kind: Kind, claimMs = 0): string[] {
    return this.#names()
      .filter(([, its, at, owner]) => its === kind && at && (owner === this.#owner || age(at) >= claimMs))
      .map(([name]) => name);
  }

  /** With the tag of a key, only records that this key may try. */
  hasRecords(tag?: string): boolean {
    const counts = (name: string) => !name.startsWith("temporary") && !(tag && isForbiddenTo(name, tag));
    return this.#statuses().some(({ name, size }) => size > 0 && counts(name));
  }

  forbiddenKinds(): Kind[] {
    return [...new Set(this.#names().flatMap(([, kind = ""]) => (kind.startsWith(FORBIDDEN) ? [kind] : [])))];
  }

  exists(): boolean {
    return fs.existsSync(this.folder);
  }

  hasRefused(): boolean {
    return this.#names().some(([, kind]) => kind?.startsWith("refused"));
  }

  /**
   * Returns the name under which a sealed file may be read, or undefined if another client was faster. In the default
   * spool, a Python client may still append to such a file, until the file loses its name.
   */
  take(kind: Kind, name: string): string | undefined {
    if (!this.#renamesToRead || name.includes(`-${this.#owner}-`)) return name;
    const own = this.#newName(kind);
    return attempt(["ENOENT"], rename, this.#path(name), this.#path(own)) && own;
  }

  /** A file that another client has deleted reads as empty. */
  read(name: string, bytesMax = Infinity): Content {
    const fd = attempt(["ENOENT"], fs.openSync, this.#path(name), "r");
    if (fd === undefined) return { name, items: [], damaged: 0, inode: 0n, size: 0 };
    try {
      const data = fs.readFileSync(fd, "latin1");
      const inode = fs.fstatSync(fd, { bigint: true }).ino;
      return { name, ...decode(data.slice(0, bytesMax)), inode, size: data.length };
    } finally {
      fs.closeSync(fd);
    }
  }

  /** Whether nobody has taken items out of the file since it was read. They must not come back. */
  isCurrent({ name, inode, size }: Content): boolean {
    const status = stat(this.#path(name));
    return status?.ino === inode && status.size >= size;
  }

  /** Leaves only these items in a sealed file. Returns false if another client came between. */
  async reduce(content: Content, items: readonly Item[]): Promise<boolean> {
    const path = this.#path(content.name);
    if (items.length > 0) {
      const temporary = this.#path(this.#newName("temporary"));
      const fd = fs.openSync(temporary, "wx", 0o600);
      try {
        fs.writeFileSync(fd, items.map(encode).join(""));
        await fsync(fd);
        if (!this.isCurrent(content) || !attempt(["ENOENT"], rename, temporary, path)) return false;
      } finally {
        fs.closeSync(fd);
        remove(temporary);
      }
    } else {
      remove(path);
    }
    if (content.damaged > 0) log("warn", `skipped ${String(content.damaged)} torn or damaged record(s) in ${path}`);
    return true;
  }

  /** Removes a tenant's items from all files, durably. */
  async discard(tenant: string): Promise<void> {
    try {
      this.bind();
      const kinds = [...REFUSED.keys(), ...REFUSED.values(), ...this.forbiddenKinds()];
      for (const kind of kinds) await this.#discardOfKind(kind, tenant);
      this.sweep(0);
      await sync(this.folder);
    } catch (error) {
      throw this.explain(error);
    }
  }

  removeIfEmpty(): void {
    this.release();
    if (fs.readdirSync(this.folder).join() !== MANIFEST) return;
    remove(this.#path(MANIFEST));
    try {
      attempt(["ENOENT"], fs.rmdirSync, this.folder);
    } catch {
      // A writer came between.
      this.bind();
    }
  }

  /** Deletes temporary files. Their items are still in the files that they were to replace. */
  sweep(ageMs = TEMPORARY_AGE_MAX_MS): void {
    for (const [name, kind, at = "0"] of this.#names()) {
      if (kind === "temporary" && age(at) >= ageMs) remove(this.#path(name));
    }
  }

  /** Makes what is in the spool now survive a power failure. */
  async sync(): Promise<void> {
    const files = new Map(this.#statuses().map(({ name, ino, size }) => [[name, ino, size].join(), name]));
    const changed = [...files].filter(([state]) => !this.#synced.has(state));
    for (const [, name] of changed) await sync(this.#path(name));
    if (changed.length > 0) await sync(this.folder);
    this.#synced = new Set(files.keys());
  }

  explain(cause: unknown): HeadcountError {
    if (cause instanceof HeadcountError) return cause;
    const message = `cannot use the spool ${this.folder}: ${String(cause)}; check its owner and the free space`;
    return new SpoolError(message, { cause });
  }

  #contended(): SpoolError {
    return new SpoolError(`the files in ${this.folder} keep changing; a spool needs a local file system`);
  }

  #create(): void {
    makeFolder(this.folder);
    // A folder that serves others too keeps its mode, as does a volume of another owner. The files are private.
    if (fs.readdirSync(this.folder).length === 0 && !(fs.statSync(this.folder).mode & STICKY)) {
      attempt(["EPERM"], fs.chmodSync, this.folder, 0o700);
    }
    const temporary = this.#path(this.#newName("temporary"));
    const fd = fs.openSync(temporary, "wx", 0o600);
    try {
      fs.writeFileSync(fd, `${JSON.stringify({ version: VERSION, urls: this.#urls })}\n`);
      fs.fsyncSync(fd);
      // Unlike a rename, a link lets the first of several creators win.
      attempt(["EEXIST", "ENOENT"], fs.linkSync, temporary, this.#path(MANIFEST));
    } finally {
      fs.closeSync(fd);
      remove(temporary);
    }
  }

  #appendAll(kind: Kind, items: readonly Item[]): void {
    for (let at = 0; at < items.length; at += WRITE_RECORDS_MAX) {
      this.#append(kind, items.slice(at, at + WRITE_RECORDS_MAX).map(encode).join(""));
    }
  }

  #append(kind: Kind, records: string): void {
    try {
      const file = this.#files.get(kind);
      if (file && file.size + records.length <= file.sizeMax && file.append(records)) return;
      for (let attempts = 0; attempts < RACES_MAX; attempts++) if (this.#open(kind, records).append(records)) return;
    } catch (error) {
      this.release();
      throw this.explain(error);
    }
    throw this.#contended();
  }

  #open(kind: Kind, record: string): OpenFile {
    this.release(kind);
    this.bind();
    const path = this.#path(`${kind}.open`);
    if ((stat(path)?.size ?? 0) >= FILE_BYTES_MAX) this.seal(kind);
    const file = new OpenFile(path);
    this.#files.set(kind, file);
    const others = this.#statuses().filter(({ ino }) => ino !== file.inode);
    const room = others.reduce((left, { size }) => left - Number(size), this.#bytesMax);
    file.sizeMax = Math.min(room, FILE_BYTES_MAX);
    if (file.size + record.length > room) {
      throw new SpoolError(
        `the spool ${this.folder} is full at ${String(this.#bytesMax)} bytes, so the item was not added; ` +
          "flush() tells why its items are not delivered, and spoolMaxBytes sets the limit",
      );
    }
    return file;
  }

  async #discardOfKind(kind: Kind, tenant: string): Promise<void> {
    this.seal(kind);
    for (let attempts = 0; attempts < RACES_MAX; attempts++) {
      let isComplete = true;
      for (const name of this.sealed(kind)) {
        const taken = this.take(kind, name);
        if (taken !== undefined) await this.#discardFrom(taken, tenant);
        // Another client has renamed it, perhaps before it lost the tenant's items.
        if (taken === undefined) isComplete = false;
      }
      if (isComplete) return;
    }
    throw this.#contended();
  }

  async #discardFrom(name: string, tenant: string): Promise<void> {
    for (let attempts = 0; attempts < RACES_MAX; attempts++) {
      const content = this.read(name);
      const items = content.items.filter((item) => item.tenant !== tenant);
      // A damaged record may be the tenant's.
      if (items.length === content.items.length && content.damaged === 0) return;
      if (await this.reduce(content, items)) return;
    }
    throw this.#contended();
  }

  #names(): RegExpExecArray[] {
    return listFolder(this.folder)
      .map((name) => FILE_NAME.exec(name))
      .filter((match) => match !== null);
  }

  #statuses(): { name: string; ino: bigint; size: bigint }[] {
    return this.#names().flatMap(([name]) => {
      const status = stat(this.#path(name));
      return status ? [{ name, ino: status.ino, size: status.size }] : [];
    });
  }

  #newName(kind: Kind): string {
    return `${kind}.${String(Date.now())}-${this.#owner}-${String(this.#serial++)}`;
  }

  #path(name: string): string {
    return `${this.folder}/${name}`;
  }
}

/** The kind that items get when one more key is refused for them. */
export function forbiddenKind(kind: Kind, tag: string): Kind {
  return [FORBIDDEN, ...[...kind.split("-").slice(1), tag].slice(-TAGS_MAX)].join("-");
}

export function isForbiddenTo(kindOrName: string, tag: string): boolean {
  return kindOrName.startsWith(FORBIDDEN) && (kindOrName.split(".")[1] ?? "").split("-").includes(tag);
}

/** Whether a folder is a spool of these sorted URLs, or undefined if it is no spool yet. */
export function belongsTo(folder: string, urls: readonly string[]): boolean | undefined {
  const text = attempt(["ENOENT", "EACCES"], fs.readFileSync, `${folder}/${MANIFEST}`, "utf8");
  return text === undefined ? undefined : String(parseManifest(text).urls) === String(urls);
}

export function listFolder(path: string): string[] {
  return attempt(["ENOENT", "ENOTDIR"], fs.readdirSync, path) ?? [];
}

/** Creates a folder and its missing parents. With `recursive`, Node.js never returns for a path below /proc. */
export function makeFolder(path: string): void {
  const parent = paths.dirname(path);
  if (fs.existsSync(path) || parent === path) return;
  makeFolder(parent);
  attempt(["EEXIST"], fs.mkdirSync, path, 0o700);
}

function parseManifest(text: string): { version?: unknown; urls?: unknown } {
  try {
    return { ...(JSON.parse(text) as object) };
  } catch {
    return {};
  }
}

function age(unixMs: string): number {
  return Math.abs(Date.now() - Number(unixMs));
}

/** Returns undefined if the call fails with one of the expected codes. */
function attempt<A extends unknown[], T>(expected: string[], call: (...args: A) => T, ...args: A): T | undefined {
  try {
    return call(...args);
  } catch (error) {
    if (expected.includes((error as { code: string }).code)) return undefined;
    throw error;
  }
}

/** The numbers of inodes can exceed 53 bits. */
function stat(path: string): { ino: bigint; size: bigint } | undefined {
  return fs.statSync(path, { bigint: true, throwIfNoEntry: false });
}

function rename(from: string, to: string): true {
  fs.renameSync(from, to);
  return true;
}

function remove(path: string): void {
  attempt(["ENOENT"], fs.unlinkSync, path);
}

function fsync(fd: number): Promise<void> {
  return new Promise((resolve, reject) => {
    fs.fsync(fd, (error) => {
      if (error) reject(error);
      else resolve();
    });
  });
}

async function sync(path: string): Promise<void> {
  const fd = attempt(["ENOENT"], fs.openSync, path, "r");
  if (fd === undefined) return;
  try {
    await fsync(fd);
  } finally {
    fs.closeSync(fd);
  }
}
