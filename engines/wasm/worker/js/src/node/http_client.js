// The client of node:http and node:https. As in workerd it uses fetch, so agents and TLS options have no effect.
const { Buffer } = require("node:buffer");
const EventEmitter = require("node/emitter");
const { codedError } = require("node/errors");
const { assignHeaders, exports: http, headerList, receive } = require("node/http_message");
const { addAbortSignal, extend } = require("node/stream_base");
const { IncomingMessage, OutgoingMessage } = http;

class ClientRequest extends OutgoingMessage {
  #url; #timer; #controller = new AbortController();

  constructor(...args) {
    super();
    // The request stays open until its response has ended.
    this._writableState.autoDestroy = false;
    if (typeof args.at(-1) === "function") this.once("response", args.pop());
    const toOptions = (value) => (typeof value === "string" || value instanceof URL ?
      require("node:url").urlToHttpOptions(new URL(value)) : value);
    const options = Object.assign({}, ...args.map(toOptions)), host = options.hostname || options.host || "localhost";
    Object.assign(this, {
      host, method: options.method?.toUpperCase() || "GET", path: options.path || "/",
      protocol: options.protocol || "http:",
    });
    const origin = new URL(`${this.protocol}//${/:.*:/.test(host) && host[0] !== "[" ? `[${host}]` : host}`);
    if (options.port) origin.port = options.port;
    this.#url = origin.origin + this.path.replace(/^\/?/, "/");
    assignHeaders(this, options.headers);
    if (options.auth && !this.hasHeader("authorization")) {
      this.setHeader("Authorization", `Basic ${Buffer.from(options.auth).toString("base64")}`);
    }
    if (options.timeout) this.setTimeout(options.timeout);
    if (options.signal) addAbortSignal(options.signal, this);
  }

  setTimeout(delay, callback) {
    if (callback) this.once("timeout", callback);
    clearTimeout(this.#timer);
    if (delay > 0) this.#timer = setTimeout(() => this.emit("timeout"), delay);
    return this;
  }
  setNoDelay() {}
  setSocketKeepAlive() {}
  abort() { this.aborted = true; this.emit("abort"); this.destroy(); }
  _implicitHeader() { this._header = `${this.method} ${this.path} HTTP/1.1\r\n`; }
  _send(body) {
    const init = {
      method: this.method, headers: headerList(this), redirect: "manual", signal: this.#controller.signal,
    };
    if (this.method !== "GET" && this.method !== "HEAD") init.body = body;
    fetch(this.#url, init)
      .then((response) => queueMicrotask(() => this.#receive(response)), (error) => this.destroy(error));
  }
  #receive(response) {
    clearTimeout(this.#timer);
    const details = { statusCode: response.status, statusMessage: response.statusText, req: this };
    this.res = Object.assign(receive(new IncomingMessage(null), response), details).on("close", () => this.destroy());
    if (!this.emit("response", this.res)) this.res.resume();
  }
  _destroy(error, callback) {
    clearTimeout(this.#timer);
    this.#controller.abort();
    super._destroy(error ?? (this.res ? null : codedError(Error, "ECONNRESET", "socket hang up")), callback);
  }
}

function createClient(protocol) {
  function Agent(options) {
    if (!(this instanceof Agent)) return new Agent(options);
    EventEmitter.call(this);
    Object.assign(this, {
      options: { ...options }, keepAlive: !!options?.keepAlive, maxSockets: options?.maxSockets ?? Infinity,
    });
  }
  extend(Agent, EventEmitter, { protocol, defaultPort: protocol === "https:" ? 443 : 80, destroy() {} });
  const request = (...args) => new ClientRequest({ protocol }, ...args);
  return { Agent, ClientRequest, get: (...args) => request(...args).end(), globalAgent: new Agent(), request };
}

return { createClient };
