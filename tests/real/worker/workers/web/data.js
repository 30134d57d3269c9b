// URLs, text encoding, cryptography, blobs, forms, events and cloning.
import { hex, outcomes, sleep, utf8 } from "./support.js";

const { subtle } = crypto;
const HASHES = ["SHA-1", "SHA-256", "SHA-384", "SHA-512"];
const URL_PARTS = ["href", "origin", "protocol", "username", "password", "host", "hostname", "port", "pathname", "search", "hash"];
const each = (items, action) => outcomes(...items.map((item) => () => action(item)));
const parts = (url) => URL_PARTS.map((name) => url[name]);
const hmacKey = (hash, usages = ["sign", "verify"], extractable = true) =>
  subtle.importKey("raw", utf8("key"), { name: "HMAC", hash }, extractable, usages);
const describeKey = ({ type, extractable, algorithm, usages }) =>
  [type, extractable, algorithm.name, algorithm.hash.name, algorithm.length, usages];
const describeForm = (form) => Promise.all([...form].map(async ([name, value]) =>
  [name, typeof value === "string" ? value : [value.name, value.type, await value.text()]]));
const parseForm = (body, type = "multipart/form-data; boundary=b") =>
  new Response(body, { headers: { "Content-Type": type } }).formData().then(describeForm);
const part = (disposition, rest = "\r\nvalue") => `--b\r\nContent-Disposition: form-data; ${disposition}\r\n${rest}\r\n--b--`;

export const urlParts = () => each([
  "https://us%65r:p@ss@EXAMPLE.test:8443/a/../b c/ü?x=1 2&y='#frag ment", "http://example.test:80", "http://0x7f.1/",
  "http://[::ffff:1.2.3.4]:81/", "https://bücher.example/", "mailto:a@example.test", "data:text/plain,a b", "file:///a/b",
  "  ws://example.test/\ta\n", "custom://Host/%zz/./x", "blob:https://example.test/id", "http://example.test/\ud800",
], (text) => parts(new URL(text)));
export const urlRelative = () => each(["", "..", "//other.test", "?q", "#h", "/x/./y", "\\a", "https:b", "///b.test/"],
  (text) => new URL(text, new URL("https://example.test/one/two?old#old")).href);
export const urlInvalid = () => each(["", "/path", "http://", "http://a b/", "http://a:65536", "http://[::", undefined],
  (text) => [URL.canParse(text), URL.parse(text), new URL(text)]);
export const urlSetters = () => each([
  ["protocol", "http"], ["protocol", "custom"], ["username", "a@b"], ["password", "p:"], ["host", "b.test:1"],
  ["hostname", "c.test"], ["port", "443"], ["port", "x"], ["port", 8080], ["pathname", "a?b#c"], ["search", "a b#"],
  ["search", ""], ["hash", "#x y"], ["href", "http://d.test"], ["href", "invalid"],
], ([name, value]) => parts(Object.assign(new URL("https://a.test:9/p?q#h"), { [name]: value })));
export function urlLiveParams() {
  const url = new URL("https://a.test/?a=1&b=%20~#h"), params = url.searchParams, seen = [];
  for (const change of [() => params.append("c", "d e"), () => (url.pathname = "/p"), () => (url.search = "z=9"),
    () => params.delete("z"), () => (url.href = "https://b.test/?k")]) {
    change();
    seen.push(JSON.stringify(url), [...params]);
  }
  return seen;
}
export const paramsConstructor = () => each(
  ["?a=1&&b&=c&d==", "a=%zz%C3%28+%2B", { a: 1, b: null }, [["a", "1"], ["a", "2"]], new Map([["k", "v"]]), [["a"]], undefined],
  (init) => [...new URLSearchParams(init)]);
export function paramsMethods() {
  const params = new URLSearchParams("b=1&a=2&b=3&c=4&a=1"), seen = [];
  seen.push(params.size, params.get("b"), params.get("x"), params.getAll("a"), params.has("a", "1"), params.has("a", "9"));
  params.set("b", "*-._~!'() é\n");
  params.delete("a", "9");
  params.sort();
  params.forEach((value, name) => seen.push(name + value));
  return [seen, `${params}`, [...params.keys()], [...params.values()]];
}
export const paramsBody = () => new Response(new URLSearchParams({ a: "1 2", ü: "&" }));

export const encode = () => each(["", "aé€😀", "\ud800x\udc00", undefined, 12], (text) => hex(new TextEncoder().encode(text)));
export const encodeInto = () => each([0, 1, 2, 3, 6, 9, 10, 20], (size) => {
  const target = new Uint8Array(size), { read, written } = new TextEncoder().encodeInto("aé€😀", target);
  return [read, written, hex(target)];
});
export const decodeInvalid = () => each([[0xff, 0x61], [0xe2, 0x82], [0xed, 0xa0, 0x80], [0xc0, 0x80], [0x61, 0]], (bytes) =>
  each([false, true], (fatal) => new TextDecoder("utf-8", { fatal }).decode(Uint8Array.from(bytes))));
