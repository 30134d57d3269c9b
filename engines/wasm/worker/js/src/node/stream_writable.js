// `stream.Writable`. The fields of its state have the names that packages know from Node.js.
const { Buffer } = require("node:buffer");
const { abortError, invalidType, unknownEncoding } = require("node/errors");
const base = require("node/stream_base");
const { CHUNK_TYPES } = require("node/stream_readable");
const { Stream, fail, nextTick, streamError } = base;

function WritableState(options, _, isDuplex) {
  Object.assign(this, base.createState(options, "writable", isDuplex), {
    buffered: [], corked: 0, writing: false, needDrain: false, ending: false, finalCalled: false,
    prefinished: false, finished: false, isFlushing: false, endCallbacks: [],
    decodeStrings: options?.decodeStrings !== false,
  });
}
WritableState.prototype.getBuffer = function () { return this.buffered.slice(); };

function Writable(options) {
  if (!(this instanceof Writable) && !this?._readableState) return new Writable(options);
  this._writableState = new WritableState(options, this, this._readableState !== undefined);
  base.initialize(this, options, ["write", "writev", "final"], () => resumeWriting(this));
}

// A duplex stream inherits from Readable only.
Object.defineProperty(Writable, Symbol.hasInstance, {
  value(object) {
    return this.prototype.isPrototypeOf(object) ||
      (this === Writable && object?._writableState instanceof WritableState);
  },
});

function resumeWriting(stream) {
  flush(stream, stream._writableState);
  finishIfDone(stream, stream._writableState);
}

// Fails the writes and the `end` calls that can no longer complete.
function abandon(state) {
  if (state.writing) return;
  for (const { size, callback } of state.buffered.splice(0)) {
    state.length -= size;
    callback?.(state.errored ?? streamError("ERR_STREAM_DESTROYED", "write"));
  }
  for (const callback of state.endCallbacks.splice(0)) {
    callback(state.errored ?? streamError("ERR_STREAM_DESTROYED", "end"));
  }
}

function afterWrite(stream, state, writes, error) {
  if (!error && state.needDrain && state.length === 0 && !state.ending && !state.destroyed) {
    state.needDrain = false;
    stream.emit("drain");
  }
  for (const { callback } of writes) callback?.(error ?? null);
  if (error || state.destroyed) abandon(state);
  if (error) fail(stream, error);
  else finishIfDone(stream, state);
}

function startWrite(stream, state, writes) {
  let isDone = false;
  const done = (error) => {
    if (isDone) return fail(stream, streamError("ERR_MULTIPLE_CALLBACK"));
    isDone = true;
    state.writing = false;
    for (const { size } of writes) state.length -= size;
    base.recordError(stream, error);
    const isSync = state.sync;
    flush(stream, state);
    if (isSync) nextTick(afterWrite, stream, state, writes, error);
    else afterWrite(stream, state, writes, error);
  };
  state.writing = state.sync = true;
  if (writes.length > 1) stream._writev(writes, done);
  else stream._write(writes[0].chunk, writes[0].encoding, done);
  state.sync = false;
}

function flush(stream, state) {
  if (state.isFlushing) return;
  state.isFlushing = true;
  try {
    while (state.buffered.length > 0 && !state.writing && !state.corked && !state.errored && !state.destroyed &&
      state.constructed) {
      startWrite(stream, state, stream._writev ? state.buffered.splice(0) : [state.buffered.shift()]);
    }
  } finally {
    state.isFlushing = false;
  }
}

const isDrained = (state) => state.ending && state.constructed && state.length === 0 && state.buffered.length === 0 &&
  !state.writing && !state.finished && !state.errored && !state.destroyed;

function finishIfDone(stream, state) {
  if (!isDrained(state) || state.finalCalled) return;
  state.finalCalled = true;
  const finish = (error) => {
    if (error) {
      for (const callback of state.endCallbacks.splice(0)) callback(error);
      return fail(stream, error, true);
    }
    if (!isDrained(state)) return;
    state.prefinished = true;
    stream.emit("prefinish");
    nextTick(() => {
      if (state.errored || state.destroyed) return;
      state.finished = true;
      for (const callback of state.endCallbacks.splice(0)) callback(null);
      stream.emit("finish");
      const read = stream._readableState;
      if (state.autoDestroy && (!read || (read.autoDestroy && (read.endEmitted || read.readable === false)))) {
        stream.destroy();
      }
    });
  };
  if (typeof stream._final === "function") base.invoke(stream, (callback) => stream._final(callback), finish);
  else finish();
}

