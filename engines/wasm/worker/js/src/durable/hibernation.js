// The WebSocket Hibernation API. Nothing hibernates: an object with a socket stays in memory.
const { report } = require("core");
const { WebSocket, WebSocketRequestResponsePair, adopt } = require("socket");
const MAX_SOCKETS = 32768, MAX_TAGS = 10, MAX_TAG_LENGTH = 256, MAX_AUTO_RESPONSE_LENGTH = 2048;

// The sockets that one object has accepted.
class SocketSet {
  #host;
  // `{ tags, autoResponseTime }` for each open socket, and for each that was ever accepted.
  #open = new Map();
  #entries = new WeakMap();

  constructor(host) { this.#host = host; }

  accept(socket, names = []) {
    const entry = { tags: [...new Set(Array.from(names, String))] };
    if (this.#open.size >= MAX_SOCKETS) throw new Error(`A Durable Object can accept ${MAX_SOCKETS} WebSockets.`);
    if (entry.tags.length > MAX_TAGS) throw new Error(`A WebSocket cannot have more than ${MAX_TAGS} tags`);
    const long = entry.tags.find((tag) => tag.length > MAX_TAG_LENGTH);
    if (long) throw new Error(`"${long}" is longer than the max tag length (${MAX_TAG_LENGTH} characters).`);
    const dispatch = async (name, ...args) => this.#host.enter((instance) => instance[name]?.(socket, ...args));
    const end = (name) => (...args) => dispatch(name, ...args).catch(report).finally(() => this.#open.delete(socket));
    adopt(socket, {
      message: (data) => {
        if (data !== this.autoResponse?.request) return void dispatch("webSocketMessage", data).catch(report);
        entry.autoResponseTime = Date.now();
        if (socket.readyState === WebSocket.OPEN) socket.send(this.autoResponse.response);
      },
      close: end("webSocketClose"),
      error: end("webSocketError"),
    });
    this.#open.set(socket, entry);
    this.#entries.set(socket, entry);
  }

  // Returns the newest first, as workerd does.
  list(tag) {
    const all = [...this.#open.keys()].reverse();
    return tag === undefined ? all : all.filter((socket) => this.#open.get(socket).tags.includes(`${tag}`));
  }

  entryOf(socket) {
    if (this.#entries.has(socket)) return this.#entries.get(socket);
    throw new Error("you must call 'acceptWebSocket()' before attempting to access the tags of a WebSocket.");
  }

  autoResponseTime(socket) {
    const time = this.#entries.get(socket)?.autoResponseTime;
    return time === undefined ? null : new Date(time);
  }

  setAutoResponse(pair) {
    if (pair !== undefined && !(pair instanceof WebSocketRequestResponsePair)) {
      throw new TypeError("setWebSocketAutoResponse: the argument is not a WebSocketRequestResponsePair");
    }
    if (pair && Math.max(pair.request.length, pair.response.length) > MAX_AUTO_RESPONSE_LENGTH) {
      throw new RangeError(`An automatic request or response cannot be larger than ${MAX_AUTO_RESPONSE_LENGTH} bytes.`);
    }
    this.autoResponse = pair;
  }
}

return { SocketSet };
