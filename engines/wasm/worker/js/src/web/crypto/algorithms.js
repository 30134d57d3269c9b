// The algorithms of `crypto.subtle`. An entry has the `usages` of each type of key, and the operations for them:
//   import(name, parameters, format, data, extractable), generate(name, parameters): `[algorithm, material]`
//   export(format, key): bytes or a JSON Web Key; keyLength(parameters): the bits that deriveKey() needs
//   encrypt, decrypt, sign, verify, derive: called with the parameters, the key's state and the other arguments
const { bytesOf, equal, fail, fillRandom, required, select, selectHash, stateOf, unsupported } = require("webcrypto");
const hashes = require("hash");

// These are loaded on demand, because most Workers need only HMAC.
const cipher = () => require("cipher"), asymmetric = () => require("asymmetric");
const formats = () => require("key_formats");

const SIGNATURE_USAGES = { private: ["sign"], public: ["verify"] };
const DERIVATION_USAGES = ["deriveKey", "deriveBits"];
const AES_LENGTHS = [128, 192, 256], GCM_TAG_LENGTHS = [32, 64, 96, 104, 112, 120, 128];
const MAX_HMAC_KEY_BITS = 1 << 24;

const operationError = (message) => fail("OperationError", message);
const hashOf = (parameters) => ({ name: selectHash(required(parameters, "hash")) });
const bytesField = (parameters, field) => bytesOf(required(parameters, field));
const optionalBytes = (data) => (data === undefined ? new Uint8Array() : bytesOf(data));
const randomBits = (length) => fillRandom(new Uint8Array(Math.ceil(length / 8)));

function integerField(parameters, field) {
  const value = Math.trunc(required(parameters, field)) || 0;
  if (Math.abs(value) >= 2 ** 31) throw new TypeError(`The field "${field}" is out of range.`);
  return value;
}

function checkJwkAlg({ alg }, expected) {
  if (alg !== undefined && alg !== expected) {
    fail("DataError", `Invalid JSON Web Key: expected "alg" to be ${expected}.`);
  }
}

// Returns the import and export of a secret key. `describe(name, parameters, secret)` returns its `algorithm`, and
// `jwkAlg(algorithm)` its name in a JSON Web Key.
const secretFormats = (describe, jwkAlg) => ({
  import(name, parameters, format, data) {
    if (format !== "raw" && format !== "jwk") unsupported(`The format "${format}" for an ${name} key`);
    if (format === "jwk" && data.kty !== "oct") fail("DataError", 'Invalid JSON Web Key: expected "kty" to be oct.');
    const secret = format === "jwk" ? formats().jwkBytes(data, "k") : data;
    const algorithm = describe(name, parameters, secret);
    if (format === "jwk") checkJwkAlg(data, jwkAlg(algorithm));
    return [algorithm, secret];
  },
  export(format, { algorithm, material }) {
    if (format === "raw") return material;
    if (format !== "jwk") unsupported(`The format "${format}" for an ${algorithm.name} key`);
    return { kty: "oct", alg: jwkAlg(algorithm), k: formats().toBase64Url(material) };
  },
});

// Returns the number in the JSON Web Key's name for a hash.
const hashNumber = ({ hash: { name } }) => (name === "MD5" ? unsupported("A JSON Web Key with MD5") : name.slice(4));

function describeHmac(name, parameters, secret) {
  const hash = hashOf(parameters), { length = secret.length * 8 } = parameters;
  if (!(length > 0 && Math.ceil(length / 8) === secret.length)) fail("DataError", `Invalid HMAC key length ${length}.`);
  return { name, hash, length };
}

function hmacLength(parameters) {
  const blockBits = hashes.SIZES[hashOf(parameters).name] > 32 ? 1024 : 512;
  return parameters.length === undefined ? blockBits : integerField(parameters, "length");
}

