import { RequestError, type Failure } from "./errors.js";
import type { Written } from "./session.js";
import type { Transport } from "./transport.js";
import type { Item } from "./types.js";

/** For ASCII, the default limit of nginx. */
const BODY_CHARS_MAX = 1024 * 1024;

interface Receipt extends Written {
  accepted?: number;
  errors?: { index: number; detail: string }[];
}

/** Posts items in batches, splitting one that is refused for its size or for one tenant. It never rejects. */
export async function deliver(transport: Transport, items: Item[], size: number, asVoids = false): Promise<Failure[]> {
  const groups = partition(items, (item) => item.time !== undefined);
  const failures: Failure[][] = [];
  for (let group; (group = groups.pop()); ) {
    for (let done = 0; done < group.length; ) {
      const batch = group.slice(done, done + size);
      try {
        failures.push(await post(transport, batch, asVoids));
      } catch (cause) {
        const error = cause instanceof RequestError ? cause : new RequestError(String(cause), { cause });
        const fail = (item: Item) => ({ item, error });
        if ((error.status === 408 || error.status === 413) && batch.length > 1) {
          size = Math.floor(batch.length / 2);
          continue;
        }
        // The other items have waited as long as those that were retried.
        if (error.retryable) return failures.flat().concat([group.slice(done), ...groups].flat().map(fail));
        const half = new Set([...new Set(batch.map((item) => item.tenant))].filter((_, index) => index % 2));
        if (error.status === 403 && half.size > 0) groups.push(...partition(batch, (item) => half.has(item.tenant)));
        else failures.push(batch.map(fail));
      }
      done += batch.length;
    }
  }
  return failures.flat();
}

function partition(items: Item[], test: (item: Item) => boolean): Item[][] {
  return [items.filter(test), items.filter((item) => !test(item))];
}

/** About twice as fast as `JSON.stringify` of the item. */
function line({ tenant, id, time }: Item): string {
  return `{"tenant":${quote(tenant)},"id":${quote(id)}${time === undefined ? "" : `,"time":${quote(time)}`}}`;
}

function quote(text: string): string {
  return /[^ -~]|["\\]/.test(text) ? JSON.stringify(text) : `"${text}"`;
}

/** Returns the invalid items. The others are durable. */
async function post(transport: Transport, batch: Item[], asVoids: boolean): Promise<Failure[]> {
  const body = batch.map(line).join("\n");
  if (body.length > BODY_CHARS_MAX) throw new RequestError("the body is too large", { status: 413 });
  const path = asVoids ? "/voids" : batch[0]?.time === undefined ? "/items" : "/events";
  const held = transport.session.held();
  const extras = { body, held, hasHalves: batch.length > 1 };
  const receipt: Receipt = await transport.request("POST", `${path}?partial=true`, extras);
  transport.session.record(held, receipt);
  const { accepted, errors = [] } = receipt;
  const invalid = [...new Map(errors.map((it) => [it.index, it.detail]))].flatMap(([index, detail]) => {
    const item = batch[index];
    return item ? [{ item, error: new RequestError(detail, { status: 422 }) }] : [];
  });
  if (accepted !== batch.length - invalid.length) {
    throw new RequestError("the response does not account for every item; check the URL", { status: 200 });
  }
  return invalid;
}
