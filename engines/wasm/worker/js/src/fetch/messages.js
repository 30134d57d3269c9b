// Request and Response. Each wraps a plain state object, from which Headers and streams are created on demand:
//   fields: see headers.js; headers: their Headers object; isImmutable: whether that refuses changes
//   source: null, a string, a Uint8Array or a source (see sources.js)
//   id: the incoming request that a Request is or derives from; isEncoded: whether `encodeBody` is manual
//   stream: the value of `body`, once it exists; isUsed: whether the source was taken
const { decode, encode, inspect, tag, toBytes } = require("core");
const { Headers, SHARED, TOKEN, parse, toList, valueOf } = require("headers");
const INTERNAL = Symbol("internal");
const TEXT = "text/plain;charset=UTF-8", TEXT_FIELDS = `content-type\n${TEXT}`;
const NULL_BODY_STATUSES = [101, 204, 205, 304], REDIRECT_STATUSES = [301, 302, 303, 307, 308];
// The source behind each stream that `body` created, so that an unread one can be bypassed.
const origins = new WeakMap(), bypassed = new WeakSet();

const isInMemory = (source) => source === null || typeof source === "string" || source instanceof Uint8Array;
const copyFields = ({ fields }) => (typeof fields === "string" ? fields : fields.slice());
const isDisturbed = (stream) => bypassed.has(stream) || require("streams").isDisturbed(stream);
const isUsed = (state) => state.isUsed || (!!state.stream && isDisturbed(state.stream));
const pick = (object, keys) => Object.fromEntries(keys.split(" ").map((key) => [key, object[key]]));

function setDefaultType(state, type) {
  const { fields } = state;
  if (fields === "") return void (state.fields = type === TEXT ? TEXT_FIELDS : `content-type\n${type}`);
  const list = typeof fields === "string" ? state.fields = fields.split("\n") : fields;
  for (let i = 0, count = list.length; i < count; i += 2) if (list[i] === "content-type") return;
  list.push("content-type", type);
}

// Classes are recognised by their tags, because naming one would load its source.
function setBody(state, body) {
  let type = TEXT;
  if (typeof body === "string") {
    state.source = body;
  } else if (toBytes(body)) {
    return void (state.source = toBytes(body).slice());
  } else if (body[Symbol.toStringTag] === "ReadableStream") {
    if (isDisturbed(body)) {
      throw new TypeError(
        "This ReadableStream is disturbed (has already been read from), and cannot be used as a body.",
      );
    }
    if (body.locked) throw new TypeError("This ReadableStream is locked to a reader, and cannot be used as a body.");
    return void (state.stream = body);
  } else if (body[Symbol.toStringTag] === "FormData") {
    ({ bytes: state.source, type } = require("form").encodeFormData(body));
  } else if (body[Symbol.toStringTag] === "Blob" || body[Symbol.toStringTag] === "File") {
    state.source = require("blob").blobBytes(body);
    type = valueOf(body.type);
  } else {
    state.source = `${body}`;
    if (body[Symbol.toStringTag] === "URLSearchParams") type = "application/x-www-form-urlencoded;charset=UTF-8";
  }
  if (type) setDefaultType(state, type);
}

// Marks the body as used and returns its source.
function take(state) {
  const { stream } = state;
  if (state.isUsed || (stream && isUsed(state))) {
    throw new TypeError(
      "Body has already been used. It can only be used once. Use tee() first if you need to read it twice.",
    );
  }
  if (!stream) {
    state.isUsed = state.source !== null;
    return state.source;
  }
  // This locks the stream, or throws if it is locked.
  const source = new (require("sources").StreamSource)(stream);
  state.isUsed = true;
  if (!origins.has(stream)) return source;
  bypassed.add(stream);
  return origins.get(stream);
}

// Returns a source in the form that native functions accept.
const toNative = (source) => (isInMemory(source) ? source : source.toResource());

function streamOf(state) {
  if (!state.stream && state.source !== null) {
    state.stream = require("sources").toStream(state.isUsed ? "" : state.source);
    if (state.isUsed) state.stream.getReader();
    else origins.set(state.stream, state.source);
  }
  return state.stream ?? null;
}

function cloneState(state) {
  if (isUsed(state)) throw new TypeError("Body has already been used. It cannot be cloned.");
  const copy = { ...state, fields: copyFields(state), headers: undefined, stream: undefined };
  if (state.stream || !isInMemory(state.source)) [state.stream, copy.stream] = streamOf(state).tee();
  return copy;
}

