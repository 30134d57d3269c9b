// The parts that readable and writable Node.js streams share: construction, destruction and `finished`.
const EventEmitter = require("node/emitter");
const { abortError, checkInteger, checkSignal, checkType, codedError, invalidType, invalidValue } =
  require("node/errors");
const CONSTRUCTED = Symbol("constructed");
const MESSAGES = {
  ERR_MULTIPLE_CALLBACK: "Callback called multiple times",
  ERR_METHOD_NOT_IMPLEMENTED: "The %s() method is not implemented",
  ERR_STREAM_ALREADY_FINISHED: "Cannot call %s after a stream was finished",
  ERR_STREAM_CANNOT_PIPE: "Cannot pipe, not readable",
  ERR_STREAM_DESTROYED: "Cannot call %s after a stream was destroyed",
  ERR_STREAM_NULL_VALUES: "May not write null values to stream",
  ERR_STREAM_PREMATURE_CLOSE: "Premature close",
  ERR_STREAM_PUSH_AFTER_EOF: "stream.push() after EOF",
  ERR_STREAM_UNSHIFT_AFTER_END_EVENT: "stream.unshift() after end event",
  ERR_STREAM_WRITE_AFTER_END: "write after end",
};
// In bytes, and in objects.
const highWaterMarks = [64 << 10, 16];

const nextTick = (callback, ...args) => queueMicrotask(() => callback(...args));
const streamError = (code, subject) =>
  codedError(code === "ERR_STREAM_NULL_VALUES" ? TypeError : Error, code, MESSAGES[code].replace("%s", subject));
const statesOf = (stream) => [stream._writableState, stream._readableState].filter(Boolean);
const isNodeStream = (value) =>
  typeof value?.on === "function" && (typeof value.pipe === "function" || typeof value.write === "function");
const isWebReadable = (value) => typeof value?.getReader === "function";
const isWebWritable = (value) => typeof value?.getWriter === "function";

function Stream(options) {
  EventEmitter.call(this, options);
}

function extend(child, parent, methods) {
  Object.setPrototypeOf(child, parent);
  Object.setPrototypeOf(child.prototype, parent.prototype);
  Object.assign(child.prototype, methods);
}

// Defines getters on a prototype. Each gets the state in the property `key`, and the stream.
function defineGetters(prototype, key, getters, setters = {}) {
  for (const [name, get] of Object.entries(getters)) {
    const set = setters[name] && function (value) { if (this[key]) setters[name](this[key], value); };
    Object.defineProperty(prototype, name, {
      get() { return this[key] && get(this[key], this); }, set, configurable: true,
    });
  }
}

// The `pipe` of streams that only emit events.
extend(Stream, EventEmitter, {
  pipe(target, options) {
    const links = [
      [this, "data", (chunk) => target.writable && target.write(chunk) === false && this.pause?.()],
      [target, "drain", () => this.readable && this.resume?.()],
      [this, "end", () => { unlink(); if (options?.end !== false) target.end(); }],
      [this, "close", () => { unlink(); if (options?.end !== false) target.destroy?.(); }],
      [target, "close", unlink],
    ];
    function unlink() { for (const [emitter, type, listener] of links) emitter.removeListener(type, listener); }
    for (const [emitter, type, listener] of links) emitter.on(type, listener);
    target.emit("pipe", this);
    return target;
  },
});

// Returns the fields that both kinds of state have. `side` is the prefix of a duplex stream's options.
function createState(options, side, isDuplex) {
  const objectMode = !!(options?.objectMode || (isDuplex && options?.[`${side}ObjectMode`]));
  const limit = options?.highWaterMark ?? (isDuplex ? options?.[`${side}HighWaterMark`] : null) ??
    highWaterMarks[+objectMode];
  if (!Number.isInteger(limit) || limit < 0) throw invalidValue("options.highWaterMark", limit);
  return {
    objectMode, highWaterMark: limit, length: 0, sync: true, ended: false, constructed: true, destroyed: false,
    errored: null, errorEmitted: false, closed: false, closeEmitted: false, emitClose: options?.emitClose !== false,
    autoDestroy: options?.autoDestroy !== false, defaultEncoding: options?.defaultEncoding ?? "utf8",
  };
}

// Calls a stream's method with a callback that runs once, also if the method throws.
function invoke(stream, call, done) {
  let wasCalled = false;
  const callback = (error) => {
    if (wasCalled) return fail(stream, error ?? streamError("ERR_MULTIPLE_CALLBACK"));
    wasCalled = true;
    done(error);
  };
  try {
    call(callback);
  } catch (error) {
    callback(error);
  }
}

// Takes the methods that `options` define, and runs `_construct`. `resume` starts the work that waited for it.
function initialize(stream, options, methods, resume) {
  for (const name of [...methods, "destroy", "construct"]) {
    if (typeof options?.[name] === "function") stream[`_${name}`] = options[name];
  }
  Stream.call(stream, options);
  if (options?.signal) addAbortSignal(options.signal, stream);
  if (typeof stream._construct !== "function") return;
  const states = statesOf(stream);
  for (const state of states) state.constructed = false;
  nextTick(invoke, stream, (callback) => stream._construct(callback), (error) => nextTick(() => {
    for (const state of states) state.constructed = true;
    if (states[0].destroyed) stream[CONSTRUCTED](error);
    else if (error) fail(stream, error, true);
    else resume();
  }));
}