const hmac = {
  usages: { secret: ["sign", "verify"] },
  ...secretFormats(describeHmac, (algorithm) => `HS${hashNumber(algorithm)}`),
  keyLength(parameters) {
    if (hmacLength(parameters) <= 0) throw new TypeError("The length of an HMAC key must be positive.");
    return hmacLength(parameters);
  },
  generate(name, parameters) {
    const length = hmacLength(parameters);
    if (length <= 0 || length > MAX_HMAC_KEY_BITS) operationError(`Invalid HMAC key length ${length}.`);
    return [{ name, hash: hashOf(parameters), length }, randomBits(length)];
  },
  sign: (_, { algorithm, material }, data) => hashes.digest(algorithm.hash.name, data, material),
  verify: (parameters, key, signature, data) => equal(hmac.sign(parameters, key, data), signature),
};

function aesLength(length, error) {
  return AES_LENGTHS.includes(length)
    ? length
    : fail(error, `An AES key must have 128, 192 or 256 bits, not ${length}.`);
}

// `encrypt` and `decrypt` take the parameters, the secret and the data, and return `undefined` if they fail.
const aes = (encrypt, decrypt, usages = ["encrypt", "decrypt", "wrapKey", "unwrapKey"]) => ({
  usages: { secret: usages },
  ...secretFormats(
    (name, _, secret) => ({ name, length: aesLength(secret.length * 8, "DataError") }),
    ({ name, length }) => `A${length}${name.slice(4)}`,
  ),
  keyLength: (parameters) => aesLength(integerField(parameters, "length"), "OperationError"),
  generate(name, parameters) {
    const length = this.keyLength(parameters);
    return [{ name, length }, randomBits(length)];
  },
  encrypt: (parameters, { algorithm, material }, data) =>
    encrypt(parameters, material, data) ?? operationError(`${algorithm.name} cannot encrypt ${data.length} bytes.`),
  decrypt: (parameters, { material }, data) =>
    decrypt(parameters, material, data)
      ?? operationError("Decryption failed: wrong key or parameters, or corrupt data."),
});

function blockField(parameters, field) {
  const block = bytesField(parameters, field);
  return block.length === 16 ? block : operationError(`The field "${field}" must have 16 bytes, not ${block.length}.`);
}

function runCtr(parameters, secret, data) {
  const counter = blockField(parameters, "counter"), length = integerField(parameters, "length");
  if (length < 1 || length > 128) operationError(`Invalid AES-CTR counter length ${length}.`);
  return cipher().ctr(secret, counter, length, data) ?? operationError("The AES-CTR counter would repeat.");
}

function gcmParameters(parameters) {
  const iv = bytesField(parameters, "iv"), { additionalData, tagLength = 128 } = parameters;
  if (iv.length === 0) operationError("The AES-GCM IV must not be empty.");
  if (!GCM_TAG_LENGTHS.includes(+tagLength)) operationError(`Invalid AES-GCM tag length ${tagLength}.`);
  return { iv, aad: optionalBytes(additionalData), tagSize: tagLength / 8 };
}

function encryptGcm(parameters, secret, data) {
  const { iv, aad, tagSize } = gcmParameters(parameters);
  return cipher().seal(secret, iv, aad, data).subarray(0, data.length + tagSize);
}

function decryptGcm(parameters, secret, data) {
  const { iv, aad, tagSize } = gcmParameters(parameters);
  if (data.length < tagSize) return undefined;
  return cipher().open(secret, iv, aad, data.subarray(0, -tagSize), data.subarray(-tagSize));
}

// `derive` takes the parameters, the hash, the secret, the salt and the size in bytes.
const keyDerivation = (derive) => ({
  usages: { secret: DERIVATION_USAGES },
  keyLength: () => null,
  import(name, _, format, data, extractable) {
    if (extractable) fail("SyntaxError", `A ${name} key cannot be extractable.`);
    return format === "raw" ? [{ name }, data] : unsupported(`The format "${format}" for a ${name} key`);
  },
  derive(parameters, { algorithm, material }, length) {
    const hash = hashOf(parameters).name, salt = bytesField(parameters, "salt");
    if (length === null || length % 8 !== 0) {
      operationError(`${algorithm.name} needs a length that is a multiple of 8.`);
    }
    return derive(parameters, hash, material, salt, length / 8);
  },
});

