// The parts of Node.js that the client uses, so that `npm pack` in a checkout needs only the compiler.
//
// Invariant: no exported type names them, so users need no types of Node.js either.

declare module "crypto" {
  interface Hash {
    update(data: string, encoding: "base64" | "utf8"): Hash;
    digest(encoding: "hex"): string;
  }
  const crypto: { createHash(algorithm: "sha256"): Hash };
  export default crypto;
}

declare module "dns" {
  interface Found {
    address: string;
    family: number;
  }
  const dns: {
    lookup(host: string, options: { all: true }, done: (error: Error | null, found: Found[]) => void): void;
  };
  export default dns;
}

declare module "fs" {
  interface Stats<T> {
    ino: T;
    size: T;
    mode: T;
  }
  function chmodSync(path: string, mode: number): void;
  function closeSync(fd: number): void;
  function existsSync(path: string): boolean;
  function fstatSync(fd: number, options: { bigint: true }): Stats<bigint>;
  function fsync(fd: number, done: (error: Error | null) => void): void;
  function fsyncSync(fd: number): void;
  function linkSync(from: string, to: string): void;
  function lstatSync(path: string): Stats<number> & { uid: number; isDirectory(): boolean };
  function mkdirSync(path: string, mode: number): void;
  function openSync(path: string, flags: string, mode?: number): number;
  function readFileSync(file: string | number, encoding: "latin1" | "utf8"): string;
  function readdirSync(path: string): string[];
  function renameSync(from: string, to: string): void;
  function rmdirSync(path: string): void;
  function statSync(path: string): Stats<number>;
  function statSync(path: string, options: { bigint: true; throwIfNoEntry: false }): Stats<bigint> | undefined;
  function unlinkSync(path: string): void;
  function writeFileSync(fd: number, data: string): void;
  function writeSync(fd: number, data: string): number;
}

declare module "net" {
  interface Socket {
    on(event: "connect" | "timeout" | "error", listener: () => void): void;
    destroy(): void;
  }
  const net: { connect(options: { host: string; port: number; timeout: number }): Socket };
  export default net;
}

declare module "path" {
  function dirname(path: string): string;
  function resolve(path: string): string;
}

declare module "timers" {
  const timers: {
    setImmediate(callback: () => void): void;
    setInterval(callback: () => void, ms: number): NodeTimer;
    setTimeout(callback: () => void, ms: number): NodeTimer;
  };
  export default timers;
}

declare module "worker_threads" {
  const threads: { isMainThread: boolean };
  export default threads;
}

declare module "zlib" {
  const zlib: { crc32(data: string): number };
  export default zlib;
}

interface NodeTimer {
  refresh(): NodeTimer;
  unref(): NodeTimer;
}

type NodeListener = (first: unknown, second: unknown) => void;

interface NodeProcess {
  readonly env: Record<string, string | undefined>;
  readonly pid: number;
  readonly platform: string;
  readonly versions: { node?: string };
  /** Whether the event `exit` has begun. */
  readonly _exiting?: boolean;
  geteuid?(): number;
  kill: (pid: number, signal?: string | number) => true;
  listeners(event: string): NodeListener[];
  off(event: string, listener: NodeListener): void;
  on(event: string, listener: NodeListener): void;
  prependListener(event: string, listener: NodeListener): void;
  removeAllListeners(event: string): void;
}

/** Other runtimes lack it, or a part of it. */
// eslint-disable-next-line no-var -- Only `var` declares a property of `globalThis`.
declare var process: Partial<NodeProcess> | undefined;
