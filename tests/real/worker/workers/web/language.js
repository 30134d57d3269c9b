// The parts of the language that depend on the time zone, the locale or the engine.
import { outcomes } from "./support.js";

const dates = () => [Date.UTC(2024, 0, 5, 3, 4, 5, 6), Date.UTC(999, 6, 31, 12), 0, NaN].map((time) => new Date(time));

export const dateGetters = () => dates().map((date) => [
  "getDate", "getDay", "getFullYear", "getHours", "getTimezoneOffset", "getYear", "toDateString", "toLocaleDateString",
  "toLocaleString", "toLocaleTimeString", "toString", "toTimeString",
].map((method) => date[method]()));

export const dateSetters = () => dates().map((date) =>
  [date.setHours(0, 0, 0, 0), date.setDate(32), date.setMonth(6), date.setFullYear(2030), date.setYear(99)]);

export const dateConstructor = () => {
  class Later extends Date {}
  return [
    new Date(2024, 6), new Date(99, 0, 1, 25), new Date(new Date(5)), new Date(null), new Date(undefined), new Later(2024, 0),
    new Later() instanceof Later, new Date().constructor === Date, Date.name, Date.length, Date().slice(-37),
  ];
};

export const dateParsing = () => [
  "2024", "2024-01", "2024-01-02", "2024-01-02T03:04", "2024-01-02T03:04:05.123456", "2024-01-02T03:04:05+02:00",
  "2024-01-02T03:04:05Z", "2024-01-02 03:04:05", "2024-01-02 03:04:05Z", "2024-01-02 03:04:05 +0200", "2024-1-2", "2024/01/02",
  "1/2/2024", "1/2/2024, 3:04:05 PM", "2 January 2024", "Jan 2 2024 03:04 EST", "Tue Jan  2 03:04:05 2024",
  "Tue, 02 Jan 2024 03:04:05 GMT", "Tuesday, 02-Jan-24 03:04:05 GMT", "Tue Jan 02 2024 03:04:05 GMT+0100 (CET)", "x", "",
].map((text) => [text, Date.parse(text), new Date(text)]);

export const localeNumbers = () => [1234567.891234, -1000, 0, -0, NaN, -Infinity, 1e21, 1.005, 1.0005, -1e-7, 999.9995, 10n ** 20n]
  .map((value) => [undefined, { minimumFractionDigits: 2 }, { maximumFractionDigits: 2 }, { maximumFractionDigits: 0 }]
    .map((options) => value.toLocaleString("en-US", options)));

export const localeOrder = () => [undefined, { numeric: true }, { sensitivity: "base" }, { sensitivity: "accent" }].map((options) =>
  ["b", "A", "a", "B", "É", "é", "Z", "_x", "a10", "a9", "e", "f", "a b", "ab", "a-b", "", "Äb", "Я", "а", ..."~$0+@{/.,"]
    .sort((a, b) => a.localeCompare(b, undefined, options)));

export const capturedStack = () => {
  const error = new RangeError("boom"), object = {};
  [error, object].forEach((target) => Error.captureStackTrace(target));
  return [error.stack.split("\n")[0], object.stack.split("\n")[0], (error.stack = "replaced", error.stack), Object.keys(error)];
};

export const proxiedMessages = () => {
  const wrap = (message) => new Proxy(message, { get: (target, key) => target[key] });
  return outcomes(
    () => new Request("http://b.test", wrap(new Request("http://a.test", { method: "POST", body: "text" }))).text(),
    () => new Response("", wrap(new Response("", { status: 201 }))).status,
  );
};
