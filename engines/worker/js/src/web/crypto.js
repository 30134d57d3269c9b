// Web Crypto (https://w3c.github.io/webcrypto/): random values, digests, HMAC, and verification with public keys.
const { concat, inspect, tag, toBytes } = require("core");

const INTERNAL = Symbol();
const HASHES = ["SHA-1", "SHA-256", "SHA-384", "SHA-512"];
const SIGNATURES = ["HMAC", "RSASSA-PKCS1-v1_5", "RSA-PSS", "ECDSA", "Ed25519"];
// The contents of a SubjectPublicKeyInfo's AlgorithmIdentifier in hex, by key type.
const KEY_IDENTIFIERS = {
  RSA: "06092a864886f70d0101010500",
  "P-256": "06072a8648ce3d020106082a8648ce3d030107",
  "P-384": "06072a8648ce3d020106052b81040022",
  Ed25519: "06032b6570",
};
const POINT_SIZES = { "P-256": 65, "P-384": 97, Ed25519: 32 };

const fail = (name, message) => { throw new DOMException(message, name); };
const unsupported = (what) => fail("NotSupportedError", `${what} is unsupported.`);
const nameOf = (algorithm) => `${algorithm?.name ?? algorithm}`;

function bytesOf(data) {
  const bytes = toBytes(data);
  if (!bytes) throw new TypeError("Expected an ArrayBuffer or a view of one.");
  return bytes;
}

// Returns the algorithm's name as `names` spells it.
function select(algorithm, names, operation) {
  if (algorithm === undefined) throw new TypeError(`The algorithm for ${operation} is missing.`);
  return names.find((name) => name.toUpperCase() === nameOf(algorithm).toUpperCase())
    ?? unsupported(`The algorithm "${nameOf(algorithm)}" for ${operation}`);
}
const selectHash = (algorithm) => select(algorithm, HASHES, "hashing");

function jwkBytes(jwk, field) {
  try {
    return Uint8Array.fromBase64(jwk[field], { alphabet: "base64url" });
  } catch {
    return fail("DataError", `Invalid JSON Web Key: "${field}" must be base64url.`);
  }
}

// Returns the contents of consecutive DER values, which must have these tags.
function readDer(bytes, ...tags) {
  let at = 0;
  return tags.map((expected) => {
    const found = bytes[at++], first = bytes[at++];
    const length = first < 0x80 ? first : parseInt(bytes.subarray(at, (at += first - 0x80)).toHex(), 16);
    if (found !== expected || !(at + length <= bytes.length)) fail("DataError", "Invalid SPKI key.");
    return bytes.subarray(at, (at += length));
  });
}

// Returns `[modulus, exponent]` for RSA, otherwise `[point]`.
function readPublicKey(format, data, type) {
  if (format === "jwk") {
    if (data.d !== undefined) unsupported("Importing a private key");
    if ((data.crv ?? data.kty) !== type) fail("DataError", `Invalid JSON Web Key: expected a ${type} key.`);
    if (type === "RSA") return [jwkBytes(data, "n"), jwkBytes(data, "e")];
    const x = jwkBytes(data, "x");
    return [type === "Ed25519" ? x : concat([Uint8Array.of(4), x, jwkBytes(data, "y")])];
  }
  if (format === "raw" && type !== "RSA") return [bytesOf(data).slice()];
  if (format !== "spki") unsupported(`The format "${format}" for a ${type} key`);
  const [identifier, bits] = readDer(readDer(bytesOf(data).slice(), 0x30)[0], 0x30, 0x03);
  if (identifier.toHex() !== KEY_IDENTIFIERS[type]) fail("DataError", `Invalid SPKI key: expected a ${type} key.`);
  return type === "RSA" ? readDer(readDer(bits.subarray(1), 0x30)[0], 0x02, 0x02) : [bits.subarray(1)];
}

// Returns a key's `algorithm` and its material.
function importPublicKey(format, data, parameters, name) {
  if (name.startsWith("RSA")) {
    const [n, e] = readPublicKey(format, data, "RSA").map((bytes) => bytes.subarray(bytes.findIndex(Boolean)));
    const modulusLength = n.length * 8 - (Math.clz32(n[0]) - 24), hash = { name: selectHash(parameters.hash) };
    const alg = `${name === "RSA-PSS" ? "PS" : "RS"}${hash.name.slice(4)}`;
    if ((data.alg ?? alg) !== alg) fail("DataError", `Invalid JSON Web Key: expected ${alg}.`);
    if (modulusLength < 2048 || modulusLength > 8192) unsupported(`An RSA key of ${modulusLength} bits`);
    return [{ name, modulusLength, publicExponent: e.slice(), hash }, [n, e]];
  }
  const type = name === "ECDSA" ? select(parameters.namedCurve, ["P-256", "P-384"], "an ECDSA curve") : name;
  const material = readPublicKey(format, data, type);
  if (material[0].length !== POINT_SIZES[type]) fail("DataError", `Invalid size of a ${type} key.`);
  return [name === "ECDSA" ? { name, namedCurve: type } : { name }, material];
}

let stateOf;

