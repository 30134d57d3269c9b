// The modes of AES on bytes. A function returns `undefined` if its input is invalid or not authentic.
const { concat } = require("core");
const { equal, unsupported } = require("webcrypto");

const BLOCK_SIZE = 16, EMPTY = new Uint8Array();

function pad(data) {
  const count = BLOCK_SIZE - (data.length % BLOCK_SIZE);
  return concat([data, new Uint8Array(count).fill(count)]);
}

function unpad(data) {
  if (!data?.length) return undefined;
  const count = data.at(-1);
  let isInvalid = (count === 0) | (count > BLOCK_SIZE);
  for (let i = 1; i <= BLOCK_SIZE; i++) isInvalid |= (i <= count) & (data.at(-i) !== count);
  return isInvalid ? undefined : data.subarray(0, -count);
}

// Runs CTR from the byte `offset` of its key stream. Only the low `bits` of the counter change, and they wrap around.
function ctr(key, counter, bits, data, offset = 0) {
  const skip = offset % BLOCK_SIZE, first = BigInt(`0x${counter.toHex()}`), period = 1n << BigInt(bits);
  const prefix = first - (first % period), start = (first + BigInt((offset - skip) / BLOCK_SIZE)) % period;
  if (skip > 0) data = concat([new Uint8Array(skip), data]);
  if (BigInt(Math.ceil(data.length / BLOCK_SIZE)) > period) return undefined;
  const run = (count, part) =>
    native.crypt("ctr", true, key, Uint8Array.fromHex((prefix + count).toString(16).padStart(32, "0")), part);
  const split = Number(period - start) * BLOCK_SIZE;
  const result = split >= data.length
    ? run(start, data)
    : concat([run(start, data.subarray(0, split)), run(0n, data.subarray(split))]);
  return result.subarray(skip);
}

// Encrypts with GCM and appends a tag of 16 bytes.
const seal = (key, iv, aad, data) =>
  native.seal(key, iv, aad, data) ?? unsupported(`An AES-GCM IV of ${iv.length} bytes`);

// Checks a GCM tag, which may be truncated, against the one that the plaintext produces.
const isAuthentic = (key, iv, aad, plaintext, tag) =>
  equal(seal(key, iv, aad, plaintext).subarray(plaintext.length, plaintext.length + tag.length), tag);

// Decrypts with GCM. It is a stream cipher, so encrypting the ciphertext restores the plaintext.
function open(key, iv, aad, data, tag) {
  const plaintext = seal(key, iv, EMPTY, data).subarray(0, data.length);
  return isAuthentic(key, iv, aad, plaintext, tag) ? plaintext : undefined;
}

// Returns the counter of GCM's first block, with which `ctr` processes a message in parts.
const gcmCounter = (key, iv) =>
  native.crypt("ecb", false, key, EMPTY, seal(key, iv, EMPTY, new Uint8Array(BLOCK_SIZE)).subarray(0, BLOCK_SIZE));

const { crypt, unwrap, wrap } = native;
return { BLOCK_SIZE, EMPTY, crypt, ctr, gcmCounter, isAuthentic, open, pad, seal, unpad, unwrap, wrap };
