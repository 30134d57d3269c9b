// `stream.Readable`. The fields of its state have the names that packages know from Node.js.
const { toBytes } = require("core");
const { Buffer } = require("node:buffer");
const { abortError, checkType, invalidType } = require("node/errors");
const base = require("node/stream_base");
const { Stream, createState, defineGetters, fail, finished, nextTick, streamError } = base;
const CHUNK_TYPES = "of type string or an instance of Buffer, TypedArray, or DataView";

function ReadableState(options, _, isDuplex) {
  Object.assign(this, createState(options, "readable", isDuplex), {
    buffer: [], pipes: [], flowing: null, paused: false, endEmitted: false, reading: false, readingMore: false,
    needReadable: false, emittedReadable: false, readableListening: false, resumeScheduled: false, dataEmitted: false,
    decoder: null, encoding: null,
    // The destinations whose `drain` the stream waits for.
    blocked: new Set(),
  });
  if (options?.encoding) setDecoder(this, options.encoding);
}

function setDecoder(state, encoding) {
  state.decoder = new (require("node:string_decoder").StringDecoder)(encoding);
  state.encoding = state.decoder.encoding;
}

function Readable(options) {
  if (!(this instanceof Readable)) return new Readable(options);
  this._readableState = new ReadableState(options, this, this._writableState !== undefined);
  base.initialize(this, options, ["read"], () => resumeReading(this));
}

function resumeReading(stream) {
  if (stream._readableState.needReadable) fillSoon(stream, stream._readableState);
}

// Reads ahead until the buffer is full or the source has nothing at once.
function fillSoon(stream, state) {
  if (state.readingMore || !state.constructed) return;
  state.readingMore = true;
  nextTick(() => {
    while (!state.ended && !state.reading &&
      (state.length < state.highWaterMark || (state.flowing && state.length === 0))) {
      const before = state.length;
      stream.read(0);
      if (state.length === before) break;
    }
    state.readingMore = false;
  });
}

function flow(stream) {
  while (stream._readableState.flowing && stream.read() !== null);
}

function announce(stream, state) {
  if (!state.destroyed && !state.errored && (state.length > 0 || state.ended)) {
    stream.emit("readable");
    state.emittedReadable = false;
  }
  state.needReadable = !state.flowing && !state.ended && state.length <= state.highWaterMark;
  flow(stream);
}

function announceSoon(stream, state) {
  state.needReadable = false;
  if (state.emittedReadable) return;
  state.emittedReadable = true;
  nextTick(announce, stream, state);
}

function emitData(stream, state, chunk) {
  state.dataEmitted = true;
  state.blocked.clear();
  stream.emit("data", chunk);
}

function store(state, chunk, isFirst) {
  state.length += state.objectMode ? 1 : chunk.length;
  state.buffer[isFirst ? "unshift" : "push"](chunk);
}

function endInput(stream, state) {
  state.reading = false;
  if (state.ended) return;
  const rest = state.decoder?.end();
  if (rest) store(state, rest);
  state.ended = true;
  if (state.sync) return announceSoon(stream, state);
  Object.assign(state, { needReadable: false, emittedReadable: true });
  announce(stream, state);
}

function add(stream, chunk, encoding, isFirst) {
  const state = stream._readableState;
  let isText = false;
  if (chunk === null) {
    endInput(stream, state);
    return false;
  }
  if (!state.objectMode && typeof chunk === "string") {
    encoding ||= state.defaultEncoding;
    isText = encoding === state.encoding;
    if (!isText) chunk = Buffer.from(chunk, encoding);
    if (!isText && isFirst && state.encoding) chunk = chunk.toString(state.encoding);
  } else if (!state.objectMode && chunk !== undefined && !Buffer.isBuffer(chunk)) {
    if (!ArrayBuffer.isView(chunk)) return fail(stream, invalidType("chunk", CHUNK_TYPES, chunk)) ?? false;
    chunk = Buffer.from(chunk.buffer, chunk.byteOffset, chunk.byteLength);
  }
  if (state.objectMode || chunk?.length > 0) {
    if (isFirst ? state.endEmitted : state.ended) {
      return fail(stream,
        streamError(isFirst ? "ERR_STREAM_UNSHIFT_AFTER_END_EVENT" : "ERR_STREAM_PUSH_AFTER_EOF")) ?? false;
    }
    if (state.destroyed || state.errored) return false;
    if (state.decoder && !isText && !isFirst) chunk = state.decoder.write(chunk);
  }
  if (!isFirst) state.reading = false;
  if (state.objectMode || chunk?.length > 0) {
    if (state.flowing && state.length === 0 && !state.sync &&
      stream.listenerCount("data") > 0) emitData(stream, state, chunk);
    else {
      store(state, chunk, isFirst);
      if (state.needReadable) announceSoon(stream, state);
    }
  }
  fillSoon(stream, state);
  return !state.ended && (state.length < state.highWaterMark || state.length === 0);
}