class CryptoKey {
  #state;
  static { stateOf = (key) => key.#state; }
  constructor(key, [algorithm, material], extractable, usages) {
    if (key !== INTERNAL) throw new TypeError("Illegal constructor");
    const isSecret = algorithm.name === "HMAC", allowed = isSecret ? ["sign", "verify"] : ["verify"];
    usages = [...new Set(usages)].sort();
    if (!usages.every((usage) => allowed.includes(usage))) fail("SyntaxError", `This key can only ${allowed}.`);
    if (isSecret && usages.length === 0) fail("SyntaxError", "A secret key needs at least one usage.");
    this.#state = { type: isSecret ? "secret" : "public", extractable: !!extractable, algorithm, usages, material };
  }
  get type() { return this.#state.type; }
  get extractable() { return this.#state.extractable; }
  get algorithm() { return structuredClone(this.#state.algorithm); }
  get usages() { return [...this.#state.usages]; }
  [inspect]() { return { type: this.type, algorithm: this.algorithm, usages: this.usages }; }
}

function hmacKey(hash, secret, length = secret.length * 8) {
  if (!(length > 0 && Math.ceil(length / 8) === secret.length)) fail("DataError", `Invalid HMAC key length ${length}.`);
  return [{ name: "HMAC", hash: { name: hash }, length }, secret];
}

function importSecret(format, data, parameters) {
  const hash = selectHash(parameters.hash), alg = `HS${hash.slice(4)}`;
  if (format === "raw") return hmacKey(hash, bytesOf(data).slice(), parameters.length);
  if (format !== "jwk") unsupported(`The format "${format}" for an HMAC key`);
  if (data.kty !== "oct" || (data.alg ?? alg) !== alg) fail("DataError", `Invalid JSON Web Key: expected ${alg}.`);
  return hmacKey(hash, jwkBytes(data, "k"), parameters.length);
}

function useKey(key, algorithm, names, usage) {
  const name = select(algorithm, names, `${usage}()`), state = stateOf(key);
  if (state.algorithm.name === name && state.usages.includes(usage)) return state;
  return fail("InvalidAccessError", `This key cannot ${usage} with ${name}.`);
}

class SubtleCrypto {
  async digest(algorithm, data) { return native.digest(selectHash(algorithm), bytesOf(data)).buffer; }

  async generateKey(algorithm, extractable, usages) {
    select(algorithm, ["HMAC"], "generateKey()");
    const hash = selectHash(algorithm.hash), { length = HASHES.indexOf(hash) < 2 ? 512 : 1024 } = algorithm;
    if (!(length > 0)) fail("OperationError", `Invalid HMAC key length ${length}.`);
    const secret = crypto.getRandomValues(new Uint8Array(Math.ceil(length / 8)));
    return new CryptoKey(INTERNAL, hmacKey(hash, secret, length), extractable, usages);
  }

  async importKey(format, data, algorithm, extractable, usages) {
    const name = select(algorithm, SIGNATURES, "importKey()");
    if (format === "jwk") {
      const { use = "sig", ext = true, key_ops: operations = usages } = data;
      const isAllowed = use === "sig" && (ext || !extractable) && new Set(usages).isSubsetOf(new Set(operations));
      if (!isAllowed) fail("DataError", 'Invalid JSON Web Key: "use", "ext" or "key_ops" forbids this use.');
    }
    const imported = (name === "HMAC" ? importSecret : importPublicKey)(format, data, algorithm, name);
    return new CryptoKey(INTERNAL, imported, extractable, usages);
  }

  async exportKey(format, key) {
    const { algorithm, extractable, material, usages } = stateOf(key);
    select(algorithm, ["HMAC"], "exportKey()");
    if (!extractable) fail("InvalidAccessError", "This key is not extractable.");
    if (format === "raw") return material.slice().buffer;
    if (format !== "jwk") unsupported(`The format "${format}" for an HMAC key`);
    const k = material.toBase64({ alphabet: "base64url", omitPadding: true });
    return { kty: "oct", key_ops: [...usages], alg: `HS${algorithm.hash.name.slice(4)}`, ext: true, k };
  }

  async sign(parameters, key, data) {
    const { algorithm, material } = useKey(key, parameters, ["HMAC"], "sign");
    return native.hmac(algorithm.hash.name, material, bytesOf(data)).buffer;
  }

  async verify(parameters, key, signature, data) {
    const { algorithm: { name, namedCurve, hash }, material } = useKey(key, parameters, SIGNATURES, "verify");
    [signature, data] = [bytesOf(signature), bytesOf(data)];
    if (name === "HMAC") return native.equal(native.hmac(hash.name, material, data), signature);
    const hashName = name === "ECDSA" ? selectHash(parameters.hash) : hash?.name, { saltLength } = parameters;
    const scheme = hashName ? `${namedCurve ?? name} with ${hashName}` : name;
    if (name === "RSA-PSS" && `SHA-${saltLength * 8}` !== hashName) unsupported(`${scheme} and this saltLength`);
    return native.verify(scheme, material, signature, data) ?? unsupported(scheme);
  }

  timingSafeEqual(a, b) {
    if (bytesOf(a).length !== bytesOf(b).length) throw new TypeError("Input buffers must have the same byte length.");
    return native.equal(bytesOf(a), bytesOf(b));
  }
}
for (const method of ["decrypt", "deriveBits", "deriveKey", "encrypt", "unwrapKey", "wrapKey"]) {
  SubtleCrypto.prototype[method] = async (...args) =>
    select(args[method.endsWith("wrapKey") ? 3 : 0], [], `${method}()`);
}

class Crypto {
  #subtle = new SubtleCrypto();
  get subtle() { return this.#subtle; }
  getRandomValues(array) {
    const bytes = bytesOf(array);
    if (!/Int|Uint/.test(array[Symbol.toStringTag])) fail("TypeMismatchError", "Expected an integer array.");
    if (array.byteLength > 65536) fail("QuotaExceededError", "getRandomValues() fills at most 65536 bytes.");
    bytes.set(native.random(bytes.length));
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
return { crypto, Crypto, CryptoKey, SubtleCrypto };