async function readBytes(state) {
  const source = take(state) ?? "";
  if (typeof source === "string") return encode(source);
  return source instanceof Uint8Array ? source.slice() : require("sources").readAll(source);
}

let stateOf, hasState;

class Body {
  #state;

  constructor(state) { this.#state = state; }
  static {
    stateOf = (object) => object.#state;
    // A Proxy passes `instanceof`, but must be read like plain options.
    hasState = (object) => #state in object;
  }

  get headers() {
    const state = this.#state;
    return state.headers ??= new Headers(SHARED, state.fields = toList(state.fields), state.isImmutable);
  }

  get body() { return streamOf(this.#state); }
  get bodyUsed() { return isUsed(this.#state); }
  bytes() { return readBytes(this.#state); }
  async arrayBuffer() { return (await readBytes(this.#state)).buffer; }
  async text() { return decode(await readBytes(this.#state)); }
  async json() { return JSON.parse(decode(await readBytes(this.#state))); }
  async blob() { return require("blob").bodyBlob(await readBytes(this.#state), this.headers.get("content-type")); }

  async formData() {
    const type = this.headers.get("content-type");
    if (type === null) throw new TypeError("Parsing a Body as FormData requires a Content-Type header.");
    return require("form").parseFormData(await readBytes(this.#state), type);
  }
}

function methodOf(input) {
  const method = `${input}`;
  if (!TOKEN.test(method)) throw new TypeError(`Invalid HTTP method string: ${method}`);
  return method.toUpperCase();
}

function requestState(input, init) {
  const state = { method: "GET", url: "", fields: "", source: null, redirect: "follow" };
  const old = input instanceof Request ? stateOf(input) : null;
  if (old) {
    Object.assign(state, pick(old, "method url redirect signal cf cache id"), { fields: copyFields(old) });
  } else if (!(state.url = native.resolveUrl(input, null))) {
    throw new TypeError(`Invalid URL: ${input}`);
  }
  let body;
  if (init instanceof Request && hasState(init)) {
    const other = stateOf(init);
    Object.assign(state, pick(other, "method redirect signal cf cache id"), { fields: copyFields(other) });
    body = init.body;
  } else if (init !== undefined && init !== null) {
    if (typeof init !== "object") throw new TypeError("The options of a Request must be an object.");
    const { method, headers, redirect, signal, cf } = init;
    if (method !== undefined) state.method = methodOf(method);
    if (headers !== undefined) state.fields = parse(headers);
    if (redirect !== undefined) state.redirect = `${redirect}`;
    if (signal !== undefined) [state.signal, state.id] = [signal ?? undefined, undefined];
    if (cf !== undefined) state.cf = cf;
    if (init.cache !== undefined || init.integrity) require("negotiation").readRareOptions(init, state);
    if (state.redirect !== "follow" && state.redirect !== "manual") {
      throw new TypeError('Invalid redirect value, must be one of "follow" or "manual".');
    }
    if (signal && !(signal instanceof AbortSignal)) {
      throw new TypeError("The signal of a Request must be an AbortSignal.");
    }
    body = init.body;
  }
  const isInherited = old && body === undefined && (old.source !== null || !!old.stream);
  // Only a client can create a GET request with a body, and its copies keep it.
  const gainsBody = isInherited ? state.method !== old.method : body != null;
  if (gainsBody && (state.method === "GET" || state.method === "HEAD")) {
    throw new TypeError("Request with a GET or HEAD method cannot have a body.");
  }
  if (body != null) {
    setBody(state, body);
  } else if (isInherited) {
    if (isUsed(old)) throw new TypeError("Cannot reconstruct a Request with a used body.");
    state.source = take(old);
  }
  return state;
}

class Request extends Body {
  constructor(input, init = undefined) { super(input === INTERNAL ? init : requestState(input, init)); }

  get method() { return stateOf(this).method; }
  get url() { return stateOf(this).url; }
  get redirect() { return stateOf(this).redirect; }
  get cf() { return stateOf(this).cf ?? (stateOf(this).id && require("negotiation").missingCf()); }
  get cache() { return stateOf(this).cache; }
  get integrity() { return ""; }
  get keepalive() { return false; }
  get signal() { return stateOf(this).signal ??= require("server").signalOf(stateOf(this).id); }
  clone() { return new Request(INTERNAL, cloneState(stateOf(this))); }
  [inspect]() { return pick(this, "method url headers redirect bodyUsed"); }
}

function responseState(body, init) {
  const state = { status: 200, fields: "", source: null, isUsed: false };
  if (init === undefined || init === null) {
    if (typeof body === "string") state.fields = TEXT_FIELDS;
  } else if (typeof init !== "object") {
    throw new TypeError("The options of a Response must be an object.");
  } else if (hasState(init) && init instanceof Response) {
    const other = stateOf(init);
    ({ status: state.status, statusText: state.statusText, isEncoded: state.isEncoded } = other);
    if (other.webSocket) state.webSocket = other.webSocket;
    state.fields = copyFields(other);
  } else {
    const { status, statusText, headers, encodeBody } = init;
    if (status !== undefined) state.status = Math.trunc(status);
    if (statusText !== undefined && /[\0-\x08\n-\x1f\x7f]/.test(state.statusText = `${statusText}`)) {
      throw new TypeError("Invalid statusText");
    }
    if (headers !== undefined) state.fields = parse(headers);
    if (encodeBody !== undefined) {
      if (encodeBody !== "manual" && encodeBody !== "automatic") {
        throw new TypeError(`encodeBody: unexpected value: ${encodeBody}`);
      }
      state.isEncoded = encodeBody === "manual";
    }
    if (init.webSocket != null) state.webSocket = require("socket").checked(init.webSocket);
  }
  if (state.webSocket) {
    if (state.status !== 101) throw new RangeError("Responses with a WebSocket must have status code 101.");
  } else if (!(state.status >= 200 && state.status <= 599)) {
    throw new RangeError("Responses may only be constructed with status codes in the range 200 to 599, inclusive.");
  }
  if (body === undefined || body === null) return state;
  if (state.status === 200 && typeof body === "string") {
    state.source = body;
    if (state.fields !== TEXT_FIELDS) setDefaultType(state, TEXT);
  } else if (!NULL_BODY_STATUSES.includes(state.status)) {
    setBody(state, body);
  } else if (body !== "") {
    throw new TypeError("Response with null body status (101, 204, 205, or 304) cannot have a body.");
  }
  return state;
}

class Response extends Body {
  constructor(body = undefined, init = undefined) { super(body === INTERNAL ? init : responseState(body, init)); }

  static json(value, init = undefined) {
    const text = JSON.stringify(value), state = responseState(null, init);
    if (NULL_BODY_STATUSES.includes(state.status)) responseState(text, init);
    setDefaultType(state, "application/json");
    state.source = `${text}`;
    return new Response(INTERNAL, state);
  }

  static redirect(url, status = 302) {
    if (!REDIRECT_STATUSES.includes(+status)) {
      throw new RangeError(`${status} is not a redirect status code. It must be one of: 301, 302, 303, 307, or 308.`);
    }
    const location = native.resolveUrl(url, null);
    if (!location) throw new TypeError(`Unable to parse URL: ${url}`);
    return new Response(INTERNAL, { status: +status, fields: ["location", location], isImmutable: true, source: null });
  }

  static error() { return new Response(INTERNAL, { status: 0, fields: "", isImmutable: true, source: null }); }

  get status() { return stateOf(this).status; }
  get statusText() { return stateOf(this).statusText ?? ""; }
  get ok() { return this.status >= 200 && this.status <= 299; }
  get url() { return stateOf(this).url ?? ""; }
  get redirected() { return stateOf(this).isRedirected === true; }
  get type() { return this.status === 0 ? "error" : "default"; }
  get webSocket() { return stateOf(this).webSocket ?? null; }

  clone() {
    if (this.webSocket) throw new TypeError("Cannot clone a response to a WebSocket handshake.");
    return new Response(INTERNAL, cloneState(stateOf(this)));
  }

  [inspect]() { return pick(this, "status statusText headers ok redirected url bodyUsed"); }
}
tag(Request, Response);
// `for...in` finds the members of web interfaces.
for (const { prototype } of [Body, Request, Response]) {
  for (const key of Object.getOwnPropertyNames(prototype)) {
    Object.defineProperty(prototype, key, { enumerable: key !== "constructor" });
  }
}

const originOf = (url) => /^[^/]*\/\/[^/]*/.exec(url)?.[0];

return {
  INTERNAL, NULL_BODY_STATUSES, REDIRECT_STATUSES, Request, Response, TEXT_FIELDS, isInMemory, originOf, requestState,
  resolveUrl: native.resolveUrl, stateOf, take, toNative,
};
