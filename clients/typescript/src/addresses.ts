// Lets the `fetch` of Node.js 18 try all addresses of a name, as later releases do by themselves.
//
// Invariant: no setting of the process changes, and a dispatcher that the program has configured stays in use.

/**
 * How long each address but the last may take to connect. It is then given up for good, so the 250 ms of Node.js 20
 * would cut off a distant service that Node.js 18 reaches without this module.
 */
const ADDRESS_TIMEOUT_MS = 1000;
const NODE_TRIES_ALL_SINCE = 20;
/** Where `fetch` has its dispatcher. Node.js exports neither that nor its class. */
const GLOBAL_DISPATCHER = Symbol.for("undici.globalDispatcher.1");

let dispatcher: object | undefined;

/** What to add to the options of the global `fetch`. */
export function tryingAllAddresses(): { dispatcher?: object } {
  const release = typeof process === "undefined" ? NaN : parseInt(process.versions?.node ?? "");
  if (!(release < NODE_TRIES_ALL_SINCE)) return {};
  // The first use of this class loads `fetch`, which makes the dispatcher.
  Reflect.get(globalThis, "Headers");
  const agent = Reflect.get(globalThis, GLOBAL_DISPATCHER) as object | undefined;
  if (!agent || !hasDefaults(agent)) return {};
  const Agent = agent.constructor as new (options: object) => object;
  dispatcher ??= new Agent({ connect: { autoSelectFamily: true, autoSelectFamilyAttemptTimeout: ADDRESS_TIMEOUT_MS } });
  return { dispatcher };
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
