// Readable streams (https://streams.spec.whatwg.org/), and the parts that all streams share.
const { markHandled, tag } = require("core");

// The first argument of constructors that Workers may not call.
const INTERNAL = Symbol();
const ASYNC_ITERATOR = Object.getPrototypeOf(Object.getPrototypeOf(async function* () {}).prototype);
const noop = () => {};

function checkInternal(key) {
  if (key !== INTERNAL) throw new TypeError("Illegal constructor");
}

// Returns a promise with its resolvers. Its rejection is never reported as unhandled.
function deferred() {
  const result = Promise.withResolvers();
  markHandled(result.promise);
  return result;
}

// Rejects a deferred promise, and returns it or, unless it `isPending`, a rejected replacement.
function rejectAgain(previous, isPending, error) {
  const result = isPending ? previous : deferred();
  previous.reject(error);
  result.reject(error);
  return result;
}

// Calls a function now, and returns its result or exception as a promise.
function attempt(callback, ...args) {
  try { return Promise.resolve(callback?.(...args)); } catch (error) { return Promise.reject(error); }
}

// Returns the named methods of an underlying source, sink or transformer, bound to it.
function methodsOf(object, ...names) {
  if (Object(object) !== object) throw new TypeError("The underlying source, sink or transformer must be an object.");
  return names.map((name) => {
    const method = object[name];
    if (method !== undefined && typeof method !== "function") throw new TypeError(`${name} must be a function.`);
    return method && ((...args) => Reflect.apply(method, object, args));
  });
}

function parseStrategy(strategy, defaultMark) {
  const { highWaterMark = defaultMark, size } = strategy ?? {};
  if (size !== undefined && typeof size !== "function") throw new TypeError("size must be a function.");
  if (!(+highWaterMark >= 0)) throw new RangeError("highWaterMark must be a non-negative number.");
  return { highWaterMark: +highWaterMark, size };
}

// A queue of chunks and their total size. It is linked because `Array.prototype.shift` takes linear time.
class Queue {
  head; tail; total = 0;
  push(value, size) {
    if (!(size >= 0 && size < Infinity)) throw new RangeError("A chunk's size must be finite and non-negative.");
    const node = { value, size, next: undefined };
    this.tail = this.head ? (this.tail.next = node) : (this.head = node);
    this.total += size;
  }
  shift() {
    const { value, size, next } = this.head;
    if (!(this.head = next)) this.tail = undefined;
    this.total = Math.max(0, this.total - size);
    return value;
  }
  // Fills a `Uint8Array` from the front of a queue that holds at least as many bytes.
  moveInto(target) {
    for (let filled = 0; filled < target.length; ) {
      const node = this.head, count = Math.min(node.size, target.length - filled);
      target.set(node.value.subarray(0, count), filled);
      filled += count;
      this.total -= count;
      node.value = node.value.subarray(count);
      if ((node.size -= count) === 0) this.shift();
    }
  }
}

// Detaches the buffer of a view and returns a `Uint8Array` over the same bytes.
function takeBytes(view) {
  if (!ArrayBuffer.isView(view) || !view.byteLength) throw new TypeError("Expected a non-empty ArrayBufferView.");
  const { byteOffset, byteLength } = view;
  return new Uint8Array(view.buffer.transferToFixedLength(), byteOffset, byteLength);
}

// The state of a readable stream, which its controller and its reader share.
class Source {
  state = "readable"; storedError; queue = new Queue(); length;
  disturbed = false; started = false; pulling = false; pullAgain = false; closeRequested = false;
  // The reader's `{ closed }` while the stream is locked.
  lock;
  // Pending reads: promise resolvers, for a BYOB read also `bytes`, `View`, `elementSize` and `minBytes`.
  reads = [];
  byobRequest = null;

  constructor(underlying, strategy) {
    let start;
    [this.onCancel, this.onPull, start] = methodsOf(underlying, "cancel", "pull", "start");
    const { type, autoAllocateChunkSize, expectedLength } = underlying;
    this.isBytes = type !== undefined;
    if (this.isBytes && `${type}` !== "bytes") throw new TypeError(`"${type}" is not a valid type of ReadableStream.`);
    Object.assign(this, parseStrategy(strategy, this.isBytes ? 0 : 1));
    if (this.isBytes && this.size) throw new RangeError("A byte stream cannot have a size function.");
    if (autoAllocateChunkSize <= 0) throw new TypeError("autoAllocateChunkSize must be positive.");
    this.autoAllocateChunkSize = this.isBytes ? autoAllocateChunkSize : undefined;
    if (expectedLength !== undefined) this.length = Number(expectedLength);
    const Controller = this.isBytes ? ReadableByteStreamController : ReadableStreamDefaultController;
    this.controller = new Controller(INTERNAL, this);
    Promise.resolve(start?.(this.controller)).then(() => {
      this.started = true;
      this.pullIfNeeded();
    }, (error) => this.error(error));
  }