// Returns how much a read of `size` gets now. NaN stands for whatever there is.
function available(state, size) {
  if (size <= 0 || state.length === 0) return 0;
  if (state.objectMode) return 1;
  if (Number.isNaN(size)) return state.flowing ? state.buffer[0].length : state.length;
  return size <= state.length ? size : state.ended ? state.length : 0;
}

function take(state, size) {
  state.length -= size;
  if (state.objectMode) return state.buffer.shift();
  let count = 0, missing = size;
  while (missing > 0 && state.buffer[count].length <= missing) missing -= state.buffer[count++].length;
  const parts = state.buffer.splice(0, count);
  if (missing > 0) {
    parts.push(state.buffer[0].slice(0, missing));
    state.buffer[0] = state.buffer[0].slice(missing);
  }
  return state.decoder ? parts.join("") : parts.length === 1 ? parts[0] : Buffer.concat(parts);
}

function endSoon(stream, state) {
  nextTick(() => {
    if (state.errored || state.closeEmitted || state.endEmitted || state.length > 0) return;
    state.endEmitted = true;
    stream.emit("end");
    const write = stream._writableState;
    if (stream.writable && stream.allowHalfOpen === false) nextTick(() => stream.writable && stream.end());
    else if (state.autoDestroy &&
      (!write || (write.autoDestroy && (write.finished || write.writable === false)))) stream.destroy();
  });
}

function read(wanted) {
  const state = this._readableState;
  wanted = Number.parseInt(wanted, 10);
  if (wanted > state.highWaterMark) state.highWaterMark = 2 ** Math.ceil(Math.log2(wanted));
  if (wanted !== 0) state.emittedReadable = false;
  if (wanted === 0 && state.ended && state.length > 0 && !state.needReadable) return null;
  if (wanted === 0 && state.needReadable && (state.length >= (state.highWaterMark || 1) || state.ended)) {
    (state.length === 0 && state.ended ? endSoon : announceSoon)(this, state);
    return null;
  }
  const needsMore = state.needReadable || state.length === 0 ||
    state.length - available(state, wanted) < state.highWaterMark;
  if (needsMore && !state.ended && !state.reading && !state.destroyed && !state.errored && state.constructed) {
    state.reading = state.sync = true;
    state.needReadable ||= state.length === 0;
    try {
      this._read(state.highWaterMark);
    } catch (error) {
      fail(this, error);
    }
    state.sync = false;
  }
  const size = available(state, wanted), chunk = size > 0 ? take(state, size) : null;
  if (size === 0 && !state.ended) state.needReadable = state.length <= state.highWaterMark;
  if (state.length === 0 && !state.ended) state.needReadable = true;
  if (state.length === 0 && state.ended && !state.endEmitted) endSoon(this, state);
  if (size > 0 && !state.errorEmitted && !state.closeEmitted) emitData(this, state, chunk);
  return chunk;
}

function pipe(target, options) {
  const state = this._readableState, unpipe = () => this.unpipe(target);
  const block = () => { state.blocked.add(target); this.pause(); };
  const unblock = () => {
    state.blocked.delete(target);
    if (state.blocked.size === 0 && this.listenerCount("data") > 0) this.resume();
  };
  const onEnd = options?.end === false || target.fd === 1 || target.fd === 2 ? unpipe : () => target.end();
  const onData = (chunk) => { if (target.write(chunk) === false && state.pipes.includes(target)) block(); };
  const listeners = {
    drain: unblock, close: unpipe, finish: unpipe,
    error(error) {
      unpipe();
      target.removeListener("error", listeners.error);
      if (target.listenerCount("error") > 0) return;
      if ((target._writableState ?? target._readableState)?.errorEmitted === false) fail(target, error);
      else target.emit("error", error);
    },
    unpipe: (source, info) => {
      if (source !== this || info?.hasUnpiped !== false) return;
      info.hasUnpiped = true;
      for (const [type, listener] of Object.entries(listeners)) target.removeListener(type, listener);
      this.removeListener("end", onEnd).removeListener("data", onData);
      if (state.blocked.has(target)) unblock();
    },
  };
  state.pipes.push(target);
  if (state.endEmitted) nextTick(onEnd);
  else this.once("end", onEnd);
  for (const [type, listener] of Object.entries(listeners)) {
    target[type === "error" ? "prependListener" : "on"](type, listener);
  }
  this.on("data", onData);
  target.emit("pipe", this);
  if (target.writableNeedDrain === true) block();
  else if (!state.flowing) this.resume();
  return target;
}

function updateListening(stream) {
  const state = stream._readableState;
  state.readableListening = stream.listenerCount("readable") > 0;
  if (state.resumeScheduled && !state.paused) state.flowing = true;
  else if (stream.listenerCount("data") > 0) stream.resume();
  else if (!state.readableListening) state.flowing = null;
}

