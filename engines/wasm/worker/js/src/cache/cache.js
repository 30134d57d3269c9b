// The Cache API, with the rules of Miniflare: those of a shared HTTP cache, except that Vary is ignored.
const { tag } = require("core");
const { Headers, toList, toText } = require("headers");
const { INTERNAL, NULL_BODY_STATUSES, Request, Response, stateOf, take, toNative } = require("messages");
const { NativeSource, perform } = require("sources");
const STORABLE_BY_DEFAULT = [200, 203, 204, 300, 301, 308, 404, 405, 410, 414, 501];
const STORABLE_IF_EXPLICIT = [302, 303, 307];
const HOP_BY_HOP =
  ["connection", "keep-alive", "proxy-authenticate", "proxy-authorization", "te", "trailer", "upgrade"];
const MAX_NAME_LENGTH = 1023, MAX_RANGES = 1024, IMMUTABLE_SECONDS = 86400;
const HTTP_DATE = /^\w{3}, \d\d \w{3} \d{4} \d\d:\d\d:\d\d GMT$/;

const toInteger = (text) => parseInt(text, 10) || 0;
const textOf = (headers) => toText([...headers].flat());

// Returns a map from the directives of Cache-Control to their arguments.
function directivesOf(headers) {
  const parts = (headers.get("cache-control") ?? "").toLowerCase().split(",").map((part) => part.split("="));
  return new Map(parts.map(([name, value = ""]) => [name.trim(), value.trim().replaceAll('"', "")]));
}

// Returns the seconds for which a response is fresh (RFC 9111, section 4.2.1).
function freshnessOf(headers, directives) {
  const hasPragma = !headers.has("cache-control") && headers.get("pragma")?.includes("no-cache");
  if (hasPragma || directives.has("no-cache") || directives.has("proxy-revalidate")) return 0;
  for (const name of ["s-maxage", "max-age"]) if (directives.has(name)) return toInteger(directives.get(name));
  const date = Date.parse(headers.get("date")) || Date.now();
  const least = directives.has("immutable") ? IMMUTABLE_SECONDS : 0;
  if (headers.get("expires")) {
    const seconds = (Date.parse(headers.get("expires")) - date) / 1000;
    return seconds >= 0 ? Math.max(least, seconds) : 0;
  }
  // The usual heuristic: a tenth of the time since the last change.
  return Math.max(least, (date - Date.parse(headers.get("last-modified"))) / 10000 || 0);
}

// Returns the seconds for which a response is served, or nothing if it must not be stored. Edits `headers` to match.
function admit(request, status, headers) {
  const control = headers.get("cache-control")?.toLowerCase();
  if (control?.includes("private=set-cookie")) {
    headers.set("cache-control", control.replace(/private=set-cookie;?/, ""));
    headers.delete("set-cookie");
  }
  const directives = directivesOf(headers), hasAny = (...names) => names.some((name) => directives.has(name));
  const isExplicit = headers.get("expires") || hasAny("max-age", "s-maxage", "public");
  if (!STORABLE_BY_DEFAULT.includes(status) && !(STORABLE_IF_EXPLICIT.includes(status) && isExplicit)) return;
  if (hasAny("no-store", "private") || headers.has("set-cookie")) return;
  if (request.headers.get("authorization") && !hasAny("must-revalidate", "public", "s-maxage")) return;
  const stale = ["stale-if-error", "stale-while-revalidate"].map((name) => toInteger(directives.get(name)));
  const lifetime = freshnessOf(headers, directives) - toInteger(headers.get("age")) + Math.max(0, ...stale);
  for (const name of [...(headers.get("connection")?.match(/[\w-]+/g) ?? []), ...HOP_BY_HOP]) headers.delete(name);
  headers.set("date", new Date().toUTCString());
  return lifetime;
}

function isNotModified(conditions, headers) {
  const opaque = (etag) => /^(?:W\/)?"(.+)"$/.exec(etag?.trim())?.[1];
  const etag = opaque(headers.get("etag")), wanted = conditions.get("if-none-match");
  if (etag && (wanted === "*" || wanted?.split(",").some((other) => opaque(other) === etag))) return true;
  const time = (text) => (HTTP_DATE.test(text) ? Date.parse(text) : NaN);
  return time(headers.get("last-modified")) <= time(conditions.get("if-modified-since"));
}

// Returns `[start, end]` with an exclusive end for each range, none for the whole body, or null if unsatisfiable.
function rangesOf(header, size) {
  const list = header === null ? "" : /^ *bytes *=(.*)$/i.exec(header)?.[1].trim(), ranges = [];
  if (list === undefined) return null;
  for (const part of list ? list.split(",") : []) {
    const [, first, last] = /^ *(\d*) *- *(\d*) *$/.exec(part) ?? [];
    if (first) {
      if (+first >= size || (last && +first > +last)) return null;
      ranges.push([+first, last ? Math.min(+last + 1, size) : size]);
    } else if (!last) {
      return null;
    } else if (+last >= size) {
      return [];
    } else if (+last > 0) {
      ranges.push([size - last, size]);
    }
  }
  return ranges.length > MAX_RANGES ? [] : ranges;
}

