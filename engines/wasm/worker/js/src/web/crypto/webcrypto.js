// Web Crypto (https://w3c.github.io/webcrypto/): its interfaces and the checks that all algorithms share.
const { decode, encode, inspect, markHandled, tag, toBytes } = require("core");

const INTERNAL = Symbol();
const HASHES = ["SHA-1", "SHA-256", "SHA-384", "SHA-512", "MD5"];
const USAGES = ["encrypt", "decrypt", "sign", "verify", "deriveKey", "deriveBits", "wrapKey", "unwrapKey"];
const RANDOM_CHUNK_SIZE = 32768;

const fail = (name, message) => { throw new DOMException(message, name); };
const unsupported = (what) => fail("NotSupportedError", `${what} is unsupported.`);

function bytesOf(data) {
  const bytes = toBytes(data);
  if (!bytes) throw new TypeError("Expected an ArrayBuffer or a view of one.");
  return bytes;
}

function required(parameters, field) {
  const value = typeof parameters === "string" ? undefined : parameters?.[field];
  if (value === undefined) throw new TypeError(`Missing field "${field}" in "algorithm".`);
  return value;
}

// Returns the algorithm's name as `names` spells it.
function select(algorithm, names, operation) {
  if (algorithm === undefined) throw new TypeError(`The algorithm for ${operation} is missing.`);
  const given = `${Object(algorithm) === algorithm ? algorithm.name : algorithm}`;
  return names.find((name) => name.toUpperCase() === given.toUpperCase())
    ?? unsupported(`The algorithm "${given}" for ${operation}`);
}
const selectHash = (algorithm) => select(algorithm, HASHES, "hashing");

// Returns an algorithm's name and its entry in algorithms.js.
function lookUp(algorithm, operation) {
  const { ALGORITHMS } = require("algorithms"), name = select(algorithm, Object.keys(ALGORITHMS), `${operation}()`);
  return [name, ALGORITHMS[name]];
}

function fillRandom(bytes) {
  for (let at = 0; at < bytes.length; at += RANDOM_CHUNK_SIZE) {
    bytes.set(native.random(Math.min(RANDOM_CHUNK_SIZE, bytes.length - at)), at);
  }
  return bytes;
}

let stateOf;

