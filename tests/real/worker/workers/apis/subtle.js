// Web Crypto: results that do not depend on random numbers, and errors.
import { bytes, each, hex, outcomes, pairs, sorted, streamOf, utf8 } from "./support.js";

const { subtle } = crypto;
const HASHES = ["SHA-1", "SHA-256", "SHA-384", "SHA-512"], KEY_SIZES = [16, 24, 32];
const secret = (name, size = 16, usages = ["encrypt", "decrypt"], extractable = true) =>
  subtle.importKey("raw", bytes(size), name, extractable, usages);
const base = (name) => secret(name, 9, ["deriveBits", "deriveKey"], false);
const describe = ({ type, extractable, algorithm, usages }) => [type, extractable, sorted(algorithm), usages];
const curveKeys = (name, usages, namedCurve = "P-256") => subtle.generateKey({ name, namedCurve }, true, usages);

async function roundTrip(algorithm, keySize, size) {
  const key = await secret(algorithm.name, keySize), sealed = await subtle.encrypt(algorithm, key, bytes(size, 3));
  return [hex(sealed), hex(await subtle.decrypt(algorithm, key, sealed))];
}

export const gcmSizes = () => each(pairs(KEY_SIZES, [8, 12, 16, 24, 32, 64]), ([keySize, ivSize]) =>
  roundTrip({ name: "AES-GCM", iv: bytes(ivSize, 2), additionalData: bytes(ivSize - 8) }, keySize, keySize + ivSize));
export const gcmTags = () => each([32, 64, 96, 104, 112, 120, 128, 0, 48, 136], (tagLength) =>
  roundTrip({ name: "aes-gcm", iv: bytes(12), tagLength }, 32, 0));
export async function gcmTampering() {
  const key = await secret("AES-GCM"), algorithm = { name: "AES-GCM", iv: bytes(12), additionalData: bytes(3), tagLength: 96 };
  const sealed = new Uint8Array(await subtle.encrypt(algorithm, key, bytes(5)));
  const flipped = [...sealed.keys()].map((at) => [algorithm, sealed.with(at, sealed[at] ^ 1)]);
  const changed = [{ additionalData: undefined }, { iv: bytes(12, 2) }, { iv: bytes(0) }, { iv: undefined }, { tagLength: 128 }];
  return each([...flipped, ...changed.map((change) => [{ ...algorithm, ...change }, sealed]), [algorithm, sealed.slice(0, 11)]],
    async ([parameters, data]) => hex(await subtle.decrypt(parameters, key, data)));
}
export const cbcSizes = () => each(pairs(KEY_SIZES, [0, 1, 15, 16, 33]), (sizes) => roundTrip({ name: "AES-CBC", iv: bytes(16) }, ...sizes));
export const cbcErrors = () => each([[16, 0], [16, 15], [16, 16], [16, 32], [12, 16]], async ([ivSize, size]) =>
  hex(await subtle.decrypt({ name: "AES-CBC", iv: bytes(ivSize) }, await secret("AES-CBC"), bytes(size))));
export const ctrWrapsAround = () => each(pairs([0, 1, 2, 7, 32, 64, 128, 129], [0, 16, 33, 70]), ([length, size]) =>
  roundTrip({ name: "AES-CTR", counter: new Uint8Array(16).fill(255), length }, 24, size));
export const keyWrap = () => each(pairs(KEY_SIZES, [8, 16, 20, 64, 400]), async ([keySize, size]) => {
  const wrapper = await secret("AES-KW", keySize, ["wrapKey", "unwrapKey"]), hmac = { name: "HMAC", hash: "SHA-1" };
  const wrapped = new Uint8Array(await subtle.wrapKey("raw", await secret(hmac, size, ["sign"]), wrapper, "AES-KW"));
  const unwrap = async (data) => hex(await subtle.exportKey("raw", await subtle.unwrapKey("raw", data, wrapper, "AES-KW", hmac, true, ["sign"])));
  return [hex(wrapped), await each([wrapped, wrapped.with(9, ~wrapped[9]), wrapped.slice(8), wrapped.slice(1)], unwrap)];
});
export async function wrapJwk() {
  const wrapper = await secret("AES-GCM", 32, ["wrapKey", "unwrapKey"]), algorithm = { name: "AES-GCM", iv: bytes(12) };
  const wrapped = await subtle.wrapKey("jwk", await secret("AES-CBC"), wrapper, algorithm);
  const raw = await subtle.wrapKey("raw", await secret("AES-CBC"), wrapper, algorithm);
  return [hex(wrapped), await each([[wrapped, "AES-CBC"], [wrapped, "AES-CTR"], [raw, "AES-CBC"]], async ([data, name]) =>
    describe(await subtle.unwrapKey("jwk", data, wrapper, algorithm, name, false, ["decrypt"])))];
}
export const aesKeys = () => each(pairs(["AES-GCM", "AES-CBC", "AES-CTR", "AES-KW"], [128, 192, 256, 64]), async ([name, length]) => [
  describe(await subtle.generateKey({ name, length }, false, ["unwrapKey", "wrapKey"])),
  sorted(await subtle.exportKey("jwk", await secret(name, length / 8, ["wrapKey"]))),
]);
export const aesJwk = () => each([{}, { alg: "A128GCM" }, { alg: "A256GCM" }, { use: "sig" }, { ext: false }, { key_ops: ["decrypt"] },
  { key_ops: ["encrypt", "encrypt"] }, { kty: "EC" }, { k: "AAAA" }, { k: undefined }], async (change) =>
  describe(await subtle.importKey("jwk", { kty: "oct", k: "A".repeat(22), ...change }, "AES-GCM", true, ["encrypt"])));
