// The encodings of asymmetric keys and of ECDSA signatures: DER structures and JSON Web Keys. Readers check only the
// syntax. asymmetric.js describes and validates the keys.
const { concat } = require("core");
const { fail, unsupported } = require("webcrypto");

const INTEGER = 0x02, BIT_STRING = 0x03, OCTET_STRING = 0x04, OID = 0x06, SEQUENCE = 0x30;
const EC_PARAMETERS = 0xa0, EC_PUBLIC_KEY = 0xa1;
const RSA_FIELDS = ["n", "e", "d", "p", "q", "dp", "dq", "qi"];
// The size of a secret or a coordinate in bytes.
const CURVE_SIZES = { "P-256": 32, "P-384": 48, Ed25519: 32 };
const EC_OID = "06072a8648ce3d0201";
// The contents of an AlgorithmIdentifier in hex, by key type. Those of unsupported types serve to name them.
const IDENTIFIERS = {
  RSA: "06092a864886f70d0101010500",
  "P-256": `${EC_OID}06082a8648ce3d030107`,
  "P-384": `${EC_OID}06052b81040022`,
  Ed25519: "06032b6570",
  "P-521": `${EC_OID}06052b81040023`,
  secp256k1: `${EC_OID}06052b8104000a`,
  X25519: "06032b656e",
};

const invalid = (cause) => fail("DataError", `Invalid key data: ${cause}.`);
const trim = (integer) => integer.subarray(integer.some(Boolean) ? integer.findIndex(Boolean) : integer.length);
const padTo = (size, integer) => concat([new Uint8Array(size - integer.length), integer]);
const checkType = (type) =>
  (type === "RSA" || Object.hasOwn(CURVE_SIZES, type) ? type : unsupported(`The key type ${type}`));

// Splits consecutive DER values into `{ tag, content }`. The first ones must have these tags.
function split(bytes, ...tags) {
  const values = [];
  for (let at = 0; at < bytes.length;) {
    const tag = bytes[at++], first = bytes[at++];
    const length = first < 0x80 ? first : parseInt(bytes.subarray(at, (at += first - 0x80)).toHex(), 16);
    if (!(at + length <= bytes.length)) invalid("malformed DER");
    values.push({ tag, content: bytes.subarray(at, (at += length)) });
  }
  if (tags.some((tag, index) => values[index]?.tag !== tag)) invalid("unexpected DER structure");
  return values;
}

// Returns the members of the SEQUENCE that `bytes` consist of.
function members(bytes, ...tags) {
  const [sequence, rest] = split(bytes, SEQUENCE);
  return rest ? invalid("trailing bytes") : split(sequence.content, ...tags);
}

function der(tag, ...parts) {
  const content = concat(parts), { length } = content;
  const size = length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff];
  return concat([Uint8Array.of(tag, ...size), content]);
}

function derInteger(bytes) {
  const digits = trim(bytes);
  return der(INTEGER, new Uint8Array(digits[0] < 0x80 ? 0 : 1), digits);
}

const derBits = (bytes) => der(BIT_STRING, Uint8Array.of(0), bytes);
const derVersion = (version) => derInteger(Uint8Array.of(version));
const derIdentifier = (type) => der(SEQUENCE, Uint8Array.fromHex(IDENTIFIERS[type]));
const bitsOf = ({ content }) => (content[0] === 0 ? content.subarray(1) : invalid("malformed bit string"));

function typeOf(identifier) {
  const type = Object.keys(IDENTIFIERS).find((type) => IDENTIFIERS[type] === identifier);
  return type ? checkType(type) : invalid("unknown or unsupported algorithm");
}

function readPkcs1(bytes) {
  const values = members(bytes, INTEGER, INTEGER), integers = values.length === 2 ? values : values.slice(1);
  if (integers.length > RSA_FIELDS.length) unsupported("An RSA key with more than two primes");
  const isInteger = ({ tag, content }) => tag === INTEGER && content[0] < 0x80;
  if (!values.every(isInteger) || ![2, 9].includes(values.length)) invalid("malformed RSA key");
  return { type: "RSA", ...Object.fromEntries(integers.map(({ content }, index) => [RSA_FIELDS[index], content])) };
}

function writePkcs1(key) {
  const integers = RSA_FIELDS.filter((field) => key[field]).map((field) => derInteger(key[field]));
  return der(SEQUENCE, ...(key.d ? [derVersion(0)] : []), ...integers);
}

// Reads an ECPrivateKey. Inside PKCS #8 the curve is known already.
function readSec1(bytes, type) {
  const [, secret, ...rest] = members(bytes, INTEGER, OCTET_STRING);
  const [curve, point] = [[EC_PARAMETERS, OID], [EC_PUBLIC_KEY, BIT_STRING]].map(([outer, inner]) => {
    const value = rest.find(({ tag }) => tag === outer);
    return value && split(value.content, inner)[0];
  });
  const named = curve ? typeOf(EC_OID + der(OID, curve.content).toHex()) : type;
  if (!named || named !== (type ?? named)) invalid("missing or conflicting curve");
  if (secret.content.length > CURVE_SIZES[named]) invalid("the private key is too long");
  return { type: named, d: padTo(CURVE_SIZES[named], secret.content), point: point && bitsOf(point) };
}

