// WebSocket and its events. Sockets come in pairs, and each wraps a plain object, its end:
//   peer: the other end; inbox: the items that it has not received yet; sink(item): receives them, once it is accepted
//   state: idle, connecting, accepted, adopted (by a Durable Object) or released (to a connection, see wire.js)
//   wire: that connection; isClosedIn, isClosedOut: whether a close was received or sent; isAborted: the peer is gone
//   owner: the scope that accepted it; object: the Host of that scope's Durable Object; isGone: the owner has ended
// An item is a string, an ArrayBuffer, `{ code, reason, wasClean }` or `{ error }`.
const { encode, inspect, tag, toBytes } = require("core");
const { Event, EventTarget } = require("events");
const { TOKEN } = require("headers");
const { afterWrites, waitUntil, worker } = require("server");
const INTERNAL = Symbol("internal");
const MAX_ATTACHMENT_BYTES = 16384, MAX_REASON_BYTES = 123;
const DISCONNECTED = { code: 1006, reason: "WebSocket disconnected without sending Close frame.", wasClean: false };
const RESTARTED = { code: 1012, reason: "The Worker has stopped or restarted", wasClean: false };
const NOT_ACCEPTED =
  "You must call one of accept() or state.acceptWebSocket() on this WebSocket before sending messages.";
const REPLIES_TO_CLOSE =
  native.isEnabled("web_socket_auto_reply_to_close", "web_socket_manual_reply_to_close", "2026-04-07");
const hasFeature = (flag, date) => native.isEnabled(flag, `no_${flag}`, date);
const BINARY_TYPE = hasFeature("websocket_standard_binary_type", "2026-03-17") ? "blob" : "arraybuffer";
const LIMITS_REASON = hasFeature("websocket_close_reason_byte_limit", "2026-03-03");

