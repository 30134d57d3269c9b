// Joins one end of a socket pair (see socket.js) to a connection. The request that opened the connection owns all of
// its operations, whichever request is sending.
const { DISCONNECTED, RESTARTED, deliver, isMessage, listen, post } = require("socket");
// The time that the Worker has to accept a client's socket, and the peer to reply to a Close frame.
const PEER_TIMEOUT_MS = 10000;
// The time after which a Close frame is echoed for a Worker that has not replied to it.
const REPLY_TIMEOUT_MS = 1000;
// A connection that is passed on to another one is not read while that has this much queued.
const HIGH_WATER_BYTES = 256 << 10;
const OVERFLOW_CODE = 1013;

class Wire {
  #connection; #peer; #hold; #background; #reading; #timer;
  #queuedBytes = 0;
  #isStarted = false; #isFinished = false; #hasSentClose = false; #hasReceivedClose = false;

  // `hold` is the operation that keeps a client's request alive. An outbound connection has none.
  constructor(end, connection, hold) {
    [this.#connection, this.#peer, this.#hold, end.wire] = [connection, end.peer, hold, this];
    if (hold && !this.#peer.sink) {
      this.#setTimer(PEER_TIMEOUT_MS, () => {
        reportError(new Error("The other end of the WebSocket in a Response was never accepted: call accept()."));
        this.#close(1011, "");
        this.finish(DISCONNECTED);
      });
    }
    listen(end, "released", (item) => this.#send(item));
    if (this.#peer.sink) this.start();
  }

  #asOwner(work) { return native.asOwner(this.#connection, work); }

  #setTimer(delay, callback) {
    clearTimeout(this.#timer);
    this.#timer = this.#asOwner(() => setTimeout(callback, delay));
  }

  // Starts reading, once the other end is accepted.
  start() {
    if (this.#isStarted || this.#isFinished) return;
    this.#isStarted = true;
    if (!this.#hasSentClose) clearTimeout(this.#timer);
    // As on workerd, an open outbound socket counts as a `waitUntil` task.
    if (!this.#hold) this.#background = this.#asOwner((id) => native.addBackground(id, 1));
    this.#read();
  }

  #read() {
    if (this.#isFinished) return;
    this.#reading = this.#asOwner(() => native.receive(this.#connection, (_, event) => this.#receive(event)));
    if (this.#reading === undefined) this.finish(DISCONNECTED);
  }

  #receive(event) {
    if (event === null) return this.finish(DISCONNECTED, true);
    if (this.#hasReceivedClose) return this.finish();
    if (isMessage(event)) {
      return deliver(this.#peer, event, () => this.#peer.wire?.#waitForFlush(() => this.#read()) || this.#read());
    }
    const [code, reason, isFailure] = event, item = { code, reason, wasClean: true };
    if (isFailure) return this.#fail(code, reason, true);
    this.#hasReceivedClose = true;
    if (this.#hasSentClose) return this.finish(item, true);
    const echo = () => (this.#close(code, reason), this.finish(DISCONNECTED, true));
    if (!this.#peer.allowsHalfOpen) this.#setTimer(this.#peer.wire ? PEER_TIMEOUT_MS : REPLY_TIMEOUT_MS, echo);
    // Reading continues only to notice a disconnect.
    this.#read();
    deliver(this.#peer, item);
  }

  // Returns whether too much is queued, and in that case calls back when the queue is empty.
  #waitForFlush(callback) {
    if (this.#queuedBytes < HIGH_WATER_BYTES || this.#isFinished) return false;
    return this.#asOwner(() => native.flush(this.#connection, callback)) !== undefined;
  }

  #send(item) {
    if (this.#isFinished) return;
    if (isMessage(item)) {
      const result = native.send(this.#connection, typeof item === "string" ? item : new Uint8Array(item));
      if (typeof result === "number") this.#queuedBytes = result;
      else if (result) this.#fail(result[0], result[1]);
      else this.finish(DISCONNECTED);
      return;
    }
    this.#close(item.code ?? DISCONNECTED.code, item.reason ?? "");
    if (this.#hasReceivedClose || !item.wasClean) this.finish();
    else this.#setTimer(PEER_TIMEOUT_MS, () => this.finish(DISCONNECTED, true));
  }

  #close(code, reason) {
    this.#hasSentClose = true;
    native.close(this.#connection, code, reason);
  }

  #fail(code, reason, isTask) {
    this.#close(code, reason);
    if (code !== OVERFLOW_CODE) return this.finish({ error: new Error(`WebSocket protocol error: ${reason}`) }, isTask);
    console.warn("A WebSocket was closed, because too much data was buffered for it.");
    this.finish({ code, reason, wasClean: false }, isTask);
  }

  // Releases the connection and passes a last item to the other end, at once if none of the Worker's code is running.
  finish(item, isTask) {
    if (this.#isFinished) return;
    this.#isFinished = true;
    clearTimeout(this.#timer);
    for (const operation of [this.#reading, this.#hold]) if (operation) native.cancel(operation);
    if (this.#background) native.addBackground(this.#background, -1);
    native.release(this.#connection);
    if (!item) return;
    if (isTask) deliver(this.#peer, item);
    else post(this.#peer, item);
  }
}

// Accepts the WebSocket handshake of request `id`.
function accept(id, fields, end) {
  const [connection, hold] = native.accept(id, fields, () => end.wire.finish(RESTARTED, true)) ?? [];
  if (connection) return void new Wire(end, connection, hold);
  listen(end, "released", () => {});
  post(end.peer, DISCONNECTED);
}

return { accept, attach: (end, connection) => new Wire(end, connection), cancel: native.cancel, open: native.open };
