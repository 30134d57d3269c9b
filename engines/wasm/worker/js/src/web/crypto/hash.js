// Digests, HMAC and key derivation on bytes. Hashes have their Web Crypto names.
const { concat } = require("core");
const { fail, unsupported } = require("webcrypto");

// The size of each digest in bytes.
const SIZES = { MD5: 16, "SHA-1": 20, "SHA-224": 28, "SHA-256": 32, "SHA-384": 48, "SHA-512": 64, "SHA-512/256": 32 };
// The input that a Hasher collects before it needs native state, which ends with its request.
const MAX_PENDING_BYTES = 256 << 10;
// These functions cannot be interrupted. The bounds are PBKDF2's iterations for all blocks, and scrypt's N * r * p.
const MAX_PBKDF2_WORK = 4_000_000, MAX_SCRYPT_WORK = 2 ** 20;

// Returns a digest, or an HMAC if there is a key.
const digest = (hash, data, key) => native.digest(hash, key, data) ?? unsupported(`HMAC with ${hash}`);

function alive(result) {
  if (result === undefined) throw new TypeError("Cannot continue a large hash after its request has finished.");
  return result;
}

// A digest in progress, or an HMAC if there is a key.
class Hasher {
  #hash; #key; #state; #pending = []; #size = 0;

  constructor(hash, key) { [this.#hash, this.#key] = [hash, key]; }

  get size() { return SIZES[this.#hash]; }

  update(bytes) {
    if (bytes.length === 0) return;
    if ((this.#size += bytes.length) <= MAX_PENDING_BYTES) return void this.#pending.push(bytes.slice());
    this.#state ??= native.create(this.#hash, this.#key) ?? unsupported(`HMAC with ${this.#hash}`);
    for (const chunk of [...this.#pending.splice(0), bytes]) alive(native.update(this.#state, chunk));
  }

  copy() {
    const copy = new Hasher(this.#hash, this.#key);
    [copy.#state, copy.#pending, copy.#size] =
      [this.#state && alive(native.copy(this.#state)), [...this.#pending], this.#size];
    return copy;
  }

  finish() {
    return this.#state ? alive(native.finish(this.#state)) : digest(this.#hash, concat(this.#pending), this.#key);
  }
}

function hkdf(hash, key, salt, info, size) {
  if (size > 255 * SIZES[hash]) fail("OperationError", `HKDF with ${hash} derives at most ${255 * SIZES[hash]} bytes.`);
  return native.hkdf(hash, key, salt, info, size) ?? unsupported(`HKDF with ${hash}`);
}

function pbkdf2(hash, password, salt, iterations, size) {
  if (iterations * Math.ceil(size / SIZES[hash]) > MAX_PBKDF2_WORK) {
    unsupported(`PBKDF2 with more than ${MAX_PBKDF2_WORK} iterations for all blocks of its output`);
  }
  return native.pbkdf2(hash, password, salt, iterations, size) ?? unsupported(`PBKDF2 with ${hash}`);
}

// `cost` is a power of two.
function scrypt(password, salt, cost, blockSize, parallelization, size) {
  if (cost * blockSize * parallelization > MAX_SCRYPT_WORK) {
    throw new RangeError(`Scrypt failed: cost exceeds maximum (${MAX_SCRYPT_WORK}).`);
  }
  return size === 0
    ? new Uint8Array()
    : native.scrypt(password, salt, Math.log2(cost), blockSize, parallelization, size);
}

return { Hasher, SIZES, digest, hkdf, pbkdf2, scrypt };
