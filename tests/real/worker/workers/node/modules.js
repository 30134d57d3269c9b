import assert from "node:assert";
import { Buffer, isUtf8, transcode } from "node:buffer";
import { tracingChannel } from "node:diagnostics_channel";
import EventEmitter, { on, once } from "node:events";
import { createRequire, isBuiltin } from "node:module";
import { isIP } from "node:net";
import path from "node:path";
import punycode from "node:punycode";
import querystring from "node:querystring";
import { StringDecoder } from "node:string_decoder";
import { setTimeout as sleep } from "node:timers/promises";
import url from "node:url";
import util from "node:util";
import zlib from "node:zlib";

// Returns the result of each function, or the code of its error.
const results = (...calls) => Promise.all(calls.map(async (call) => {
  try {
    return await call();
  } catch (error) {
    return `${error.name} ${error.code}`;
  }
}));
const ENCODINGS = ["utf8", "utf16le", "latin1", "ascii", "hex", "base64", "base64url"];

export const bufferEncodings = () => ENCODINGS.flatMap((encoding) => [
  ...["", "aé€😀", "0aFf1", "YW Jj-_8=", "\ud800"].map((text) => Buffer.from(text, encoding).toString("hex")),
  Buffer.from([0x61, 0xfb, 0xff, 0xe2, 0x82, 0xac, 0xe2]).toString(encoding), Buffer.byteLength("YWI=", encoding),
]);

export const bufferMethods = () => results(
  () => Buffer.concat([Buffer.from("ab"), Uint8Array.of(1)], 5), () => Buffer.alloc(5, "é"),
  () => Buffer.from(1), () => Buffer.from("a", "nope"), () => Buffer.from(new Uint16Array([1, 258]).buffer, 1, 2),
  () => { const bytes = Buffer.from("abcd"); bytes.slice(1, -1).fill(0); return bytes; },
  () => { const bytes = Buffer.alloc(4); return [bytes.write("a€€", 0), bytes]; },
  () => ["b", "bc", "", "x", 99].flatMap((value) =>
    [Buffer.from("abcabc").indexOf(value, -3), Buffer.from("abcabc").lastIndexOf(value)]),
  () => {
    const bytes = Buffer.alloc(14);
    bytes.writeBigInt64LE(-2n);
    bytes.writeIntBE(-70000, 8, 6);
    return [bytes, bytes.readInt16BE(12)];
  },
  () => Buffer.alloc(2).readUInt32BE(), () => Buffer.alloc(1).writeUInt8(256), () =>
    Buffer.from("abcd").swap16().readFloatLE(),
  () => [Buffer.compare(Buffer.from("a"), Buffer.from("ab")), Buffer.from("a").map((byte) => byte) instanceof Buffer],
  () => [isUtf8(Buffer.from([0xff])), transcode(Buffer.from("é€"), "utf8", "latin1")],
);

export const stringDecoder = () => ENCODINGS.map((encoding) => {
  const decoder = new StringDecoder(encoding), bytes = Buffer.from("a€😀", encoding === "utf16le" ? encoding : "utf8");
  return Array.from(bytes, (byte) => decoder.write(Buffer.from([byte]))).join("") + decoder.end();
});

export const paths = () =>
  ["", ".", "/", "//a", "a/b/../../..", "/a/./b.tar.gz/", ".hidden", "a/..b.", "/../x"].map((text) => [
  path.normalize(text), path.dirname(text), path.basename(text, ".gz"), path.extname(text), path.parse(text),
  path.join("x", text), path.resolve("/r/s", text), path.relative("/a/c", `/${text}`),
]);

export const urls = () => [
  "HTTP://u:p%40@Bücher.test:80/a b/../c?x=1&x=2#h'", "/p?q=a+b", "//host/p", "mailto:a@b.test", "http://[::1]:8",
  "a/b", "?q",
].map((text) =>
  [{ ...url.parse(text, true) }, url.format(url.parse(text)), url.resolve("http://base.test/x/y?z#w", text)]);

