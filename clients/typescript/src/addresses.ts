// Lets the `fetch` of Node.js try all addresses of a name. Release 18 tries only the first, and later ones stay with
// one that accepts and then hangs.
//
// Invariant: no setting of the process changes, and a dispatcher that the program has configured stays in use.

// Without `node:`, so that `browser` in package.json can take it out of bundles for other runtimes.
import dns from "dns";

/**
 * How long each address but the last may take to connect. It is then given up for good, so the 250 ms of Node.js 20
 * would cut off a distant service that Node.js 18 reaches without this module.
 */
const ADDRESS_TIMEOUT_MS = 1000;
const NODE_TRIES_ALL_SINCE = 20;
/** Where `fetch` has its dispatcher. Node.js exports neither that nor its class. */
const GLOBAL_DISPATCHER = Symbol.for("undici.globalDispatcher.1");
/** How long a name may take to resolve after a request has hung. */
const LOOKUP_TIMEOUT_MS = 1000;
const IS_ADDRESS = /^[\d.]+$|^\[/;

interface Agent {
  close(): Promise<void>;
}

type Lookup = typeof dns.lookup;

let dispatcher: Agent | undefined;

/** Which address of one URL is tried first. */
export class Addresses {
  readonly #host: string;
  /** Both are set once a request has hung. */
  #preferred: string | undefined;
  #agent: Agent | undefined;

  constructor(url: string) {
    this.#host = new URL(url).hostname;
  }

  /** What to add to the options of the global `fetch`. */
  options(): { dispatcher?: object } {
    if (!(this.#agent || nodeRelease() < NODE_TRIES_ALL_SINCE) || !defaultAgent()) return {};
    return { dispatcher: this.#agent ?? (dispatcher ??= newAgent()) };
  }

  /** Prefers the next address, because a request with these options has hung. Returns how many there are. */
  async moveOn(used: { dispatcher?: object }): Promise<number> {
    if (IS_ADDRESS.test(this.#host) || !defaultAgent()) return 1;
    const found = await resolve(this.#host);
    // Requests that hang together move on once.
    if (found.length < 2 || (this.#agent && used.dispatcher !== this.#agent)) return found.length;
    // Sorted, because a name server may rotate them.
    const sorted = [...found].sort();
    const preferred = sorted[(sorted.indexOf(this.#preferred ?? found[0] ?? "") + 1) % sorted.length];
    this.#preferred = preferred;
    this.#agent?.close().catch(() => undefined);
    this.#agent = newAgent((host, options, done) => {
      dns.lookup(host, options, (error, all) => {
        const rank = ({ address }: { address: string }) => Number(address !== preferred);
        done(error, error ? all : [...all].sort((a, b) => rank(a) - rank(b)));
      });
    });
    return found.length;
  }
}

/** It has no addresses if the lookup fails. */
function resolve(host: string): Promise<string[]> {
  return new Promise((settle) => {
    const timer = setTimeout(settle, LOOKUP_TIMEOUT_MS, []);
    dns.lookup(host, { all: true }, (error, found) => {
      clearTimeout(timer);
      settle(error ? [] : [...new Set(found.map(({ address }) => address))]);
    });
  });
}

/** NaN in other runtimes. */
function nodeRelease(): number {
  return typeof process === "undefined" ? NaN : parseInt(process.versions?.node ?? "");
}

/** The dispatcher of `fetch`, unless the program has configured it. */
function defaultAgent(): object | undefined {
  if (Number.isNaN(nodeRelease())) return undefined;
  // The first use of this class loads `fetch`, which makes the dispatcher.
  Reflect.get(globalThis, "Headers");
  const agent = Reflect.get(globalThis, GLOBAL_DISPATCHER) as object | undefined;
  return agent && hasDefaults(agent) ? agent : undefined;
}

function newAgent(lookup?: Lookup): Agent | undefined {
  const Class = defaultAgent()?.constructor as (new (options: object) => Agent) | undefined;
  const connect = { autoSelectFamily: true, autoSelectFamilyAttemptTimeout: ADDRESS_TIMEOUT_MS, lookup };
  return Class && new Class({ connect });
}

/** Whether a new agent would lose no proxy, certificate or mock. */
function hasDefaults(agent: object): boolean {
  const field = (name: string): unknown => {
    const key = Object.getOwnPropertySymbols(agent).find(({ description }) => description === name);
    return key && Reflect.get(agent, key);
  };
  const [options, factory] = [field("options"), field("factory")];
  if (agent.constructor.name !== "Agent" || typeof factory !== "function" || !options) return false;
  return factory.name === "defaultFactory" && Object.values(options).every((it) => it === undefined);
}