function derivePbkdf2(parameters, hash, secret, salt, size) {
  const iterations = integerField(parameters, "iterations");
  if (iterations <= 0) operationError("PBKDF2 needs a positive number of iterations.");
  if (size > 255 * hashes.SIZES[hash]) operationError(`PBKDF2 with ${hash} cannot derive ${size} bytes.`);
  return hashes.pbkdf2(hash, secret, salt, iterations, size);
}

function importAsymmetric(type, format, data) {
  const { invalid, readJwk, readPkcs8, readSpki } = formats();
  if (format === "raw" && type === "RSA") unsupported('The format "raw" for an RSA key');
  // As in workerd, the algorithm's curve overrides that of a JSON Web Key, whose point must then be on it.
  const jwk = () => readJwk(data.kty === "EC" && type.startsWith("P-") ? { ...data, crv: type } : data);
  const key =
    { raw: () => ({ type, point: data }), spki: () => readSpki(data), pkcs8: () => readPkcs8(data), jwk }[format]();
  return key.type === type ? asymmetric().validate(key) : invalid(`expected the type ${type}, not ${key.type}`);
}

function exportAsymmetric(format, { algorithm, material, type }, jwkAlg) {
  const { writeJwk, writePkcs8, writeSpki } = formats();
  if (format === "jwk") return { ...writeJwk(material), alg: jwkAlg?.(algorithm) };
  if (format === "pkcs8" && type === "private") return writePkcs8(material);
  if (format === "spki" && type === "public") return writeSpki(material);
  if (format === "raw" && type === "public" && material.point) return material.point;
  return fail("InvalidAccessError", `Cannot export a ${type} ${algorithm.name} key in the format "${format}".`);
}

const describeRsa = (name, hash, key) =>
  [{ name, modulusLength: asymmetric().modulusBits(key), publicExponent: key.e.slice(), hash }, key];

const rsa = (usages, jwkAlg, operations) => ({
  usages,
  import(name, parameters, format, data) {
    const hash = hashOf(parameters);
    if (format === "jwk" && data.alg !== undefined) checkJwkAlg(data, jwkAlg({ hash }));
    return describeRsa(name, hash, importAsymmetric("RSA", format, data));
  },
  export: (format, key) => exportAsymmetric(format, key, jwkAlg),
  generate(name, parameters) {
    const { generateRsa, toNumber } = asymmetric();
    const exponent = toNumber(bytesField(parameters, "publicExponent")), hash = hashOf(parameters);
    const bits = integerField(parameters, "modulusLength");
    if (bits <= 0 || bits % 128 !== 0) operationError("The size of an RSA key must be a positive multiple of 128.");
    return describeRsa(name, hash, generateRsa(bits, exponent));
  },
  ...operations,
});

// `settings(parameters, algorithm)` returns the hash and the options for asymmetric.js.
const signatures = (settings) => ({
  sign(parameters, { algorithm, material }, data) {
    const [hash, options] = settings(parameters, algorithm);
    return asymmetric().sign(material, hash, data, options);
  },
  verify(parameters, { algorithm, material }, signature, data) {
    const [hash, options] = settings(parameters, algorithm);
    return asymmetric().verify(material, hash, signature, data, options);
  },
});

function pssSettings(parameters, { hash }) {
  const saltLength = integerField(parameters, "saltLength");
  if (saltLength < 0) fail("DataError", "The salt length must not be negative.");
  return [hash.name, { isPss: true, saltLength }];
}

const oaep = (operation) => ({ label }, { algorithm, material }, data) =>
  asymmetric().oaep(operation, material, algorithm.hash.name, data, optionalBytes(label));

