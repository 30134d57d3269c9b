// node:buffer (https://nodejs.org/api/buffer.html).
const { decode, encode, toBytes } = require("core");
const { checkInteger, checkType, codedError, invalidType, invalidValue, outOfRange, unknownEncoding, unsupported } =
  require("node/errors");
const MAX_LENGTH = 2 ** 31 - 1, MAX_STRING_LENGTH = 536870888, INSPECT_MAX_BYTES = 50;
const ENCODINGS = {
  __proto__: null, utf8: "utf8", "utf-8": "utf8", hex: "hex", base64: "base64", base64url: "base64url", ascii: "ascii",
  latin1: "latin1", binary: "latin1", utf16le: "utf16le", "utf-16le": "utf16le", ucs2: "utf16le", "ucs-2": "utf16le",
};
const BYTES = "an instance of Buffer or Uint8Array";
const { fill: fillBytes, set, subarray, toBase64, toHex } = Uint8Array.prototype;

const normalize = (encoding) => ENCODINGS[encoding] ?? ENCODINGS[`${encoding}`.toLowerCase()];
const isArrayBuffer = (value) => value instanceof ArrayBuffer || value instanceof SharedArrayBuffer;
const view = (bytes, start, end) => new Uint8Array(bytes.buffer, bytes.byteOffset + start, Math.max(end - start, 0));
const toInteger = (value) => Math.trunc(value) || 0;

function checkEncoding(encoding = "utf8") {
  const name = normalize(encoding);
  if (!name) throw unknownEncoding(encoding);
  return name;
}

function checkBytes(value, name) {
  if (!(value instanceof Uint8Array)) throw invalidType(name, BYTES, value);
  return value;
}

function toCodeUnits(text, Type) {
  const units = new Type(text.length);
  for (let i = 0; i < text.length; i++) units[i] = text.charCodeAt(i);
  return new Uint8Array(units.buffer);
}

function fromCodeUnits(units) {
  let text = "";
  for (let at = 0; at < units.length; at += 8192) {
    text += String.fromCharCode.apply(null, units.subarray(at, at + 8192));
  }
  return text;
}

// Accepts both alphabets, skips other characters and stops at padding.
function fromBase64(text) {
  text = text.split("=", 1)[0].replaceAll("-", "+").replaceAll("_", "/").replace(/[^A-Za-z0-9+/]+/g, "");
  return Uint8Array.fromBase64(text.length % 4 === 1 ? text.slice(0, -1) : text);
}

function fromHex(text) {
  const invalidAt = text.search(/[^0-9a-fA-F]/);
  return Uint8Array.fromHex(text.slice(0, (invalidAt < 0 ? text.length : invalidAt) & ~1));
}

const fromLatin1 = (text) => toCodeUnits(text, Uint8Array);
const encoders = {
  utf8: encode, hex: fromHex, base64: fromBase64, base64url: fromBase64, ascii: fromLatin1, latin1: fromLatin1,
  utf16le: (text) => toCodeUnits(text, Uint16Array),
};
const decoders = {
  utf8: decode,
  hex: (bytes) => toHex.call(bytes),
  base64: (bytes) => toBase64.call(bytes),
  base64url: (bytes) => toBase64.call(bytes, { alphabet: "base64url", omitPadding: true }),
  ascii: (bytes) => fromCodeUnits(bytes.map((byte) => byte & 0x7f)),
  latin1: fromCodeUnits,
  utf16le: (bytes) => fromCodeUnits(new Uint16Array(bytes.slice(0, bytes.length & ~1).buffer)),
};

// `Buffer` can be called without `new`, so instances come from this class, which shares its prototype.
class Bytes extends Uint8Array {}
function Buffer(value, encodingOrOffset, length) {
  if (typeof value !== "number") return Buffer.from(value, encodingOrOffset, length);
  if (typeof encodingOrOffset === "string") throw invalidType("string", "of type string", value);
  return Buffer.alloc(value);
}
const prototype = Buffer.prototype = Bytes.prototype;
prototype.constructor = Buffer;
Object.setPrototypeOf(Buffer, Uint8Array);
Object.defineProperty(Buffer, Symbol.species, { value: Bytes, configurable: true });