// Returns a subclass of Event whose properties come from the constructor's options, or else from `defaults`.
function eventClass(name, defaults) {
  return class extends Event {
    #values = { ...defaults };

    constructor(type, options = undefined) {
      super(type, options);
      for (const key in defaults) if (options?.[key] !== undefined) this.#values[key] = options[key];
    }

    static {
      Object.defineProperty(this, "name", { value: name });
      for (const key in defaults) {
        const get = function () { return this.#values[key]; };
        Object.defineProperty(this.prototype, key, { get, enumerable: true, configurable: true });
      }
    }

    [inspect]() { return { type: this.type, ...this.#values }; }
  };
}
const CloseEvent = eventClass("CloseEvent", { code: 0, reason: "", wasClean: false });
const ErrorEvent = eventClass("ErrorEvent", { message: "", filename: "", lineno: 0, colno: 0, error: undefined });
const MessageEvent =
  eventClass("MessageEvent", { data: null, origin: "", lastEventId: "", source: null, ports: Object.freeze([]) });

const runningObject = () => worker.classes && require("rpc").owners.get(native.current());
const isMessage = (item) => typeof item === "string" || item instanceof ArrayBuffer;

function createEnds() {
  const [a, b] = [0, 1].map(() => ({ state: "idle", inbox: [], binaryType: BINARY_TYPE }));
  [a.peer, b.peer] = [b, a];
  return [a, b];
}

// Passes an item to an accepted end, in a task of the request or Durable Object that accepted it.
function schedule(end, item) {
  if (end.object) return end.object.post(() => end.sink(item));
  const isAlive = native.onBehalfOf(end.owner, () => {
    waitUntil(0, new Promise((resolve) => setTimeout(() => (resolve(), end.sink(item)))));
  });
  if (!isAlive) abort(end, DISCONNECTED);
}

// Sends an item to an end. A connection takes it at once, and the Worker's own code later.
function post(end, item) {
  if (end.isGone) return;
  if (end.wire) end.sink(item);
  else if (end.sink) schedule(end, item);
  else end.inbox.push(item);
}

// Passes an item from a connection, while none of the Worker's code is running. Calls `next` when it has arrived.
function deliver(end, item, next) {
  const run = () => {
    try {
      end.sink(item);
    } finally {
      next?.();
    }
  };
  if (end.object) end.object.post(run);
  else if (end.sink && !end.isGone) run();
  else post(end, item);
}

// Sends an item to an end's peer, once the Durable Object writes of this turn are committed.
function emit(end, item) {
  afterWrites((error) => (error ? abort(end, RESTARTED) : end.isGone || post(end.peer, item)));
}

// Disconnects an end whose owner has ended, and sends a last item to its peer.
function abort(end, item) {
  if (end.isGone) return;
  Object.assign(end, { isGone: true, isAborted: true, isClosedIn: true });
  end.object?.sockets.delete(end.onReset);
  post(end.peer, item);
}

// Makes `sink` the receiver of an end's items.
function listen(end, state, sink) {
  Object.assign(end, { state, sink, owner: native.current() });
  if (state !== "released" && (end.object = runningObject())) {
    // Items that the object has sent before a reset still precede the close, if they were committed.
    end.object.sockets.add(end.onReset = () => afterWrites(() => abort(end, RESTARTED)));
  }
  for (const item of end.inbox.splice(0)) post(end, item);
  end.peer.wire?.start();
}

// Returns a sink that updates an end's state and then calls one of `handlers`.
const sinkOf = (end, handlers) => (item) => {
  if (isMessage(item)) return void (end.isClosedIn || handlers.message(item));
  if (!item.wasClean) end.isAborted = true;
  if (end.isAborted || end.isClosedOut) end.object?.sockets.delete(end.onReset);
  if (end.isClosedIn) return;
  end.isClosedIn = true;
  if (item.error) return void handlers.error(end.error = item.error);
  if (item.wasClean && !(end.allowsHalfOpen ?? !REPLIES_TO_CLOSE)) sendClose(end, item.code, item.reason);
  handlers.close(item.code, item.reason, item.wasClean);
};

function sendClose(end, code, reason) {
  if (end.isClosedOut || end.isAborted) return;
  end.isClosedOut = true;
  if (end.isClosedIn) end.object?.sockets.delete(end.onReset);
  emit(end, { code, reason, wasClean: true });
}

const dispatch = (socket, event) => socket.dispatchEvent(Object.defineProperty(event, "isTrusted", { value: true }));

const dispatchError = (socket, error) =>
  dispatch(socket, new ErrorEvent("error", { message: `Uncaught ${error}`, error }));

function acceptWithEvents(socket, end) {
  listen(end, "accepted", sinkOf(end, {
    message(data) {
      if (typeof data !== "string" && end.binaryType === "blob") data = new Blob([data]);
      dispatch(socket, new MessageEvent("message", { data, origin: null }));
    },
    close: (code, reason, wasClean) => dispatch(socket, new CloseEvent("close", { code, reason, wasClean })),
    error: (error) => dispatchError(socket, error),
  }));
}

// Returns the HTTP URL and the header fields for the arguments of `new WebSocket`.
function handshakeOf(url, protocols) {
  const invalid = (message) => new DOMException(`WebSocket Constructor: ${message}`, "SyntaxError");
  const resolved = require("messages").resolveUrl(url, null);
  if (!resolved) throw invalid("The url is invalid.");
  if (!/^wss?:/.test(resolved)) throw invalid("The url scheme must be ws or wss.");
  if (resolved.includes("#")) throw invalid("The url fragment must be empty.");
  const isList = typeof protocols === "object" && protocols !== null;
  const list = (isList ? [...protocols] : protocols === undefined ? [] : [protocols]).map(String);
  if (!list.every((protocol) => TOKEN.test(protocol))) {
    throw invalid(isList ? "One of the protocol header tokens is invalid." : "The protocol header token is invalid.");
  }
  if (new Set(list).size < list.length) throw invalid("The protocols header cannot have repeating values.");
  return [`http${resolved.slice(2)}`, list.length ? `sec-websocket-protocol\n${list.join(", ")}` : ""];
}

function connect(socket, end, url, fields) {
  const fail = (error) => {
    Object.assign(end, { state: "released", error, isClosedIn: true, isAborted: true });
    dispatchError(socket, error);
    dispatch(socket, new CloseEvent("close", { code: 1006, reason: "Failed to establish websocket connection" }));
  };
  const wire = require("wire");
  const operation = wire.open(url, fields, (isOk, result) => {
    if (!isOk) return fail(result);
    const [status, , received, , connection] = result;
    if (!connection) {
      return fail(new TypeError("Failed to establish the WebSocket connection: expected server to reply with HTTP " +
        `status code 101 (switching protocols), but received ${status} instead.`));
    }
    const { find, toList } = require("headers"), list = toList(received);
    const index = find(list, "sec-websocket-protocol", 0);
    Object.assign(end, { protocol: index < 0 ? null : list[index + 1], extensions: null });
    wire.attach(end.peer, connection);
    acceptWithEvents(socket, end);
    dispatch(socket, new Event("open"));
  });
  end.cancel = () => {
    wire.cancel(operation);
    Object.assign(end, { state: "released", isAborted: true });
    setTimeout(fail, 0, new Error("Called close before connection was established."));
  };
}

let endOf;

class WebSocket extends EventTarget {
  #end;
  static { endOf = (socket) => socket.#end; }

  constructor(url, protocols = undefined) {
    super();
    if (url === INTERNAL) return void (this.#end = protocols);
    if (arguments.length === 0) throw new TypeError("Failed to construct 'WebSocket': a URL is required.");
    this.#end = Object.assign(createEnds()[0], { state: "connecting", url: `${url}` });
    connect(this, this.#end, ...handshakeOf(this.#end.url, protocols));
  }

  get readyState() {
    const { isClosedIn, isClosedOut, error, state } = this.#end;
    if (error || (isClosedIn && isClosedOut)) return WebSocket.CLOSED;
    if (isClosedIn || isClosedOut) return WebSocket.CLOSING;
    return state === "connecting" ? WebSocket.CONNECTING : WebSocket.OPEN;
  }

  get url() { return this.#end.url ?? null; }
  get protocol() { return this.#end.protocol === undefined ? "" : this.#end.protocol; }
  get extensions() { return this.#end.extensions === undefined ? "" : this.#end.extensions; }
  get binaryType() { return this.#end.binaryType; }
  set binaryType(type) { if (type === "blob" || type === "arraybuffer") this.#end.binaryType = type; }

  accept(options = undefined) {
    const end = this.#end;
    if (end.state === "accepted") return;
    if (end.state === "connecting") {
      throw new TypeError("Websockets obtained from the 'new WebSocket()' constructor cannot call accept");
    }
    if (end.state === "released") throw new TypeError("Can't accept() WebSocket that was already used in a response.");
    if (end.state === "adopted") throw new TypeError("Can't accept() WebSocket after enabling hibernation.");
    if (options?.allowHalfOpen !== undefined) end.allowsHalfOpen = !!options.allowHalfOpen;
    acceptWithEvents(this, end);
  }

  send(message) {
    const end = this.#end;
    if (message?.[Symbol.toStringTag] === "Blob" || message?.[Symbol.toStringTag] === "File") {
      message = require("blob").blobBytes(message);
    }
    const item = toBytes(message)?.slice().buffer ?? `${message}`.toWellFormed();
    if (end.isClosedOut) throw new TypeError("Can't call WebSocket send() after close().");
    if (end.isAborted || end.state === "released") return;
    if (!end.sink) throw new TypeError(NOT_ACCEPTED);
    emit(end, item);
  }

  close(code = undefined, reason = undefined) {
    const end = this.#end;
    if (code !== undefined && (!((code = Math.trunc(code) || 0) >= 1000 && code < 5000) ||
      [1004, 1005, 1006, 1015].includes(code))) {
      throw new DOMException(`Invalid WebSocket close code: ${code}.`, "InvalidAccessError");
    }
    if (reason !== undefined && LIMITS_REASON && encode(reason).length > MAX_REASON_BYTES) {
      const message = `WebSocket close reason must not be longer than ${MAX_REASON_BYTES} bytes when UTF-8 encoded.`;
      throw new DOMException(message, "SyntaxError");
    }
    if (reason !== undefined && code === undefined) {
      const message = "If you specify a WebSocket close reason, you must also specify a code.";
      throw new DOMException(message, "InvalidAccessError");
    }
    if (end.state === "connecting") return end.cancel();
    if (end.state === "released") return;
    if (!end.sink) throw new TypeError(NOT_ACCEPTED);
    sendClose(end, code ?? 1005, reason === undefined ? "" : `${reason}`.toWellFormed());
  }

  serializeAttachment(value) {
    const copy = structuredClone(value), size = sizeOf(copy, new Set());
    if (size > MAX_ATTACHMENT_BYTES) {
      throw new Error(
        `A WebSocket 'attachment' cannot be larger than ${MAX_ATTACHMENT_BYTES} bytes.'attachment' was ${size} bytes.`,
      );
    }
    this.#end.attachment = [copy];
  }

  deserializeAttachment() { return this.#end.attachment ? structuredClone(this.#end.attachment[0]) : null; }
  [inspect]() { return { readyState: this.readyState, url: this.url, protocol: this.protocol }; }
}
for (const type of ["open", "message", "close", "error"]) {
  const key = `on${type}`;
  function callHandler(event) { endOf(this)[key]?.call(this, event); }
  Object.defineProperty(WebSocket.prototype, key, {
    get() { return endOf(this)[key] ?? null; },
    set(handler) {
      endOf(this)[key] = typeof handler === "function" ? handler : null;
      this.addEventListener(type, callHandler);
    },
    configurable: true,
  });
}
["CONNECTING", "OPEN", "CLOSING", "CLOSED"].forEach((name, value) => {
  for (const object of [WebSocket, WebSocket.prototype]) {
    for (const key of [name, `READY_STATE_${name}`]) Object.defineProperty(object, key, { value, enumerable: true });
  }
});

// Returns a lower bound of a value's size in V8's serialization format.
function sizeOf(value, seen) {
  if (typeof value === "string") return 2 + value.length * (/[^\0-\xff]/.test(value) ? 2 : 1);
  if (Object(value) !== value || seen.has(value)) return 1;
  seen.add(value);
  const parts = value instanceof Map ? [...value].flat()
    : value instanceof Set || Array.isArray(value) ? [...value]
    : toBytes(value) ? [] : Object.entries(value).flat();
  return parts.reduce((size, part) => size + sizeOf(part, seen), 2 + (toBytes(value)?.length ?? 0));
}

class WebSocketPair {
  constructor() { [this[0], this[1]] = createEnds().map((end) => new WebSocket(INTERNAL, end)); }
  [Symbol.iterator]() { return [this[0], this[1]].values(); }
}

class WebSocketRequestResponsePair {
  #request; #response;

  constructor(request, response) { [this.#request, this.#response] = [`${request}`, `${response}`]; }
  get request() { return this.#request; }
  get response() { return this.#response; }
}
tag(CloseEvent, ErrorEvent, MessageEvent, WebSocket, WebSocketPair, WebSocketRequestResponsePair);

// Accepts a socket for a Durable Object, whose `handlers` receive its events in place of listeners. As after `accept()`
// in an object, they run as its events, `send` and `close` wait for its commit, and its reset closes the socket.
function adopt(socket, handlers) {
  const end = endOf(checked(socket));
  if (end.state !== "idle") {
    throw new Error("Cannot call `acceptWebSocket()` if the WebSocket was already accepted via `accept()`");
  }
  listen(end, "adopted", sinkOf(end, handlers));
}

function checked(socket) {
  if (socket instanceof WebSocket) return socket;
  throw new TypeError(
    "Incorrect type for the 'webSocket' field on 'InitializerDict': the provided value is not of type 'WebSocket'.",
  );
}

// Returns the socket of an outbound connection, which `signal` can abort.
function fromConnection(connection, signal) {
  const [end, remote] = createEnds(), wire = require("wire").attach(remote, connection);
  signal?.addEventListener("abort", () => wire.finish(DISCONNECTED), { once: true });
  return new WebSocket(INTERNAL, end);
}

// Sends a response with a socket to the client of request `id`.
function respond(id, { webSocket, fields }) {
  const end = endOf(webSocket);
  const refusal = {
    connecting: "in a Response if it was created with `new WebSocket()`",
    released: "that was already used in a response.",
    accepted: "in a Response after calling accept().",
    adopted: "in a Response after calling acceptWebSocket().",
  }[end.state];
  if (refusal) throw new TypeError(`Can't return WebSocket ${refusal}`);
  require("wire").accept(id, require("headers").toText(fields), end);
}

return {
  CloseEvent, DISCONNECTED, ErrorEvent, MessageEvent, RESTARTED, WebSocket, WebSocketPair, WebSocketRequestResponsePair,
  adopt, checked, deliver, fromConnection, isMessage, listen, post, respond,
};
