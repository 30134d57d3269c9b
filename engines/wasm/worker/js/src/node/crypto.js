// `node:crypto` on the primitives of Web Crypto: hashes, random values, key derivation and signatures.
const { concat, toBytes } = require("core");
const web = require("webcrypto");
const { CURVE_NAMES, api: keys, keyFrom, secretFrom } = require("crypto_keys");
const {
  HASHES, MAX_INT32, bytesFrom, checkFunction, checkInteger, checkObject, checkString, complete, dataFrom, deliver,
  digestFrom, fail, hashFrom, output, unsupported, wrongType, wrongValue,
} = require("crypto_support");
const hashes = require("hash");
const { Transform, Writable } = require("node:stream");

const asymmetric = () => require("asymmetric");

const constants = {
  RSA_PKCS1_PADDING: 1, RSA_NO_PADDING: 3, RSA_PKCS1_OAEP_PADDING: 4, RSA_X931_PADDING: 5, RSA_PKCS1_PSS_PADDING: 6,
  RSA_PSS_SALTLEN_DIGEST: -1, RSA_PSS_SALTLEN_MAX_SIGN: -2, RSA_PSS_SALTLEN_AUTO: -2,
  POINT_CONVERSION_COMPRESSED: 2, POINT_CONVERSION_UNCOMPRESSED: 4, POINT_CONVERSION_HYBRID: 6,
};
const UNSUPPORTED = `Certificate Cipher Decipher DiffieHellman DiffieHellmanGroup ECDH X509Certificate checkPrime
  checkPrimeSync createCipher createDecipher createDiffieHellman createDiffieHellmanGroup createECDH generatePrime
  generatePrimeSync getCipherInfo getDiffieHellman privateEncrypt publicDecrypt secureHeapUsed setEngine setFips`;
const RANDOM_INT_RANGE = 2 ** 48, DEFAULT_SCRYPT_MEMORY = 32 << 20;

const finalized = () => fail(Error, "ERR_CRYPTO_HASH_FINALIZED", "Digest already called");
const knownHash = (name) => hashFrom(name) ?? fail(Error, undefined, `Digest method not supported: ${name}`);
let hasherOf;

