// Each receives a POST of a JSON order with a browser's headers. `env.ORIGIN` is a server that echoes requests.
import { attempt, attempts, hex, utf8 } from "./support.js";

const describe = async (response) => [response.status, response.statusText, [...response.headers], await response.text()];

export const html = () => new Response("<!DOCTYPE html><h1>Grüße</h1>", { headers: { "content-type": "text/html;charset=UTF-8" } });
export const prettyJson = async (request) => new Response(JSON.stringify(await request.json(), null, 2));
export const redirect = (request) => Response.redirect(`https://example.com${new URL(request.url).search}`, 301);
export const relativeRedirect = () => attempt(() => Response.redirect("/login"));
export const logHeaders = (request) => Object.fromEntries([...request.headers].filter(([name]) => name !== "cf-connecting-ip"));
export const cookies = (request) => Object.fromEntries(request.headers.get("Cookie").split(/;\s*/).map((pair) =>
  pair.split("=").map(decodeURIComponent)));
export const countryBlock = (request) => new Response(["RU", "KP"].includes(request.cf?.country) ? "blocked" : "welcome");
export const hotlink = (request) => new URL(request.headers.get("Referer")).hostname === new URL(request.url).hostname;
export const deviceRedirect = (request) => /Mobile|Android/i.test(request.headers.get("User-Agent"));
export const earlyHints = () => [...new Response("page",
  { headers: [["link", "</a.css>; rel=preload"], ["link", "</b.js>; rel=preload"]] }).headers];
export const download = () => new Response(new Blob(["a,b\r\n", utf8("1,é")], { type: "text/CSV" }),
  { headers: { "Content-Disposition": 'attachment; filename="é.csv"' } });
export const pixel = () => new Response(Uint8Array.from(atob("R0lGODlhAQABAAAAACw="), (char) => char.charCodeAt(0)));
export const statusText = () => [new Response().statusText, new Response("", { status: 404 }).statusText,
  Response.json(1).statusText, Response.redirect("http://a.test").statusText];

export function setCookies() {
  const headers = new Headers();
  headers.append("Set-Cookie", `id=1; Expires=${new Date(2e12).toUTCString()}; HttpOnly`);
  headers.append("Set-Cookie", "theme=dark");
  return new Response(JSON.stringify([headers.get("set-cookie"), [...headers], Object.fromEntries(headers)]), { headers });
}

export function basicAuth(request) {
  const [user, password] = atob(request.headers.get("Authorization").split(" ")[1]).split(":");
  const isEqual = (a, b) => attempt(() => crypto.subtle.timingSafeEqual(utf8(a), utf8(b)));
  return [isEqual(user, "ada"), isEqual(password, "wrong!"), isEqual(password, "x"), attempt(() => btoa("€")),
    attempt(() => atob("a"))];
}

export async function signRequest(request) {
  const key = await crypto.subtle.importKey("raw", utf8("secret"), { name: "HMAC", hash: "SHA-256" }, false, ["sign"]);
  const url = new URL(request.url), mac = await crypto.subtle.sign("HMAC", key, utf8(url.pathname));
  url.searchParams.set("verify", `1700000000-${btoa(String.fromCharCode(...new Uint8Array(mac)))}`);
  return url;
}

export const etag = async (request) => hex(await crypto.subtle.digest("SHA-1", await request.arrayBuffer()));

export async function alterHeaders(request, env) {
  const original = await fetch(`${env.ORIGIN}/echo`, request), response = new Response(original.body, original);
  response.headers.append("x-workers-hello", "hi");
  response.headers.delete("x-powered-by");
  response.headers.set("Strict-Transport-Security", "max-age=63072000");
  return response;
}

export async function modifyRequest(request, env) {
  const changed = new Request(`${env.ORIGIN}/echo`, new Request(request, { method: "PUT", body: "new", cf: { apps: false } }));
  changed.headers.set("X-Example", "bar");
  return (await fetch(changed)).json();
}

export const aggregate = (_, env) => Promise.all(["a", "b"].map(async (name) => (await fetch(`${env.ORIGIN}/echo?${name}`)).json()));
export const postJson = (_, env) => fetch(`${env.ORIGIN}/echo`, { method: "POST", body: JSON.stringify({ a: "é" }) });
export const postForm = (_, env) => fetch(`${env.ORIGIN}/echo`, { method: "post", body: new URLSearchParams({ q: "a b&c", n: 1 }) });
export const postNothing = (_, env) => Promise.all(["POST", "PUT",
  "patch"].map((method) => attempts(async () => (await fetch(`${env.ORIGIN}/echo`, { method })).json())));
export const postObject = (_, env) => fetch(`${env.ORIGIN}/echo`,
  { method: "POST", body: { a: 1 }, headers: { "X-Null": null, "X-List": [1, 2] } });
