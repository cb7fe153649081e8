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
  /** The highest sequence of each partition. Its most significant byte is first, so strings compare as numbers. */
  readonly #sequences = new Map<string, string>();

  /** Takes the token of a write. Those of concurrent writes may come in any order. */
  record(token: string): void {
    const bytes = decode(token);
    const epoch = bytes.startsWith(VERSION) ? bytes.slice(0, HEADER_BYTES) : undefined;
    if (this.token && (!epoch || epoch !== this.#epoch)) this.#hasOtherEpochs = true;
    let covered = 0;
    // The checksum at the end is shorter than an entry.
    for (let at = HEADER_BYTES; at + ENTRY_BYTES <= bytes.length; at += ENTRY_BYTES) {
      const partition = bytes.slice(at, at + 2);
      const sequence = Array.from(bytes.slice(at + 2, at + ENTRY_BYTES)).reverse().join("");
      if (sequence < (this.#sequences.get(partition) ?? "")) continue;
      this.#sequences.set(partition, sequence);
      covered++;
    }
    this.needsStrong = this.#hasOtherEpochs || covered < this.#sequences.size;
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
