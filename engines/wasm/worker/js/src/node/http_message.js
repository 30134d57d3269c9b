// The messages of node:http, over the bodies and headers of fetch.
const { Buffer } = require("node:buffer");
const { codedError } = require("node/errors");
const { Readable, Writable } = require("node:stream");
const { extend } = require("node/stream_base");
const FIELDS = Symbol("fields"), READER = Symbol("reader"), SINK = Symbol("sink");
const METHODS =
  `ACL BIND CHECKOUT CONNECT COPY DELETE GET HEAD LINK LOCK M-SEARCH MERGE MKACTIVITY MKCALENDAR MKCOL MOVE
  NOTIFY OPTIONS PATCH POST PROPFIND PROPPATCH PURGE PUT QUERY REBIND REPORT SEARCH SOURCE SUBSCRIBE TRACE UNBIND UNLINK
  UNLOCK UNSUBSCRIBE`.split(/\s+/);
const STATUS_CODES = {
  100: "Continue", 101: "Switching Protocols", 102: "Processing", 103: "Early Hints", 200: "OK", 201: "Created",
  202: "Accepted", 203: "Non-Authoritative Information", 204: "No Content", 205: "Reset Content",
  206: "Partial Content",
  207: "Multi-Status", 208: "Already Reported", 226: "IM Used", 300: "Multiple Choices", 301: "Moved Permanently",
  302: "Found", 303: "See Other", 304: "Not Modified", 305: "Use Proxy", 307: "Temporary Redirect",
  308: "Permanent Redirect", 400: "Bad Request", 401: "Unauthorized", 402: "Payment Required", 403: "Forbidden",
  404: "Not Found", 405: "Method Not Allowed", 406: "Not Acceptable", 407: "Proxy Authentication Required",
  408: "Request Timeout", 409: "Conflict", 410: "Gone", 411: "Length Required", 412: "Precondition Failed",
  413: "Payload Too Large", 414: "URI Too Long", 415: "Unsupported Media Type", 416: "Range Not Satisfiable",
  417: "Expectation Failed", 418: "I'm a Teapot", 421: "Misdirected Request", 422: "Unprocessable Entity",
  423: "Locked",
  424: "Failed Dependency", 425: "Too Early", 426: "Upgrade Required", 428: "Precondition Required",
  429: "Too Many Requests", 431: "Request Header Fields Too Large", 451: "Unavailable For Legal Reasons",
  500: "Internal Server Error", 501: "Not Implemented", 502: "Bad Gateway", 503: "Service Unavailable",
  504: "Gateway Timeout", 505: "HTTP Version Not Supported", 506: "Variant Also Negotiates",
  507: "Insufficient Storage",
  508: "Loop Detected", 509: "Bandwidth Limit Exceeded", 510: "Not Extended", 511: "Network Authentication Required",
};

