// KV namespaces. The messages are workerd's.

const { toBytes, encode, decode, concat, tag } = require("core");

const MAX_BULK_KEYS = 100;
const MAX_KEY_BYTES = 512;
const MAX_VALUE_BYTES = 25 << 20;
const VALUE_TYPE_MESSAGE =
  "KV put() accepts only strings, ArrayBuffers, ArrayBufferViews, and ReadableStreams as values.";

// Converts like a C++ `int` argument of workerd.
function toInt(value) {
  if (value === undefined) return undefined;
  const number = Number.isFinite(+value) ? Math.trunc(+value) : 0;
  if (number === (number | 0)) return number;
  throw new TypeError("Value out of range. Must be between -2147483648 and 2147483647 (inclusive).");
}

function toKey(key) {
  key = `${key}`;
  if (key === "") throw new TypeError("Key name cannot be empty.");
  if (key === "." || key === "..") throw new TypeError(`"${key}" is not allowed as a key name.`);
  return key;
}

async function readStream(stream) {
  const chunks = [];
  let length = 0;
  for await (const chunk of stream) {
    const bytes = toBytes(chunk);
    if (!bytes) throw new TypeError("This ReadableStream did not return bytes.");
    length += bytes.length;
    if (length > MAX_VALUE_BYTES) {
      throw new Error(`KV PUT failed: 413 Value length of ${length} exceeds limit of ${MAX_VALUE_BYTES}.`);
    }
    chunks.push(bytes.slice());
  }
  return concat(chunks);
}

function convert(bytes, type) {
  if (type === "text") return decode(bytes);
  if (type === "json") return JSON.parse(decode(bytes));
  if (type === "arrayBuffer") return bytes.buffer;
  if (type === "stream") return new Response(bytes).body;
  throw new TypeError('Unknown response type. Possible types are "text", "arrayBuffer", "json", and "stream".');
}

class KvNamespace {
  #store;

  constructor(store) {
    this.#store = store;
  }

  #read(key, options, withMetadata) {
    const { type = "text", cacheTtl } = typeof options === "string" ? { type: options } : (options ?? {});
    const result = ([bytes, metadata] = [], extra) => {
      const value = bytes ? convert(bytes, type) : null;
      return withMetadata ? { value, metadata: JSON.parse(metadata ?? "null"), ...extra } : value;
    };
    if (!Array.isArray(key)) return result(this.#store.get(toKey(key), toInt(cacheTtl)), { cacheStatus: null });
    if (type !== "text" && type !== "json") {
      throw new Error(`KV GET_BULK failed: 400 "${type}" is not a valid type. Use "json" or "text"`);
    }
    // The native call copies the keys, so it gets no more than it needs to reject an oversized request.
    const keys = Array.from(key.slice(0, MAX_BULK_KEYS + 1), String);
    const oversized = keys.find((name) => name.length > MAX_KEY_BYTES);
    const entries = this.#store.getMany(oversized ? [oversized] : keys, toInt(cacheTtl));
    return new Map(entries.map((entry, index) => [keys[index], entry ? result(entry) : null]));
  }

  async get(key, options) {
    return this.#read(key, options, false);
  }

  async getWithMetadata(key, options) {
    return this.#read(key, options, true);
  }

  async put(key, value, options) {
    key = toKey(key);
    const { expiration, expirationTtl, metadata } = options ?? {};
    const settings = [toInt(expiration), toInt(expirationTtl), JSON.stringify(metadata ?? undefined)];
    let bytes = Object(value) === value ? toBytes(value) : encode(`${value}`);
    if (!bytes && value instanceof ReadableStream) bytes = await readStream(value);
    if (!bytes) throw new TypeError(VALUE_TYPE_MESSAGE);
    this.#store.put(key, bytes, ...settings);
  }

  async delete(key) {
    this.#store.delete(toKey(key));
  }

  async list(options) {
    const limit = toInt(options?.limit);
    const prefix = options?.prefix ?? "";
    const [rows, cursor] = this.#store.list(prefix, limit > 0 ? limit : undefined, options?.cursor ?? "");
    const keys = rows.map(([name, expiration, metadata]) => ({
      name,
      ...(expiration && { expiration }),
      ...(metadata && { metadata: JSON.parse(metadata) }),
    }));
    return { keys, list_complete: !cursor, ...(cursor && { cursor }), cacheStatus: null };
  }
}

tag(KvNamespace);
return { create: (store) => new KvNamespace(store) };