const wrap = (bytes) => new Bytes(bytes.buffer, bytes.byteOffset, bytes.length);
const outOfBounds = (name) => codedError(RangeError, "ERR_BUFFER_OUT_OF_BOUNDS",
  name ? `"${name}" is outside of buffer bounds` : "Attempt to access memory outside buffer bounds");

function allocate(size) {
  if (!(checkType(size, "size", "number") >= 0 && size <= MAX_LENGTH)) {
    throw outOfRange("size", `>= 0 && <= ${MAX_LENGTH}`, size);
  }
  return new Bytes(size);
}

function fromArrayBuffer(buffer, offset, length) {
  offset = +offset || 0;
  if (offset > buffer.byteLength) throw outOfBounds("offset");
  if (length === undefined) return new Bytes(buffer, offset);
  length = Math.max(+length || 0, 0);
  if (length > buffer.byteLength - offset) throw outOfBounds("length");
  return new Bytes(buffer, offset, length);
}

function from(value, encoding, length) {
  if (typeof value === "string") {
    return wrap(encoders[typeof encoding === "string" && encoding ? checkEncoding(encoding) : "utf8"](value));
  }
  if (typeof value === "object" && value !== null) {
    if (isArrayBuffer(value)) return fromArrayBuffer(value, encoding, length);
    const inner = value.valueOf?.();
    if (inner != null && inner !== value && /string|object/.test(typeof inner)) return from(inner, encoding, length);
    if (value.length !== undefined || isArrayBuffer(value.buffer)) {
      return new Bytes(typeof value.length === "number" && value.length > 0 ? value : 0);
    }
    if (value.type === "Buffer" && Array.isArray(value.data)) return new Bytes(value.data);
    const text = value[Symbol.toPrimitive]?.("string");
    if (typeof text === "string") return from(text, encoding);
  }
  const expected = "of type string or an instance of Buffer, ArrayBuffer, or Array or an Array-like Object";
  throw invalidType("first argument", expected, value);
}

function compare(a, b) {
  const length = Math.min(a.length, b.length);
  for (let i = 0; i < length; i++) if (a[i] !== b[i]) return a[i] < b[i] ? -1 : 1;
  return Math.sign(a.length - b.length);
}

Object.assign(Buffer, {
  poolSize: 8192,
  from,
  of: (...items) => new Bytes(items),
  alloc: (size, fill, encoding) => (fill && size > 0 ? allocate(size).fill(fill, encoding) : allocate(size)),
  allocUnsafe: (size) => allocate(size),
  allocUnsafeSlow: (size) => allocate(size),
  isBuffer: (value) => value instanceof Buffer,
  isEncoding: (encoding) => typeof encoding === "string" && normalize(encoding) !== undefined,
  compare: (a, b) => compare(checkBytes(a, "buf1"), checkBytes(b, "buf2")),
  copyBytesFrom(array, offset = 0, length = array?.length) {
    if (!ArrayBuffer.isView(array) || !("length" in array)) {
      throw invalidType("view", "an instance of TypedArray", array);
    }
    return new Bytes(toBytes(subarray.call(array, checkInteger(offset, "offset"),
      offset + checkInteger(length, "length"))));
  },
  byteLength(value, encoding) {
    if (ArrayBuffer.isView(value) || isArrayBuffer(value)) return value.byteLength;
    if (typeof value !== "string") {
      throw invalidType("string", "of type string or an instance of Buffer or ArrayBuffer", value);
    }
    switch (normalize(encoding)) {
      case "ascii": case "latin1": return value.length;
      case "utf16le": return value.length * 2;
      case "hex": return value.length >>> 1;
      case "base64": case "base64url": return ((value.length - /=*$/.exec(value.slice(-2))[0].length) * 3) >>> 2;
      default: return encode(value).length;
    }
  },
  concat(list, length) {
    if (!Array.isArray(list)) throw invalidType("list", "an instance of Array", list);
    if (list.length === 0) return new Bytes();
    const total = list.reduce((sum, item, index) => sum + checkBytes(item, `list[${index}]`).length, 0);
    const result = new Bytes(length === undefined ? total : checkInteger(length, "length", 0, MAX_LENGTH));
    let offset = 0;
    for (const item of list) offset += copy(item, result, offset, 0, item.length);
    return result;
  },
});

