// Behaviour of V8 that the language does not specify, and that packages rely on.
import { attempt } from "./support.js";

const statics = () => ["$1", "$2", "$_", "$&", "$+", "$`", "$'"].map((key) => RegExp[key]);

export const regexpStatics = () => [
  () => /(b)(x)?/.test("abc"), () => "a1b2".match(/[a-z](\d)/g), () => "x-y".split(/(-)/), () => "qr".search(/(r)/),
  () => "m1n2".replace(/(\d)/g, () => RegExp.$1), () => [..."k7".matchAll(/(\d)/g)], () => /no/.test("match"),
  () => new Headers({ "x-fresh-name": " v " }).has("x-other-name"), () => new Date("1 May 2020").toLocaleDateString(),
].map((action) => [action(), statics(), RegExp.lastMatch]);

export function stacks() {
  class Named extends Error {}
  Named.prototype.name = "Named";
  function create() {
    const object = { name: "Plain", message: "text" };
    Error.captureStackTrace(object, create);
    return object;
  }
  const errors = [new Error("a\nb"), new Error(), new Named("c"), create()];
  const limit = Error.stackTraceLimit;
  Error.stackTraceLimit = 0;
  errors.push(new RangeError("no frames"));
  Error.stackTraceLimit = limit;
  return [limit, errors.map(({ stack }) => [stack.split("\n    at ")[0], stack.includes("at create")])];
}

export function callSites() {
  const before = Error.prepareStackTrace, holder = {};
  Error.prepareStackTrace = (_, frames) => frames;
  Error.captureStackTrace(holder);
  const [frame] = holder.stack;
  Error.prepareStackTrace = before;
  return [frame.getFunctionName(), frame.isEval(), frame.isNative(), typeof frame.getLineNumber(), `${frame}`.includes("callSites")];
}

export const sparseSort = () => [[3, , undefined, 1, , 2], [], "ba"].map((list) =>
  [Array.prototype.toSorted.call(list, (a, b) => (a < b ? -1 : 1)), attempt(() => Object.entries(list.sort((a, b) => a - b)))]);

export const stackOverflow = () => attempt(function recurse() { return recurse() + 1; });

export const dateFormats = () => [
  "Jul 08 2022", "8 July 2022 4:05 pm", "July 2022", "Jul 8", "12/25/99", "13/25/99", "2022.07.08", "2022-7", "7-8-2022", "20220708",
  "1", "0", "32", "99", "1657238400000", "Item 3", "Item3", "2022-07-08T", "2022-07-08t10:00z", "2022-07-08T24:00", "2022-07-08T24:01",
  "2022-07-08T10", "2022-07-08T10:00:60", "2022-07-08T10:00:00,5", "2022-07-08T10:00+0530", "2022-07-08T10:00+05", "2022-07-08Z",
  "2022-07-08 10:00:00.123456+00", "2022-07-08 10:00 UTC+2", "2022-07-08 10:00 CEST", "2022-07-08 10:00 PDT",
    "2022-02-31T00:00:00.000Z",
  "2022-13-01", "2022-00-10", "2022-07-32", "0001-01-01", "0001-01-01 00:00", "+012022-07-08", "-000000-01-01", "-000001-01-01",
  "+275760-09-13T00:00:00.001Z", " 2022-07-08 ", "08-Jul-2022", "08/Jul/2022:10:00:00 +0000", "Sept 8, 2022 12:00 AM",
    "Jul 8 2022 13:00 pm",
  "10:00 2022-07-08", "10:00", "Fri (a (b)) Jul 8 2022", "Jul 8 2022 GMT-05:30", "Jul 8, 2022 at 10:00", "2022年7月8日", "2022-W27-5",
    "null",
].map((text) => [text, Date.parse(text)]);
