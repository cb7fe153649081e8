// The types of what checked modules use of dom.js, which is not checked itself.

type Child = Node | string | null | Child[];
type Parse = (json: string) => unknown;

export function h<Tag extends keyof HTMLElementTagNameMap>(
  tag: Tag,
  properties?: Record<string, unknown>,
  ...children: Child[]
): HTMLElementTagNameMap[Tag];
export function setText(element: Element, text: string): void;
export function refill(parent: Element, ...children: Child[]): void;
export function reveal(element: Element): void;
export function figure(text: string, tag?: "span" | "button", properties?: Record<string, unknown>): HTMLElement;
export function digits(text: string, kind?: string): HTMLElement;
export function name(text: string): HTMLElement;
export function count(value: number | null): string;
export function trouble(title: string, detail?: string): HTMLElement;
export function urlOf(path: string): string;
export function request(path: string, options?: RequestInit & { parse?: Parse }): Promise<unknown>;
export function read<Answer>(path: string, signal: AbortSignal, parse?: Parse): Promise<Answer>;
export function mayPass(failure: Failure): boolean;

export class Failure extends Error {
  constructor(status: number | null, title: string, detail?: string);
  /** 0 if the service did not answer; null if it was not asked. */
  status: number | null;
  detail?: string;
  /** The horizon, if the request was for readings that have expired. */
  expiredBefore?: string;
}
