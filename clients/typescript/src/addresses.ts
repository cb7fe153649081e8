// Lets the `fetch` of Node.js try all addresses of a name. By itself, it stays with one that accepts and then hangs.
//
// Invariant: no setting of the process changes, and every request passes through the program's dispatcher.

// Without `node:`, so that `browser` in package.json can take them out of bundles for other runtimes.
import dns from "dns";
import net from "net";

/** How long an address may take to connect. The 500 ms of Node.js would skip a distant service. */
const PROBE_TIMEOUT_MS = 1000;
/** How many addresses are probed for one route. */
const PROBES_MAX = 8;
const LOOKUP_TIMEOUT_MS = 1000;
/** How long a route is used before the name is resolved again. */
const ROUTE_AGE_MAX_MS = 30_000;
const IS_ADDRESS = /^[\d.]+$|^\[/;

/** The documented interface of undici, which implements `fetch` in Node.js. */
interface Dispatcher {
  dispatch(request: { origin: string; servername?: string; headers?: object }, handler: unknown): boolean;
}

/** How requests reach a URL. */
export interface Route {
  /** The number of addresses that the route was chosen from. */
  readonly choices: number;
  /** What to add to the options of `fetch`. */
  readonly options?: { dispatcher: Dispatcher };
  readonly address?: string;
}

/** Leaves the choice of an address to `fetch`. */
export const BY_NAME: Route = { choices: 1 };

/** Chooses among the addresses of one URL. */
export class Addresses {
  readonly #url: URL;
  #route = BY_NAME;
  #expiresAt = 0;
  #choosing: Promise<Route> | undefined;
  /** How a request on the current route has failed. An error may be no more than a stale connection. */
  #failure: "hang" | "error" | undefined;

  constructor(url: string) {
    this.#url = new URL(url);
  }

  async route(): Promise<Route> {
    const needsChoice = this.#failure === "hang" || this.#route !== BY_NAME;
    if (!needsChoice || IS_ADDRESS.test(this.#url.hostname) || !isDirect()) return BY_NAME;
    if (performance.now() < this.#expiresAt) return this.#route;
    return (this.#choosing ??= this.#choose().then((route) => {
      this.#choosing = undefined;
      this.#failure = undefined;
      this.#expiresAt = performance.now() + ROUTE_AGE_MAX_MS;
      return (this.#route = route);
    }));
  }

  /** Notes that a request got no response. Requests that hang together move on once. */
  noteFailure(used: Route, hasHung: boolean): void {
    if (used !== this.#route) return;
    this.#expiresAt = 0;
    if (hasHung) this.#failure = "hang";
    else this.#failure ??= "error";
  }

  /** Finds the first address that accepts a connection, from the current address or, after a hang, the next. */
  async #choose(): Promise<Route> {
    const found = await resolve(this.#url.hostname).catch((): string[] => []);
    const choices = found.length;
    if (choices < 2) return BY_NAME;
    // Sorted, because a name server may rotate them.
    const sorted = found.toSorted();
    const start = sorted.indexOf(this.#route.address ?? found[0] ?? "") + Number(this.#failure === "hang");
    const port = Number(this.#url.port || (this.#url.protocol === "https:" ? 443 : 80));
    for (const address of [...sorted.slice(start), ...sorted.slice(0, start)].slice(0, PROBES_MAX)) {
      if (!(await accepts(address, port).catch(() => false))) continue;
      return { choices, address, options: { dispatcher: pinned(this.#url, address) } };
    }
    // Not `BY_NAME` itself, so that any failure repeats the choice.
    return { choices: 1 };
  }
}

/** Whether `fetch` itself gave up on a connection or a TLS handshake, as it does after 10 s. */
export function isConnectTimeout(error: unknown): boolean {
  return codeOf(error) === "UND_ERR_CONNECT_TIMEOUT";
}

/** Whether `fetch` is known to have failed before it had a connection. */
export function isUnsent(error: unknown): boolean {
  return isConnectTimeout(error) || ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN"].some((code) => code === codeOf(error));
}

function codeOf(error: unknown): unknown {
  return (error as { cause?: { code?: unknown } } | undefined)?.cause?.code;
}

/** Sends to one address. The `Host` header and the check of the certificate keep the name. */
function pinned({ protocol, host, hostname, port }: URL, address: string): Dispatcher {
  const origin = `${protocol}//${address.includes(":") ? `[${address}]` : address}${port && `:${port}`}`;
  return {
    dispatch(request, handler) {
      const headers = { ...request.headers, host };
      return globalDispatcher()?.dispatch({ ...request, origin, headers, servername: hostname }, handler) ?? false;
    },
  };
}

/** Returns no addresses if the lookup fails. */
function resolve(host: string): Promise<string[]> {
  return new Promise((settle) => {
    const timer = setTimeout(settle, LOOKUP_TIMEOUT_MS, []);
    dns.lookup(host, { all: true }, (error, found) => {
      clearTimeout(timer);
      settle(error ? [] : [...new Set(found.map(({ address }) => address))]);
    });
  });
}

function accepts(host: string, port: number): Promise<boolean> {
  return new Promise((settle) => {
    const socket = net.connect({ host, port, timeout: PROBE_TIMEOUT_MS });
    for (const event of ["connect", "timeout", "error"] as const) {
      socket.on(event, () => {
        socket.destroy();
        settle(event === "connect");
      });
    }
  });
}

/** Node.js does not export `getGlobalDispatcher`. All copies of undici share the dispatcher through this symbol. */
function globalDispatcher(): Dispatcher | undefined {
  // The first use of this class loads `fetch`, which makes the dispatcher.
  Reflect.get(globalThis, "Headers");
  return Reflect.get(globalThis, Symbol.for("undici.globalDispatcher.2")) as Dispatcher | undefined;
}

/** Whether `fetch` connects to the service itself. A proxy or a mock needs the name. */
function isDirect(): boolean {
  return globalThis.process?.versions?.node !== undefined && globalDispatcher()?.constructor.name === "Agent";
}
