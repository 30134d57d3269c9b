// The server of node:http, and cloudflare:node. A port is only a key that connects a server to a fetch handler.
const EventEmitter = require("node/emitter");
const { checkInteger, codedError, invalidValue, unsupported } = require("node/errors");
const { assignHeaders, checkUnsent, exports: http, headerList, receive } = require("node/http_message");
const { extend } = require("node/stream_base");
const { IncomingMessage, OutgoingMessage, STATUS_CODES } = http;
const PORT = Symbol("port"), RESPOND = Symbol("respond"), FIRST_DYNAMIC_PORT = 49152;
const servers = new Map();

function ServerResponse(request) {
  OutgoingMessage.call(this);
  this.req = request;
}

extend(ServerResponse, OutgoingMessage, {
  statusCode: 200,
  statusMessage: undefined,
  writeHead(status, reason, headers) {
    checkUnsent(this, "write");
    if (!(status >= 100 && status <= 999)) {
      throw codedError(RangeError, "ERR_HTTP_INVALID_STATUS_CODE", `Invalid status code: ${status}`);
    }
    this.statusCode = status | 0;
    this.statusMessage = typeof reason === "string" ? reason :
      this.statusMessage || (STATUS_CODES[status] ?? "unknown");
    assignHeaders(this, typeof reason === "string" ? headers : headers ?? reason);
    this._header = `HTTP/1.1 ${this.statusCode} ${this.statusMessage}\r\n`;
    return this;
  },
  _implicitHeader() { this.writeHead(this.statusCode); },
  _send(body) {
    const hasBody = this.req?.method !== "HEAD" && ![204, 205, 304].includes(this.statusCode);
    if (!hasBody) body.pipeTo?.(new WritableStream()).catch(() => {});
    // Middleware that sets Content-Encoding has compressed the body already.
    const init = {
      status: this.statusCode, statusText: this.statusMessage, headers: headerList(this), encodeBody: "manual",
    };
    this[RESPOND]?.(new Response(hasBody ? body : null, init));
  },
  assignSocket(socket) { this.socket = socket; this.emit("socket", socket); },
  detachSocket() { this.socket = null; },
  ...unsupported("response", "addTrailers writeContinue writeEarlyHints writeProcessing"),
});

function Server(options, listener) {
  if (!(this instanceof Server)) return new Server(options, listener);
  EventEmitter.call(this);
  if (typeof options === "function") listener = options;
  if (listener) this.on("request", listener);
}

extend(Server, EventEmitter, {
  listen(...args) {
    if (this.listening) {
      throw codedError(Error, "ERR_SERVER_ALREADY_LISTEN",
        "Listen method has been called more than once without closing.");
    }
    if (typeof args.at(-1) === "function") this.once("listening", args.pop());
    let port = checkInteger(Number((typeof args[0] === "object" ? args[0]?.port : args[0]) ?? 0), "options.port",
      0, 65535);
    if (servers.has(port)) {
      throw codedError(Error, "EADDRINUSE", `listen EADDRINUSE: address already in use :::${port}`);
    }
    if (port === 0) for (port = FIRST_DYNAMIC_PORT; servers.has(port);) port++;
    servers.set(this[PORT] = port, this);
    queueMicrotask(() => this.emit("listening"));
    return this;
  },
  close(callback) {
    servers.delete(this[PORT]);
    this[PORT] = undefined;
    if (callback) this.once("close", callback);
    queueMicrotask(() => this.emit("close"));
    return this;
  },
  address() { return this.listening ? { address: "127.0.0.1", family: "IPv4", port: this[PORT] } : null; },
  // The server has no connections of its own.
  closeAllConnections() {}, closeIdleConnections() {},
  ref() { return this; }, unref() { return this; }, setTimeout() { return this; },
});
Object.defineProperty(Server.prototype, "listening", { get() { return this[PORT] !== undefined; } });

// Returns the parts of a socket that frameworks read.
function describeSocket(request, port, destroy) {
  const self = function () { return this; };
  return Object.assign(new EventEmitter(), {
    encrypted: request.url.startsWith("https:"), localAddress: "127.0.0.1", localPort: port, readable: true,
    writable: true,
    remoteAddress: request.headers.get("cf-connecting-ip") ?? "127.0.0.1", remoteFamily: "IPv4",
    destroy, setKeepAlive: self, setNoDelay: self, setTimeout: self,
  });
}

async function handleAsNodeRequest(target, request, env, ctx) {
  const port = target?.port ?? target, server = servers.get(port);
  if (!server) throw invalidValue("port", port, "has no HTTP server: call `server.listen(port)` first");
  const { promise, resolve, reject } = Promise.withResolvers();
  const socket = describeSocket(request, port, (error) => outgoing.destroy(error));
  const incoming = Object.assign(receive(new IncomingMessage(socket), request), {
    method: request.method, url: request.url.replace(/^[^/]*\/\/[^/]*/, ""), cloudflare: { cf: request.cf, env, ctx },
  });
  const outgoing = Object.assign(new ServerResponse(incoming), { socket, [RESPOND]: resolve });
  outgoing.on("close", () => reject(outgoing.errored ?? new Error("The response was destroyed before it was sent")));
  server.emit("request", incoming, outgoing);
  return promise;
}

function httpServerHandler(target) {
  if (target instanceof Server) target = (target.listening ? target : target.listen()).address();
  const port = checkInteger(target?.port ?? target, "port", 0, 65535);
  return { fetch: (request, env, ctx) => handleAsNodeRequest(port, request, env, ctx) };
}

const cloudflare = {
  handleAsNodeRequest, httpServerHandler, ...unsupported("cloudflare:node", "connectHandler handleAsNodeConnection"),
};
return { Server, ServerResponse, cloudflare };
