// Writable streams and piping (https://streams.spec.whatwg.org/).
const { encode, markHandled, tag, toBytes } = require("core");
const { INTERNAL, Queue, attempt, checkInternal, deferred, methodsOf, noop, parseStrategy, rejectAgain } =
  require("streams");

const lockedError = () => new TypeError("This WritableStream is currently locked to a writer.");
const releasedError = () => new TypeError("This WritableStream writer has been released.");
const closedError = () => new TypeError("This WritableStream has been closed.");

const copyBytes = (chunk) => (typeof chunk === "string" ? encode(chunk) : toBytes(chunk)?.slice());

// The state of a writable stream, which its controller and its writer share.
class Sink {
  // "writable", "erroring", "errored" or "closed".
  state = "writable"; storedError;
  // Writes stay queued until they complete. Each has a `chunk` and promise resolvers.
  queue = new Queue();
  closeRequest; abortRequest; abortController;
  // Whether `start`, `write` or `close` of the underlying sink is running.
  busy = true;
  // The writer's `{ ready, closed }` while the stream is locked.
  lock;
  // Whether chunks are copied into new `Uint8Array`s when they are written, so that the caller can reuse its buffer.
  // A chunk of another type becomes `undefined`.
  isBytes = false;

  constructor(underlying, strategy) {
    let start;
    [this.onAbort, this.onClose, start, this.onWrite] = methodsOf(underlying, "abort", "close", "start", "write");
    if (underlying.type !== undefined) throw new RangeError("A WritableStream cannot have a type.");
    Object.assign(this, parseStrategy(strategy, 1));
    this.backpressure = this.highWaterMark <= 0;
    this.controller = new WritableStreamDefaultController(INTERNAL, this);
    this.run(Promise.resolve(start?.(this.controller)), noop, noop);
  }

  get isOpen() { return this.state === "writable" && !this.closeRequest; }
  get isFinished() { return this.state === "closed" || this.state === "errored"; }
  get desiredSize() {
    return this.state === "writable" ? this.highWaterMark - this.queue.total : this.state === "closed" ? 0 : null;
  }

  // Waits for a call of the underlying sink, then starts the next one.
  run(promise, succeed, fail) {
    const settle = (handler) => (value) => {
      this.busy = false;
      handler(value);
      this.advance();
    };
    this.busy = true;
    promise.then(settle(succeed), settle((error) => { fail(error); this.error(error); }));
  }

  advance() {
    if (this.busy || this.isFinished) return;
    if (this.state === "erroring") return this.finishErroring();
    const write = this.queue.head?.value;
    if (!write && !this.closeRequest) return;
    this.busy = true;
    if (write) {
      this.run(attempt(this.onWrite, write.chunk, this.controller), () => {
        this.queue.shift().resolve();
        this.updateBackpressure();
      }, write.reject);
      return;
    }
    this.run(attempt(this.onClose), () => {
      this.state = "closed";
      for (const request of [this.closeRequest, this.abortRequest, this.lock?.closed]) request?.resolve();
    }, (error) => {
      for (const request of [this.closeRequest, this.abortRequest]) request?.reject(error);
      this.abortRequest = undefined;
    });
  }

  updateBackpressure() {
    if (!this.isOpen || this.backpressure === this.desiredSize <= 0) return;
    this.backpressure = !this.backpressure;
    if (this.lock && this.backpressure) this.lock.ready = deferred();
    else this.lock?.ready.resolve();
  }

  write(chunk) {
    const write = Promise.withResolvers(), { lock, size } = this;
    try {
      write.chunk = this.isBytes ? copyBytes(chunk) : chunk;
      const chunkSize = size && this.isOpen ? +size(write.chunk) : 1;
      if (lock !== this.lock) return Promise.reject(releasedError());
      if (this.isOpen) this.queue.push(write, chunkSize);
    } catch (error) {
      this.error(error);
    }
    if (!this.isOpen) {
      const isClosing = this.state !== "errored" && this.closeRequest;
      return Promise.reject(isClosing ? closedError() : this.storedError);
    }
    this.updateBackpressure();
    this.advance();
    return write.promise;
  }

  close() {
    if (this.isFinished || this.closeRequest) return Promise.reject(closedError());
    if (this.state === "writable") this.lock?.ready.resolve();
    this.backpressure = false;
    this.closeRequest = Promise.withResolvers();
    this.advance();
    return this.closeRequest.promise;
  }

  abort(reason) {
    if (!this.isFinished) (this.abortController ??= new AbortController()).abort(reason);
    if (this.isFinished) return Promise.resolve();
    const request = (this.abortRequest ??= { ...Promise.withResolvers(), wasErroring: this.state === "erroring" });
    this.error(reason);
    return request.promise;
  }

  error(error) {
    if (this.state !== "writable") return;
    this.state = "erroring";
    this.storedError = error;
    if (this.lock) this.lock.ready = rejectAgain(this.lock.ready, this.backpressure, error);
    this.advance();
  }