export const noStore = (_, env) => attempts(...["no-store",
  "force-cache"].map((cache) => async () => (await fetch(`${env.ORIGIN}/echo`, { cache })).json()));
export const cacheOptions = (_, env) => fetch(`${env.ORIGIN}/echo`,
  { cf: { cacheTtl: 5, cacheEverything: true }, credentials: "include", mode: "cors" });
export const integrity = (_, env) => attempts(async () => (await fetch(`${env.ORIGIN}/echo`, { integrity: "sha256-AAAA" })).status);
export const immutableResponse = (_, env) => attempts(async () => (await fetch(`${env.ORIGIN}/echo`)).headers.set("a", "b"));
export const rewriteText = async (_, env) => fetch(`${env.ORIGIN}/gzip`).then(async (page) =>
  new Response((await page.text()).toUpperCase(), page));
export const latin1Page = async (_, env) => fetch(`${env.ORIGIN}/latin1`).then(async (page) =>
  [await page.clone().text(), new TextDecoder("iso-8859-1").decode(await page.arrayBuffer())]);
export const jsonWithBom = () => attempts(() => new Response("\ufeff{}").json(), () => new Response(utf8("\ufeffa")).text(),
  () => new Response("").json(), () => new Blob(["\ufeffa"]).text());
export const timeout = (_, env) => attempts(() => fetch(`${env.ORIGIN}/echo`, { signal: AbortSignal.abort() }),
  () => fetch("/relative"));

export async function followRedirects(_, env) {
  const [followed, manual] = await Promise.all(["follow", "manual"].map((redirect) => fetch(`${env.ORIGIN}/moved`, { redirect })));
  return [followed.redirected, new URL(followed.url).pathname, await followed.json(), await describe(manual), manual.type];
}

export async function readTwice(request) {
  const copy = request.clone();
  return [await request.text(), request.bodyUsed, await attempts(() => request.json(), () => copy.formData()), copy.bodyUsed];
}

export async function upload() {
  const form = new FormData();
  form.append("note", "a\nb");
  form.append("count", 3);
  form.append("file", new File(["x"], "a b.txt", { type: "text/plain" }));
  const copy = await new Request("http://a.test", { method: "POST", body: form }).formData();
  return [...copy].map(([name, value]) => [name, typeof value === "string" ? value : [value.name, value.type, value.size]]);
}

export function serverSentEvents(_, __, ctx) {
  const { readable, writable } = new TransformStream(), writer = writable.getWriter();
  ctx.waitUntil((async () => {
    for (const word of ["a", "b"]) await writer.write(utf8(`data: ${word}\n\n`));
    await writer.close();
  })());
  return new Response(readable, { headers: { "Content-Type": "text/event-stream" } });
}

export async function splitLines(request) {
  const lines = [];
  for await (const chunk of request.body.pipeThrough(new TextDecoderStream())) lines.push(chunk);
  return lines.join("").split(",");
}

export async function compressedToken() {
  const pipe = (data, transform) => new Response(new Response(data).body.pipeThrough(transform)).arrayBuffer();
  const packed = await pipe("text ".repeat(9), new CompressionStream("deflate-raw"));
  return new TextDecoder().decode(await pipe(packed, new DecompressionStream("deflate-raw")));
}

export const canonicalUrls = () => [
  "HTTP://Bücher.Example:80/a/../b/./c d?q=ü ö'#f g", "https://a.test/^|`{}[]?^|`{}[]#^|`{}", "http://0x7f.1/", "http://a.test\\b",
  "https://a.test/%7e%zz", "mailto:a@b.test", "app://host/path", "https://a.test?", " https://a.test/\t ", "http://a_b.test",
    "//a.test",
].map((text) => attempt(() => { const url = new URL(text); return [url.href, url.origin, url.pathname, url.search]; }));

export function rewriteUrl(request) {
  const url = new URL(request.url);
  Object.assign(url, { protocol: "https", hostname: "b.test", port: "", pathname: "x y/?z", hash: "" });
  url.searchParams.delete("utm_source");
  url.searchParams.sort();
  return [url, new URLSearchParams({ a: [1, 2], b: undefined, c: "~*!" }).toString(), new URL("?p=2", url)];
}

export async function invoice(request) {
  const { items, date } = await request.json(), total = items.reduce((sum, item) => sum + item.price * item.count, 0);
  const money = new Intl.NumberFormat("en-US", { style: "currency", currency: "USD" });
  return [money.format(total), total.toFixed(2), (1.005).toFixed(2), total.toPrecision(3),
    new Date(date).toLocaleDateString("en-US", { dateStyle: "long" })];
}

export const leaderboard = async (request) => Object.groupBy((await request.json()).items.toSorted((a, b) =>
  a.name.localeCompare(b.name)), (item) => item.count);
