// node:zlib, over the codecs of `CompressionStream`. They have one compression level.
const { toBytes } = require("core");
const { createCodec, step } = require("compression");
const { Buffer, kMaxLength } = require("node:buffer");
const { checkType, codedError, invalidType, unsupported, unsupportedError } = require("node/errors");
const { Transform } = require("node:stream");
const constants = {
  Z_NO_FLUSH: 0, Z_PARTIAL_FLUSH: 1, Z_SYNC_FLUSH: 2, Z_FULL_FLUSH: 3, Z_FINISH: 4, Z_BLOCK: 5, Z_OK: 0,
  Z_STREAM_END: 1,
  Z_NEED_DICT: 2, Z_ERRNO: -1, Z_STREAM_ERROR: -2, Z_DATA_ERROR: -3, Z_MEM_ERROR: -4, Z_BUF_ERROR: -5,
  Z_NO_COMPRESSION: 0, Z_BEST_SPEED: 1, Z_BEST_COMPRESSION: 9, Z_DEFAULT_COMPRESSION: -1, Z_FILTERED: 1,
  Z_HUFFMAN_ONLY: 2, Z_RLE: 3, Z_FIXED: 4, Z_DEFAULT_STRATEGY: 0, Z_DEFAULT_CHUNK: 16384, Z_DEFAULT_LEVEL: -1,
  Z_DEFAULT_MEMLEVEL: 8, Z_DEFAULT_WINDOWBITS: 15, BROTLI_OPERATION_FLUSH: 1, BROTLI_PARAM_MODE: 0,
  BROTLI_PARAM_QUALITY: 1,
};
// The format of each class, and whether it compresses. `Unzip` detects the format.
const CODECS = {
  Gzip: ["gzip", true], Deflate: ["deflate", true], DeflateRaw: ["deflate-raw", true], Gunzip: ["gzip", false],
  Inflate: ["deflate", false], InflateRaw: ["deflate-raw", false], Unzip: [undefined, false],
};

// Returns `convert(bytes, isLast, emit)`.
function createConverter([format, compresses], options) {
  if (options?.dictionary || options?.info) {
    throw unsupportedError(`the zlib option ${options.info ? "info" : "dictionary"}`);
  }
  if (compresses && options?.windowBits < 15) throw unsupportedError("a zlib window below 15 bits");
  let codec;
  function next(bytes, isLast) {
    try {
      return step(codec, bytes, isLast);
    } catch (error) {
      const isCut = /unexpected end|incomplete/.test(error.message), code = isCut ? "Z_BUF_ERROR" : "Z_DATA_ERROR";
      throw Object.assign(codedError(Error, code, isCut ? "unexpected end of file" : error.message),
        { errno: constants[code] });
    }
  }
  return (bytes, isLast, emit) => {
    if (!bytes?.length && !isLast) return;
    codec ??= createCodec(format ?? (bytes?.[0] === 0x1f ? "gzip" : "deflate"), compresses);
    for (let output; (output = next(bytes, isLast)); bytes = undefined) emit(Buffer.from(output.buffer));
  };
}

function inputBytes(input, name) {
  const bytes = typeof input === "string" ? Buffer.from(input) : toBytes(input);
  if (!bytes) {
    throw invalidType(name, "of type string or an instance of Buffer, TypedArray, DataView, or ArrayBuffer", input);
  }
  return bytes;
}

function convertAll(kind, input, options) {
  const chunks = [], limit = options?.maxOutputLength ?? kMaxLength;
  let size = 0;
  createConverter(kind, options)(inputBytes(input, "buffer"), true, (chunk) => {
    if ((size += chunk.length) > limit) {
      throw codedError(RangeError, "ERR_BUFFER_TOO_LARGE", `Cannot create a Buffer larger than ${limit} bytes`);
    }
    chunks.push(chunk);
  });
  return Buffer.concat(chunks);
}

// Calls `callback` with the outcome of `work`.
function attempt(work, callback) {
  let result;
  try {
    result = work();
  } catch (error) {
    return callback(error);
  }
  callback(null, result);
}

class ZlibStream extends Transform {
  #convert; bytesWritten = 0;

  constructor(kind, options) {
    super();
    this.#convert = createConverter(kind, options);
  }
  _transform(chunk, _, callback) {
    this.bytesWritten += chunk.length;
    attempt(() => this.#convert(chunk, false, (output) => this.push(output)), callback);
  }
  _flush(callback) { attempt(() => this.#convert(undefined, true, (output) => this.push(output)), callback); }
  close(callback) { this.destroy(null, callback); }
}
Object.assign(ZlibStream.prototype, unsupported("zlib", "flush params reset"));

let crcTable;
function crc32(data, value = 0) {
  const shift = (crc) => (crc >>> 1) ^ (crc & 1 ? 0xedb88320 : 0);
  crcTable ??= Int32Array.from({ length: 256 }, (_, byte) => Array(8).fill().reduce(shift, byte));
  return ~inputBytes(data, "data").reduce((crc, byte) => crcTable[(crc ^ byte) & 0xff] ^ (crc >>> 8), ~value) >>> 0;
}

const exports = {
  ...constants, constants, crc32,
  ...unsupported("zlib", `BrotliCompress BrotliDecompress brotliCompress brotliCompressSync brotliDecompress
    brotliDecompressSync createBrotliCompress createBrotliDecompress ZstdCompress ZstdDecompress createZstdCompress
    createZstdDecompress zstdCompress zstdCompressSync zstdDecompress zstdDecompressSync`),
};
for (const [name, kind] of Object.entries(CODECS)) {
  const verb = name[0].toLowerCase() + name.slice(1);
  exports[name] = { [name]: class extends ZlibStream { constructor(options) { super(kind, options); } } }[name];
  exports[`create${name}`] = (options) => new exports[name](options);
  exports[`${verb}Sync`] = (input, options) => convertAll(kind, input, options);
  exports[verb] = (input, options, callback = options) => {
    checkType(callback, "callback", "function");
    queueMicrotask(() => attempt(() => convertAll(kind, input, options), callback));
  };
}
return exports;
