// Operations with asymmetric keys. A key is an object of Uint8Arrays with a `type`, and it is private if it has `d`:
//   "RSA": n, e, d, p, q, dp, dq, qi, without leading zeros
//   "P-256", "P-384" or "Ed25519": point, d
const { concat } = require("core");
const { equal, fail, fillRandom, unsupported } = require("webcrypto");
const { SIZES, digest } = require("hash");
const { CURVE_SIZES, RSA_FIELDS, invalid, readPkcs8, signatureToDer, trim } = require("key_formats");

const EMPTY = new Uint8Array();
// One operation with a key, or the search for one prime, cannot be interrupted.
const MIN_RSA_BITS = 512, MAX_RSA_BITS = 8192, MAX_GENERATED_RSA_BITS = 4096;
const SIGNING_HASHES = { "P-256": "SHA-256", "P-384": "SHA-384" };
// The DER that precedes a digest in a PKCS #1 v1.5 signature (RFC 8017, section 9.2).
const DIGEST_INFOS = {
  MD5: "3020300c06082a864886f70d020505000410",
  "SHA-1": "3021300906052b0e03021a05000414",
  "SHA-224": "302d300d06096086480165030402040500041c",
  "SHA-256": "3031300d060960864801650304020105000420",
  "SHA-384": "3041300d060960864801650304020205000430",
  "SHA-512": "3051300d060960864801650304020305000440",
};

// Every native function here is slow enough to check the limits first.
const call = (name, ...args) => (native.checkLimits(), native[name](...args));
const integersOf = (key) => RSA_FIELDS.map((field) => key[field]).filter(Boolean);
const fromIntegers = (list) => ({ type: "RSA", ...Object.fromEntries(list.map((bytes, i) => [RSA_FIELDS[i], bytes])) });
const modulusBits = ({ n }) => n.length * 8 - (Math.clz32(n[0]) - 24);
const toNumber = (integer) => integer.reduce((value, byte) => value * 256 + byte, 0);
const publicPart = ({ type, n, e, point }) => (type === "RSA" ? { type, n, e } : { type, point });

// Checks a decoded key, and returns it with all of its parts.
function validate(key) {
  const { type, d } = key;
  if (type === "RSA") {
    const integers = integersOf(key).map(trim), [n, e] = integers, bits = modulusBits({ n });
    if (!(n.at(-1) & e.at(-1) & 1) || integers.some(({ length }) => length === 0 || length > n.length)) {
      invalid("malformed RSA key");
    }
    if (bits < MIN_RSA_BITS || bits > MAX_RSA_BITS) unsupported(`An RSA key of ${bits} bits`);
    if (toNumber(e) < 3 || toNumber(e) >= 2 ** 33) fail("OperationError", "Invalid RSA public exponent.");
    return fromIntegers(d ? call("rsaComplete", integers) ?? invalid("inconsistent RSA key") : integers);
  }
  let point = key.point && (call("curveParsePoint", type, key.point) ?? invalid(`not a point of ${type}`));
  if (!d) return { type, point };
  point = call("curvePublicPoint", type, d, point) ?? invalid(`not a key pair of ${type}`);
  return { type, point, d };
}

function generateRsa(bits, exponent) {
  if (bits < MIN_RSA_BITS || bits > MAX_GENERATED_RSA_BITS) unsupported(`Generating an RSA key of ${bits} bits`);
  if (exponent !== 3 && exponent !== 65537) fail("OperationError", "The public exponent must be 3 or 65537.");
  return fromIntegers(call("rsaGenerate", bits, exponent) ?? fail("OperationError", "Cannot generate an RSA key."));
}

const generateCurve = (type) =>
  (type === "Ed25519" ? validate({ type, d: fillRandom(new Uint8Array(32)) }) : readPkcs8(call("curveGenerate", type)));

// Returns the block that a PKCS #1 v1.5 signature encrypts, or `undefined` if the key is too small.
function encodePkcs1({ n }, hash, data) {
  const prefix = Uint8Array.fromHex(DIGEST_INFOS[hash] ?? unsupported(`RSA with ${hash}`));
  const padding = n.length - prefix.length - SIZES[hash] - 3;
  if (padding < 8) return undefined;
  const filler = new Uint8Array(padding).fill(0xff);
  return concat([Uint8Array.of(0, 1), filler, Uint8Array.of(0), prefix, digest(hash, data)]);
}

function padded(operation, key, hash, data, extra, saltLength) {
  if (!/^SHA-(1|256|384|512)$/.test(hash)) unsupported(`RSA-OAEP or RSA-PSS with ${hash}`);
  return saltLength > key.n.length
    ? undefined
    : call("rsaPadded", operation, hash, integersOf(key), data, extra, saltLength);
}

// Signs with ring if it supports the key and the hash. The options are `isPss` and `saltLength` for RSA, and `isDer`
// for ECDSA.
function sign(key, hash, data, { isPss = false, saltLength, isDer } = {}) {
  const { type } = key;
  if (type !== "RSA") {
    if (hash !== SIGNING_HASHES[type]) unsupported(`Signing with ${type} and ${hash}`);
    const signature = call("curveSign", type, key.d, key.point, data);
    return isDer && hash ? signatureToDer(signature) : signature;
  }
  let signature = isPss && saltLength !== SIZES[hash] ? undefined : call("rsaSign", isPss, hash, integersOf(key), data);
  if (isPss) {
    signature ??= padded("sign", key, hash, data, EMPTY, saltLength);
  } else if (!signature) {
    const block = encodePkcs1(key, hash, data);
    signature = block && call("rsaRaw", true, integersOf(key), block);
  }
  return signature ?? fail("OperationError", "The key is too small for this hash and salt.");
}

// Verifies with the options of `sign`. Without a `saltLength`, PSS accepts any.
function verify(key, hash, signature, data, { isPss = false, saltLength, isDer } = {}) {
  const { type } = key;
  if (type !== "RSA") {
    if (hash && !isDer) signature = signature.length === 2 * CURVE_SIZES[type] ? signatureToDer(signature) : EMPTY;
    return call("curveVerify", type, hash, key.point, signature, data)
      ?? unsupported(`Verifying with ${type} and ${hash}`);
  }
  if (signature.length !== key.n.length) return false;
  const integers = [key.n, key.e];
  const result = isPss && saltLength !== SIZES[hash]
    ? undefined
    : call("rsaVerify", isPss, hash, integers, signature, data);
  if (result !== undefined) return result;
  if (isPss) return padded("verify", key, hash, data, signature, saltLength) !== undefined;
  const expected = encodePkcs1(key, hash, data), block = call("rsaRaw", false, integers, signature);
  return !!expected && !!block && equal(expected, block);
}

// Runs "encrypt" or "decrypt" of RSA-OAEP.
function oaep(operation, key, hash, data, label = EMPTY) {
  const result = padded(operation, key, hash, data, label, undefined);
  // The `rsa` crate does not check that the block starts with zero (RFC 8017, section 7.1.2). Both checks always run
  // and share one error, because telling them apart would reveal the plaintext.
  const first = operation === "decrypt" ? call("rsaRaw", true, integersOf(key), data)?.[0] : 0;
  const isValid = (first === 0) & (result !== undefined);
  return isValid ? result : fail("OperationError", `RSA-OAEP cannot ${operation} this data.`);
}

const agree = (key, peer) => call("curveAgree", key.type, key.d, peer.point);

return { agree, generateCurve, generateRsa, modulusBits, oaep, publicPart, sign, toNumber, validate, verify };