async function* iterate(stream, options) {
  let wake = () => {}, outcome;
  const onReadable = () => wake();
  stream.on("readable", onReadable);
  const stopWatching = finished(stream, { writable: false }, (error) => { outcome = { error }; wake(); });
  try {
    for (;;) {
      const chunk = stream.destroyed ? null : stream.read();
      if (chunk !== null) yield chunk;
      else if (outcome?.error) throw outcome.error;
      else if (outcome) return;
      else await new Promise((resolve) => wake = resolve);
    }
  } finally {
    if (outcome?.error || options?.destroyOnReturn !== false) stream.destroy(outcome ? null : abortError());
    else {
      stream.removeListener("readable", onReadable);
      stopWatching();
    }
  }
}

const emitter = Stream.prototype;
base.extend(Readable, Stream, {
  ...base.sharedMethods, destroy: base.destroy, pipe, read,
  _read() { throw streamError("ERR_METHOD_NOT_IMPLEMENTED", "_read"); },
  push(chunk, encoding) { return add(this, chunk, encoding, false); },
  unshift(chunk, encoding) { return add(this, chunk, encoding, true); },
  isPaused() { return this._readableState.paused || this._readableState.flowing === false; },
  setEncoding(encoding) {
    const state = this._readableState;
    setDecoder(state, encoding);
    const text = state.buffer.splice(0).map((chunk) => state.decoder.write(chunk)).join("");
    state.length = 0;
    if (text) store(state, text);
    return this;
  },
  unpipe(target) {
    const { pipes } = this._readableState, index = pipes.indexOf(target);
    const removed = !target ? pipes.splice(0) : index < 0 ? [] : pipes.splice(index, 1);
    if (removed.length > 0 && pipes.length === 0) this.pause();
    for (const item of removed) item.emit("unpipe", this, { hasUnpiped: false });
    return this;
  },
  on(type, listener) {
    emitter.on.call(this, type, listener);
    const state = this._readableState;
    if (type === "data") {
      state.readableListening = this.listenerCount("readable") > 0;
      if (state.flowing !== false) this.resume();
    } else if (type === "readable" && !state.endEmitted && !state.readableListening) {
      Object.assign(state, { readableListening: true, needReadable: true, flowing: false, emittedReadable: false });
      if (state.length > 0) announceSoon(this, state);
      else if (!state.reading) nextTick(() => this.read(0));
    }
    return this;
  },
  removeListener(type, listener) {
    if (type === "readable") nextTick(updateListening, this);
    return emitter.removeListener.call(this, type, listener);
  },
  removeAllListeners(...args) {
    if (args[0] === "readable" || args.length === 0) nextTick(updateListening, this);
    return emitter.removeAllListeners.apply(this, args);
  },
  resume() {
    const state = this._readableState;
    state.paused = false;
    if (state.flowing) return this;
    state.flowing = !state.readableListening;
    if (state.resumeScheduled) return this;
    state.resumeScheduled = true;
    nextTick(() => {
      if (!state.reading) this.read(0);
      state.resumeScheduled = false;
      this.emit("resume");
      flow(this);
      if (state.flowing && !state.reading) this.read(0);
    });
    return this;
  },
  pause() {
    const state = this._readableState, wasFlowing = state.flowing !== false;
    Object.assign(state, { flowing: false, paused: true });
    if (wasFlowing) this.emit("pause");
    return this;
  },
  wrap(source) {
    this._read = () => source.resume?.();
    source.on("data", (chunk) => this.push(chunk) || source.pause?.()).on("end", () => this.push(null));
    source.on("error", (error) => fail(this, error)).on("close", () => this._readableState.ended || this.destroy());
    return this;
  },
  iterator(options) { return iterate(this, options); },
  [Symbol.asyncIterator]() { return iterate(this); },
});
const { prototype } = Readable;
Object.assign(prototype, { addListener: prototype.on, off: prototype.removeListener });
base.defineSharedGetters(prototype, "_readableState");
defineGetters(prototype, "_readableState", {
  readable: (state) => state.readable !== false && !state.destroyed && !state.errorEmitted && !state.endEmitted,
  readableAborted: (state) => state.readable !== false && !!(state.destroyed || state.errored) && !state.endEmitted,
  readableBuffer: (state) => state.buffer, readableDidRead: (state) => state.dataEmitted,
  readableEncoding: (state) => state.encoding, readableEnded: (state) => state.endEmitted,
  readableFlowing: (state) => state.flowing, readableHighWaterMark: (state) => state.highWaterMark,
  readableLength: (state) => state.length, readableObjectMode: (state) => state.objectMode,
}, { readable: (state, value) => state.readable = !!value, readableFlowing: (state, value) => state.flowing = value });

