const VERSION = "\x01";
const HEADER_BYTES = 17;
const ENTRY_BYTES = 10;

/**
 * What a read must ask for to include all posts of a client.
 *
 * A token names one run (epoch) of one coordinator and the partitions of its post, and a read takes one token. So reads
 * are strong whenever the latest token does not cover all earlier ones.
 */
export class Session {
  token: string | undefined;
  needsStrong = false;
  #epoch: string | undefined;
  #hasOtherEpochs = false;
  readonly #partitions = new Set<string>();

  /** Takes the token of a post that began after all earlier ones had ended. */
  record(token: string): void {
    const bytes = decode(token);
    const epoch = bytes.startsWith(VERSION) ? bytes.slice(0, HEADER_BYTES) : undefined;
    if (this.token && (!epoch || epoch !== this.#epoch)) this.#hasOtherEpochs = true;
    let entries = 0;
    // The checksum at the end is shorter than an entry.
    for (let at = HEADER_BYTES; at + ENTRY_BYTES <= bytes.length; at += ENTRY_BYTES, entries++) {
      this.#partitions.add(bytes.slice(at, at + 2));
    }
    this.needsStrong = this.#hasOtherEpochs || entries < this.#partitions.size;
    this.#epoch = epoch;
    this.token = token;
  }
}

function decode(base64url: string): string {
  try {
    return atob(base64url.replaceAll("-", "+").replaceAll("_", "/"));
  } catch {
    return "";
  }
}