  finishErroring() {
    const { abortRequest, storedError } = this;
    const rejectClosed = () => [this.closeRequest, this.lock?.closed].forEach((waiter) => waiter?.reject(storedError));
    this.state = "errored";
    while (this.queue.head) this.queue.shift().reject(storedError);
    if (abortRequest && !abortRequest.wasErroring) {
      attempt(this.onAbort, storedError).then(() => abortRequest.resolve(), abortRequest.reject).then(rejectClosed);
    } else {
      abortRequest?.reject(storedError);
      rejectClosed();
    }
  }

  acquire() {
    if (this.lock) throw lockedError();
    const { ready, closed } = (this.lock = { ready: deferred(), closed: deferred() });
    if (this.state === "erroring" || this.state === "errored") ready.reject(this.storedError);
    else if (!this.backpressure) ready.resolve();
    if (this.state === "errored") closed.reject(this.storedError);
    if (this.state === "closed") closed.resolve();
    return this.lock;
  }

  release() {
    const error = releasedError(), { lock } = this;
    lock.ready = rejectAgain(lock.ready, this.isOpen && this.backpressure, error);
    lock.closed = rejectAgain(lock.closed, !this.isFinished, error);
    this.lock = undefined;
  }
}

let sinkOf;

class WritableStreamDefaultController {
  #sink;
  constructor(key, sink) { checkInternal(key); this.#sink = sink; }
  get signal() { return (this.#sink.abortController ??= new AbortController()).signal; }
  error(error) { this.#sink.error(error); }
}

class WritableStreamDefaultWriter {
  #sink; #lock;
  constructor(stream) { this.#sink = sinkOf(stream); this.#lock = this.#sink.acquire(); }
  get ready() { return this.#lock.ready.promise; }
  get closed() { return this.#lock.closed.promise; }
  get desiredSize() {
    if (!this.#sink) throw releasedError();
    return this.#sink.desiredSize;
  }
  write(chunk) { return this.#sink?.write(chunk) ?? Promise.reject(releasedError()); }
  close() { return this.#sink?.close() ?? Promise.reject(releasedError()); }
  abort(reason) { return this.#sink?.abort(reason) ?? Promise.reject(releasedError()); }
  releaseLock() { this.#sink?.release(); this.#sink = undefined; }
}

class WritableStream {
  #sink;
  static { sinkOf = (stream) => stream.#sink; }
  constructor(underlying = {}, strategy = {}) { this.#sink = new Sink(underlying, strategy); }
  get locked() { return this.#sink.lock !== undefined; }
  getWriter() { return new WritableStreamDefaultWriter(this); }
  close() { return this.#sink.lock ? Promise.reject(lockedError()) : this.#sink.close(); }
  abort(reason) { return this.#sink.lock ? Promise.reject(lockedError()) : this.#sink.abort(reason); }
}

// Pipes the state of a readable stream to a writable stream. Throws if it cannot start.
function pipe(source, writable, options) {
  const sink = sinkOf(writable), { preventAbort, preventCancel, preventClose, signal } = options ?? {};
  if (signal !== undefined && !(signal instanceof AbortSignal)) throw new TypeError("signal must be an AbortSignal.");
  if (sink.lock) throw lockedError();
  const reader = source.acquire(), writer = sink.acquire(), result = Promise.withResolvers();
  let stopping = false, lastWrite;
  source.disturbed = writer.isPipe = true;

  // Waits for the chunks that were read, runs the actions, and settles the pipe. `failure` is `{ error }` or absent.
  async function stop(failure, ...actions) {
    if (stopping) return;
    stopping = true;
    if (sink.isOpen) for (let awaited = null; awaited !== lastWrite; ) await (awaited = lastWrite);
    const running = actions.map((action) => action && action(failure?.error));
    await Promise.all(running).catch((error) => (failure = { error }));
    sink.release();
    source.release();
    signal?.removeEventListener("abort", onAbort);
    failure ? result.reject(failure.error) : result.resolve();
  }
  const abort = !preventAbort && ((error) => sink.abort(error));
  const cancel = !preventCancel && ((error) => source.cancel(error));
  const close = !preventClose && (() => {
    if (sink.state === "errored") return Promise.reject(sink.storedError);
    return sink.closeRequest ? undefined : sink.close();
  });
  const onAbort = () => stop({ error: signal.reason },
    (error) => sink.state === "writable" && abort && abort(error),
    (error) => source.state === "readable" && cancel && cancel(error));
  const checkStates = () => {
    if (source.state === "errored") stop({ error: source.storedError }, abort);
    else if (sink.state === "errored") stop({ error: sink.storedError }, cancel);
    else if (source.state === "closed") stop(undefined, close);
    else if (sink.closeRequest) stop({ error: closedError() }, cancel);
  };
  async function copy() {
    while (await writer.ready.promise, !stopping) {
      const { value, done } = await source.read();
      if (done || sink.lock !== writer) return;
      lastWrite = sink.write(value).catch(noop);
    }
  }

  if (signal?.aborted) onAbort();
  else signal?.addEventListener("abort", onAbort);
  checkStates();
  for (const { closed } of [reader, writer]) closed.promise.then(checkStates, checkStates);
  markHandled(copy());
  return result.promise;
}

tag(WritableStream, WritableStreamDefaultController, WritableStreamDefaultWriter);
return { WritableStream, WritableStreamDefaultController, WritableStreamDefaultWriter, pipe, sinkOf };
