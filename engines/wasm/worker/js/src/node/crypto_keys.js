// The keys of `node:crypto`: KeyObject, its formats and the generation of keys.
const { decode, inspect, tag, toBytes } = require("core");
const web = require("webcrypto");
const { bytesFrom, checkInteger, checkObject, checkString, deliver, fail, output, unsupported, wrongType, wrongValue } =
  require("crypto_support");

const asymmetric = () => require("asymmetric"), formats = () => require("key_formats");

const INTERNAL = Symbol();
const KEY_TYPES = { RSA: "rsa", "P-256": "ec", "P-384": "ec", Ed25519: "ed25519" };
const CURVE_NAMES = { "P-256": "prime256v1", "P-384": "secp384r1" };
// For each type of key and encoding, the PEM label and the suffix of the functions in key_formats.js.
const ENCODINGS = {
  public: { spki: ["PUBLIC KEY", "Spki"], pkcs1: ["RSA PUBLIC KEY", "Pkcs1"] },
  private: { pkcs8: ["PRIVATE KEY", "Pkcs8"], pkcs1: ["RSA PRIVATE KEY", "Pkcs1"], sec1: ["EC PRIVATE KEY", "Sec1"] },
};
const WEB_FORMATS = { secret: "raw", public: "spki", private: "pkcs8" };
const PEM_BLOCK = /-----BEGIN ([A-Z0-9 ]+)-----([^]*?)-----END \1-----/g;

const isKey = (value) => value instanceof KeyObject || value instanceof web.CryptoKey;
const wrongKeyType = (type, expected) =>
  fail(TypeError, "ERR_CRYPTO_INVALID_KEY_OBJECT_TYPE", `Invalid key object type ${type}, expected ${expected}.`);
let materialOf;

