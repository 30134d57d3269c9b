// node:util.
const { checkSignal, checkType, codedError, invalidValue, unsupported } = require("node/errors");
const { format, formatWithOptions, inspect, paint, stripEscapes } = require("node/inspect");
const { types } = require("node/types");
const { TextDecoder, TextEncoder } = require("encoding");
const PROMISIFIED = Symbol.for("nodejs.util.promisify.custom");
const process = () => require("node:process").default;

function inherits(child, parent) {
  checkType(parent?.prototype, "superCtor.prototype", "object");
  Object.defineProperty(checkType(child, "ctor", "function"), "super_", {
    value: parent, writable: true, configurable: true,
  });
  Object.setPrototypeOf(child.prototype, parent.prototype);
}

function withPropertiesOf(original, wrapper) {
  const { prototype, arguments: _, caller, ...properties } = Object.getOwnPropertyDescriptors(original);
  return Object.defineProperties(wrapper, properties);
}

function promisify(original) {
  const custom = checkType(original, "original", "function")[PROMISIFIED];
  function wrapper(...args) {
    return new Promise((resolve, reject) =>
      original.call(this, ...args, (error, value) => (error ? reject(error) : resolve(value))));
  }
  const result = custom ? checkType(custom, "util.promisify.custom", "function") : withPropertiesOf(original, wrapper);
  return Object.defineProperty(result, PROMISIFIED, { value: result, configurable: true });
}
promisify.custom = PROMISIFIED;

function callbackify(original) {
  const falsy = (reason) =>
    Object.assign(codedError(Error, "ERR_FALSY_VALUE_REJECTION", "Promise was rejected with falsy value"), { reason });
  const wrapper = withPropertiesOf(checkType(original, "original", "function"), function (...args) {
    const callback = checkType(args.pop(), "last argument", "function");
    const finish = (...results) => queueMicrotask(() => callback.apply(this, results));
    original.apply(this, args).then((value) => finish(null, value), (reason) => finish(reason || falsy(reason)));
  });
  return Object.defineProperties(wrapper, {
    length: { value: original.length + 1 }, name: { value: `${original.name}Callbackified` },
  });
}

function deprecate(original, message, code) {
  let hasWarned = false;
  function deprecated(...args) {
    if (!hasWarned && !process().noDeprecation) process().emitWarning(message, "DeprecationWarning", code);
    hasWarned = true;
    return new.target ? Reflect.construct(original, args, new.target) : original.apply(this, args);
  }
  if (original.prototype) deprecated.prototype = original.prototype;
  return Object.setPrototypeOf(deprecated, original);
}

function debuglog(section) {
  const names = (process().env.NODE_DEBUG ?? "").toUpperCase().split(","), name = section.toUpperCase();
  const enabled = names.some((item) => (item.endsWith("*") ? name.startsWith(item.slice(0, -1)) : item === name));
  return Object.assign((...args) => void (enabled && console.error("%s 1: %s", name, format(...args))), { enabled });
}

function styleText(names, text) {
  return [names].flat().reduceRight((result, name) => {
    if (name !== "none" && !inspect.colors[name]) throw invalidValue("format", name);
    return name === "none" ? result : paint(result, name);
  }, checkType(text, "text", "string"));
}

const aborted = async (signal) => checkSignal(signal ?? null, "signal").aborted ? undefined :
  new Promise((resolve) => signal.addEventListener("abort", resolve, { once: true }));
const hasType = (type) => (value) => typeof value === type;

return {
  TextDecoder, TextEncoder, aborted, callbackify, debug: debuglog, debuglog, deprecate, format, formatWithOptions,
  inherits, inspect, promisify, styleText, types,
  _extend: (target, source) => Object.assign(target, typeof source === "object" && source),
  isDeepStrictEqual: (a, b) => require("node/deep_equal").isDeepEqual(a, b, true),
  log: (...args) =>
    console.log("%s - %s", new Date().toUTCString().replace(/^.{5}0?| \d{4}| GMT/g, ""), format(...args)),
  stripVTControlCharacters: (text) => stripEscapes(checkType(text, "str", "string")),
  toUSVString: (text) => `${text}`.toWellFormed(),
  isArray: Array.isArray, isBoolean: hasType("boolean"), isDate: types.isDate, isFunction: hasType("function"),
  isNumber: hasType("number"), isRegExp: types.isRegExp, isString: hasType("string"), isSymbol: hasType("symbol"),
  isUndefined: hasType("undefined"),
  isBuffer: (value) => require("node:buffer").Buffer.isBuffer(value),
  isError: (value) => types.isNativeError(value) || value instanceof Error,
  isNull: (value) => value === null,
  isNullOrUndefined: (value) => value == null,
  isObject: (value) => typeof value === "object" && value !== null,
  isPrimitive: (value) => Object(value) !== value,
  ...unsupported("util",
    `MIMEParams MIMEType diff getCallSites getSystemErrorMap getSystemErrorMessage getSystemErrorName
    parseArgs parseEnv transferableAbortController transferableAbortSignal`),
};