function writeSec1({ type, d, point }, hasCurve = true) {
  const curve = hasCurve ? [der(EC_PARAMETERS, Uint8Array.fromHex(IDENTIFIERS[type].slice(EC_OID.length)))] : [];
  return der(SEQUENCE, derVersion(1), der(OCTET_STRING, d), ...curve, der(EC_PUBLIC_KEY, derBits(point)));
}

function readSpki(bytes) {
  const [identifier, bits] = members(bytes, SEQUENCE, BIT_STRING), type = typeOf(identifier.content.toHex());
  const key = type === "RSA" ? readPkcs1(bitsOf(bits)) : { type, point: bitsOf(bits) };
  return key.d ? invalid("expected a public key") : key;
}

function writeSpki(key) {
  const bits = key.type === "RSA" ? writePkcs1({ n: key.n, e: key.e }) : key.point;
  return der(SEQUENCE, derIdentifier(key.type), derBits(bits));
}

function readPkcs8(bytes) {
  const [, identifier, { content }] = members(bytes, INTEGER, SEQUENCE, OCTET_STRING);
  const type = typeOf(identifier.content.toHex());
  if (type === "Ed25519") return { type, d: split(content, OCTET_STRING)[0].content };
  const key = type === "RSA" ? readPkcs1(content) : readSec1(content, type);
  return key.d ? key : invalid("expected a private key");
}

function writePkcs8(key) {
  const { type, d } = key;
  const inner = type === "RSA" ? writePkcs1(key) : type === "Ed25519" ? der(OCTET_STRING, d) : writeSec1(key, false);
  return der(SEQUENCE, derVersion(0), derIdentifier(type), der(OCTET_STRING, inner));
}

// Returns the public key of an X.509 certificate.
function readCertificate(bytes) {
  const fields = split(members(bytes, SEQUENCE)[0].content).filter(({ tag }) => tag === SEQUENCE);
  // It follows the signature algorithm, the issuer, the validity and the subject.
  return readSpki(der(SEQUENCE, (fields[4] ?? invalid("malformed certificate")).content));
}

const toBase64Url = (bytes) => bytes.toBase64({ alphabet: "base64url", omitPadding: true });

// Decodes a field of a JSON Web Key. As in workerd, both base64 alphabets are accepted.
function jwkBytes(jwk, field) {
  try {
    return Uint8Array.fromBase64(jwk[field].replaceAll("-", "+").replaceAll("_", "/"));
  } catch {
    return fail("DataError", `Invalid JSON Web Key: "${field}" must be base64url.`);
  }
}

function readJwk(jwk) {
  if (jwk.kty === "RSA") {
    if (jwk.oth !== undefined) unsupported("An RSA key with more than two primes");
    const count = jwk.d === undefined ? 2 : RSA_FIELDS.slice(3).some((field) => jwk[field] !== undefined) ? 8 : 3;
    return {
      type: "RSA", ...Object.fromEntries(RSA_FIELDS.slice(0, count).map((field) => [field, jwkBytes(jwk, field)])),
    };
  }
  if (!["EC", "OKP"].includes(jwk.kty) || typeof jwk.crv !== "string") invalid('unexpected "kty" or "crv"');
  const type = checkType(jwk.crv), size = CURVE_SIZES[type], isEdwards = type === "Ed25519";
  if (!size || isEdwards !== (jwk.kty === "OKP")) invalid('"kty" does not match "crv"');
  const read = (field) => {
    const bytes = isEdwards ? jwkBytes(jwk, field) : trim(jwkBytes(jwk, field));
    return bytes.length > size || (isEdwards && bytes.length < size)
      ? invalid(`wrong size of "${field}"`)
      : padTo(size, bytes);
  };
  const point = isEdwards ? read("x") : concat([Uint8Array.of(4), read("x"), read("y")]);
  return { type, point, d: jwk.d === undefined ? undefined : read("d") };
}

function writeJwk(key) {
  const { type, point, d } = key, size = CURVE_SIZES[type];
  const encode = (fields) => Object.fromEntries(
    Object.entries(fields).filter(([, bytes]) => bytes).map(([name, bytes]) => [name, toBase64Url(bytes)]),
  );
  if (type === "RSA") {
    return { kty: "RSA", ...encode(Object.fromEntries(RSA_FIELDS.map((field) => [field, key[field]]))) };
  }
  if (type === "Ed25519") return { kty: "OKP", crv: type, ...encode({ x: point, d }) };
  return { kty: "EC", crv: type, ...encode({ x: point.subarray(1, 1 + size), y: point.subarray(1 + size), d }) };
}

// Converts an ECDSA signature from `r` followed by `s`.
const signatureToDer = (bytes) =>
  der(SEQUENCE, derInteger(bytes.subarray(0, bytes.length / 2)), derInteger(bytes.subarray(bytes.length / 2)));

return {
  CURVE_SIZES, RSA_FIELDS, invalid, jwkBytes, readCertificate, readJwk, readPkcs1, readPkcs8, readSec1, readSpki,
  signatureToDer, toBase64Url, trim, writeJwk, writePkcs1, writePkcs8, writeSec1, writeSpki,
};