// The material is that of a CryptoKey.
class KeyObject {
  #material;
  static { materialOf = (key) => key.#material; }

  constructor(key, material) {
    if (key !== INTERNAL) throw new Error("Illegal constructor");
    this.#material = material;
  }

  static from(key) {
    return key instanceof web.CryptoKey
      ? wrap(web.stateOf(key).material)
      : wrongType("key", "an instance of CryptoKey", key);
  }

  equals(other) {
    if (!(other instanceof KeyObject)) wrongType("otherKeyObject", "an instance of KeyObject", other);
    return this.type === other.type && web.equal(this.#encode(), other.#encode());
  }

  toCryptoKey(algorithm, extractable, usages) {
    return web.importKey(WEB_FORMATS[this.type], this.#encode(), algorithm, extractable, usages);
  }

  #encode() {
    return this.type === "secret" ? this.#material : this.export({ format: "der", type: WEB_FORMATS[this.type] });
  }

  [inspect]() { return { type: this.type }; }
}

class SecretKeyObject extends KeyObject {
  get type() { return "secret"; }
  get symmetricKeySize() { return materialOf(this).length; }

  export(options = {}) {
    const { format = "buffer" } = checkObject(options, "options");
    if (format === "jwk") return { kty: "oct", k: formats().toBase64Url(materialOf(this)) };
    return format === "buffer" ? output(materialOf(this).slice()) : wrongValue("options.format", format);
  }
}

function encodingOf(keyType, name) {
  return Object.hasOwn(ENCODINGS[keyType], name) ? ENCODINGS[keyType][name] : wrongValue("options.type", name);
}

class AsymmetricKeyObject extends KeyObject {
  get asymmetricKeyType() { return KEY_TYPES[materialOf(this).type]; }

  get asymmetricKeyDetails() {
    const key = materialOf(this), { modulusBits, toNumber } = asymmetric();
    if (key.type === "RSA") return { modulusLength: modulusBits(key), publicExponent: BigInt(toNumber(key.e)) };
    return key.type === "Ed25519" ? {} : { namedCurve: CURVE_NAMES[key.type] };
  }

  export(options) {
    const { format, type, cipher, passphrase } = checkObject(options, "options"), key = materialOf(this);
    if (this.type === "private" && (cipher !== undefined || passphrase !== undefined)) {
      unsupported("Encrypting a private key");
    }
    if (format === "jwk") return formats().writeJwk(key);
    if (format !== "pem" && format !== "der") wrongValue("options.format", format);
    const [label, suffix] = encodingOf(this.type, type), needed = { pkcs1: "rsa", sec1: "ec" }[type];
    if (needed && needed !== this.asymmetricKeyType) {
      fail(TypeError, "ERR_CRYPTO_INCOMPATIBLE_KEY_OPTIONS", `The encoding ${type} is only valid for ${needed} keys.`);
    }
    const bytes = formats()[`write${suffix}`](key);
    if (format === "der") return output(bytes);
    return `-----BEGIN ${label}-----\n${bytes.toBase64().replace(/.{1,64}/g, "$&\n")}-----END ${label}-----\n`;
  }
}

class PublicKeyObject extends AsymmetricKeyObject { get type() { return "public"; } }
class PrivateKeyObject extends AsymmetricKeyObject { get type() { return "private"; } }

function wrap(material) {
  const Class = material instanceof Uint8Array ? SecretKeyObject : material.d ? PrivateKeyObject : PublicKeyObject;
  return new Class(INTERNAL, material);
}

const toKeyObject = (key) => (key instanceof KeyObject ? key : KeyObject.from(key));

// Returns the bytes of a secret key in any form.
function secretFrom(key, encoding, name = "key") {
  if (!isKey(key)) return bytesFrom(key, name, encoding);
  return key.type === "secret" ? materialOf(toKeyObject(key)) : wrongKeyType(key.type, "secret");
}

// Reads the first block that holds a key of one of the types.
function readPem(text, keyTypes) {
  const readers = new Map(keyTypes.flatMap((keyType) => Object.values(ENCODINGS[keyType])));
  if (keyTypes.includes("public")) readers.set("CERTIFICATE", "Certificate");
  for (const [, label, body] of text.matchAll(PEM_BLOCK)) {
    if (label === "ENCRYPTED PRIVATE KEY" || body.includes("ENCRYPTED")) unsupported("An encrypted private key");
    if (readers.has(label)) return formats()[`read${readers.get(label)}`](Uint8Array.fromBase64(body));
  }
  throw new Error(`no PEM block with a ${keyTypes.join(" or ")} key`);
}

// As in OpenSSL, PKCS #8 is also accepted under the names of the older encodings.
function readDer(bytes, suffix) {
  try {
    return formats()[`read${suffix}`](bytes);
  } catch (error) {
    if (error.name !== "DataError" || suffix === "Spki") throw error;
    return formats().readPkcs8(bytes);
  }
}

function readKey({ key, format = "pem", type, encoding }, keyTypes) {
  let read;
  if (format === "jwk") {
    checkObject(key, "key.key");
    read = () => formats().readJwk(key);
  } else if (format === "der") {
    const bytes = bytesFrom(key, "key", encoding).slice();
    const [, suffix] =
      encodingOf(keyTypes.find((keyType) => Object.hasOwn(ENCODINGS[keyType], type)) ?? "private", type);
    read = () => readDer(bytes, suffix);
  } else {
    const bytes = bytesFrom(key, "key", encoding);
    read = format === "pem" ? () => readPem(decode(bytes), keyTypes) : wrongValue("options.format", format);
  }
  try {
    return asymmetric().validate(read());
  } catch (error) {
    if (error.name === "NotSupportedError" || error.code === "ERR_METHOD_NOT_IMPLEMENTED") throw error;
    throw new Error(`Failed to parse ${keyTypes[0]} key: ${error.message}`);
  }
}

// Returns the material of a key in any form that the functions accept. A private key also serves as a public one.
function keyFrom(input, keyType) {
  const options = isKey(input) || typeof input !== "object" || !input || toBytes(input) ? { key: input } : input;
  const keyTypes = keyType === "public" ? ["public", "private"] : ["private"];
  const key = isKey(options.key) ? toKeyObject(options.key) : wrap(readKey(options, keyTypes));
  if (!keyTypes.includes(key.type)) wrongKeyType(key.type, keyTypes.join(" or "));
  return keyType === "public" ? asymmetric().publicPart(materialOf(key)) : materialOf(key);
}

const createSecretKey = (key, encoding) => wrap(bytesFrom(key, "key", encoding).slice());

function createPrivateKey(key) {
  if (isKey(key)) wrongType("key", "a string, a buffer or an object with a key", key);
  return wrap(keyFrom(key, "private"));
}

function createPublicKey(key) {
  return isKey(key) && key.type !== "private" ? wrongKeyType(key.type, "private") : wrap(keyFrom(key, "public"));
}

// Each of these checks its arguments and returns the function that does the work.
function prepareKey(type, options) {
  checkString(type, "type");
  const { length } = checkObject(options, "options");
  if (type === "hmac") checkInteger(length, "options.length", 8, 65536);
  else if (type !== "aes") wrongValue("type", type);
  else if (![128, 192, 256].includes(length)) wrongValue("options.length", length);
  return () => wrap(web.fillRandom(new Uint8Array(length >> 3)));
}

function prepareKeyPair(type, options = {}) {
  checkString(type, "type");
  const { modulusLength, publicExponent = 65537, namedCurve, paramEncoding = "named", ...rest } =
    checkObject(options, "options");
  let generate;
  if (type === "rsa") {
    checkInteger(modulusLength, "options.modulusLength");
    checkInteger(publicExponent, "options.publicExponent");
    generate = () => asymmetric().generateRsa(modulusLength, publicExponent);
  } else if (type === "ec") {
    checkString(namedCurve, "options.namedCurve");
    if (paramEncoding !== "named") unsupported(`The paramEncoding ${paramEncoding}`);
    const curve = Object.entries(CURVE_NAMES).find((names) => names.includes(namedCurve))
      ?? unsupported(`The curve ${namedCurve}`);
    generate = () => asymmetric().generateCurve(curve[0]);
  } else if (type === "ed25519") {
    generate = () => asymmetric().generateCurve("Ed25519");
  } else {
    unsupported(`The key type ${type}`);
  }
  const encode = (material, encoding) => (encoding ? wrap(material).export(encoding) : wrap(material));
  return () => {
    const key = generate();
    return {
      publicKey: encode(asymmetric().publicPart(key), rest.publicKeyEncoding),
      privateKey: encode(key, rest.privateKeyEncoding),
    };
  };
}

const generateKeySync = (type, options) => prepareKey(type, options)();
const generateKey = (type, options, callback) => deliver(callback, prepareKey(type, options));
const generateKeyPairSync = (type, options) => prepareKeyPair(type, options)();

function generateKeyPair(type, options, callback) {
  if (typeof options === "function") [options, callback] = [undefined, options];
  deliver(callback, prepareKeyPair(type, options), ({ publicKey, privateKey }) => [publicKey, privateKey]);
}
generateKeyPair[Symbol.for("nodejs.util.promisify.custom")] = async (type, options) =>
  generateKeyPairSync(type, options);

tag(KeyObject);
return {
  CURVE_NAMES, keyFrom, secretFrom,
  api: {
    KeyObject, PrivateKeyObject, PublicKeyObject, SecretKeyObject, createPrivateKey, createPublicKey, createSecretKey,
    generateKey, generateKeyPair, generateKeyPairSync, generateKeySync,
  },
};
