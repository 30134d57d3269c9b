// Keys and messages that one runtime produces and another one checks.
import node from "node:crypto";
import { bytes, each, hex, sorted, unhex } from "./support.js";

const { subtle } = crypto;
const DATA = bytes(20), SIGNING = [["sign"], ["verify"]];
const rsa = (name, hash, parameters = {}, size = "rsa2048") => [size, { name, hash, ...parameters }];
const ec = (name, namedCurve, hash) => [namedCurve, { name, namedCurve, hash }];
// The name of a key and an algorithm to use it with.
const SCHEMES = [
  rsa("RSASSA-PKCS1-v1_5", "SHA-256"), rsa("RSASSA-PKCS1-v1_5", "SHA-1"), rsa("RSASSA-PKCS1-v1_5", "SHA-512", {}, "rsa1024"),
  rsa("RSA-PSS", "SHA-384", { saltLength: 48 }), rsa("RSA-PSS", "SHA-256", { saltLength: 0 }, "rsa1024"),
  rsa("RSA-PSS", "SHA-1", { saltLength: 33 }, "rsa1024"), rsa("RSA-OAEP", "SHA-512"), rsa("RSA-OAEP", "SHA-1", { label: bytes(4) }, "rsa1024"),
  ec("ECDSA", "P-256", "SHA-256"), ec("ECDSA", "P-384", "SHA-384"), ec("ECDH", "P-256"), ec("ECDH", "P-384"), ["Ed25519", { name: "Ed25519" }],
];
const usagesOf = ({ name }) => ({ "RSA-OAEP": [["decrypt"], ["encrypt"]], ECDH: [["deriveBits"], []] })[name] ?? SIGNING;
const importPair = async ({ pkcs8, spki }, algorithm) => [
  await subtle.importKey("pkcs8", unhex(pkcs8), algorithm, true, usagesOf(algorithm)[0]),
  await subtle.importKey("spki", unhex(spki), algorithm, true, usagesOf(algorithm)[1]),
];
const nodeKey = ({ pkcs8 }) => node.createPrivateKey({ key: Buffer.from(pkcs8, "hex"), format: "der", type: "pkcs8" });
// The name of a key, a digest and the options for node:crypto.
const NODE_SCHEMES = [["rsa2048", "RSA-SHA256", {}], ["rsa1024", "md5", {}], ["rsa1024", "sha256", { padding: 6, saltLength: 9 }],
  ["rsa2048", "sha256", { padding: 6, saltLength: -1 }], ["P-256", "sha256", {}], ["P-384", "sha384", { dsaEncoding: "ieee-p1363" }], ["Ed25519", null, {}]];

export async function produce() {
  const keys = {}, messages = [];
  for (const [id, algorithm] of SCHEMES) {
    if (!keys[id]) {
      const parameters = { ...algorithm, modulusLength: +id.slice(3) || undefined, publicExponent: Uint8Array.of(1, 0, 1) };
      const { privateKey, publicKey } = await subtle.generateKey(parameters, true, usagesOf(algorithm).flat());
      keys[id] = { pkcs8: hex(await subtle.exportKey("pkcs8", privateKey)), spki: hex(await subtle.exportKey("spki", publicKey)) };
    }
    const [privateKey, publicKey] = await importPair(keys[id], algorithm);
    messages.push(hex(await (algorithm.name === "RSA-OAEP" ? subtle.encrypt(algorithm, publicKey, DATA)
      : algorithm.name === "ECDH" ? subtle.deriveBits({ ...algorithm, public: publicKey }, privateKey, 256)
        : subtle.sign(algorithm, privateKey, DATA))));
  }
  const signatures = NODE_SCHEMES.map(([id, hash, options]) => {
    const key = { key: nodeKey(keys[id]).export({ format: "pem", type: "pkcs8" }), ...options };
    return hex(hash ? node.createSign(hash).update(DATA).sign(key) : node.sign(hash, DATA, key));
  });
  return { keys, messages, signatures };
}

// Returns whether each message is accepted and its corrupted copy is not, and the keys in every format.
export async function consume({ keys, messages, signatures }) {
  const accepted = [], formats = [];
  const both = async (message, accepts) => {
    const [intact, corrupt] = await each([message, message.with(-1, ~message.at(-1))], accepts);
    accepted.push(intact === true && corrupt !== true);
  };
  for (const [index, [id, algorithm]] of SCHEMES.entries()) {
    const exported = await Promise.all((await importPair(keys[id], algorithm)).map((key) => subtle.exportKey("jwk", key)));
    const [privateKey, publicKey] = await Promise.all(exported.map((jwk, i) => subtle.importKey("jwk", jwk, algorithm, true, usagesOf(algorithm)[i])));
    await both(unhex(messages[index]), async (message) => {
      if (algorithm.name === "RSA-OAEP") return hex(await subtle.decrypt(algorithm, privateKey, message)) === hex(DATA);
      if (algorithm.name !== "ECDH") return subtle.verify(algorithm, publicKey, message, DATA);
      return hex(await subtle.deriveBits({ ...algorithm, public: publicKey }, privateKey, 256)) === hex(message);
    });
    const { publicExponent = [], ...described } = privateKey.algorithm;
    formats.push([exported.map(sorted), sorted(described), hex(publicExponent),
      await each([["pkcs8", privateKey], ["spki", publicKey], ["raw", publicKey]], async (args) => hex(await subtle.exportKey(...args)))]);
  }
  for (const [index, [id, hash, options]] of NODE_SCHEMES.entries()) {
    const privateKey = nodeKey(keys[id]), publicKey = node.createPublicKey(privateKey);
    const key = { key: publicKey.export({ format: "pem", type: "spki" }), ...options };
    await both(unhex(signatures[index]), (signature) =>
      (hash ? node.createVerify(hash).update(DATA).verify(key, signature) : node.verify(hash, DATA, key, signature)));
    const legacy = { rsa: "pkcs1", ec: "sec1", ed25519: "pkcs8" }[privateKey.asymmetricKeyType], pem = privateKey.export({ format: "pem", type: legacy });
    formats.push([pem, key.key, node.createPrivateKey(pem).equals(privateKey), sorted(publicKey.asymmetricKeyDetails).map(String)]);
  }
  return { accepted, formats };
}
