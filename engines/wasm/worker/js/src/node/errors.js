// Errors with the codes of Node.js, and checks of arguments.
function toString() {
  return `${this.name} [${this.code}]: ${this.message}`;
}

function codedError(Type, code, message) {
  const error = Object.assign(new Type(message), { code });
  return Object.defineProperty(error, "toString", { value: toString, writable: true, configurable: true });
}

function received(value) {
  if (value == null) return `${value}`;
  if (typeof value === "function") return `function ${value.name}`;
  const { inspect } = require("node/inspect");
  if (typeof value === "object") return value.constructor ? `an instance of ${value.constructor.name}` : inspect(value);
  if (typeof value === "string" && value.length > 28) value = `${value.slice(0, 25)}...`;
  return `type ${typeof value} (${inspect(value)})`;
}

function invalidType(name, expected, value) {
  const subject = name.endsWith(" argument") ? name : `"${name}" ${name.includes(".") ? "property" : "argument"}`;
  return codedError(TypeError, "ERR_INVALID_ARG_TYPE",
    `The ${subject} must be ${expected}. Received ${received(value)}`);
}

function invalidValue(name, value, reason = "is invalid") {
  const subject = `${name.includes(".") ? "property" : "argument"} '${name}'`;
  const shown = require("node/inspect").inspect(value);
  return codedError(TypeError, "ERR_INVALID_ARG_VALUE", `The ${subject} ${reason}. Received ${shown}`);
}

function outOfRange(name, range, value) {
  let shown = typeof value === "bigint" ? `${value}n` : require("node/inspect").inspect(value);
  if (/^-?\d+n?$/.test(shown) && (value > 2 ** 32 || value < -(2 ** 32))) {
    shown = shown.replace(/\B(?=(\d{3})+n?$)/g, "_");
  }
  const message = `The value of "${name}" is out of range. It must be ${range}. Received ${shown}`;
  return codedError(RangeError, "ERR_OUT_OF_RANGE", message);
}

const unknownEncoding = (encoding) => codedError(TypeError, "ERR_UNKNOWN_ENCODING", `Unknown encoding: ${encoding}`);

function abortError(signal) {
  const error = new Error("The operation was aborted", signal && { cause: signal.reason });
  return Object.assign(error, { code: "ABORT_ERR", name: "AbortError" });
}

function checkType(value, name, type) {
  if (typeof value !== type || value === null) throw invalidType(name, `of type ${type}`, value);
  return value;
}

function checkInteger(value, name, min = 0, max = Number.MAX_SAFE_INTEGER) {
  if (!Number.isInteger(checkType(value, name, "number"))) throw outOfRange(name, "an integer", value);
  if (value < min || value > max) throw outOfRange(name, `>= ${min} && <= ${max}`, value);
  return value;
}

function checkSignal(signal, name = "options.signal") {
  if (signal === undefined || (typeof signal === "object" && signal !== null && "aborted" in signal)) return signal;
  throw invalidType(name, "an instance of AbortSignal", signal);
}

const unsupportedError = (name) =>
  codedError(Error, "ERR_METHOD_NOT_IMPLEMENTED", `${name} is unsupported in this runtime`);

// Returns functions for a space-separated list of names. They can be imported and extended, but throw when called.
function unsupported(owner, names) {
  const create = (name) =>
    Object.defineProperty(function () { throw unsupportedError(`${owner}.${name}`); }, "name", { value: name });
  return Object.fromEntries(names.trim().split(/\s+/).map((name) => [name, create(name)]));
}

return {
  abortError, checkInteger, checkSignal, checkType, codedError, invalidType, invalidValue, outOfRange, unknownEncoding,
  unsupported, unsupportedError,
};