function copy(source, target, at, start, end) {
  const count = Math.min(end - start, source.length - start, target.length - at);
  if (count <= 0) return 0;
  set.call(target, count === source.length ? source : view(source, start, start + count), at);
  return count;
}

function write(target, text, offset, length, encoding) {
  const bytes = encoders[encoding](text);
  let count = Math.min(bytes.length, length, target.length - offset);
  // A character is written completely or not at all.
  if (encoding === "utf8") while ((bytes[count] & 0xc0) === 0x80) count--;
  return copy(bytes, target, offset, 0, encoding === "utf16le" ? count & ~1 : count);
}

function search(bytes, value, offset, encoding, step) {
  if (typeof offset === "string") [offset, encoding] = [undefined, offset];
  offset = Math.trunc(offset);
  if (Number.isNaN(offset)) offset = step > 0 ? 0 : bytes.length;
  if (offset < 0) offset += bytes.length;
  if (typeof value === "number") value = Uint8Array.of(value);
  else if (typeof value === "string") value = encoders[checkEncoding(encoding)](value);
  else if (!(value instanceof Uint8Array)) throw invalidType("value",
    `one of type number or string or ${BYTES}`, value);
  if (value.length === 0) return Math.min(Math.max(offset, 0), bytes.length);
  const last = bytes.length - value.length, find = Uint8Array.prototype[step > 0 ? "indexOf" : "lastIndexOf"];
  const isAligned = normalize(encoding) === "utf16le";
  for (let at = step > 0 ? Math.max(offset, 0) : Math.min(offset, last); at >= 0 && at <= last; at += step) {
    at = find.call(bytes, value[0], at);
    if (at < 0) break;
    let matched = 1;
    while (matched < value.length && bytes[at + matched] === value[matched]) matched++;
    if (matched === value.length && !(isAligned && at % 2)) return at;
  }
  return -1;
}

function swap(bytes, size) {
  if (bytes.length % size) {
    throw codedError(RangeError, "ERR_INVALID_BUFFER_SIZE", `Buffer size must be a multiple of ${size * 8}-bits`);
  }
  for (let at = 0; at < bytes.length; at += size) view(bytes, at, at + size).reverse();
  return bytes;
}