export const decodeBom = () => each([false, true], (ignoreBOM) => new TextDecoder("utf8", { ignoreBOM }).decode(utf8("\ufeffa")));
export function decodeInChunks() {
  const decoder = new TextDecoder(), chunks = [...utf8("\ufeffé😀"), 0xe2].map((byte) => Uint8Array.of(byte));
  return [...chunks.map((chunk) => decoder.decode(chunk, { stream: true })), decoder.decode(), decoder.decode(utf8("a"))];
}
export const decodeLabels = () => each(["latin1", "UTF-16", "utf-16be", "sjis", "gbk", "koi8-r", "unknown"], (label) => {
  const decoder = new TextDecoder(label);
  return [decoder.encoding, decoder.decode(Uint8Array.of(0xb0, 0xa1, 0x41, 0x42))];
});
export const decodeViews = () => each([utf8("abcd").buffer, new DataView(utf8("abcd").buffer, 1, 2), utf8("abcd").subarray(3), "text"],
  (input) => new TextDecoder().decode(input));
export const base64 = () => outcomes(() => btoa("a\xff"), () => btoa("€"), () => atob(" YQ\n"), () => atob("Y"), () => atob("-_"));

export const digests = () => each([...HASHES, { name: "sha-256" }, "SHA-3"], async (hash) => hex(await subtle.digest(hash, utf8("abc"))));
export const digestInput = () => each([new ArrayBuffer(0), utf8("xabc").subarray(1), "abc"], async (data) => hex(await subtle.digest("SHA-1", data)));
export const hmacSign = () => each(HASHES, async (hash) => hex(await subtle.sign("HMAC", await hmacKey(hash), utf8("data"))));
export async function hmacVerify() {
  const key = await hmacKey("SHA-256"), signature = await subtle.sign("HMAC", key, utf8("data"));
  return each([[signature, "data"], [signature, "other"], [signature.slice(0, 16), "data"], [new ArrayBuffer(0), "data"]],
    ([candidate, text]) => subtle.verify({ name: "HMAC" }, key, candidate, utf8(text)));
}
export async function hmacExport() {
  const key = await hmacKey("SHA-384"), jwk = await subtle.exportKey("jwk", key);
  const again = await subtle.importKey("jwk", jwk, { name: "HMAC", hash: "SHA-384" }, true, ["verify"]);
  return [Object.entries(jwk).filter(([, value]) => value !== undefined).sort(), describeKey(again), hex(await subtle.exportKey("raw", again))];
}
export const hmacGenerate = () => each(HASHES, async (hash) => describeKey(await subtle.generateKey({ name: "HMAC", hash }, false, ["sign"])));
export const hmacMisuse = () => outcomes(
  async () => subtle.sign("HMAC", await hmacKey("SHA-256", ["verify"]), utf8("")),
  async () => subtle.exportKey("raw", await hmacKey("SHA-256", ["sign"], false)),
  () => hmacKey("SHA-256", ["encrypt"]), () => hmacKey("SHA-256", []), () => hmacKey(undefined), () => hmacKey("SHA-0"),
  () => subtle.importKey("raw", utf8(""), { name: "HMAC", hash: "SHA-1" }, true, ["sign"]),
  () => subtle.importKey("jwk", { kty: "RSA", k: "YQ" }, { name: "HMAC", hash: "SHA-1" }, true, ["sign"]),
  () => new CryptoKey());
export const timingSafeEqual = () => each(["abc", "abd", "ab"], (text) => subtle.timingSafeEqual(utf8("abc"), utf8(text)));
export const randomValues = () => each([new Uint32Array(8), new BigInt64Array(4), new Float32Array(1), new Uint8Array(65537)],
  (array) => crypto.getRandomValues(array) === array && array.some(Boolean));