// `curves` are the values of `namedCurve`, if the algorithm has one.
function curve(usages, curves, operations) {
  const describe = (name, parameters) =>
    (curves ? { name, namedCurve: select(required(parameters, "namedCurve"), curves, `an ${name} curve`) } : { name });
  const typeOf = ({ name, namedCurve }) => (name.startsWith("EC") ? namedCurve : "Ed25519");
  return {
    usages,
    import(name, parameters, format, data) {
      const algorithm = describe(name, parameters), type = typeOf(algorithm);
      if (format === "jwk" && name === "ECDSA") checkJwkAlg(data, `ES${type.slice(2)}`);
      if (format === "jwk" && type === "Ed25519" && data.alg !== type) checkJwkAlg(data, "EdDSA");
      return [algorithm, importAsymmetric(type, format, data)];
    },
    export: (format, key) => exportAsymmetric(format, key, ({ name }) => name === "Ed25519" && "EdDSA"),
    generate(name, parameters) {
      const algorithm = describe(name, parameters);
      return [algorithm, asymmetric().generateCurve(typeOf(algorithm))];
    },
    ...operations,
  };
}

function deriveEcdh(parameters, { material }, length) {
  const peer = stateOf(required(parameters, "public"));
  if (peer.type !== "public" || peer.algorithm.name !== "ECDH" || peer.material.type !== material.type) {
    fail("InvalidAccessError", `ECDH needs the peer's public ECDH key on ${material.type}.`);
  }
  const secret = asymmetric().agree(material, peer.material);
  length ??= secret.length * 8;
  if (length > secret.length * 8) operationError(`${material.type} derives at most ${secret.length * 8} bits.`);
  const bits = secret.slice(0, Math.ceil(length / 8));
  if (length % 8 !== 0) bits[bits.length - 1] &= 0xff00 >> length % 8;
  return bits;
}

const ALGORITHMS = {
  HMAC: hmac,
  "AES-GCM": aes(encryptGcm, decryptGcm),
  "AES-CBC": aes(
    (parameters, secret, data) => cipher().crypt("cbc", true, secret, blockField(parameters, "iv"), cipher().pad(data)),
    (parameters, secret, data) =>
      cipher().unpad(cipher().crypt("cbc", false, secret, blockField(parameters, "iv"), data)),
  ),
  "AES-CTR": aes(runCtr, runCtr),
  "AES-KW": aes(
    (_, secret, data) => cipher().wrap(secret, data),
    (_, secret, data) => cipher().unwrap(secret, data),
    ["wrapKey", "unwrapKey"],
  ),
  PBKDF2: keyDerivation(derivePbkdf2),
  HKDF: keyDerivation((parameters, hash, secret, salt, size) =>
    hashes.hkdf(hash, secret, salt, bytesField(parameters, "info"), size)),
  "RSASSA-PKCS1-v1_5": rsa(SIGNATURE_USAGES, (key) => `RS${hashNumber(key)}`, signatures((_, { hash }) => [hash.name])),
  "RSA-PSS": rsa(SIGNATURE_USAGES, (key) => `PS${hashNumber(key)}`, signatures(pssSettings)),
  "RSA-OAEP": rsa(
    { private: ["decrypt", "unwrapKey"], public: ["encrypt", "wrapKey"] },
    (key) => (hashNumber(key) === "1" ? "RSA-OAEP" : `RSA-OAEP-${hashNumber(key)}`),
    { encrypt: oaep("encrypt"), decrypt: oaep("decrypt") },
  ),
  ECDSA: curve(SIGNATURE_USAGES, ["P-256", "P-384"], signatures((parameters) => [hashOf(parameters).name])),
  ECDH: curve({ private: DERIVATION_USAGES, public: [] }, ["P-256", "P-384"], { derive: deriveEcdh }),
  Ed25519: curve(SIGNATURE_USAGES, undefined, signatures(() => [])),
  // Cloudflare's older name.
  "NODE-ED25519": curve(SIGNATURE_USAGES, ["NODE-ED25519"], signatures(() => [])),
};

return { ALGORITHMS };
