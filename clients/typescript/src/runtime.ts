// What the runtime offers: a process, files and signals.
//
// Invariant: no module of Node.js is called unless this file says that it exists. A bundle has empty ones.

// Without `node:`, so that `browser` in package.json can take them out of bundles for other runtimes.
import * as fs from "fs";

import { IS_WORKER } from "./workers.js";

/** The process of Node.js. The edge runtime of Next.js has an imitation without a platform. */
export const PROCESS =
  !IS_WORKER && typeof globalThis.process?.platform === "string" && "openSync" in fs
    ? (globalThis.process as NodeProcess)
    : undefined;

/** The same where it has the files and signals of POSIX. */
export const POSIX_PROCESS = PROCESS?.platform === "win32" ? undefined : PROCESS;