// The state is `{ type, extractable, algorithm, usages, material }`. The material of a secret key is its bytes, and
// asymmetric.js describes that of the others.
class CryptoKey {
  #state;
  static {
    stateOf = (key) => {
      if (Object(key) !== key || !(#state in key)) throw new TypeError("Expected a CryptoKey.");
      return key.#state;
    };
  }
  constructor(key, state) {
    if (key !== INTERNAL) throw new TypeError("Illegal constructor");
    this.#state = state;
  }
  get type() { return this.#state.type; }
  get extractable() { return this.#state.extractable; }
  get algorithm() { return structuredClone(this.#state.algorithm); }
  get usages() { return [...this.#state.usages]; }
  [inspect]() {
    return { type: this.type, extractable: this.extractable, algorithm: this.algorithm, usages: this.usages };
  }
}

function checkUsages(name, usages, allowed) {
  const invalid = usages.findIndex((usage) => !allowed.includes(usage));
  if (invalid >= 0) fail("SyntaxError", `Invalid usage "${usages[invalid]}" for this ${name} key.`);
}

function listUsages(usages) {
  if (Object(usages) !== usages) throw new TypeError("The usages of a key must be an array.");
  return [...usages].map(String);
}

const typeOf = (material) => (material instanceof Uint8Array ? "secret" : material.d ? "private" : "public");

function createKey(algorithm, material, extractable, usages) {
  const type = typeOf(material);
  if (type !== "public" && usages.length === 0) fail("SyntaxError", `A ${type} key needs at least one usage.`);
  usages = USAGES.filter((usage) => usages.includes(usage));
  return new CryptoKey(INTERNAL, { type, extractable: !!extractable, algorithm, usages, material });
}

// Checks that a key has a usage for an algorithm, and runs the algorithm's `method`.
function perform(method, usage, parameters, key, ...rest) {
  const state = stateOf(key), { name } = state.algorithm, [requested, entry] = lookUp(parameters, usage);
  if (requested !== name) fail("InvalidAccessError", `The algorithm ${requested} does not match this ${name} key.`);
  if (!state.usages.includes(usage)) fail("InvalidAccessError", `The usages of this key do not include "${usage}".`);
  return entry[method](parameters, state, ...rest);
}

function checkJwk(jwk, use, extractable, usages) {
  if (typeof jwk?.kty !== "string") throw new TypeError('A JSON Web Key must be an object with a "kty".');
  const forbid = (field) => fail("DataError", `Invalid JSON Web Key: "${field}" forbids this use.`);
  if (usages.length > 0 && (jwk.use ?? use) !== use) forbid("use");
  if (extractable && !(jwk.ext ?? true)) forbid("ext");
  if (jwk.key_ops === undefined) return;
  const operations = new Set(jwk.key_ops);
  if (operations.size !== jwk.key_ops.length || !usages.every((usage) => operations.has(usage))) forbid("key_ops");
}

function importKey(format, data, parameters, extractable, usages) {
  usages = listUsages(usages);
  if (!["raw", "jwk", "pkcs8", "spki"].includes((format = `${format}`))) unsupported(`The key format "${format}"`);
  if (format !== "jwk") data = bytesOf(data).slice();
  const [name, entry] = lookUp(parameters, "importKey");
  checkUsages(name, usages, Object.values(entry.usages).flat());
  if (format === "jwk") checkJwk(data, entry.sign ? "sig" : "enc", extractable, usages);
  const [algorithm, material] = entry.import(name, parameters, format, data, extractable);
  checkUsages(name, usages, entry.usages[typeOf(material)]);
  return createKey(algorithm, material, extractable, usages);
}

function exportKey(format, key) {
  const state = stateOf(key), { algorithm, extractable, usages } = state;
  const [name, entry] = lookUp(algorithm, "exportKey");
  if (!entry.export) unsupported(`Exporting a ${name} key`);
  if (!extractable) fail("InvalidAccessError", `This ${name} key is not extractable.`);
  const exported = entry.export(`${format}`, state);
  if (exported instanceof Uint8Array) return exported.slice().buffer;
  // The order is that of workerd, which matters for a wrapped key.
  const { kty, alg, ...rest } = exported;
  return { kty, key_ops: [...usages], ...(alg && { alg }), ext: true, ...rest };
}

function parseJwk(bytes) {
  const jwk = JSON.parse(decode(bytes));
  return typeof jwk?.kty === "string" ? jwk : fail("DataError", "The unwrapped key is not a JSON Web Key.");
}

const toBuffer = (bytes) => (bytes.length === bytes.buffer.byteLength ? bytes : bytes.slice()).buffer;

class SubtleCrypto {
  async digest(algorithm, data) { return require("hash").digest(selectHash(algorithm), bytesOf(data)).buffer; }

  async generateKey(parameters, extractable, usages) {
    usages = listUsages(usages);
    const [name, entry] = lookUp(parameters, "generateKey");
    if (!entry.generate) unsupported(`The algorithm "${name}" for generateKey()`);
    checkUsages(name, usages, Object.values(entry.usages).flat());
    const [algorithm, material] = entry.generate(name, parameters);
    if (entry.usages.secret) return createKey(algorithm, material, extractable, usages);
    const only = (type) => usages.filter((usage) => entry.usages[type].includes(usage));
    return {
      publicKey: createKey(algorithm, require("asymmetric").publicPart(material), true, only("public")),
      privateKey: createKey(algorithm, material, extractable, only("private")),
    };
  }

  async importKey(format, data, algorithm, extractable, usages) {
    return importKey(format, data, algorithm, extractable, usages);
  }

  async exportKey(format, key) { return exportKey(format, key); }
  async encrypt(algorithm, key, data) { return toBuffer(perform("encrypt", "encrypt", algorithm, key, bytesOf(data))); }
  async decrypt(algorithm, key, data) { return toBuffer(perform("decrypt", "decrypt", algorithm, key, bytesOf(data))); }
  async sign(algorithm, key, data) { return toBuffer(perform("sign", "sign", algorithm, key, bytesOf(data))); }

  async verify(algorithm, key, signature, data) {
    return perform("verify", "verify", algorithm, key, bytesOf(signature), bytesOf(data));
  }

  async deriveBits(algorithm, key, length = null) {
    if (length !== null && !((length = Math.trunc(length) || 0) >= 0 && length < 2 ** 31)) {
      throw new TypeError("The length for deriveBits() must be an unsigned integer.");
    }
    return toBuffer(perform("derive", "deriveBits", algorithm, key, length));
  }

  async deriveKey(algorithm, key, derivedAlgorithm, extractable, usages) {
    const [name, { keyLength }] = lookUp(derivedAlgorithm, "deriveKey");
    if (!keyLength) unsupported(`Deriving a key for ${name}`);
    const secret = perform("derive", "deriveKey", algorithm, key, keyLength(derivedAlgorithm));
    return importKey("raw", secret, derivedAlgorithm, extractable, usages);
  }

  async wrapKey(format, key, wrappingKey, algorithm) {
    const exported = exportKey(format, key);
    const bytes = toBytes(exported) ?? encode(JSON.stringify(exported));
    return toBuffer(perform("encrypt", "wrapKey", algorithm, wrappingKey, bytes));
  }

  async unwrapKey(format, wrapped, unwrappingKey, algorithm, keyAlgorithm, extractable, usages) {
    const bytes = perform("decrypt", "unwrapKey", algorithm, unwrappingKey, bytesOf(wrapped));
    return importKey(format, format === "jwk" ? parseJwk(bytes) : bytes, keyAlgorithm, extractable, usages);
  }

  timingSafeEqual(a, b) {
    if (bytesOf(a).length !== bytesOf(b).length) throw new TypeError("Input buffers must have the same byte length.");
    return native.equal(bytesOf(a), bytesOf(b));
  }
}

// Returns Cloudflare's `crypto.DigestStream`. It is defined on first use, because it loads the streams.
function defineDigestStream() {
  class DigestStream extends require("writable").WritableStream {
    #state;
    constructor(algorithm) {
      const hasher = new (require("hash").Hasher)(selectHash(algorithm));
      const state = { size: 0, ...Promise.withResolvers() };
      super({
        write(chunk) {
          const bytes = typeof chunk === "string" ? encode(chunk) : toBytes(chunk);
          if (!bytes) throw new TypeError("A DigestStream accepts only strings, ArrayBuffers and their views.");
          if (state.error) throw state.error;
          hasher.update(bytes);
          state.size += bytes.length;
        },
        close() {
          if (state.error) throw state.error;
          state.resolve(hasher.finish().buffer);
        },
        abort: state.reject,
      });
      markHandled(state.promise);
      this.#state = state;
    }
    get digest() { return this.#state.promise; }
    get bytesWritten() { return BigInt(this.#state.size); }
    [Symbol.dispose]() { this.#state.reject((this.#state.error = new TypeError("The DigestStream was disposed."))); }
  }
  tag(DigestStream);
  return DigestStream;
}
let DigestStream;

class Crypto {
  #subtle = new SubtleCrypto();
  get subtle() { return this.#subtle; }
  get DigestStream() { return DigestStream ??= defineDigestStream(); }
  getRandomValues(array) {
    const bytes = bytesOf(array);
    if (!/Int|Uint/.test(array[Symbol.toStringTag])) fail("TypeMismatchError", "Expected an integer array.");
    if (array.byteLength > 65536) fail("QuotaExceededError", "getRandomValues() fills at most 65536 bytes.");
    fillRandom(bytes);
    return array;
  }
  randomUUID() {
    const bytes = native.random(16);
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    return bytes.toHex().replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }
}

const crypto = new Crypto();
tag(Crypto, CryptoKey, SubtleCrypto);
return {
  Crypto, CryptoKey, SubtleCrypto, bytesOf, crypto, equal: native.equal, fail, fillRandom, importKey, required,
  select, selectHash, stateOf, unsupported,
};