export const slug = () => "  Crème Brûlée — Straße №5 🍮".normalize("NFKD").replace(/\p{M}/gu,
  "").toLowerCase().replace(/[^\p{L}\p{N}]+/gu, "-");
export const template = () => "Hi {{ name }}, $5".replace(/{{\s*(?<key>\w+)\s*}}/g, "<$<key>|$1|$&>").split(/(,)\s/);
export const businessHours = () => +new Date(17e11).toLocaleString("en-US",
  { timeZone: "Europe/Berlin", hour: "numeric", hour12: false });
export const localClock = () => new Date(new Date(17e11).toLocaleString("en-US", { timeZone: "Asia/Kolkata" }));
export const feedDates = () => ["Mon, 5 Feb 2024 9:05:00 +0530", "2024-02-05 09:05", "February 5th, 2024", "05.02.2024",
  "2024-02-30"].map((text) => new Date(text));
export const shortId = () => [(0.123456789).toString(36).slice(2, 10), (2 ** 53).toString(36), (255.5).toString(16),
  (1 / 3).toString(3), parseInt("zz", 36), BigInt.asUintN(64, -1n).toString(32)];
export const distance = () => [Math.sin(0.9), Math.cos(52.52), Math.atan2(3, 7), Math.pow(1.05, 30), Math.exp(1.1), Math.log10(7),
  Math.hypot(3.3, 4.4)].map((x) => x.toPrecision(14));
export const errorPage = () => attempts(() => JSON.parse("{"), () => null.a, () => decodeURIComponent("%"),
  () => new Date(NaN).toISOString(), () => JSON.stringify(1n), () => new Headers({ "a b": 1 }),
  () => new Response("", { status: 99 }));

export function errorReport() {
  class HttpError extends Error { constructor(message) { super(message, { cause: 1 }); this.name = "HttpError"; this.status = 400; } }
  const error = new HttpError("bad"), plain = new TypeError("x");
  plain.message = "changed";
  return [JSON.stringify(error), Object.keys(plain), `${error}`, JSON.parse(JSON.stringify(plain, ["message"])),
    "stack" in new DOMException("a")];
}

export function detectRuntime() {
  const names = "window document process self navigator performance queueMicrotask setImmediate MessageChannel WeakRef";
  return [names.split(" ").map((name) => `${name}: ${typeof globalThis[name]}`), navigator.userAgent, navigator.language,
    typeof setTimeout(() => {})];
}

export const messageFields = (request) => [request.redirect, request.cache, request.keepalive, request.integrity,
  "mode" in request, "credentials" in request, new Request("http://a.test/#f").url, `${request}`, JSON.stringify(request.headers)];
export const cloneConfig = () => attempts(() => structuredClone({ a: new Map([[1, new Date(0)]]), r: /a/g }).a.get(1),
  () => structuredClone({ f() {} }), () => [...structuredClone(new Headers({ a: "b" }))],
  () => structuredClone(new URL("http://a.test")));
export const headerValues = () => attempts(() => new Headers({ a: "€" }).get("a"), () => new Headers({ a: undefined }).get("a"),
  () => new Headers(new Map([["A", "1"]])).get("a"), () => Object.keys(new Headers({ a: "b" })));
export const oddBodies = () => attempts(...[0, false, [1, 2], new Uint16Array([65]), new Date(0),
  { a: 1 }].map((body) => () => describe(new Response(body))), () => describe(Response.json(undefined)),
  () => new Response("a", { status: "201" }).status, () => new Response((async function* () { yield utf8("a"); })()).text());
export const blobTypes = () => attempts(...["Text/HTML; Charset=UTF-8",
  "multipart/form-data; boundary=AbC"].map((type) => async () =>
  (await new Response("a", { headers: { "Content-Type": type } }).blob()).type));
export const streamFrom = async () => Array.fromAsync(ReadableStream.from(["a", "b"]));
export const keyOrder = () => [Object.keys({ b: 1, 2: 1, a: 1, 1: 1, 4294967294: 1, "-1": 1 }), [10, 9, 1].sort(),
  [3, 1, 2].sort((a, b) => a > b), [3, 1, 2].sort((a, b) => (a > b ? 1 : -1)), [1, 2, 3].sort(() => -1)];
export const pinnedFirst = () => Array.from({ length: 150 },
  (_, name) => ({ name, rank: name * name % 7 })).sort((a, b) => (a.rank < b.rank ? 1 : -1)).map((item) => item.name);

export async function taskOrder() {
  const seen = [];
  setTimeout(() => seen.push("timer"));
  queueMicrotask(() => seen.push("micro"));
  Promise.any([Promise.reject(1), 2]).then(() => seen.push("any"));
  await new Promise((resolve) => setTimeout(resolve, 1));
  return seen;
}