export const randomUuid = () => /^[\da-f]{8}-[\da-f]{4}-4[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/.test(crypto.randomUUID());

export async function blobParts() {
  const bytes = utf8("bc"), blob = new Blob(["é", bytes, bytes.buffer, new Blob(["d"])], { type: "Text/Plain" });
  bytes.fill(0);
  return [blob.size, blob.type, await blob.text(), hex(await blob.arrayBuffer()), hex(await blob.bytes()), new Blob().size];
}
export const blobSlice = () => each([[], [2], [-2], [1, -1, "a/b"], [4, 2], [0, 99]], async (range) => {
  const slice = new Blob(["abcdef"]).slice(...range);
  return [await slice.text(), slice.type];
});
export const blobBody = () => new Response(new Blob(["<p>"], { type: "text/html" }));
export function fileProperties() {
  const file = new File(["abc"], "a/b.txt", { type: "text/plain", lastModified: 42 });
  return [file.name, file.size, file.type, file.lastModified, file instanceof Blob, `${file}`];
}

export function formMethods() {
  const form = new FormData();
  for (const [name, value] of [["a", 1], ["b", "2"], ["a", "3"], ["c", ""], ["d", "4"]]) form.append(name, value);
  const before = [form.getAll("a"), form.get("x"), form.has("c"), [...form.keys()]];
  form.set("a", new File(["text"], "a.txt"), "renamed.txt");
  form.delete("d");
  return describeForm(form).then((after) => [before, after]);
}
export async function formSerialize() {
  const form = new FormData();
  form.append('a"b\nü', "one\ntwo");
  form.append("file", new File(["data"], 'x"\\.bin'));
  form.append("typed", new Blob(["<p>"], { type: "text/html" }), "p.html");
  const response = new Response(form), type = response.headers.get("Content-Type"), boundary = type.split("=")[1];
  return [type, await response.text()].map((text) => text.replaceAll(boundary, "BOUNDARY"));
}
export const formBlobName = () => { const form = new FormData(); form.append("field", new Blob(["a"])); return describeForm(form); };
export const formParse = () => each([
  part('name="a"'), part('name="a\\b\\\\c"'), part('name="a\\"b%22"'), part('name="a"; filename="é;.txt"', "Content-Type: text/plain\r\n\r\n\r\nx--b\r\n"),
  part('name="empty"; filename=""', "Content-Type: a/b\r\n\r\n"), `preamble\r\n${part('name="a"')}\r\nepilogue`, part('name="a"').replaceAll("\r", ""), "--b--",
], parseForm);
export const formParseInvalid = () => each([
  [""], ["--b\r\n"], [part('name="a"').slice(0, -5)], [part('other="a"')], [part('name="a"'), "multipart/form-data"], ["a=1", "text/plain"],
], (input) => parseForm(...input));
export const formUrlEncoded = () => parseForm("a=1+2&b=%C3%A9&a", "application/x-www-form-urlencoded; charset=UTF-8");

export function eventDispatch() {
  const target = new EventTarget(), seen = [], listener = (event) => seen.push([event.type, event.detail, event.target === target]);
  target.addEventListener("a", listener);
  target.addEventListener("a", listener);
  target.addEventListener("a", { handleEvent: (event) => event.preventDefault() }, { once: true });
  for (const detail of [1, 2]) seen.push(target.dispatchEvent(new CustomEvent("a", { detail, cancelable: true })));
  target.removeEventListener("a", listener);
  target.dispatchEvent(new Event("a"));
  return seen;
}
export function eventStop() {
  const target = new EventTarget(), controller = new AbortController(), seen = [];
  target.addEventListener("a", () => seen.push("removed"), { signal: controller.signal });
  target.addEventListener("a", (event) => { seen.push(event.eventPhase); event.stopImmediatePropagation(); });
  target.addEventListener("a", () => seen.push("stopped"));
  controller.abort();
  target.dispatchEvent(new Event("a"));
  return seen;
}
export async function abortController() {
  const controller = new AbortController(), { signal } = controller, seen = [signal.aborted, signal.reason];
  signal.onabort = (event) => seen.push(event.type);
  controller.abort();
  controller.abort("again");
  return [seen, signal.reason.message, signal.reason.code, await outcomes(() => signal.throwIfAborted(), () => new AbortSignal())];
}
export async function abortStatics() {
  const any = AbortSignal.any([new AbortController().signal, AbortSignal.timeout(5)]), before = any.aborted;
  await sleep(50);
  return [before, any.reason.name, any.reason.message, AbortSignal.any([AbortSignal.abort(7)]).reason];
}
export function domException() {
  const error = new DOMException("text", "NotFoundError");
  return [error.name, error.message, error.code, error instanceof Error, `${error}`];
}

export function cloneValues() {
  const bytes = utf8("abcd"), original = {
    date: new Date(5), pattern: /a/gi, map: new Map([[1, new Set([2n])]]), view: bytes.subarray(1), bytes,
    error: new RangeError("r"), instance: new (class { field = [1, , 3]; })(),
  };
  original.self = original;
  const copy = structuredClone(original);
  bytes.fill(0);
  return [copy.self === copy, +copy.date, `${copy.pattern}`, `${[...copy.map.get(1)]}`, hex(copy.view),
    copy.view.buffer === copy.bytes.buffer, `${copy.error}`, copy.instance.constructor.name, Object.keys(copy.instance.field)];
}
export const cloneInvalid = () => each([() => {}, Symbol(), { nested: Promise.resolve() }, new WeakMap(), new URL("http://a.test")], structuredClone);
export function cloneTransfer() {
  const { buffer } = utf8("ab");
  return [hex(structuredClone(buffer, { transfer: [buffer] })), buffer.byteLength];
}
export const stringTags = () => [new URL("a:"), new URLSearchParams(), new FormData(), new Blob(), new ReadableStream(), new WritableStream(),
  new TransformStream(), new TextDecoder(), new AbortController().signal, crypto, subtle].map((value) => Object.prototype.toString.call(value));
