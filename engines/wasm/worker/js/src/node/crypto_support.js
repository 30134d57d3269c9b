// Argument checks and conversions for the parts of `node:crypto`.
const { toBytes } = require("core");
const errors = require("node/errors");
const { Buffer } = require("node:buffer");

// The Web Crypto name of each hash.
const HASHES = {
  md5: "MD5", sha1: "SHA-1", sha224: "SHA-224", sha256: "SHA-256", sha384: "SHA-384", sha512: "SHA-512",
  "sha512-256": "SHA-512/256",
};
const MAX_INT32 = 2 ** 31 - 1;

const fail = (Class, code, message) => { throw errors.codedError(Class, code, message); };
const wrongType = (name, expected, value) => { throw errors.invalidType(name, expected, value); };
const wrongValue = (name, value) => { throw errors.invalidValue(name, value); };
const unsupported = (what) => { throw errors.unsupportedError(what); };
const checkString = (value, name) => errors.checkType(value, name, "string");
const checkObject = (value, name) => errors.checkType(value, name, "object");
const checkFunction = (value) => errors.checkType(value, "callback", "function");
const checkInteger = (value, name, min = 0, max = MAX_INT32) => errors.checkInteger(value, name, min, max);

// Returns the bytes of a string, a buffer or a view, without copying the last two.
function bytesFrom(value, name, encoding) {
  if (typeof value === "string") value = Buffer.from(value, encoding === "buffer" ? undefined : encoding);
  return toBytes(value)
    ?? wrongType(name, "of type string or an instance of ArrayBuffer, Buffer, TypedArray, or DataView", value);
}

// Returns the bytes of the argument of `update`, which cannot be an ArrayBuffer.
function dataFrom(value, encoding) {
  if (typeof value === "string" || ArrayBuffer.isView(value)) return bytesFrom(value, "data", encoding);
  return wrongType("data", "of type string or an instance of Buffer, TypedArray, or DataView", value);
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