Object.assign(prototype, {
  toString(encoding, start, end) {
    start = Math.min(Math.max(toInteger(start), 0), this.length);
    end = end === undefined ? this.length : Math.min(toInteger(end), this.length);
    return decoders[checkEncoding(encoding)](view(this, start, end));
  },
  toJSON() { return { type: "Buffer", data: Array.from(this) }; },
  inspect() {
    const shown = this.toString("hex", 0, INSPECT_MAX_BYTES).replace(/..(?!$)/g, "$& ");
    const rest = this.length - INSPECT_MAX_BYTES;
    return `<Buffer ${shown}${rest > 0 ? ` ... ${rest} more byte${rest > 1 ? "s" : ""}` : ""}>`;
  },
  equals(other) { return checkBytes(other, "otherBuffer").length === this.length && compare(this, other) === 0; },
  compare(target, targetStart = 0, targetEnd = target?.length, sourceStart = 0, sourceEnd = this.length) {
    checkBytes(target, "target");
    const other = subarray.call(target, checkInteger(targetStart, "targetStart"),
      checkInteger(targetEnd, "targetEnd", 0, target.length));
    return compare(subarray.call(this, checkInteger(sourceStart, "sourceStart"),
      checkInteger(sourceEnd, "sourceEnd", 0, this.length)), other);
  },
  copy(target, at, start, end = this.length) {
    if (!ArrayBuffer.isView(target)) throw invalidType("target", BYTES, target);
    [at, start, end] = [at, start, end].map((value) => Math.floor(value) || 0);
    if (at < 0) throw outOfRange("targetStart", ">= 0", at);
    if (start < 0) throw outOfRange("sourceStart", ">= 0", start);
    if (end < 0) throw outOfRange("sourceEnd", ">= 0", end);
    return copy(this, toBytes(target), at, start, end);
  },
  fill(value, offset, end, encoding) {
    if (typeof offset === "string") [offset, end, encoding] = [undefined, undefined, offset];
    else if (typeof end === "string") [end, encoding] = [undefined, end];
    let pattern = ArrayBuffer.isView(value) ? toBytes(value) : undefined;
    if (typeof value === "string") {
      const name = encoding == null || encoding === "" ? "utf8" :
        checkEncoding(checkType(encoding, "encoding", "string"));
      pattern = value ? encoders[name](value) : Uint8Array.of(0);
    }
    offset = offset === undefined ? 0 : checkInteger(offset, "offset");
    end = end === undefined ? this.length : checkInteger(end, "end", 0, this.length);
    if (offset >= end) return this;
    if (!pattern) return fillBytes.call(this, value, offset, end);
    if (pattern.length === 0) throw invalidValue("value", value);
    const target = view(this, offset, end);
    for (let done = copy(pattern, target, 0, 0, pattern.length); done < target.length; done *= 2) {
      target.copyWithin(done, 0, done);
    }
    return this;
  },
  write(text, offset, length, encoding) {
    if (length === undefined && typeof offset === "string") [offset, encoding] = [undefined, offset];
    else if (typeof length === "string") [length, encoding] = [undefined, length];
    offset = offset === undefined ? 0 : checkInteger(offset, "offset", 0, this.length);
    length = length === undefined ? this.length : checkInteger(length, "length", 0, this.length);
    return write(this, checkType(text, "string", "string"), offset, length, checkEncoding(encoding || "utf8"));
  },
  indexOf(value, offset, encoding) { return search(this, value, offset, encoding, 1); },
  lastIndexOf(value, offset, encoding) { return search(this, value, offset, encoding, -1); },
  includes(value, offset, encoding) { return search(this, value, offset, encoding, 1) >= 0; },
  slice(start, end) { return this.subarray(start, end); },
  subarray(start, end) { return wrap(subarray.call(this, start, end)); },
  swap16() { return swap(this, 2); },
  swap32() { return swap(this, 4); },
  swap64() { return swap(this, 8); },
});
prototype.toLocaleString = prototype.toString;
prototype[Symbol.for("nodejs.util.inspect.custom")] = prototype.inspect;
Object.defineProperties(prototype, {
  parent: { get() { return this instanceof Buffer ? this.buffer : undefined; } },
  offset: { get() { return this instanceof Buffer ? this.byteOffset : undefined; } },
});

for (const name of ["ascii", "base64", "base64url", "hex", "latin1", "ucs2", "utf8"]) {
  prototype[`${name}Slice`] = function (start, end) { return prototype.toString.call(this, name, start, end); };
  prototype[`${name}Write`] = function (text, offset = 0, length = this.length) {
    return write(this, text, offset, length, ENCODINGS[name]);
  };
}

function checkOffset(bytes, offset, size) {
  if (Number.isInteger(offset) && offset >= 0 && offset + size <= bytes.length) return offset;
  if (Math.floor(checkType(offset, "offset", "number")) !== offset) throw outOfRange("offset", "an integer", offset);
  throw bytes.length < size ? outOfBounds() : outOfRange("offset", `>= 0 and <= ${bytes.length - size}`, offset);
}

function checkSize(size) {
  if (Math.floor(checkType(size, "byteLength", "number")) !== size) throw outOfRange("byteLength", "an integer", size);
  if (size < 1 || size > 6) throw outOfRange("byteLength", ">= 1 and <= 6", size);
  return size;
}

function checkValue(value, size, isSigned) {
  const bits = size * 8 - isSigned;
  const n = typeof value === "bigint" ? "n" : "", limit = n ? 2n ** BigInt(bits) : 2 ** bits;
  if (value >= limit || value < (isSigned ? -limit : 0) || (size < 8 && value > limit - 1)) {
    const wide = `>= ${isSigned ? `-(2${n} ** ${bits}${n})` : `0${n}`} and < 2${n} ** ${bits}${n}`;
    throw outOfRange("value", size > 4 ? wide : `>= ${isSigned ? -limit : 0} and <= ${limit - 1}`, value);
  }
}