// Returns whether there is room for more, or the error that refused the chunk.
function write(stream, chunk, encoding, callback) {
  const state = stream._writableState;
  if (typeof encoding === "function") [encoding, callback] = [undefined, encoding];
  if (typeof callback !== "function") callback = undefined;
  if (encoding && encoding !== "buffer" && !Buffer.isEncoding(encoding)) throw unknownEncoding(encoding);
  encoding ||= state.defaultEncoding;
  if (chunk === null) throw streamError("ERR_STREAM_NULL_VALUES");
  if (!state.objectMode && (typeof chunk !== "string" || state.decodeStrings)) {
    if (typeof chunk === "string") chunk = Buffer.from(chunk, encoding);
    else if (!ArrayBuffer.isView(chunk)) throw invalidType("chunk", CHUNK_TYPES, chunk);
    else if (!Buffer.isBuffer(chunk)) chunk = Buffer.from(chunk.buffer, chunk.byteOffset, chunk.byteLength);
    encoding = "buffer";
  }
  if (state.ending || state.destroyed) {
    const error = streamError(state.ending ? "ERR_STREAM_WRITE_AFTER_END" : "ERR_STREAM_DESTROYED", "write");
    if (callback) nextTick(callback, error);
    fail(stream, error, true);
    return error;
  }
  const size = state.objectMode ? 1 : chunk.length;
  state.length += size;
  state.buffered.push({ chunk, encoding, callback, size });
  const hasRoom = state.length < state.highWaterMark || state.length === 0;
  if (!hasRoom) state.needDrain = true;
  flush(stream, state);
  return hasRoom && !state.errored && !state.destroyed;
}

const methods = {
  write(chunk, encoding, callback) { return write(this, chunk, encoding, callback) === true; },
  _write(chunk, encoding, callback) {
    if (!this._writev) throw streamError("ERR_METHOD_NOT_IMPLEMENTED", "_write");
    this._writev([{ chunk, encoding }], callback);
  },
  _writev: null,
  cork() { this._writableState.corked++; },
  uncork() {
    const state = this._writableState;
    if (state.corked > 0 && --state.corked === 0) flush(this, state);
  },
  setDefaultEncoding(encoding) {
    if (!Buffer.isEncoding(encoding)) throw unknownEncoding(encoding);
    this._writableState.defaultEncoding = encoding.toLowerCase();
    return this;
  },
  end(chunk, encoding, callback) {
    const state = this._writableState;
    if (typeof chunk === "function") [chunk, callback] = [undefined, chunk];
    else if (typeof encoding === "function") [encoding, callback] = [undefined, encoding];
    let error = chunk == null ? undefined : write(this, chunk, encoding);
    state.corked = 0;
    flush(this, state);
    if (!(error instanceof Error)) {
      error = state.finished ? streamError("ERR_STREAM_ALREADY_FINISHED", "end") : state.errored;
      if (state.destroyed) error ??= streamError("ERR_STREAM_DESTROYED", "end");
    }
    if (typeof callback === "function" && error) nextTick(callback, error);
    else if (typeof callback === "function") state.endCallbacks.push(callback);
    if (!state.errored && !state.ending) {
      state.ending = true;
      finishIfDone(this, state);
      state.ended = true;
    }
    return this;
  },
  destroy(error, callback) {
    if (!this._writableState.destroyed) nextTick(abandon, this._writableState);
    return base.destroy.call(this, error, callback);
  },
};

function defineWritableGetters(prototype) {
  base.defineGetters(prototype, "_writableState", {
    writable: (state) => state.writable !== false && !state.destroyed && !state.errored && !state.ending,
    writableAborted: (state) => state.writable !== false && !!(state.destroyed || state.errored) && !state.finished,
    writableBuffer: (state) => state.getBuffer(), writableCorked: (state) => state.corked,
    writableEnded: (state) => state.ending, writableFinished: (state) => state.finished,
    writableHighWaterMark: (state) => state.highWaterMark, writableLength: (state) => state.length,
    writableNeedDrain: (state) => state.needDrain && !state.destroyed && !state.ending,
    writableObjectMode: (state) => state.objectMode,
  }, { writable: (state, value) => state.writable = !!value });
}

base.extend(Writable, Stream, {
  ...base.sharedMethods, ...methods, pipe() { fail(this, streamError("ERR_STREAM_CANNOT_PIPE")); },
});
base.defineSharedGetters(Writable.prototype, "_writableState");
defineWritableGetters(Writable.prototype);

// Returns the `write`, `final` and `destroy` options of a stream that passes its chunks to a web stream.
function webSink(stream) {
  if (!base.isWebWritable(stream)) throw invalidType("writableStream", "an instance of WritableStream", stream);
  const writer = stream.getWriter();
  const report = (promise, callback) =>
    promise.then(() => nextTick(callback), (error) => nextTick(callback, error ?? abortError()));
  return {
    write(chunk, _, callback) { report(writer.write(chunk), callback); },
    final(callback) { report(writer.close(), callback); },
    destroy(error, callback) { report(writer.abort(error), () => callback(error)); },
  };
}

function toWeb(stream) {
  if (typeof stream?.write !== "function") throw invalidType("streamWritable", "an stream.Writable", stream);
  const done = Promise.withResolvers();
  let onDrain;
  return new WritableStream({
    start(controller) {
      stream.on("drain", () => onDrain?.());
      done.promise.catch((error) => controller.error(error)).then(() => onDrain?.());
      base.finished(stream, { readable: false }, (error) => (error ? done.reject(error) : done.resolve()));
    },
    write: (chunk) => stream.write(chunk) || new Promise((resolve) => onDrain = resolve),
    close() { stream.end(); return done.promise; },
    abort(reason) { stream.destroy(reason ?? abortError()); },
  });
}

Object.assign(Writable, {
  WritableState, toWeb, fromWeb: (stream, options) => new Writable({ ...options, ...webSink(stream) }),
});

return { Writable, WritableState, defineWritableGetters, methods, resumeWriting, webSink };
