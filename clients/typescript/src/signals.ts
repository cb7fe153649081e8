// Catches a signal that would kill the process, and stays out of the way of the program's own handlers.
//
// Invariant: a handler of the program never finds this listener beside it, and runs as if there were none.

/** What `Signal` reports. */
export interface SignalEvents {
  /** Without the client, the process would be dead now. `kill` makes up for that. */
  fatal(kill: () => void): void;
  /** The process goes on, but may be killed at any moment. */
  survived(): void;
}

/** The number of each signal by which a supervisor or a terminal asks a process to end. */
export const STOP_SIGNALS = { SIGINT: 2, SIGTERM: 15 };

export class Signal {
  #state: "off" | "listening" | "survived" = "off";

  constructor(
    private readonly process: NodeProcess,
    private readonly name: keyof typeof STOP_SIGNALS,
    private readonly events: SignalEvents,
  ) {}

  listen(): void {
    if (this.#state !== "off") return;
    this.process.on("newListener", this.#stayFirst);
    this.process.prependListener(this.name, this.#receive);
    this.#state = "listening";
  }

  stopListening(): void {
    if (this.#state !== "listening") return;
    this.#state = "off";
    this.process.off("newListener", this.#stayFirst);
    this.process.off(this.name, this.#receive);
  }

  /** A listener of `once` is gone when it has run, so only the first listener can tell whether it is alone. */
  readonly #stayFirst = (event: unknown, listener: unknown): void => {
    if (event !== this.name || listener === this.#receive) return;
    queueMicrotask(() => {
      if (this.#state !== "listening" || this.process.listeners(this.name)[0] === this.#receive) return;
      this.process.off(this.name, this.#receive);
      this.process.prependListener(this.name, this.#receive);
    });
  };

  readonly #receive = (_: unknown, number: unknown): void => {
    const { process } = this;
    // `process.emit` kills nothing. Only Node.js itself is known to pass the number with a real signal.
    if (number === undefined && !("deno" in process.versions || "bun" in process.versions)) return;
    if (process.listeners(this.name).length === 1 && !isInit(process)) {
      this.events.fatal(this.#killer(process.kill.bind(process)));
      return;
    }
    this.stopListening();
    this.#state = "survived";
    if (!isInit(process)) this.#watchForRaise();
    this.events.survived();
  };

  /**
   * Many handlers end by removing themselves and raising the signal again. A listener cannot wait for that, because
   * they first check that no other listener exists.
   */
  #watchForRaise(): void {
    const { process, name } = this;
    const kill = process.kill.bind(process);
    process.kill = (pid, signal) => {
      const isThis = pid === process.pid && ((signal ?? "SIGTERM") === name || signal === STOP_SIGNALS[name]);
      if (!isThis || process.listeners(name).length > 0) return kill(pid, signal);
      this.events.fatal(this.#killer(kill));
      return true;
    };
  }

  #killer(kill: NodeProcess["kill"]): () => void {
    return () => {
      this.process.removeAllListeners(this.name);
      kill(this.process.pid, this.name);
    };
  }
}

/** The kernel discards a signal for which the first process of a container has no handler. */
export function isInit(process: NodeProcess): boolean {
  return process.pid === 1;
}
