// The AES ciphers of `node:crypto`.
const { concat } = require("core");
const { secretFrom } = require("crypto_keys");
const { bytesFrom, checkString, complete, dataFrom, fail, output, wrongValue } = require("crypto_support");
const { Transform } = require("node:stream");

const aes = () => require("cipher");

const BLOCK_SIZE = 16, EMPTY = new Uint8Array();
const CIPHERS = [128, 192, 256].flatMap((bits) => ["cbc", "ctr", "ecb", "gcm"].map((mode) => `aes-${bits}-${mode}`));
const GCM_TAG_SIZES = [4, 8, 12, 13, 14, 15, 16];

const invalidState = (operation) => fail(Error, "ERR_CRYPTO_INVALID_STATE", `Invalid state for operation ${operation}`);
const invalidTag = (size) =>
  fail(TypeError, "ERR_CRYPTO_INVALID_AUTH_TAG", `Invalid authentication tag length: ${size}`);

// CBC or ECB.
class BlockMode {
  hasPadding = true;
  #rest = EMPTY;

  constructor(mode, isEncrypting, key, iv) { Object.assign(this, { mode, isEncrypting, key, iv }); }

  #run(blocks) {
    const result = aes().crypt(this.mode, this.isEncrypting, this.key, this.iv, blocks);
    if (!result) fail(Error, "ERR_OSSL_WRONG_FINAL_BLOCK_LENGTH", "wrong final block length");
    if (blocks.length > 0) this.iv = (this.isEncrypting ? result : blocks).slice(-BLOCK_SIZE);
    return result;
  }

  update(data) {
    const input = concat([this.#rest, data]);
    // The last block may be the padding, so it waits for the end.
    const kept = input.length % BLOCK_SIZE || (this.hasPadding && !this.isEncrypting ? BLOCK_SIZE : 0);
    const size = Math.max(0, input.length - kept);
    this.#rest = input.slice(size);
    return this.#run(input.subarray(0, size));
  }

  finish() {
    if (!this.hasPadding) return this.#run(this.#rest);
    if (this.isEncrypting) return this.#run(aes().pad(this.#rest));
    return aes().unpad(this.#run(this.#rest)) ?? fail(Error, "ERR_OSSL_BAD_DECRYPT", "bad decrypt");
  }
}

class CounterMode {
  offset = 0;

  constructor(key, counter, bits) { Object.assign(this, { key, counter, bits }); }

  update(data) {
    const result = aes().ctr(this.key, this.counter, this.bits, data, this.offset);
    this.offset += data.length;
    return result;
  }

  finish() { return EMPTY.slice(); }
}

// GCM. It keeps the plaintext, from which it computes the tag at the end.
class GaloisMode extends CounterMode {
  aad = []; tag;
  #plaintext = [];

  constructor(isEncrypting, key, iv, tagSize) {
    super(key, aes().gcmCounter(key, iv), 32);
    if (tagSize !== undefined && !GCM_TAG_SIZES.includes(tagSize)) invalidTag(tagSize);
    Object.assign(this, { isEncrypting, iv, tagSize });
  }

  update(data) {
    const result = super.update(data);
    this.#plaintext.push((this.isEncrypting ? data : result).slice());
    return result;
  }

  finish() {
    const message = [this.key, this.iv, concat(this.aad), concat(this.#plaintext.splice(0))];
    if (this.isEncrypting) {
      this.tag = aes().seal(...message).slice(this.offset, this.offset + (this.tagSize ?? 16));
    } else if (!this.tag || !aes().isAuthentic(...message, this.tag)) {
      throw new Error("Unsupported state or unable to authenticate data");
    }
    return super.finish();
  }
}

function createMode(isEncrypting, algorithm, key, iv, options) {
  const name = checkString(algorithm, "cipher").toLowerCase().replace(/^aes(\d+)$/, "aes-$1-cbc");
  key = secretFrom(key, options?.encoding).slice();
  iv = iv === null ? EMPTY : bytesFrom(iv, "iv").slice();
  if (!CIPHERS.includes(name)) fail(Error, "ERR_CRYPTO_UNKNOWN_CIPHER", `Unknown or unsupported cipher: ${algorithm}`);
  const [, bits, mode] = name.split("-");
  if (key.length * 8 !== +bits) fail(RangeError, "ERR_CRYPTO_INVALID_KEYLEN", "Invalid key length");
  if (mode === "gcm" ? iv.length === 0 : iv.length !== (mode === "ecb" ? 0 : BLOCK_SIZE)) {
    fail(TypeError, "ERR_CRYPTO_INVALID_IV", "Invalid initialization vector");
  }
  if (mode === "gcm") return new GaloisMode(isEncrypting, key, iv, options?.authTagLength);
  return mode === "ctr" ? new CounterMode(key, iv, 128) : new BlockMode(mode, isEncrypting, key, iv);
}

let stateOf;

class CipherBase extends Transform {
  #mode; #isFinished = false; #decoder;
  static { stateOf = (cipher) => ({ mode: cipher.#mode, isFinished: cipher.#isFinished }); }

  constructor(mode, options) {
    super(options);
    this.#mode = mode;
  }

  // A character or a group of base64 can span two results.
  #encode(bytes, encoding, method) {
    if (!encoding || encoding === "buffer") return output(bytes);
    const decoder = new (require("node:string_decoder").StringDecoder)(encoding);
    if ((this.#decoder ??= decoder).encoding !== decoder.encoding) wrongValue("outputEncoding", encoding);
    return this.#decoder[method](output(bytes));
  }

  update(data, inputEncoding, outputEncoding) {
    const bytes = dataFrom(data, inputEncoding);
    if (this.#isFinished) invalidState("update");
    return this.#encode(this.#mode.update(bytes), outputEncoding, "write");
  }

  final(outputEncoding) {
    if (this.#isFinished) invalidState("final");
    this.#isFinished = true;
    return this.#encode(this.#mode.finish(), outputEncoding, "end");
  }

  setAutoPadding(hasPadding = true) {
    if (this.#isFinished) invalidState("setAutoPadding");
    this.#mode.hasPadding = !!hasPadding;
    return this;
  }

  setAAD(data, options) {
    const bytes = bytesFrom(data, "aadbuf", options?.encoding);
    if (!this.#mode.aad || this.#mode.offset > 0 || this.#isFinished) invalidState("setAAD");
    this.#mode.aad.push(bytes.slice());
    return this;
  }

  _transform(chunk, encoding, callback) { complete(callback, () => this.update(chunk, encoding)); }
  _flush(callback) { complete(callback, () => this.final()); }
}

class Cipheriv extends CipherBase {
  constructor(algorithm, key, iv, options) { super(createMode(true, algorithm, key, iv, options), options); }

  getAuthTag() { return output((stateOf(this).mode.tag ?? invalidState("getAuthTag")).slice()); }
}

class Decipheriv extends CipherBase {
  constructor(algorithm, key, iv, options) { super(createMode(false, algorithm, key, iv, options), options); }

  setAuthTag(tag, encoding) {
    const { mode, isFinished } = stateOf(this), bytes = bytesFrom(tag, "buffer", encoding);
    if (!mode.aad || mode.tag || isFinished) invalidState("setAuthTag");
    if (!GCM_TAG_SIZES.includes(bytes.length) || bytes.length !== (mode.tagSize ?? bytes.length)) {
      invalidTag(bytes.length);
    }
    mode.tag = bytes.slice();
    return this;
  }
}

return {
  Cipheriv, Decipheriv,
  createCipheriv: (algorithm, key, iv, options) => new Cipheriv(algorithm, key, iv, options),
  createDecipheriv: (algorithm, key, iv, options) => new Decipheriv(algorithm, key, iv, options),
  getCiphers: () => [...CIPHERS],
};
