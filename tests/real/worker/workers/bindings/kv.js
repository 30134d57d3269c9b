const FUTURE = 2000000000;
const now = () => Math.floor(Date.now() / 1000);
const bytes = (...values) => new Uint8Array(values);
const names = (page) => page.keys.map((key) => key.name);

const stream = (...chunks) =>
  new ReadableStream({
    start(controller) {
      chunks.forEach((chunk) => controller.enqueue(chunk));
      controller.close();
    },
  });

const stored = (key, value, type, options) => async ({ KV }) => [await KV.put(key, value, options), await KV.get(key, type)];
const put = (options) => ({ KV }) => KV.put("option", "v", options);
const list = (options) => ({ KV }) => KV.list(options);

export default {
  "kv: empty list": list(),
  "kv: missing key": ({ KV }) => KV.get("missing"),
  "kv: missing key with metadata": ({ KV }) => KV.getWithMetadata("missing"),
  "kv: missing key as other types": ({ KV }) => Promise.all(["json", "arrayBuffer", "stream"].map((type) => KV.get("missing", type))),
  "kv: text": stored("text", "héllo 🌍"),
  "kv: empty value": stored("empty", ""),
  "kv: byte order mark": stored("bom", "\ufeffx"),
  "kv: NUL in key and value": stored("a\0b", "c\0d"),
  "kv: lone surrogate in a value": (env) => stored("surrogate", "a\ud800b")(env).then(([, text]) => /^a\ufffd+b$/.test(text)),
  "kv: invalid UTF-8 as text": stored("invalid", bytes(97, 255, 98)),
  "kv: JSON": stored("json", '{"a":[1,null]}', "json", { metadata: { owner: "é" } }),
  "kv: type in options": ({ KV }) => KV.get("json", { type: "json", cacheTtl: 60 }),
  "kv: invalid JSON": ({ KV }) => KV.get("text", "json").catch((error) => error.name),
  "kv: buffer": stored("buffer", bytes(0, 1, 255).buffer, "arrayBuffer"),
  "kv: part of a buffer": stored("view", bytes(1, 2, 3, 4).subarray(1, 3), "arrayBuffer"),
  "kv: data view": stored("view", new DataView(bytes(1, 2, 3).buffer, 1), "arrayBuffer"),
  "kv: wide array": stored("view", new Uint16Array([258]), "arrayBuffer"),
  "kv: stream in": (env) => stored("stream", stream(bytes(104), bytes(105)))(env),
  "kv: response body in": (env) => stored("stream", new Response("body").body)(env),
  "kv: stream of strings": (env) => stored("stream", stream("text"))(env),
  "kv: stream out": async ({ KV }) => new Response(await KV.get("text", "stream")).text(),
  "kv: empty stream out": async ({ KV }) => new Response(await KV.get("empty", "stream")).text(),
  "kv: number value": stored("number", 1.5),
  "kv: null value": stored("null", null),
  "kv: undefined value": stored("undefined", undefined),
  "kv: object value": stored("object", { a: 1 }),
  "kv: number key": stored(7, "seven"),
  "kv: undefined key": ({ KV }) => KV.get(undefined),
  "kv: key with URL syntax": stored("a/../b?c=%20#d e", "v"),
  "kv: unknown type": ({ KV }) => KV.get("text", "blob"),
  "kv: unknown type of a missing key": ({ KV }) => KV.get("missing", "blob"),
  "kv: null options": ({ KV }) => KV.get("text", null),
  "kv: short cacheTtl": ({ KV }) => KV.get("text", { cacheTtl: 59 }),
  "kv: empty key": ({ KV }) => KV.get(""),
  "kv: dot key": stored(".", "v"),
  "kv: dot-dot key": ({ KV }) => KV.delete(".."),
  "kv: longest key": stored("k".repeat(512), "v"),
  "kv: put a long key": stored("é".repeat(257), "v"),
  "kv: get a long key": ({ KV }) => KV.get("k".repeat(513)),
  "kv: delete a long key": ({ KV }) => KV.delete("k".repeat(513)),
  "kv: errors are rejections": ({ KV }) => Promise.allSettled([KV.get(""), KV.put("", ""), KV.delete("")]),
  "kv: large value": async ({ KV }) => [await KV.put("large", "x".repeat(1 << 20)), (await KV.get("large")).length],
  "kv: oversized value": ({ KV }) => KV.put("large", new Uint8Array((25 << 20) + 1)),
  "kv: metadata": ({ KV }) => KV.getWithMetadata("json", "json"),
  "kv: no metadata": ({ KV }) => KV.getWithMetadata("text"),
  "kv: falsy metadata": async ({ KV }) => {
    for (const [index, metadata] of [0, "", false, null].entries()) await KV.put(`falsy${index}`, "v", { metadata });
    return [await KV.list({ prefix: "falsy" }), await KV.getWithMetadata("falsy0")];
  },
  "kv: largest metadata": put({ metadata: "m".repeat(1022) }),
  "kv: oversized metadata": put({ metadata: "m".repeat(1023) }),
  "kv: short TTL": put({ expirationTtl: 59 }),
  "kv: zero TTL": put({ expirationTtl: 0 }),
  "kv: negative TTL": put({ expirationTtl: -1 }),
  "kv: TTL that is no number": put({ expirationTtl: "soon" }),
  "kv: fractional TTL": put({ expirationTtl: 59.9 }),
  "kv: TTL as a string": put({ expirationTtl: "120" }),
  "kv: null TTL": put({ expirationTtl: null }),
  "kv: past expiration": put({ expiration: 1000 }),
  "kv: expiration in milliseconds": put({ expiration: FUTURE * 1000 }),
  "kv: near expiration": (env) => put({ expiration: now() + 30 })(env).catch((error) => error.message.replace(/\d{10}/, "N")),
  "kv: TTL overrides expiration": async ({ KV }) => {
    await KV.put("ttl", "v", { expirationTtl: 36000, expiration: FUTURE });
    return Math.round(((await KV.list({ prefix: "ttl" })).keys[0].expiration - now()) / 3600);
  },
  "kv: put resets expiration and metadata": async ({ KV }) => {
    await KV.put("reset", "1", { expiration: FUTURE, metadata: [1] });
    const before = await KV.list({ prefix: "reset" });
    await KV.put("reset", "2");
    return [before, await KV.list({ prefix: "reset" }), await KV.get("reset")];
  },
  "kv: delete": async ({ KV }) => [await KV.delete("reset"), await KV.get("reset"), await KV.delete("reset")],
  "kv: namespaces are separate": ({ OTHER }) => OTHER.get("text"),
  "kv: order of keys": async ({ OTHER }) => {
    await Promise.all(["b", "a", "B", "é", "🌍", "\uffee", "a%", "a_", "ab", "a/1"].map((key) => OTHER.put(key, "v")));
    return names(await OTHER.list());
  },
  "kv: prefixes are literal": ({ OTHER }) => Promise.all(["a%", "a_", "A", "é", "z"].map((prefix) => OTHER.list({ prefix }).then(names))),
  "kv: pages": async ({ OTHER }) => {
    const pages = [await OTHER.list({ limit: 3 })];
    while (!pages.at(-1).list_complete) pages.push(await OTHER.list({ limit: 3, cursor: pages.at(-1).cursor }));
    return pages;
  },
  "kv: exactly one page": ({ OTHER }) => OTHER.list({ prefix: "a", limit: 5 }),
  "kv: cursor of a deleted key": async ({ OTHER }) => {
    const { cursor } = await OTHER.list({ prefix: "a", limit: 2 });
    await OTHER.delete("a%");
    return OTHER.list({ prefix: "a", cursor });
  },
  "kv: null prefix and cursor": ({ OTHER }) => OTHER.list({ prefix: null, cursor: null, limit: 1 }),
  "kv: zero limit": ({ OTHER }) => OTHER.list({ limit: 0 }).then(names),
  "kv: negative limit": ({ OTHER }) => OTHER.list({ limit: -1 }).then(names),
  "kv: large limit": list({ limit: 1001 }),
  "kv: long prefix": list({ prefix: "p".repeat(513) }),
};
