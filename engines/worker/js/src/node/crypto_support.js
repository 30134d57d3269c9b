// Argument checks and conversions for the parts of `node:crypto`.
const { toBytes } = require("core");
const { Buffer } = require("node:buffer");

// The Web Crypto name of each hash.
const HASHES = {
  md5: "MD5", sha1: "SHA-1", sha224: "SHA-224", sha256: "SHA-256", sha384: "SHA-384", sha512: "SHA-512",
  "sha512-256": "SHA-512/256",
};
const MAX_INT32 = 2 ** 31 - 1;

function fail(Class, code, message) {
  throw Object.assign(new Class(message), { code });
}

const wrongType = (name, expected) =>
  fail(TypeError, "ERR_INVALID_ARG_TYPE", `The "${name}" argument must be ${expected}.`);
const wrongValue = (name, value) =>
  fail(TypeError, "ERR_INVALID_ARG_VALUE", `The argument '${name}' is invalid. Received ${String(value)}`);
const unsupported = (what) => fail(Error, "ERR_METHOD_NOT_IMPLEMENTED", `${what} is unsupported.`);
const checkString = (value, name) => (typeof value === "string" ? value : wrongType(name, "of type string"));
const checkObject = (value, name) =>
  (typeof value === "object" && value && !Array.isArray(value) ? value : wrongType(name, "of type object"));
const checkFunction = (value) => (typeof value === "function" ? value : wrongType("callback", "of type function"));

function checkInteger(value, name, min = 0, max = MAX_INT32) {
  if (typeof value !== "number") wrongType(name, "of type number");
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  const message =
    `The value of "${name}" is out of range. It must be an integer >= ${min} && <= ${max}. Received ${value}`;
  return fail(RangeError, "ERR_OUT_OF_RANGE", message);
}

// Returns the bytes of a string, a buffer or a view, without copying the last two.
function bytesFrom(value, name, encoding) {
  if (typeof value === "string") value = Buffer.from(value, encoding === "buffer" ? undefined : encoding);
  return toBytes(value)
    ?? wrongType(name, "of type string or an instance of ArrayBuffer, Buffer, TypedArray, or DataView");
}

// Returns the bytes of the argument of `update`, which cannot be an ArrayBuffer.
function dataFrom(value, encoding) {
  if (typeof value === "string" || ArrayBuffer.isView(value)) return bytesFrom(value, "data", encoding);
  return wrongType("data", "of type string or an instance of Buffer, TypedArray, or DataView");
}

// Returns a Buffer over the bytes, or a string if there is an encoding.
function output(bytes, encoding) {
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  return encoding && encoding !== "buffer" ? buffer.toString(encoding) : buffer;
}

// Returns the Web Crypto name for OpenSSL's, such as `sha256`, `SHA-256` or `RSA-SHA256`.
function hashFrom(name, argument = "algorithm") {
  const key = checkString(name, argument).toLowerCase().replace(/^rsa-|withrsaencryption$/, "").replace(/^sha-/, "sha");
  return Object.hasOwn(HASHES, key) ? HASHES[key] : undefined;
}

const digestFrom = (name, argument) =>
  hashFrom(name, argument) ?? fail(TypeError, "ERR_CRYPTO_INVALID_DIGEST", `Invalid digest: ${name}`);

// Runs `work` now, and passes its result or its error to a callback later. `spread` passes several results.
function deliver(callback, work, spread = (result) => [result]) {
  checkFunction(callback);
  let args;
  try {
    args = [null, ...spread(work())];
  } catch (error) {
    args = [error];
  }
  queueMicrotask(() => callback(...args));
}

// Calls the callback of a stream's method with the result or the error of `work`.
function complete(callback, work) {
  let result;
  try {
    result = work();
  } catch (error) {
    return callback(error);
  }
  return callback(null, result);
}

return {
  HASHES, MAX_INT32, bytesFrom, checkFunction, checkInteger, checkObject, checkString, complete, dataFrom, deliver,
  digestFrom, fail, hashFrom, output, unsupported, wrongType, wrongValue,
};