export const smallModules = () => results(
  () => querystring.parse("a=1&a=2&b=%zz+c&&d"), () => querystring.stringify({ a: [1, "é ü"], b: null, c: NaN }),
  () => [punycode.toASCII("mañana.例え.test"), punycode.toUnicode("xn--maana-pta.xn--r8jz45g")],
  () => [url.fileURLToPath("file:///a%20b"), url.pathToFileURL("/a b#?").href],
  () => ["1.2.3.4", "01.2.3.4", "::1", "1::2::3", "a"].map(isIP), () => [isBuiltin("node:path"), isBuiltin("left-pad")],
  () => createRequire("/")("path").join === path.join, () => sleep(1, "value"), () =>
    sleep(1e6, 0, { signal: AbortSignal.timeout(1) }),
  () => [process.env.TEXT, process.platform, process.cwd(), global === globalThis, globalThis.Buffer === Buffer],
  () => [zlib.gunzipSync(zlib.gzipSync("text")).toString(), zlib.crc32("text")], () => zlib.inflateSync("text"),
  async () => `${await util.promisify(zlib.unzip)(Buffer.from("eJxLTEoGAAJNASc=", "base64"))}`,
  () => {
    const channel = tracingChannel("case"), seen = [];
    channel.subscribe({ start: () => seen.push("start"), end: ({ result }) => seen.push(result) });
    return [channel.traceSync(() => 1, {}), seen];
  },
);

export async function events() {
  function Legacy() { EventEmitter.call(this); }
  util.inherits(Legacy, EventEmitter);
  const emitter = new Legacy();
  const seen = [], note = (name) => (...args) => seen.push([name, ...args]), removed = note("removed");
  emitter.on("a", note("on")).once("a", note("once")).prependListener("a", note("first")).on("a", removed)
    .off("a", removed);
  const first = once(emitter, "a"), iterator = on(emitter, "a");
  seen.push(emitter.emit("a", 1), emitter.emit("a", 2), emitter.emit("b"), emitter.listenerCount("a"), await first);
  seen.push(await iterator.next(), await iterator.return(), emitter.eventNames());
  return [seen, await results(() => emitter.emit("error", "text"), () => emitter.on("a", 1))];
}

export function inspection() {
  const cycle = { list: [] };
  cycle.list.push(cycle);
  class Point { x = 1; get y() { return 2; } }
  return [
    "it's\n", -0, 1n, [1, , 3], { a: { b: { c: { d: 1 } } } }, cycle, new Map([[{}, new Set([1])]]), new Point(), Point,
    Object.create(null), Buffer.from("ab"), new Uint16Array(2), new Date(0), /a/g, Object(1), async function named() {},
    Array.from({ length: 120 }, (_, index) => index * 7),
    { "a-b": "x".repeat(50), c: "y".repeat(50), get d() { return 1; } },
    { [util.inspect.custom]: () => "custom" }, Promise.resolve(1),
  ].map((value) => util.inspect(value))
    .concat(util.format("%s %d %i %j %O %% %s", "a", "1.5", 2.5, [1], { a: 1 }, null, "rest", {}));
}

export const utilities = () => results(
  () => util.promisify((value, done) => done(null, value))(1), () => util.promisify((done) => done(new RangeError()))(),
  () => new Promise((resolve) => util.callbackify(async () => 2)((...args) => resolve(args))),
  () => [new Map(), Object.create(Map.prototype), new Proxy({}, {}), async () => {}, new TypeError(), Uint8Array.of()]
    .map((value) => Object.keys(util.types).filter((name) => util.types[name](value)).sort()),
  () => assert.deepStrictEqual({ a: [new Set([{}])] }, { a: [new Set([{}])] }), () =>
    assert.deepStrictEqual([1], ["1"]),
  () => assert(0), () => assert.throws(() => {}), () =>
    assert.notStrictEqual(NaN, NaN),
  () => assert.rejects(Promise.reject(new TypeError("bad")), { name: "TypeError", message: /ad/ }),
);
