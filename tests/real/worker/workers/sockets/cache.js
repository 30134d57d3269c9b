// Cases for the Cache API.
import { attempt } from "./support.js";

const FRESH = { "Cache-Control": "max-age=3600" };
const PAST = "Wed, 01 Jan 2020 00:00:00 GMT", FUTURE = "Fri, 01 Jan 2100 00:00:00 GMT";
const newKey = () => `https://example.com/${crypto.randomUUID()}`;
const fresh = (body = "0123456789", headers = {}) => new Response(body, { headers: { ...FRESH, ...headers } });

// Leaves out what depends on the clock or is random.
async function describe(response) {
  if (!response) return null;
  const boundary = /boundary=(.*)/.exec(response.headers.get("content-type"))?.[1];
  const plain = (text) => (boundary ? text.replaceAll(boundary, "BOUNDARY") : text);
  const headers = [...response.headers]
    .filter(([name]) => name !== "date" && !(name === "content-length" && boundary))
    .map(([name, value]) => `${name}: ${name === "age" ? Math.floor(value / 100) : plain(value)}`);
  return [response.status, response.statusText, response.url, headers, plain(await response.text())];
}

async function roundTrip(response, putHeaders, matchHeaders) {
  const key = newKey();
  await caches.default.put(new Request(key, { headers: putHeaders }), response);
  return describe(await caches.default.match(new Request(key, { headers: matchHeaders })));
}
const each = (list, run) => Promise.all(list.map(async (item) => [item, await run(item)]));

export const cacheDirectives = () => each([
  "", "public", "max-age=0", "max-age=3600", "s-maxage=3600, max-age=0", "s-maxage=0, max-age=3600", "immutable",
  "no-store, max-age=3600", "no-cache, max-age=3600", "private, max-age=3600", "proxy-revalidate, max-age=3600",
  "max-age=0, stale-while-revalidate=3600", 'max-age="3600"', "max-age=x", "max-age=-1",
], (value) => roundTrip(new Response("a", { headers: { "Cache-Control": value } })));

export const cacheHeaders = () => each([
  {}, { Expires: FUTURE }, { Expires: PAST }, { Expires: "never" }, { "Last-Modified": PAST },
  { "Last-Modified": PAST, Pragma: "no-cache" }, { ...FRESH, Age: "1000" }, { ...FRESH, Age: "4000" },
  { ...FRESH, "Set-Cookie": "a=1" }, { "Cache-Control": "max-age=3600, private=Set-Cookie", "Set-Cookie": "a=1" },
  { ...FRESH, Vary: "Accept", "X-Own": "1", "Proxy-Authenticate": "Basic" },
], (headers) => roundTrip(new Response("a", { headers }), { Accept: "a/b" }, { Accept: "c/d" }));

export const cacheStatuses = () => each([200, 201, 300, 301, 302, 304, 307, 400, 404, 410, 500, 501, 503],
  (status) => roundTrip(new Response(null, { status, headers: FRESH })));

export const cacheAuthorization = () => each(["max-age=3600", "public, max-age=3600", "s-maxage=3600"],
  (value) => roundTrip(fresh("a", { "Cache-Control": value }), { Authorization: "Bearer x" }));

export const cacheRanges = () => each([
  "bytes=2-4", "bytes=7-", "bytes=-3", "bytes=8-99", "bytes=-99", "bytes=10-", "bytes=5-2", "lines=1-2", "bytes=0-1, 5-6",
], (Range) => roundTrip(fresh(), {}, { Range }));

export const cacheConditions = () => each([
  { "If-None-Match": '"v1"' }, { "If-None-Match": '"v0", W/"v1"' }, { "If-None-Match": "*" }, { "If-None-Match": '"v2"' },
  { "If-Modified-Since": PAST }, { "If-Modified-Since": "Tue, 01 Jan 2019 00:00:00 GMT" }, { "Cache-Control": "no-cache" },
], (headers) => roundTrip(fresh("a", { ETag: '"v1"', "Last-Modified": PAST }), {}, headers));

// Only the body is compared, because Miniflare does not state the length of a stored stream.
export const cacheStream = async () =>
  (await roundTrip(fresh(new Blob(["a", "é"]).stream().pipeThrough(new TransformStream())))).slice(-1);

export async function cacheKeys() {
  const key = newKey(), post = () => new Request(key, { method: "POST" }), named = await caches.open("default");
  const text = async (cache, ...args) => (await cache.match(...args))?.text();
  return attempt(
    () => caches.default.put(key, fresh("one")), () => text(named, key), () => named.put(new URL(key), fresh("two")),
    () => text(caches.default, key), async () => text(await caches.open("default"), key), () => text(named, `${key}?a`),
    () => text(named, post()), () => text(named, post(), { ignoreMethod: true }),
    () => named.put(key, fresh("three")), () => named.put(key, fresh("four", { "Cache-Control": "no-store" })),
    () => text(named, key), async () => (await named.match(key)).headers.set("a", "b"),
    () => named.delete(post()), () => named.delete(key), () => named.delete(key), () => text(named, key),
  );
}

export function cacheErrors() {
  const cache = caches.default, key = newKey(), used = fresh();
  return attempt(
    () => cache.put(new Request(key, { method: "POST" }), fresh()), () => cache.put(key, fresh("a", { Vary: "a, *" })),
    () => cache.put(key, new Response("a", { status: 206 })), () => cache.put(key, "text"),
    () => cache.put(key, used), () => used.bodyUsed, () => cache.put(key, used), () => cache.match("/relative"),
    () => cache.keys(), () => cache.add(key), () => caches.has("a"), () => caches.open("a".repeat(1024)),
  );
}
