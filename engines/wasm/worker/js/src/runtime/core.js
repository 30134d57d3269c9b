// Helpers for all extensions, and the lazy globals.
const { encode, decode } = native;
const { defineProperty } = Object;
const ignore = () => {};

function toBytes(value) {
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  if (value instanceof ArrayBuffer) return new Uint8Array(value);
}

function concat(chunks) {
  const result = new Uint8Array(chunks.reduce((size, chunk) => size + chunk.length, 0));
  let offset = 0;
  for (const chunk of chunks) {
    result.set(chunk, offset);
    offset += chunk.length;
  }
  return result;
}

function report(error) {
  native.report(`Uncaught ${require("console").describe(error)}`);
}

function markHandled(promise) {
  promise.catch(ignore);
  return promise;
}

function tag(...classes) {
  for (const { name, prototype } of classes) {
    defineProperty(prototype, Symbol.toStringTag, { value: name, configurable: true });
  }
}

function defineGlobals(extension, names) {
  for (const name of names) {
    const set = (value) => defineProperty(globalThis, name, { value, writable: true, configurable: true })[name];
    defineProperty(globalThis, name, { get: () => set(require(extension)[name]), set, configurable: true });
  }
}

// Workers expect `stack` to start with the message, as in V8.
const withMessage = (error, frames) =>
  (frames === "" || frames?.startsWith?.("    at ")
    ? `${Error.prototype.toString.call(error)}\n${frames}`.trimEnd() : frames);
const stack = Object.getOwnPropertyDescriptor(Error.prototype, "stack");
// The engine's setter accepts only strings, but Remix and React Router assign `undefined` to hide a stack.
function setStack(value) {
  if (this !== Error.prototype) defineProperty(this, "stack", { value, writable: true, configurable: true });
}
defineProperty(Error.prototype, "stack", { get() { return withMessage(this, stack.get.call(this)); }, set: setStack });
const capture = Error.captureStackTrace;
Error.captureStackTrace = function captureStackTrace(error, above = captureStackTrace) {
  capture(error, above);
  const frames = error.stack;
  defineProperty(error, "stack", { get: () => withMessage(error, frames), set: setStack });
};

let locale;
for (const { prototype } of [Number, BigInt]) {
  const toLocaleString = function (locales, options) {
    return (locale ??= require("locale")).formatNumber(prototype.valueOf.call(this), locales, options);
  };
  defineProperty(prototype, "toLocaleString", { value: toLocaleString, writable: true, configurable: true });
}
String.prototype.localeCompare = function (other, locales, options) {
  return (locale ??= require("locale")).compare(this, other, locales, options);
};

require("v8");
globalThis.self = globalThis;
// QuickJS counts from the start of the machine instead of the Unix epoch.
globalThis.performance = { now: performance.now, timeOrigin: Date.now() - performance.now() };
// Libraries select their Workers code by this value.
const navigator = { userAgent: "Cloudflare-Workers", language: "en", hardwareConcurrency: 1, platform: "" };

// `node:async_hooks` replaces `bind`.
const context = { bind: (callback) => callback };

return {
  HostDate: Date, concat, context, decode, defineGlobals, encode, inspect: Symbol("inspect"), markHandled, navigator,
  report, reportError: report, tag, toBytes,
};
