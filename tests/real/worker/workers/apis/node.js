// node:crypto: results that do not depend on random numbers, and errors.
import node, { createCipheriv, createDecipheriv, createHash, createHmac } from "node:crypto";
import { promisify } from "node:util";
import { bytes, each, hex, outcomes, pairs } from "./support.js";

const HASHES = ["md5", "sha1", "sha224", "SHA256", "sha384", "sha512"];
const drain = async (stream) => hex(Buffer.concat(await stream.toArray()));

export const nodeHashes = () => each([...HASHES, "sha0", 1], (name) => [
  createHash(name).update("é").update("ff00", "hex").update(new Uint16Array([1, 2])).digest("base64url"),
  createHmac(name, "key").update("data").digest("hex"), node.hash(name, "abc"),
]);
export const nodeHashCopies = () => each([10, 300_000], (size) => {
  const hash = createHash("sha256").update(new Uint8Array(size)), copy = hash.copy().update("more");
  return [hash.digest("hex"), copy.digest("hex"), createHmac("md5", bytes(99)).update(new Uint8Array(size)).update("x").digest("hex")];
});
export const nodeHashStreams = () => each([createHash("sha1"), createHmac("sha1", node.createSecretKey(bytes(4))), createCipheriv("aes-128-cbc", bytes(16), bytes(16))],
  (stream) => drain(stream.end("text")));
export function nodeHashMisuse() {
  const hash = createHash("md5"), hmac = createHmac("md5", "");
  return outcomes(() => hash.update(1), () => hex(hash.digest()), () => hash.digest(), () => hash.update("a"), () => hash.copy(),
    () => hmac.digest("hex"), () => hmac.digest("hex"), () => createHmac("md5", null));
}
export const nodeRandom = () => outcomes(
  () => node.randomBytes(65_000).subarray(-32).some(Boolean), async () => (await promisify(node.randomBytes)(3)).length,
  () => node.randomBytes(-1), () => node.randomBytes("1"), () => node.randomInt(5, 6), () => node.randomInt(0),
  () => promisify(node.randomInt)(1), () => node.randomUUID().length, () => node.randomFillSync(Buffer.alloc(32)).some(Boolean),
  () => node.timingSafeEqual(bytes(2), bytes(2)), () => node.timingSafeEqual(bytes(2), bytes(3)), () => node.subtle === crypto.subtle,
);
export const nodeDerivation = () => outcomes(
  () => hex(node.pbkdf2Sync("password", "salt", 3, 70, "sha512")), async () => hex(await promisify(node.pbkdf2)("", bytes(0), 1, 20, "sha1")),
  () => node.pbkdf2Sync("a", "b", 0, 1, "sha1"), () => node.pbkdf2Sync("a", "b", 1, 1), () => node.pbkdf2Sync("a", "b", 1, 1, "sha0"),
  () => hex(node.hkdfSync("sha256", "key", "", "info", 42)), async () => hex(await promisify(node.hkdf)("sha1", bytes(3), "salt", "", 1)),
  () => node.hkdfSync("sha1", "key", "", "", 255 * 20 + 1),
  () => hex(node.scryptSync("password", "salt", 33, { N: 16, r: 2, p: 3 })), async () => hex(await promisify(node.scrypt)("", "", 8, { cost: 4 })),
);
export const nodeCiphers = () => each(pairs([128, 192, 256], [["cbc", 16], ["ctr", 16], ["ecb", 0], ["gcm", 12], ["gcm", 16]]), ([bits, [mode, ivSize]]) => {
  const args = [`aes-${bits}-${mode}`, bytes(bits / 8), ivSize ? bytes(ivSize) : null];
  const cipher = createCipheriv(...args), decipher = createDecipheriv(...args);
  if (mode === "gcm") [cipher, decipher].forEach((side) => side.setAAD(bytes(5)));
  const parts = [...["é".repeat(3), "€".repeat(9), "x".repeat(15)].map((text) => cipher.update(text, "utf8", "hex")), cipher.final("hex")];
  const tag = mode === "gcm" ? cipher.getAuthTag() : [];
  if (mode === "gcm") decipher.setAuthTag(tag);
  const plain = [...parts.join("").match(/.{1,14}/g).map((part) => decipher.update(part, "hex")), decipher.final()];
  return [parts, plain.map(hex), hex(tag)];
});
export async function nodeCipherMisuse() {
  const gcm = () => createDecipheriv("aes-128-gcm", bytes(16), bytes(12)), cbc = (create) => create("aes-128-cbc", bytes(16), bytes(16));
  const finish = (cipher, size) => hex(Buffer.concat([cipher.update(bytes(size)), cipher.final()]));
  const results = await outcomes(
    () => createCipheriv("aes-128-cbc", bytes(15), bytes(16)), () => createCipheriv("aes-128-cbc", bytes(16), bytes(1)), () => createCipheriv("x", "", ""),
    () => finish(gcm(), 1), () => finish(gcm().setAuthTag(bytes(16)), 1), () => gcm().setAuthTag(bytes(3)), () => finish(cbc(createDecipheriv), 16),
    () => finish(cbc(createCipheriv).setAutoPadding(false), 15), () => finish(cbc(createDecipheriv).setAutoPadding(false), 32),
  );
  // workerd's classes for these errors differ from Node's.
  return results.map((result) => (result.threw ? "threw" : result));
}
export function nodeSecretKeys() {
  const key = node.createSecretKey("00ff", "hex");
  return [key.type, key.symmetricKeySize, hex(key.export()), key.export({ format: "jwk" }).k, key instanceof node.KeyObject, `${key}`,
    key.equals(node.createSecretKey(bytes(2))), node.generateKeySync("aes", { length: 192 }).symmetricKeySize];
}
export const nodeKeyPairs = () => each([["ec", { namedCurve: "prime256v1" }], ["ed25519", {}]], async ([type, options]) => {
  const { publicKey, privateKey } = await promisify(node.generateKeyPair)(type, options), hash = type === "ec" ? "sha256" : null;
  const encoded = node.generateKeyPairSync(type, { ...options, publicKeyEncoding: { type: "spki", format: "der" }, privateKeyEncoding: { type: "pkcs8", format: "pem" } });
  return [publicKey.type, privateKey.asymmetricKeyType, node.verify(hash, bytes(1), publicKey, node.sign(hash, bytes(1), privateKey)),
    encoded.publicKey.length, encoded.privateKey.length, await outcomes(() => node.createPrivateKey("text"))];
});
