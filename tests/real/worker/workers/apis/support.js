import { outcomes } from "../web/support.js";

export * from "../web/support.js";
export const each = (items, action) => outcomes(...items.map((item) => () => action(item)));
export const pairs = (firsts, seconds) => firsts.flatMap((first) => seconds.map((second) => [first, second]));
export const bytes = (length, seed = 1) => Uint8Array.from({ length }, (_, index) => index * 37 + seed);
export const unhex = (text) => Uint8Array.from(text.match(/../g) ?? [], (digits) => parseInt(digits, 16));
export const sorted = (object) => Object.entries(object).filter(([, value]) => value !== undefined).sort();