function from(source, options) {
  if (typeof source === "string" || Buffer.isBuffer(source)) source = [source];
  const iterator = source?.[Symbol.asyncIterator]?.() ?? source?.[Symbol.iterator]?.();
  if (!iterator) throw invalidType("iterable", "an instance of Iterable", source);
  let isDone = false;
  async function pull(stream) {
    const { value, done } = await iterator.next(), chunk = done ? null : await value;
    isDone = done;
    if (chunk === null && !done) throw streamError("ERR_STREAM_NULL_VALUES");
    stream.push(chunk);
  }
  return new Readable({
    objectMode: true, highWaterMark: 1, ...options,
    read() { pull(this).catch((error) => this.destroy(error)); },
    destroy(error, callback) {
      const close = async () => isDone || (error && iterator.throw ? iterator.throw(error) : iterator.return?.());
      close().then(() => nextTick(callback, error), (thrown) => nextTick(callback, thrown || error));
    },
  });
}

// The helpers that resemble those of iterators. They process one chunk at a time, whatever `concurrency` allows.
async function* chunksOf(stream, { signal } = {}) {
  if (signal) base.addAbortSignal(signal, stream);
  yield* stream;
}

const lazyHelpers = {
  async* map(chunks, call) { for await (const chunk of chunks) yield await call(chunk); },
  async* filter(chunks, call) { for await (const chunk of chunks) if (await call(chunk)) yield chunk; },
  async* flatMap(chunks, call) { for await (const chunk of chunks) yield* await call(chunk); },
  async* drop(chunks, count) { for await (const chunk of chunks) if (count-- <= 0) yield chunk; },
  async* take(chunks, count) {
    if (count <= 0) return;
    for await (const chunk of chunks) {
      yield chunk;
      if (--count <= 0) return;
    }
  },
};
for (const [name, helper] of Object.entries(lazyHelpers)) {
  prototype[name] = function (argument, options) {
    if (name !== "drop" && name !== "take") checkType(argument, "fn", "function");
    return from(helper(chunksOf(this, options), argument));
  };
}
Object.assign(prototype, {
  toArray(options) { return Array.fromAsync(chunksOf(this, options)); },
  async forEach(call, options) { for await (const chunk of chunksOf(this, options)) await call(chunk); },
  async find(test, options) { for await (const chunk of chunksOf(this, options)) if (await test(chunk)) return chunk; },
  async some(test, options) {
    for await (const chunk of chunksOf(this, options)) if (await test(chunk)) return true;
    return false;
  },
  async every(test, options) { return !await this.some(async (chunk) => !await test(chunk), options); },
  async reduce(combine, ...rest) {
    let result = rest.slice(0, 1);
    for await (const chunk of chunksOf(this, rest[1])) {
      result = [result.length > 0 ? await combine(result[0], chunk) : chunk];
    }
    if (result.length === 0) throw new TypeError("Reduce of an empty stream requires an initial value");
    return result[0];
  },
});

// Returns the `read` and `destroy` options of a stream that takes its chunks from a web stream.
function webSource(stream) {
  if (!base.isWebReadable(stream)) throw invalidType("readableStream", "an instance of ReadableStream", stream);
  const reader = stream.getReader();
  return {
    read() { reader.read().then(({ value, done }) => this.push(done ? null : value), (error) => this.destroy(error)); },
    destroy(error, callback) { reader.cancel(error).catch(() => {}).then(() => nextTick(callback, error)); },
  };
}

function toWeb(stream, options) {
  if (!stream?._readableState) throw invalidType("streamReadable", "an stream.Readable", stream);
  const { readableObjectMode: isObjects, readableHighWaterMark: highWaterMark } = stream;
  let isCancelled = false;
  return new ReadableStream({
    start(controller) {
      stream.pause().on("data", (chunk) => {
        if (isCancelled) return;
        controller.enqueue(!isObjects && Buffer.isBuffer(chunk) ? toBytes(chunk).slice() : chunk);
        if (controller.desiredSize <= 0) stream.pause();
      });
      finished(stream, { writable: false }, (error) =>
        isCancelled || (error ? controller.error(error) : controller.close()));
    },
    pull() { stream.resume(); },
    cancel(reason) { isCancelled = true; stream.destroy(reason ?? abortError()); },
  }, options?.strategy ?? { highWaterMark, size: (chunk) => (isObjects ? 1 : chunk.length) });
}

Object.assign(Readable, {
  ReadableState, from, toWeb,
  fromWeb: (stream, options) => new Readable({ ...options, ...webSource(stream) }),
  wrap: (source, options) => new Readable({ objectMode: source.readableObjectMode ?? true, ...options }).wrap(source),
});

return { CHUNK_TYPES, Readable, ReadableState, resumeReading, webSource };
