// node:string_decoder. It holds back the bytes of an incomplete character.
const { toBytes } = require("core");
const { Buffer, normalizeEncoding } = require("node:buffer");
const { invalidType, unknownEncoding } = require("node/errors");
const PENDING = Symbol("pending");

const utf8Length = (lead) => (lead >= 0xf8 ? 1 : lead >= 0xf0 ? 4 : lead >= 0xe0 ? 3 : lead >= 0xc0 ? 2 : 1);

// Returns the number of bytes at the end that the next chunk may complete.
function incompleteLength(bytes, encoding) {
  const { length } = bytes;
  if (encoding.startsWith("base64")) return length % 3;
  if (encoding === "utf16le") return length % 2 + ((bytes[(length & ~1) - 1] & 0xfc) === 0xd8 ? 2 : 0);
  for (let count = 1; encoding === "utf8" && count <= Math.min(length, 3); count++) {
    const byte = bytes[length - count];
    if ((byte & 0xc0) !== 0x80) return utf8Length(byte) > count ? count : 0;
  }
  return 0;
}

function StringDecoder(encoding) {
  this.encoding = normalizeEncoding(encoding || "utf8");
  if (!this.encoding) throw unknownEncoding(encoding);
  this[PENDING] = Buffer.alloc(0);
}

Object.assign(StringDecoder.prototype, {
  write(chunk) {
    if (typeof chunk === "string") return chunk;
    if (!ArrayBuffer.isView(chunk)) throw invalidType("buf", "an instance of Buffer, TypedArray, or DataView", chunk);
    const bytes = Buffer.concat([this[PENDING], toBytes(chunk)]);
    const end = bytes.length - incompleteLength(bytes, this.encoding);
    this[PENDING] = Buffer.from(bytes.subarray(end));
    return bytes.toString(this.encoding, 0, end);
  },
  end(chunk) {
    const text = (chunk === undefined ? "" : this.write(chunk)) + this[PENDING].toString(this.encoding);
    this[PENDING] = Buffer.alloc(0);
    return text;
  },
});

return { StringDecoder };