  get isOpen() { return this.state === "readable" && !this.closeRequested; }
  get wantsData() { return this.isOpen && this.started && (this.reads.length > 0 || this.desiredSize > 0); }
  get desiredSize() {
    return this.state === "readable" ? this.highWaterMark - this.queue.total : this.state === "closed" ? 0 : null;
  }

  pullIfNeeded() {
    if (!this.onPull || !this.wantsData) return;
    if ((this.pullAgain = this.pulling)) return;
    this.pulling = true;
    attempt(this.onPull, this.controller).then(() => {
      this.pulling = false;
      if (this.pullAgain) this.pullIfNeeded();
    }, (error) => this.error(error));
  }

  enqueue(chunk) {
    if (!this.isOpen) throw new TypeError("This ReadableStream is closed.");
    if (this.isBytes) {
      const bytes = takeBytes(chunk);
      this.byobRequest = null;
      this.queue.push(bytes, bytes.length);
    } else {
      try {
        const { size } = this;
        const chunkSize = size && this.reads.length === 0 ? +size(chunk) : 1;
        if (this.state === "readable") this.queue.push(chunk, chunkSize);
      } catch (error) {
        this.error(error);
        throw error;
      }
    }
    this.deliver();
  }

  // Completes the reads that the queue can satisfy, then closes the stream or pulls.
  deliver() {
    const { queue, reads } = this;
    while (reads.length > 0 && queue.head) {
      const read = reads[0];
      if (!read.bytes) {
        reads.shift().resolve({ value: queue.shift(), done: false });
        continue;
      }
      const isShort = queue.total < read.minBytes;
      if (isShort && !this.closeRequested) break;
      if (isShort && queue.total % read.elementSize) return this.error(new TypeError("The stream ended mid-element."));
      const count = Math.floor(Math.min(queue.total, read.bytes.length) / read.elementSize);
      queue.moveInto(read.bytes.subarray(0, count * read.elementSize));
      reads.shift().resolve({ value: filledView(read, count), done: isShort });
    }
    if (this.closeRequested && !queue.head) this.finish();
    else this.pullIfNeeded();
  }

  // Returns a request for the first pending read. It has its own buffer, whose bytes pass through the queue.
  currentRequest() {
    const [read] = this.reads;
    const size = read?.bytes ? read.bytes.length - this.queue.total : read && this.autoAllocateChunkSize;
    if (size > 0) this.byobRequest ??= new ReadableStreamBYOBRequest(INTERNAL, this, new Uint8Array(size));
    return this.byobRequest;
  }

  close() {
    if (!this.isOpen) throw new TypeError("This ReadableStream is closed.");
    // A source may call `byobRequest.respond(0)` after closing.
    if (this.isBytes) this.currentRequest();
    this.closeRequested = true;
    this.deliver();
  }

  finish(isCancelled) {
    if (this.state !== "readable") return;
    this.state = "closed";
    this.onPull = this.onCancel = undefined;
    this.lock?.closed.resolve();
    for (const read of this.reads.splice(0)) {
      read.resolve({ value: isCancelled ? undefined : filledView(read, 0), done: true });
    }
  }

  error(error) {
    if (this.state !== "readable") return;
    Object.assign(this, { state: "errored", storedError: error, queue: new Queue(), byobRequest: null });
    this.onPull = this.onCancel = undefined;
    this.lock?.closed.reject(error);
    for (const read of this.reads.splice(0)) read.reject(error);
  }

  cancel(reason) {
    this.disturbed = true;
    if (this.state === "errored") return Promise.reject(this.storedError);
    const { onCancel } = this;
    this.queue = new Queue();
    this.byobRequest = null;
    this.finish(true);
    return attempt(onCancel, reason).then(noop);
  }

  read(target) {
    this.disturbed = true;
    if (this.state === "errored") return Promise.reject(this.storedError);
    if (this.state === "closed") return Promise.resolve({ value: filledView(target, 0), done: true });
    const read = target ? { ...Promise.withResolvers(), ...target } : Promise.withResolvers();
    this.reads.push(read);
    this.deliver();
    return read.promise;
  }