export const keyMisuse = () => outcomes(
  () => secret("AES-GCM", 17), () => secret("AES-GCM", 16, []), () => secret("AES-GCM", 16, ["sign"]), () => secret("AES-KW"),
  () => secret("PBKDF2", 8, ["deriveBits"]), () => secret("HKDF", 8, ["sign"], false), () => secret("DES"), () => secret({}),
  () => subtle.generateKey("AES-GCM", true, ["encrypt"]), () => subtle.generateKey("PBKDF2", false, ["deriveKey"]),
  () => subtle.importKey("spki", bytes(16), "AES-GCM", true, ["encrypt"]), () => subtle.importKey("raw", {}, "AES-GCM", true, ["encrypt"]),
  async () => subtle.encrypt({ name: "AES-CBC", iv: bytes(16) }, await secret("AES-GCM"), bytes(1)),
  async () => subtle.encrypt({ name: "AES-CBC", iv: bytes(16) }, await secret("AES-CBC", 16, ["decrypt"]), bytes(1)),
  () => subtle.encrypt({ name: "AES-CBC", iv: bytes(16) }, {}, bytes(1)),
  async () => subtle.exportKey("pkcs8", await secret("AES-GCM")), async () => subtle.exportKey("raw", await base("HKDF")),
  async () => subtle.wrapKey("raw", await secret("AES-GCM", 16, ["encrypt"], false), await secret("AES-KW", 16, ["wrapKey"]), "AES-KW"),
  () => curveKeys("ECDSA", ["verify"]), () => curveKeys("ECDH", ["sign"]), () => curveKeys("ECDSA", ["sign"], "P-1"),
  () => subtle.importKey("raw", bytes(65, 4), { name: "ECDH", namedCurve: "P-256" }, true, []),
  () => subtle.importKey("pkcs8", bytes(48), "Ed25519", true, ["sign"]), () => subtle.importKey("raw", bytes(31), "Ed25519", true, []),
  () => subtle.generateKey({ name: "RSA-PSS", hash: "SHA-256", modulusLength: 2048, publicExponent: Uint8Array.of(2) }, true, ["sign"]),
);

const derivation = (name, hash = "SHA-256") => ({ name, hash, salt: bytes(5), info: bytes(3), iterations: 7 });
export const deriveBits = () => each(pairs(pairs(["PBKDF2", "HKDF"], HASHES), [8, 520, 0, 7, null]), async ([[name, hash], length]) =>
  hex(await subtle.deriveBits(derivation(name, hash), await base(name), length)));
export const deriveErrors = () => each(pairs(["PBKDF2", "HKDF"], [{ salt: undefined }, { hash: "SHA-0" }, { iterations: 0, info: undefined }]),
  async ([name, change]) => hex(await subtle.deriveBits({ ...derivation(name), ...change }, await base(name), 8)));
export const deriveKey = () => each([{ name: "AES-GCM", length: 192 }, { name: "AES-GCM", length: 100 }, { name: "HMAC", hash: "SHA-512" },
  { name: "HMAC", hash: "SHA-256", length: 256 }, { name: "ECDSA" }], async (algorithm) => {
  const usages = algorithm.name === "AES-GCM" ? ["encrypt"] : ["sign"];
  const key = await subtle.deriveKey(derivation("PBKDF2"), await base("PBKDF2"), algorithm, true, usages);
  return [describe(key), hex(await subtle.exportKey("raw", key))];
});
export const curveKeyPairs = () => each([["ECDSA", ["verify", "sign"]], ["ECDH", ["deriveBits", "deriveKey"]], ["Ed25519", ["sign"]],
  ["NODE-ED25519", ["sign"], "NODE-ED25519"]], async (args) => {
  const keys = await curveKeys(...args);
  return each([keys.publicKey, keys.privateKey], async (key) => [describe(key), await each(["raw", "spki", "pkcs8", "jwk"], async (format) => {
    const exported = await subtle.exportKey(format, key);
    return exported.byteLength ?? sorted(exported).map(([name, value]) => [name, name.length === 1 ? value.length : value]);
  })]);
});
export async function ecdhLengths() {
  const [own, peer, other] = await Promise.all(["P-256", "P-256", "P-384"].map((curve) => curveKeys("ECDH", ["deriveBits"], curve)));
  const derive = async (key, length) => new Uint8Array(await subtle.deriveBits({ name: "ECDH", public: key }, own.privateKey, length));
  return [await each([null, 0, 9, 256, 257], async (length) => (await derive(peer.publicKey, length)).length),
    (await derive(peer.publicKey, 9))[1] & 127, await each([peer.privateKey, other.publicKey, undefined], (key) => derive(key, 8))];
}

export const md5 = async () => [hex(await subtle.digest("md5", utf8("abc"))),
  hex(await subtle.sign("HMAC", await secret({ name: "HMAC", hash: "MD5" }, 70, ["sign"]), utf8("abc")))];
export const digestStream = () => each(["MD5", "SHA-256", "SHA-0"], async (hash) => {
  const stream = new crypto.DigestStream(hash);
  await streamOf(bytes(3), "é", new Uint8Array(300_000).buffer, new DataView(bytes(2).buffer)).pipeTo(stream);
  return [hex(await stream.digest), `${stream.bytesWritten}`, stream instanceof WritableStream];
});
export async function digestStreamAborts() {
  const stream = new crypto.DigestStream("SHA-1");
  await stream.abort(new RangeError("stop"));
  return outcomes(() => stream.digest, () => new crypto.DigestStream("SHA-1").getWriter().write(1));
}
