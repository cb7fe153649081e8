/** The length of all tokens with their commas. Proxies limit headers and URLs to about 8 KiB. */
const TOKENS_CHARS_MAX = 4000;

/** What the answer to a write says about tokens. */
export interface Written {
  token?: string;
  after?: string[];
}

/**
 * What a client knows of its service: its id, and what a read must ask for to include all writes of the client.
 *
 * Tokens are opaque. One is dropped only for those that the service has merged it into, or once reads are strong.
 */
export class Session {
  /** The latest is last. */
  tokens: readonly string[] = [];
  needsStrong = false;
  /** The service for which undelivered items are spooled. */
  service: string | undefined;

  /** Takes the id in a response. A stranger that refuses the client during an outage must not inherit its items. */
  noteService({ ok, headers }: Response): void {
    const id = headers.get("Headcount-Service") ?? "";
    if ((ok || !this.service) && /^[0-9a-f]{32}$/.test(id)) this.service = id;
  }

  /** The tokens that a write asks to have merged with its own. */
  held(): readonly string[] {
    return this.needsStrong ? [] : this.tokens;
  }

  /** Takes the answer to a write with these tokens. Those to concurrent writes may come in any order. */
  record(held: readonly string[], { token, after }: Written): void {
    if (!token) return;
    const [fresh, replaced] = after ? [after, held] : [[token], []];
    this.tokens = [...this.tokens.filter((it) => !replaced.includes(it) && !fresh.includes(it)), ...fresh];
    if (this.needsStrong || this.tokens.join().length > TOKENS_CHARS_MAX) this.fallBack();
  }

  /** Goes over to strong reads with the latest token. */
  fallBack(): void {
    this.needsStrong = true;
    this.tokens = this.tokens.slice(-1);
  }
}
