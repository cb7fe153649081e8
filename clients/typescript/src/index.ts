export { Client } from "./client.js";
export { DeliveryError, HeadcountError, InexactError, RequestError, type Failure } from "./errors.js";
export type * from "./types.js";
