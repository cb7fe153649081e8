export { Client } from "./client.js";
export {
  DeadlineError,
  DeliveryError,
  ExpiredError,
  HeadcountError,
  InexactError,
  KeptError,
  RequestError,
  SpendError,
  SpoolError,
} from "./errors.js";
export type { Failure } from "./errors.js";
export * from "./types.js";
