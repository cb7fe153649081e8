// Takes the credentials out of a URL, where `fetch` would refuse them with an error that quotes them.
//
// Invariant: a password is only in `authorization`, so nothing that shows a URL shows it.

export const USAGE = "give at least one URL, each like http://localhost:3000; percent-encode a user and a password";

export interface Endpoint {
  readonly url: string;
  readonly authorization: string | undefined;
}

export function parseEndpoint(given: string | URL): Endpoint {
  // The error of `new URL` would hold its input.
  const url = URL.parse(given);
  if (!url || !/^https?:$/.test(url.protocol)) throw new TypeError(USAGE);
  const credentials = `${url.username}:${url.password}`;
  url.username = url.password = "";
  // A password with a raw `/`, `?` or `#` can pass for a port and a path.
  if (/[^/]@/.test(url.href)) throw new TypeError(USAGE);
  const bytes = credentials.replace(/%([0-9a-f]{2})/gi, (_, hex: string) => String.fromCharCode(parseInt(hex, 16)));
  return { url: url.href.replace(/\/+$/, ""), authorization: bytes === ":" ? undefined : `Basic ${btoa(bytes)}` };
}