  acquire() {
    if (this.lock) throw lockedError();
    this.lock = { closed: deferred() };
    if (this.state === "closed") this.lock.closed.resolve();
    if (this.state === "errored") this.lock.closed.reject(this.storedError);
    return this.lock;
  }

  release() {
    const error = releasedError();
    this.lock.closed = rejectAgain(this.lock.closed, this.state === "readable", error);
    this.lock = undefined;
    for (const read of this.reads.splice(0)) read.reject(error);
  }
}

const lockedError = () => new TypeError("This ReadableStream is currently locked to a reader.");
const releasedError = () => new TypeError("This ReadableStream reader has been released.");
const filledView = (read, count) => read?.bytes && new read.View(read.bytes.buffer, read.bytes.byteOffset, count);
let sourceOf, readInto;

class Controller {
  #source;
  constructor(key, source) { checkInternal(key); this.#source = source; }
  get desiredSize() { return this.#source.desiredSize; }
  enqueue(chunk) { this.#source.enqueue(chunk); }
  close() { this.#source.close(); }
  error(error) { this.#source.error(error); }
}

class ReadableStreamDefaultController extends Controller {}

class ReadableByteStreamController extends Controller {
  #source;
  constructor(key, source) { super(key, source); this.#source = source; }
  get byobRequest() { return this.#source.currentRequest(); }
}

class ReadableStreamBYOBRequest {
  #source; #view;
  constructor(key, source, view) { checkInternal(key); this.#source = source; this.#view = view; }
  get view() { return this.#source.byobRequest === this ? this.#view : null; }
  respond(count) {
    if (count > this.view?.length) throw new RangeError("More bytes were written than the view holds.");
    this.respondWithNewView(this.view?.subarray(0, count));
  }
  respondWithNewView(view) {
    if (!this.view) throw new TypeError("This ReadableStreamBYOBRequest has been invalidated.");
    if (this.#source.isOpen || view.byteLength > 0) this.#source.enqueue(view);
    else this.#source.byobRequest = null;
  }
}

class Reader {
  #source; #lock;
  static { readInto = (reader, target) => reader.#source?.read(target) ?? Promise.reject(releasedError()); }
  constructor(stream) { this.#source = sourceOf(stream); this.#lock = this.#source.acquire(); }
  get closed() { return this.#lock.closed.promise; }
  cancel(reason) { return this.#source?.cancel(reason) ?? Promise.reject(releasedError()); }
  releaseLock() { this.#source?.release(); this.#source = undefined; }
}

class ReadableStreamDefaultReader extends Reader {
  read() { return readInto(this); }
}

class ReadableStreamBYOBReader extends Reader {
  constructor(stream) {
    if (!sourceOf(stream).isBytes) throw new TypeError("This ReadableStream does not support BYOB reads.");
    super(stream);
  }
  read(view, options) {
    return attempt(() => {
      const elementSize = view.BYTES_PER_ELEMENT ?? 1, minBytes = Math.trunc(options?.min ?? 1) * elementSize;
      if (!(minBytes > 0)) throw new TypeError("min must be positive.");
      if (view.byteLength && minBytes > view.byteLength) throw new RangeError("min exceeds the length of the view.");
      const View = globalThis[view[Symbol.toStringTag]];
      return readInto(this, { bytes: takeBytes(view), View, elementSize, minBytes });
    });
  }
  async readAtLeast(min, view) {
    const { value, done } = await this.read(view, { min });
    return { value, done: done && !value?.byteLength };
  }
}

class ReadableStream {
  #source;
  static { sourceOf = (stream) => stream.#source; }
  constructor(underlying = {}, strategy = {}) { this.#source = new Source(underlying, strategy); }
  get locked() { return this.#source.lock !== undefined; }
  cancel(reason) { return this.#source.lock ? Promise.reject(lockedError()) : this.#source.cancel(reason); }

  getReader(options) {
    const mode = options?.mode;
    if (mode !== undefined && `${mode}` !== "byob") throw new TypeError('mode must be undefined or "byob".');
    return mode ? new ReadableStreamBYOBReader(this) : new ReadableStreamDefaultReader(this);
  }

  pipeTo(writable, options) { return attempt(() => require("writable").pipe(this.#source, writable, options)); }
  pipeThrough({ readable, writable }, options) {
    sourceOf(readable);
    markHandled(require("writable").pipe(this.#source, writable, options));
    return readable;
  }

  tee() {
    const source = this.#source, { closed } = source.acquire(), cancelled = deferred(), reasons = [];
    let reading;
    const pull = () => (reading ??= source.read().then(({ value, done }) => {
      reading = undefined;
      // A byte stream detaches its chunks, so the first of two branches gets a copy.
      sources.filter((branch) => branch.isOpen).forEach((branch, index, all) => {
        if (done) branch.close();
        else if (branch.isOpen) branch.enqueue(source.isBytes && index + 1 < all.length ? value.slice() : value);
      });
    }));
    const cancel = (index, reason) => {
      reasons[index] = reason;
      if (0 in reasons && 1 in reasons) cancelled.resolve(source.cancel(reasons));
      return cancelled.promise;
    };
    const type = source.isBytes ? "bytes" : undefined, expectedLength = knownLength(this);
    const branches = [0, 1].map((index) =>
      new ReadableStream({ type, expectedLength, pull, cancel: (reason) => cancel(index, reason) }));
    const sources = branches.map(sourceOf);
    closed.promise.catch((error) => sources.forEach((branch) => branch.error(error))).then(cancelled.resolve);
    return branches;
  }

  values(options) {
    const reader = new ReadableStreamDefaultReader(this), preventCancel = options?.preventCancel;
    let finished = false, previous;
    const finish = () => { finished = true; reader.releaseLock(); };
    const inOrder = (step) => (previous = previous ? previous.then(step, step) : step());
    const next = () => finished ? Promise.resolve({ value: undefined, done: true }) : reader.read().then(
      (result) => { if (result.done) finish(); return result; },
      (error) => { finish(); throw error; });
    const stop = async (value) => {
      const cancelled = finished || preventCancel || reader.cancel(value);
      finish();
      await cancelled;
      return { value, done: true };
    };
    return { __proto__: ASYNC_ITERATOR, next: () => inOrder(next), return: (value) => inOrder(() => stop(value)) };
  }

  static from(iterable) {
    const open = iterable[Symbol.asyncIterator], iterator = (open ?? iterable[Symbol.iterator]).call(iterable);
    const checked = (result) => {
      if (Object(result) !== result) throw new TypeError("An iterator and its results must be objects.");
      return result;
    };
    const { next } = checked(iterator);
    return new ReadableStream({
      async pull(controller) {
        const { done, value } = checked(await next.call(iterator));
        if (done) controller.close();
        else controller.enqueue(open ? value : await value);
      },
      async cancel(reason) { if (iterator.return != null) checked(await iterator.return(reason)); },
    }, { highWaterMark: 0 });
  }
}
ReadableStream.prototype[Symbol.asyncIterator] = ReadableStream.prototype.values;

class QueuingStrategy {
  #highWaterMark;
  constructor({ highWaterMark }) {
    if (highWaterMark === undefined) throw new TypeError("highWaterMark is required.");
    this.#highWaterMark = +highWaterMark;
  }
  get highWaterMark() { return this.#highWaterMark; }
}
class CountQueuingStrategy extends QueuingStrategy { size() { return 1; } }
class ByteLengthQueuingStrategy extends QueuingStrategy { size(chunk) { return chunk.byteLength; } }

const isDisturbed = (stream) => sourceOf(stream).disturbed;
const knownLength = (stream) => (isDisturbed(stream) ? undefined : sourceOf(stream).length);

function streamFromPull(next, cancel, expectedLength) {
  async function pull(controller) {
    let chunk;
    do chunk = await next(); while (chunk?.length === 0);
    if (sourceOf(stream).isOpen) chunk ? controller.enqueue(chunk) : controller.close();
  }
  const stream = new ReadableStream({ type: "bytes", pull, cancel, expectedLength });
  return stream;
}

function streamFromBytes(bytes) {
  function start(controller) {
    if (bytes.length > 0) controller.enqueue(bytes.slice());
    controller.close();
  }
  return new ReadableStream({ type: "bytes", start, expectedLength: bytes.length });
}

const classes = {
  ByteLengthQueuingStrategy, CountQueuingStrategy, ReadableByteStreamController, ReadableStream,
  ReadableStreamBYOBReader, ReadableStreamBYOBRequest, ReadableStreamDefaultController, ReadableStreamDefaultReader,
};
tag(...Object.values(classes));
return {
  ...classes, isDisturbed, knownLength, streamFromBytes, streamFromPull,
  INTERNAL, Queue, attempt, checkInternal, deferred, methodsOf, noop, parseStrategy, rejectAgain, sourceOf,
};