function recordError(stream, error) {
  if (error) for (const state of statesOf(stream)) state.errored ||= error;
}

function emitError(stream, error) {
  const states = statesOf(stream);
  if (states.some((state) => state.errorEmitted)) return;
  for (const state of states) state.errorEmitted = true;
  stream.emit("error", error);
}

function destroy(error, callback) {
  const states = statesOf(this);
  if (states.some((state) => state.destroyed)) {
    callback?.();
    return this;
  }
  recordError(this, error);
  for (const state of states) state.destroyed = true;
  const run = (otherError) => invoke(this, (done) => this._destroy(error || otherError || null, done), (result) => {
    recordError(this, result);
    for (const state of states) state.closed = true;
    callback?.(result);
    nextTick(() => {
      if (result) emitError(this, result);
      for (const state of states) state.closeEmitted = true;
      if (states.some((state) => state.emitClose)) this.emit("close");
    });
  });
  if (states[0].constructed) run();
  else this[CONSTRUCTED] = run;
  return this;
}

// Reports an error of the stream's own, and destroys the stream unless it has `autoDestroy: false`.
function fail(stream, error, isSync) {
  const states = statesOf(stream);
  if (states.some((state) => state.destroyed)) return;
  if (states.some((state) => state.autoDestroy)) return void stream.destroy(error);
  recordError(stream, error);
  if (isSync) nextTick(emitError, stream, error);
  else emitError(stream, error);
}

function addAbortSignal(signal, stream) {
  checkSignal(signal ?? null, "signal");
  if (!isNodeStream(stream)) throw invalidType("stream", "an instance of Stream", stream);
  const abort = () => stream.destroy(abortError(signal));
  if (signal.aborted) abort();
  else {
    signal.addEventListener("abort", abort);
    finished(stream, () => signal.removeEventListener("abort", abort));
  }
  return stream;
}

function finished(stream, options, callback) {
  if (typeof options === "function") [options, callback] = [{}, options];
  checkType(callback, "callback", "function");
  if (!isNodeStream(stream)) throw invalidType("stream", "an instance of Stream", stream);
  const { _readableState: read, _writableState: write } = stream;
  const state = write ?? read, signal = checkSignal(options?.signal);
  const isReadable = options?.readable ??
    (typeof stream.pipe === "function" && (!write || !!read) && read?.readable !== false);
  const isWritable = options?.writable ??
    (typeof stream.write === "function" && (!read || !!write) && write?.writable !== false);
  let hasEnded = !isReadable || !!read?.endEmitted, hasFinished = !isWritable || !!write?.finished, isDone = false;
  // A stream that closes by itself is waited for, unless only one of its sides matters.
  const willClose = state?.autoDestroy && state.emitClose && !state.closed &&
    isReadable === (!!read && read.readable !== false) && isWritable === (!!write && write.writable !== false);
  function finish(...args) {
    if (isDone) return;
    isDone = true;
    signal?.removeEventListener("abort", abort);
    callback.apply(stream, args);
  }
  const abort = () => finish(abortError(signal));
  const check = () => { if (hasEnded && hasFinished && (!willClose || stream.destroyed)) finish(); };
  const listeners = {
    end() { hasEnded = true; check(); },
    finish() { hasFinished = true; check(); },
    error: options?.error === false ? () => {} : finish,
    close() {
      const error = write?.errored || read?.errored;
      const isComplete = (hasEnded || (read?.ended && read.length === 0)) &&
        (hasFinished || (write?.ended && write.length === 0));
      if (error || !isComplete) finish(error || streamError("ERR_STREAM_PREMATURE_CLOSE"));
      else finish();
    },
  };
  for (const [type, listener] of Object.entries(listeners)) stream.on(type, listener);
  if (state?.closed || (!willClose && (state?.errorEmitted || (hasEnded && hasFinished)))) nextTick(listeners.close);
  if (signal?.aborted) nextTick(abort);
  else signal?.addEventListener("abort", abort);
  return () => {
    isDone = true;
    signal?.removeEventListener("abort", abort);
    for (const [type, listener] of Object.entries(listeners)) stream.removeListener(type, listener);
  };
}

const sharedMethods = {
  _destroy(error, callback) { callback(error); },
  [EventEmitter.captureRejectionSymbol](error) { this.destroy(error); },
  async [Symbol.asyncDispose]() {
    const isComplete = this.readableEnded || this.writableFinished;
    await new Promise((resolve) => finished(this.destroy(isComplete ? null : abortError()), resolve));
  },
};

function defineSharedGetters(prototype, key) {
  defineGetters(prototype, key, { closed: (state) => state.closed, errored: (state) => state.errored });
  Object.defineProperty(prototype, "destroyed", {
    get() { return this[key]?.destroyed ?? false; },
    set(value) { for (const state of statesOf(this)) state.destroyed = value; },
    configurable: true,
  });
}

return {
  Stream, addAbortSignal, createState, defineGetters, defineSharedGetters, destroy, extend, fail, finished, initialize,
  invoke, isNodeStream, isWebReadable, isWebWritable, nextTick, recordError, sharedMethods, streamError,
  getDefaultHighWaterMark: (objectMode) => highWaterMarks[+!!objectMode],
  setDefaultHighWaterMark(objectMode, value) { highWaterMarks[+!!objectMode] = checkInteger(value, "value"); },
};
