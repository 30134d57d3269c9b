// The module `cloudflare:sockets`.
const { encode, markHandled, tag, toBytes } = require("core");
const { perform } = require("sources");
const { deferred, streamFromPull } = require("streams");
const INTERNAL = Symbol("internal");
const TRANSPORTS = ["off", "on", "starttls"];
const ignore = () => {};
const nextTurn = () => new Promise((resolve) => require("timers").setTimeout(resolve));

class Socket {
  #options; #connection; #opened; #readable; #writable; #controller; #closing;
  #scope = native.current();
  #closed = deferred();
  // Cancels the pending operations, once the socket is closed or has failed.
  #stop = new AbortController();
  #lastWrite = Promise.resolve();
  #isClosed = false; #isUpgraded = false; #hasReadEnd = false; #hasWriteEnd = false;

  // `open(signal)` resolves to `[resource, remoteAddress]`.
  constructor(token, open, options) {
    if (token !== INTERNAL) throw new TypeError("Illegal constructor");
    this.#options = options;
    const opening = open(this.#stop.signal);
    this.#connection = markHandled(opening.then(([resource]) => resource));
    this.#opened = markHandled(opening.then(([, remoteAddress]) => ({ remoteAddress, localAddress: undefined })));
    markHandled(this.#closed.promise);
    opening.catch((error) => this.#finish(error));
    this.#readable = streamFromPull(() => this.#read(), () => this.#endReading());
    this.#writable = new WritableStream({
      start: (controller) => void (this.#controller = controller),
      write: (chunk) => (this.#lastWrite = this.#write(chunk)),
      close: () => (this.#lastWrite = this.#endWriting()),
      abort: () => this.#finish(),
    });
  }

  get readable() { return this.#readable; }
  get writable() { return this.#writable; }
  get opened() { return this.#opened; }
  get closed() { return this.#closed.promise; }
  get upgraded() { return this.#isUpgraded; }
  get secureTransport() { return this.#options.secureTransport; }

  close() {
    return this.#closing ??= this.#flush().then(() => this.#finish());
  }

  startTls(options = undefined) {
    if (this.secureTransport === "on") throw new TypeError("Cannot startTls on a TLS socket.");
    if (this.#isUpgraded) throw new TypeError("startTls has already been called on this socket.");
    if (this.secureTransport !== "starttls") {
      throw new TypeError("The `secureTransport` socket option must be set to 'starttls' for startTls to be used.");
    }
    const name = options?.expectedServerHostname === undefined ? undefined : `${options.expectedServerHostname}`;
    this.#isUpgraded = true;
    const open = async (signal) => {
      await this.#flush();
      const resource = await this.#connection;
      // The handshake takes the connection first, so that finishing this socket leaves it open.
      const handshake = perform((done) => native.startTls(resource, name, done), signal);
      this.#finish();
      return handshake;
    };
    return new Socket(INTERNAL, open, { ...this.#options, secureTransport: "on" });
  }

  // Runs a native operation on the connection. Its failure ends the socket.
  async #perform(start) {
    if (native.current() !== this.#scope) {
      throw new Error("Cannot perform I/O on behalf of a different request: the socket belongs to another one.");
    }
    try {
      const resource = await this.#connection;
      return await perform((done) => start(resource, done), this.#stop.signal);
    } catch (error) {
      this.#finish(error);
      throw error;
    }
  }

  async #read() {
    const chunk = await this.#perform(native.read).catch((error) => {
      if (!this.#isClosed) throw error;
    });
    if (!chunk) this.#endReading();
    return chunk;
  }

  async #write(chunk) {
    const bytes = typeof chunk === "string" ? encode(chunk) : toBytes(chunk);
    if (!bytes) throw new TypeError("A socket accepts only strings, ArrayBuffers and their views.");
    await this.#perform((resource, done) => native.write(resource, bytes, done));
  }

  #endReading() {
    this.#hasReadEnd = true;
    if (this.#hasWriteEnd || !this.#options.allowHalfOpen) this.close();
  }

  async #endWriting() {
    await this.#perform(native.shutdown);
    this.#hasWriteEnd = true;
    if (this.#hasReadEnd) this.#finish();
  }

  // Waits for the queued writes. The stream starts each only after the previous one, so this waits until none follows.
  async #flush() {
    for (let last; last !== this.#lastWrite && !this.#stop.signal.aborted;) {
      await (last = this.#lastWrite).catch(ignore);
      await nextTurn();
    }
  }

  // Releases the connection, and settles `closed`.
  #finish(error) {
    if (this.#stop.signal.aborted) return;
    const reason = error ?? new TypeError("This socket has been closed.");
    this.#isClosed = !error;
    this.#stop.abort(reason);
    this.#controller.error(reason);
    this.#connection.then(native.release, ignore);
    if (error) this.#closed.reject(error);
    else this.#closed.resolve();
  }
}
tag(Socket);

function addressText(address) {
  if (typeof address === "string") return address;
  const hostname = `${address?.hostname}`, port = Number(address?.port);
  if (address?.hostname === undefined || !Number.isInteger(port) || port < 1 || port > 65535) {
    throw new TypeError("Invalid socket address: expected `host:port`, or a hostname and a port of 1-65535.");
  }
  return hostname.includes(":") && !hostname.startsWith("[") ? `[${hostname}]:${port}` : `${hostname}:${port}`;
}

function connect(address, options = undefined) {
  const text = addressText(address), secureTransport = options?.secureTransport ?? "off";
  if (!/:\d+$/.test(text)) throw new TypeError("Specified address is missing port.");
  if (!TRANSPORTS.includes(secureTransport)) {
    throw new TypeError(`Unsupported value in secureTransport socket option: ${secureTransport}`);
  }
  if (native.current() === 0) throw new Error("Disallowed operation called within global scope: connect in a handler");
  const open = async (signal) => {
    const opened = await perform((done) => native.connect(text, done), signal);
    return secureTransport === "on" ? perform((done) => native.startTls(opened[0], undefined, done), signal) : opened;
  };
  return new Socket(INTERNAL, open, { secureTransport, allowHalfOpen: Boolean(options?.allowHalfOpen) });
}

return { connect };
