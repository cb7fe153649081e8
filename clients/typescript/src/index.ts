export { Client } from "./client.js";
export {
  ConflictError,
  DeadlineError,
  DeliveryError,
  ExpiredError,
  HeadcountError,
  InexactError,
  KeptError,
  LimitExceeded,
  RequestError,
  SpendError,
  SpoolError,
} from "./errors.js";
export type { Conflict, Failure } from "./errors.js";
export { balance, daily, monthly } from "./limits.js";
export * from "./types.js";