class HashStream extends Transform {
  #hasher; #isFinished = false;
  static { hasherOf = (stream) => (stream.#isFinished ? undefined : stream.#hasher); }

  constructor(hasher, options) {
    super(options);
    this.#hasher = hasher;
  }

  update(data, encoding) {
    (hasherOf(this) ?? finalized()).update(dataFrom(data, encoding));
    return this;
  }

  digest(encoding) {
    const bytes = (hasherOf(this) ?? finalized()).finish();
    this.#isFinished = true;
    return output(bytes, encoding);
  }

  _transform(chunk, encoding, callback) { complete(callback, () => void this.update(chunk, encoding)); }
  _flush(callback) { complete(callback, () => output(this.#hasher.finish())); }
}

class Hash extends HashStream {
  constructor(algorithm, options) {
    const hasher = algorithm instanceof hashes.Hasher ? algorithm : new hashes.Hasher(knownHash(algorithm));
    const size = options?.outputLength;
    if (size !== undefined && checkInteger(size, "options.outputLength") !== hasher.size) {
      throw new Error("invalid digest size");
    }
    super(hasher, options);
  }

  copy(options) { return new Hash((hasherOf(this) ?? finalized()).copy(), options); }
}

class Hmac extends HashStream {
  constructor(algorithm, key, options) {
    super(new hashes.Hasher(knownHash(algorithm), secretFrom(key, options?.encoding).slice()), options);
  }

  digest(encoding) { return hasherOf(this) ? super.digest(encoding) : output(new Uint8Array(), encoding); }
}

const hash = (algorithm, data, encoding = "hex") =>
  output(hashes.digest(knownHash(algorithm), dataFrom(data)), checkString(encoding, "outputEncoding"));

// Returns the result of `work`, or passes it to the callback if there is one.
const returnOrDeliver = (callback, work) => (callback === undefined ? work() : deliver(callback, work));

function randomBytes(size, callback) {
  checkInteger(size, "size");
  return returnOrDeliver(callback, () => output(web.fillRandom(new Uint8Array(size))));
}

function randomFillSync(buffer, offset = 0, size = undefined) {
  const bytes = toBytes(buffer) ?? wrongType("buf", "an instance of ArrayBuffer or ArrayBufferView", buffer);
  const unit = buffer.BYTES_PER_ELEMENT ?? 1, length = bytes.length / unit;
  checkInteger(offset, "offset", 0, length);
  const end = size === undefined ? length : offset + checkInteger(size, "size", 0, length - offset);
  web.fillRandom(bytes.subarray(offset * unit, end * unit));
  return buffer;
}

function randomFill(buffer, ...rest) {
  const callback = checkFunction(rest.pop());
  randomFillSync(buffer, ...rest);
  deliver(callback, () => buffer);
}

function randomInt(min, max, callback) {
  if (max === undefined || typeof max === "function") [min, max, callback] = [0, min, max];
  if (!Number.isSafeInteger(min)) wrongType("min", "a safe integer", min);
  if (!Number.isSafeInteger(max)) wrongType("max", "a safe integer", max);
  const range = checkInteger(max - min, "max - min", 1, RANDOM_INT_RANGE - 1);
  return returnOrDeliver(callback, () => {
    // Values beyond the last multiple of the range would bias the result.
    for (;;) {
      const value = parseInt(web.fillRandom(new Uint8Array(6)).toHex(), 16);
      if (value < RANDOM_INT_RANGE - (RANDOM_INT_RANGE % range)) return min + (value % range);
    }
  });
}

function randomUUID(options = {}) {
  checkObject(options, "options");
  return web.crypto.randomUUID();
}

function timingSafeEqual(a, b) {
  const [first, second] =
    [a, b].map((value, index) => toBytes(value) ?? wrongType(`buf${index + 1}`, "a buffer or a view", value));
  if (first.length === second.length) return web.equal(first, second);
  return fail(TypeError, "ERR_CRYPTO_TIMING_SAFE_EQUAL_LENGTH", "Input buffers must have the same byte length.");
}

// Each of these checks its arguments and returns the function that does the work.
function preparePbkdf2(password, salt, iterations, size, digest) {
  checkString(digest, "digest");
  const inputs = [bytesFrom(password, "password"), bytesFrom(salt, "salt"), checkInteger(iterations, "iterations", 1)];
  checkInteger(size, "keylen");
  const name = digestFrom(digest, "digest");
  return () => output(hashes.pbkdf2(name, ...inputs, size));
}

function prepareHkdf(digest, key, salt, info, size) {
  checkString(digest, "digest");
  const inputs = [secretFrom(key, undefined, "ikm"), bytesFrom(salt, "salt"), bytesFrom(info, "info")];
  checkInteger(size, "length");
  checkInteger(inputs[2].length, "info", 0, 1024);
  const name = digestFrom(digest, "digest");
  if (size > 255 * hashes.SIZES[name]) fail(RangeError, "ERR_CRYPTO_INVALID_KEYLEN", "Invalid key length");
  return () => hashes.hkdf(name, ...inputs, size).buffer;
}

function prepareScrypt(password, salt, size, options = {}) {
  const inputs = [bytesFrom(password, "password"), bytesFrom(salt, "salt")];
  checkInteger(size, "keylen");
  const invalid = (cause) => fail(RangeError, "ERR_CRYPTO_INVALID_SCRYPT_PARAMS", `Invalid scrypt params: ${cause}`);
  const option = (short, long, fallback, max = MAX_INT32) => {
    if (short !== long && options[short] !== undefined && options[long] !== undefined) {
      invalid(`both ${short} and ${long}`);
    }
    return checkInteger(options[short] ?? options[long] ?? 0, short, 0, max) || fallback;
  };
  const N = option("N", "cost", 16384), r = option("r", "blockSize", 8), p = option("p", "parallelization", 1);
  const maxMemory = option("maxmem", "maxmem", DEFAULT_SCRYPT_MEMORY, Number.MAX_SAFE_INTEGER);
  return () => {
    if (N < 2 || (N & (N - 1)) !== 0 || N >= 2 ** (16 * r)) invalid("N must be a power of two below 2 ** (16 * r)");
    if (128 * r * (N + p + 1) > maxMemory) invalid("memory limit exceeded");
    return output(hashes.scrypt(...inputs, N, r, p, size));
  };
}

function scrypt(password, salt, size, options, callback) {
  if (callback === undefined) [options, callback] = [undefined, options];
  deliver(callback, prepareScrypt(password, salt, size, options));
}

// Returns the key's material, the hash and the options for asymmetric.js.
function signatureSettings(algorithm, input, keyType) {
  if (!input) fail(Error, "ERR_CRYPTO_SIGN_KEY_REQUIRED", "No key provided to sign");
  const key = keyFrom(input, keyType), isEdwards = key.type === "Ed25519", isAbsent = (algorithm ?? null) === null;
  if (isEdwards && !isAbsent) fail(Error, "ERR_CRYPTO_UNSUPPORTED_OPERATION", "Ed25519 takes no digest algorithm");
  const name = isEdwards ? undefined : isAbsent ? "SHA-256" : digestFrom(algorithm);
  const { padding = constants.RSA_PKCS1_PADDING, saltLength = constants.RSA_PSS_SALTLEN_AUTO, dsaEncoding = "der" } =
    input;
  if (dsaEncoding !== "der" && dsaEncoding !== "ieee-p1363") wrongValue("options.dsaEncoding", dsaEncoding);
  if (key.type !== "RSA" || padding === constants.RSA_PKCS1_PADDING) {
    return [key, name, { isDer: dsaEncoding === "der" }];
  }
  if (padding !== constants.RSA_PKCS1_PSS_PADDING) wrongValue("options.padding", padding);
  if (!Number.isInteger(saltLength) || saltLength < -2) wrongValue("options.saltLength", saltLength);
  const size = hashes.SIZES[name], largest = Math.ceil((asymmetric().modulusBits(key) - 1) / 8) - size - 2;
  const automatic = keyType === "private" ? Math.max(0, largest) : undefined;
  return [key, name, { isPss: true, saltLength: saltLength >= 0 ? saltLength : saltLength === -1 ? size : automatic }];
}

function sign(algorithm, data, input, callback) {
  const bytes = bytesFrom(data, "data"), [key, name, options] = signatureSettings(algorithm, input, "private");
  return returnOrDeliver(callback, () => output(asymmetric().sign(key, name, bytes, options)));
}

function verify(algorithm, data, input, signature, callback) {
  const bytes = bytesFrom(data, "data"), [key, name, options] = signatureSettings(algorithm, input, "public");
  const signed = toBytes(signature) ?? wrongType("signature", "a buffer or a view", signature);
  return returnOrDeliver(callback, () => asymmetric().verify(key, name, signed, bytes, options));
}

let takeMessage;

// Collects a message, because ring signs only whole ones.
class MessageStream extends Writable {
  #algorithm; #chunks = [];
  static {
    takeMessage = (stream) => {
      const data = concat(stream.#pending());
      stream.#chunks = undefined;
      return [stream.#algorithm, data];
    };
  }

  constructor(algorithm, options) {
    super(options);
    digestFrom(algorithm);
    this.#algorithm = algorithm;
  }

  #pending() { return this.#chunks ?? fail(Error, "ERR_CRYPTO_INVALID_STATE", "The signature is already finalized"); }

  update(data, encoding) {
    this.#pending().push(dataFrom(data, encoding).slice());
    return this;
  }

  _write(chunk, encoding, callback) { complete(callback, () => void this.update(chunk, encoding)); }
}

class Sign extends MessageStream {
  sign(key, encoding) { return output(sign(...takeMessage(this), key), encoding); }
}

class Verify extends MessageStream {
  verify(key, signature, encoding) {
    return verify(...takeMessage(this), key, bytesFrom(signature, "signature", encoding));
  }
}

const oaep = (operation, keyType) => (input, data) => {
  const key = keyFrom(input, keyType);
  const { padding = constants.RSA_PKCS1_OAEP_PADDING, oaepHash = "sha1", oaepLabel = "", encoding } = input;
  if (key.type !== "RSA") wrongValue("key", key.type);
  if (padding !== constants.RSA_PKCS1_OAEP_PADDING) unsupported(`RSA encryption with the padding ${padding}`);
  const [bytes, label] = [bytesFrom(data, "buffer", encoding), bytesFrom(oaepLabel, "key.oaepLabel", encoding)];
  return output(asymmetric().oaep(operation, key, digestFrom(oaepHash, "key.oaepHash"), bytes, label));
};

function diffieHellman(options) {
  const { privateKey, publicKey } = checkObject(options, "options");
  const key = keyFrom(privateKey, "private"), peer = keyFrom(publicKey, "public");
  if (key.type === peer.type && CURVE_NAMES[key.type]) return output(asymmetric().agree(key, peer));
  return fail(Error, "ERR_CRYPTO_INCOMPATIBLE_KEY", `Incompatible key types: ${key.type} and ${peer.type}`);
}

return {
  ...require("node/errors").unsupported("crypto", UNSUPPORTED), ...keys, ...require("crypto_cipher"),
  Hash, Hmac, Sign, Verify, constants, diffieHellman, hash, randomBytes, randomFill, randomFillSync, randomInt,
  randomUUID, scrypt, sign, timingSafeEqual, verify,
  CryptoKey: web.CryptoKey,
  createHash: (algorithm, options) => new Hash(algorithm, options),
  createHmac: (algorithm, key, options) => new Hmac(algorithm, key, options),
  createSign: (algorithm, options) => new Sign(algorithm, options),
  createVerify: (algorithm, options) => new Verify(algorithm, options),
  fips: false,
  getCurves: () => Object.values(CURVE_NAMES),
  getFips: () => 0,
  getHashes: () => Object.keys(HASHES),
  getRandomValues: (array) => web.crypto.getRandomValues(array),
  hkdf: (digest, key, salt, info, size, callback) => deliver(callback, prepareHkdf(digest, key, salt, info, size)),
  hkdfSync: (...args) => prepareHkdf(...args)(),
  pbkdf2: (password, salt, iterations, size, digest, callback) =>
    deliver(callback, preparePbkdf2(password, salt, iterations, size, digest)),
  pbkdf2Sync: (...args) => preparePbkdf2(...args)(),
  privateDecrypt: oaep("decrypt", "private"),
  pseudoRandomBytes: randomBytes,
  publicEncrypt: oaep("encrypt", "public"),
  scryptSync: (...args) => prepareScrypt(...args)(),
  subtle: web.crypto.subtle,
  webcrypto: web.crypto,
};