function validateHeaderName(name, label = "Header name") {
  if (typeof name === "string" && /^[\w!#$%&'*+.^`|~-]+$/.test(name)) return;
  throw codedError(TypeError, "ERR_INVALID_HTTP_TOKEN", `${label} must be a valid HTTP token ["${name}"]`);
}

function validateHeaderValue(name, value) {
  if (value === undefined) {
    throw codedError(TypeError, "ERR_HTTP_INVALID_HEADER_VALUE", `Invalid value "undefined" for header "${name}"`);
  }
  if (/[^\t\x20-\x7e\x80-\xff]/.test(value)) {
    throw codedError(TypeError, "ERR_INVALID_CHAR", `Invalid character in header content ["${name}"]`);
  }
}

function IncomingMessage(socket) {
  Readable.call(this);
  Object.assign(this, {
    socket, httpVersion: "1.1", httpVersionMajor: 1, httpVersionMinor: 1, complete: false, aborted: false, headers: {},
    rawHeaders: [], trailers: {}, rawTrailers: [], url: "", method: null, statusCode: null, statusMessage: null,
  });
}

extend(IncomingMessage, Readable, {
  _read() {
    // A subclass without a body of ours pushes its own.
    this[READER]?.read().then(({ value, done }) => {
      this.complete = done;
      this.push(done ? null : value);
    }, (error) => this.destroy(error));
  },
  _destroy(error, callback) {
    if (!this.complete) {
      this.aborted = true;
      this[READER]?.cancel(error).catch(() => {});
      this.emit("aborted");
    }
    callback(this.listenerCount("error") > 0 ? error : null);
  },
  // The runtime's limits apply instead of the timeouts of a socket.
  setTimeout() { return this; },
});

const connection = { get() { return this.socket; }, set(socket) { this.socket = socket; }, configurable: true };
Object.defineProperties(IncomingMessage.prototype, {
  connection,
  headersDistinct: {
    get() { return Object.fromEntries(Object.entries(this.headers).map(([name, value]) => [name, [value].flat()])); },
  },
});

// Fills a message with the headers and the body of a Request or a Response.
function receive(message, { headers, body }) {
  for (const [name, value] of headers) {
    message.rawHeaders.push(name, value);
    if (name === "set-cookie") (message.headers[name] ??= []).push(value);
    else message.headers[name] = value;
  }
  message[READER] = body?.getReader() ?? { read: async () => ({ done: true }), cancel: async () => {} };
  return message;
}

// A subclass defines `_implicitHeader()`, and `_send(body)`, which gets all the bytes or a stream of them.
function OutgoingMessage() {
  Writable.call(this);
  Object.assign(this, { [FIELDS]: new Map(), _header: null, socket: null, sendDate: false });
}

function checkUnsent(message, action) {
  if (message._header) {
    throw codedError(Error, "ERR_HTTP_HEADERS_SENT", `Cannot ${action} headers after they are sent to the client`);
  }
}

// Sends the headers, with a stream for the body.
function startStream(message) {
  const sink = message[SINK] = {};
  const stream = new ReadableStream({
    start(controller) { sink.controller = controller; },
    pull() { sink.resume?.(); },
    cancel() { sink.controller = undefined; message.destroy(); },
  }, new ByteLengthQueuingStrategy({ highWaterMark: message.writableHighWaterMark }));
  message._send(stream);
  return sink;
}

extend(OutgoingMessage, Writable, {
  setHeader(name, value) {
    checkUnsent(this, "set");
    validateHeaderName(name);
    validateHeaderValue(name, value);
    this[FIELDS].set(name.toLowerCase(), [name, value]);
    return this;
  },
  appendHeader(name, value) {
    const previous = this.getHeader(name);
    return this.setHeader(name, previous === undefined ? value : [previous, value].flat());
  },
  setHeaders(headers) {
    for (const [name, value] of headers) {
      this.setHeader(name, name === "set-cookie" ? headers.getSetCookie?.() ?? value : value);
    }
    return this;
  },
  removeHeader(name) { checkUnsent(this, "remove"); this[FIELDS].delete(name.toLowerCase()); },
  getHeader(name) { return this[FIELDS].get(name.toLowerCase())?.[1]; },
  hasHeader(name) { return this[FIELDS].has(name.toLowerCase()); },
  getHeaderNames() { return [...this[FIELDS].keys()]; },
  getRawHeaderNames() { return Array.from(this[FIELDS].values(), ([name]) => name); },
  getHeaders() {
    return { __proto__: null, ...Object.fromEntries(Array.from(this[FIELDS], ([name, [, value]]) => [name, value])) };
  },
  flushHeaders() {
    if (!this._header) this._implicitHeader();
    if (!this[SINK]) startStream(this);
  },
  write(chunk, encoding, callback) {
    if (!this._header) this._implicitHeader();
    return Writable.prototype.write.call(this, chunk, encoding, callback);
  },
  end(chunk, encoding, callback) {
    if (!this._header) this._implicitHeader();
    if (this[SINK] || this.writableLength > 0 || !this.writable) {
      return Writable.prototype.end.call(this, chunk, encoding, callback);
    }
    // The whole body is known, so it is sent with its length.
    const body = Buffer.from(typeof chunk === "function" ? "" : chunk || "",
      typeof encoding === "string" ? encoding : undefined);
    this[SINK] = {};
    this._send(body);
    return Writable.prototype.end.call(this, [chunk, encoding, callback].find((value) => typeof value === "function"));
  },
  _write(chunk, _, callback) {
    const sink = this[SINK] ?? startStream(this);
    if (chunk.length > 0) sink.controller?.enqueue(new Uint8Array(chunk));
    if (sink.controller?.desiredSize <= 0) sink.resume = () => { sink.resume = undefined; callback(); };
    else callback();
  },
  _final(callback) {
    this[SINK]?.controller?.close();
    callback();
  },
  _destroy(error, callback) {
    if (!this.writableFinished) this[SINK]?.controller?.error(error ?? new Error("The message was destroyed"));
    callback(this.listenerCount("error") > 0 ? error : null);
  },
  setTimeout() { return this; },
});

Object.defineProperties(OutgoingMessage.prototype, {
  connection,
  finished: { get() { return this.writableEnded; }, configurable: true },
  headersSent: { get() { return !!this._header; }, configurable: true },
});

// Returns the headers of an outgoing message as pairs for fetch, which chooses the framing itself.
function headerList(message) {
  const fields = [...message[FIELDS]].filter(([name]) => name !== "transfer-encoding");
  const lines = (name, values) => (name === "set-cookie" ? values : [values.join(", ")]).map((value) => [name, value]);
  return fields.flatMap(([name, [, value]]) => lines(name, [value].flat()));
}

// Sets headers from an object, a flat list or a list of pairs.
function assignHeaders(message, headers) {
  if (!Array.isArray(headers)) {
    return Object.entries(headers ?? {}).forEach(([name, value]) => message.setHeader(name, value));
  }
  const list = Array.isArray(headers[0]) ? headers.flat() : headers;
  for (let i = 0; i < list.length; i += 2) message.removeHeader(list[i]);
  for (let i = 0; i < list.length; i += 2) message.appendHeader(list[i], list[i + 1]);
}

return {
  assignHeaders, checkUnsent, headerList, receive,
  exports: {
    IncomingMessage, METHODS, OutgoingMessage, STATUS_CODES, maxHeaderSize: 16384, validateHeaderName,
    validateHeaderValue,
  },
};