function readInteger(bytes, offset, size, isSigned, isLittle) {
  checkOffset(bytes, offset, size);
  let value = 0;
  for (let i = 0; i < size; i++) value = value * 256 + bytes[offset + (isLittle ? size - 1 - i : i)];
  return isSigned && value >= 2 ** (size * 8 - 1) ? value - 2 ** (size * 8) : value;
}

function writeInteger(bytes, value, offset, size, isSigned, isLittle) {
  checkValue(value = +value, size, isSigned);
  checkOffset(bytes, offset, size);
  value = Math.trunc(value);
  for (let i = 0; i < size; i++, value = Math.floor(value / 256)) bytes[offset + (isLittle ? i : size - 1 - i)] = value;
  return offset + size;
}

function defineAccess(name, read, write) {
  for (const alias of [name, name.replace("UInt", "Uint")]) {
    prototype[`read${alias}`] = read;
    prototype[`write${alias}`] = write;
  }
}

const dataView = (bytes, offset, size) =>
  new DataView(bytes.buffer, bytes.byteOffset + checkOffset(bytes, offset, size));
for (const [order, isLittle] of [["BE", false], ["LE", true]]) {
  for (const [type, isSigned] of [["Int", true], ["UInt", false]]) {
    defineAccess(type + order,
      function (offset, size) { return readInteger(this, offset, checkSize(size), isSigned, isLittle); },
      function (value, offset, size) {
        return writeInteger(this, value, offset, checkSize(size), isSigned, isLittle);
      });
    for (const size of [1, 2, 4]) {
      defineAccess(`${type}${size * 8}${size > 1 ? order : ""}`,
        function (offset = 0) { return readInteger(this, offset, size, isSigned, isLittle); },
        function (value, offset = 0) { return writeInteger(this, value, offset, size, isSigned, isLittle); });
    }
  }
  for (const [name, type, size] of [
    ["Float", "Float32", 4], ["Double", "Float64", 8], ["BigInt64", "BigInt64", 8], ["BigUInt64", "BigUint64", 8],
  ]) {
    defineAccess(name + order,
      function (offset = 0) { return dataView(this, offset, size)[`get${type}`](0, isLittle); },
      function (value, offset = 0) {
        if (name.startsWith("Big")) checkValue(value, size, name === "BigInt64");
        dataView(this, offset, size)[`set${type}`](0, value, isLittle);
        return offset + size;
      });
  }
}

function inputBytes(input) {
  const bytes = toBytes(input);
  if (!bytes) throw invalidType("input", "an instance of ArrayBuffer, Buffer, or TypedArray", input);
  return bytes;
}

const isAscii = (input) => inputBytes(input).every((byte) => byte < 0x80);
const isUtf8 = (input) => compare(encode(decode(inputBytes(input))), inputBytes(input)) === 0;

function transcode(source, fromEncoding, toEncoding) {
  const names = [fromEncoding, toEncoding].map(normalize);
  if (!names.every((name) => /^(utf|ascii|latin1)/.test(name))) throw new Error("Unable to transcode Buffer");
  const text = decoders[names[0]](toBytes(checkBytes(source, "source")));
  const unmappable = { ascii: /[^\0-\x7f]/gu, latin1: /[^\0-\xff]/gu }[names[1]];
  return from(unmappable ? text.replace(unmappable, "?") : text, names[1]);
}

function SlowBuffer(size) { return allocate(size); }

return Object.defineProperty({
  Buffer, INSPECT_MAX_BYTES, SlowBuffer, atob, btoa, isAscii, isUtf8, transcode,
  constants: { MAX_LENGTH, MAX_STRING_LENGTH }, kMaxLength: MAX_LENGTH, kStringMaxLength: MAX_STRING_LENGTH,
  get Blob() { return require("blob").Blob; },
  get File() { return require("blob").File; },
  ...unsupported("buffer", "resolveObjectURL"),
}, "normalizeEncoding", { value: normalize });
