// Catches a signal that would kill the process, and stays out of the way of the program's own handlers.
//
// Invariant: this listener is gone when a handler of the program runs, and puts off a death only while it is needed.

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
  #isNeeded = false;
  #hasSurvived = false;

  constructor(
    private readonly process: NodeProcess,
    private readonly name: keyof typeof STOP_SIGNALS,
    private readonly events: SignalEvents,
  ) {
    // The event comes before the listener is added, and a signal comes only after the microtasks.
    process.on("newListener", (event, listener) => {
      if (event === name && listener !== this.#receive) queueMicrotask(this.#update.bind(this));
    });
    process.on("removeListener", (event, listener) => {
      if (event !== name) return;
      // `removeAllListeners` takes this one too. After another's, the program may raise the signal next.
      if (listener === this.#receive) queueMicrotask(this.#update.bind(this));
      else if (!this.#isWanted()) process.off(name, this.#receive);
    });
    this.#update();
  }

  /** Whether to listen even if that puts off the death of the process. */
  set isNeeded(isNeeded: boolean) {
    this.#isNeeded = isNeeded;
    this.#update();
  }

  /** Where the signal would not kill, a listener changes nothing, and even an idle client must learn of the signal. */
  #isWanted(): boolean {
    return !this.#hasSurvived && (this.#isNeeded || !this.#wouldKill());
  }

  /** The kernel discards a signal for which the first process of a container has no handler. */
  #wouldKill(): boolean {
    return this.process.pid !== 1 && this.process.listeners(this.name).every((it) => it === this.#receive);
  }

  /** A listener of `once` is gone when it has run, so only the first listener can tell whether it is alone. */
  #update(): void {
    const { process, name } = this;
    const isWanted = this.#isWanted();
    if (isWanted && process.listeners(name)[0] === this.#receive) return;
    process.off(name, this.#receive);
    if (isWanted) process.prependListener(name, this.#receive);
  }

  readonly #receive = (_: unknown, number: unknown): void => {
    const { process } = this;
    // `process.emit` kills nothing. Only Node.js itself is known to pass the number with a real signal.
    const isReal = number !== undefined || "deno" in process.versions || "bun" in process.versions;
    if (this.#wouldKill()) {
      if (isReal) this.events.fatal(this.#killer(process.kill.bind(process)));
      return;
    }
    this.#hasSurvived = true;
    this.#update();
    // A test that emits the signal may have a mock of `kill`, which must stay in place and would never end the grace.
    if (isReal) this.#watchForRaise();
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
      if (!isThis || !this.#wouldKill()) return kill(pid, signal);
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