// Returns the parts of the body for `native.read`, and describes them in `headers`.
function partsOf(ranges, size, headers) {
  const describe = ([start, end]) => `bytes ${start}-${end - 1}/${size}`;
  if (ranges.length === 1) headers.set("content-range", describe(ranges[0]));
  if (ranges.length < 2) return [["", ...(ranges[0] ?? [0, size])]];
  const boundary = crypto.randomUUID(), type = headers.get("content-type");
  const head = `--${boundary}\r\n${type === null ? "" : `Content-Type: ${type}\r\n`}Content-Range: `;
  headers.set("content-type", `multipart/byteranges; boundary=${boundary}`);
  const parts = ranges.map((range, index) => [`${index ? "\r\n" : ""}${head}${describe(range)}\r\n\r\n`, ...range]);
  return [...parts, [`\r\n--${boundary}--`, 0, 0]];
}

function serve(key, conditions, [status, fields, size, age]) {
  const ranges = rangesOf(conditions.get("range"), size), list = toList(fields);
  let headers = new Headers(), parts = [];
  for (let i = 0; i < list.length; i += 2) headers.append(list[i], list[i + 1]);
  headers.set("age", toInteger(headers.get("age")) + Math.floor(age));
  if (!ranges) [status, headers] = [416, new Headers({ "content-range": `bytes */${size}` })];
  else if (isNotModified(conditions, headers)) status = 304;
  else [status, parts] = [ranges.length ? 206 : status, partsOf(ranges, size, headers)];
  const length = parts.reduce((sum, [text, start, end]) => sum + require("core").encode(text).length + end - start, 0);
  if (status !== 204 && ranges) headers.set("content-length", status === 304 ? size : length);
  headers.set("cf-cache-status", "HIT");
  const [, statusText, sent, body] = native.read(key, status, textOf(headers), parts);
  const source = NULL_BODY_STATUSES.includes(status) ? null : body ? new NativeSource(body) : "";
  return new Response(INTERNAL, { status, statusText, fields: sent, isImmutable: true, source });
}

function unimplemented(owner, method) {
  throw new Error(`Failed to execute '${method}' on '${owner}': the method is not implemented.`);
}

const toRequest = (input) => (input instanceof Request ? input : new Request(input));

class Cache {
  #name;

  constructor(key, name) {
    if (key !== INTERNAL) throw new TypeError("Illegal constructor");
    this.#name = name;
  }

  #keyOf({ cf, url }) {
    if (!/^[^:]+:\/\/[^/]/.test(url)) {
      throw new TypeError("Invalid URL. Cache API keys must be fully-qualified, valid URLs.");
    }
    return JSON.stringify([this.#name, `${cf?.cacheKey || url}`]);
  }

  async match(input, options = undefined) {
    const request = toRequest(input);
    if (request.method !== "GET" && !options?.ignoreMethod) return;
    const key = this.#keyOf(request), entry = native.find(key);
    return entry && serve(key, request.headers, entry);
  }

  async put(input, response) {
    if (!(response instanceof Response)) {
      throw new TypeError("Failed to execute 'put' on 'Cache': parameter 2 is not of type 'Response'.");
    }
    const request = toRequest(input), { status } = response, headers = new Headers(response.headers);
    if (status === 0) throw new TypeError("Cache is unable to store an error response");
    if (request.method !== "GET") throw new TypeError("Cannot cache response to non-GET request.");
    if (status === 206) throw new TypeError("Cannot cache response to a range request (206 Partial Content).");
    if (headers.get("vary")?.includes("*")) throw new TypeError("Cannot cache response with 'Vary: *' header.");
    if (response.webSocket) throw new TypeError("Cannot cache WebSocket upgrade response.");
    if (status === 304) return;
    const key = this.#keyOf(request), state = stateOf(response), source = take(state);
    const lifetime = admit(request, status, headers);
    // The body of a response that is not stored is still read, because its producer may wait for that.
    if (lifetime === undefined) while (await source?.read?.());
    if (lifetime === undefined) return;
    const stored = [status, textOf(headers), toNative(source), state.isEncoded === true];
    if (!(await perform((done) => native.put(key, stored, lifetime, done)))) {
      console.warn("A response was not cached, because its body is larger than 32 MiB.");
    }
  }

  async delete(input, options = undefined) {
    const request = toRequest(input);
    if (request.method !== "GET" && !options?.ignoreMethod) return false;
    const key = this.#keyOf(request), isStored = native.find(key) !== undefined;
    native.remove(key);
    return isStored;
  }

  add() { unimplemented("Cache", "add"); }
  addAll() { unimplemented("Cache", "addAll"); }
  keys() { unimplemented("Cache", "keys"); }
  matchAll() { unimplemented("Cache", "matchAll"); }
}

class CacheStorage {
  #default = new Cache(INTERNAL, null);

  constructor(key) { if (key !== INTERNAL) throw new TypeError("Illegal constructor"); }
  get default() { return this.#default; }

  async open(name) {
    if (`${name}`.length > MAX_NAME_LENGTH) throw new TypeError("Cache name is too long.");
    return new Cache(INTERNAL, `${name}`);
  }

  delete() { unimplemented("CacheStorage", "delete"); }
  has() { unimplemented("CacheStorage", "has"); }
  keys() { unimplemented("CacheStorage", "keys"); }
  match() { unimplemented("CacheStorage", "match"); }
}
tag(Cache, CacheStorage);

return { Cache, CacheStorage, caches: new CacheStorage(INTERNAL) };
