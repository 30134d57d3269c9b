// node:stream: duplex streams and pipelines, and the module's exports.
const { abortError, checkSignal, checkType, codedError, invalidType } = require("node/errors");
const base = require("node/stream_base");
const { Readable, ReadableState, resumeReading, webSource } = require("node/stream_readable");
const { Writable, WritableState, defineWritableGetters, methods, resumeWriting, webSink } =
  require("node/stream_writable");
const { Stream, extend, finished, isNodeStream, isWebReadable, isWebWritable, nextTick } = base;
const WRITE_CALLBACK = Symbol("writeCallback");

function Duplex(options) {
  if (!(this instanceof Duplex)) return new Duplex(options);
  this._readableState = new ReadableState(options, this, true);
  this._writableState = new WritableState(options, this, true);
  this.allowHalfOpen = options?.allowHalfOpen !== false;
  if (options?.readable === false) {
    Object.assign(this._readableState, { readable: false, ended: true, endEmitted: true });
  }
  if (options?.writable === false) {
    Object.assign(this._writableState, { writable: false, ending: true, ended: true, finished: true });
  }
  base.initialize(this, options, ["read", "write", "writev", "final"], () => {
    resumeReading(this);
    resumeWriting(this);
  });
}
extend(Duplex, Readable, methods);
defineWritableGetters(Duplex.prototype);

function Transform(options) {
  if (!(this instanceof Transform)) return new Transform(options);
  Duplex.call(this, options);
  this._readableState.sync = false;
  for (const name of ["transform", "flush"]) {
    if (typeof options?.[name] === "function") this[`_${name}`] = options[name];
  }
  // A subclass may have a `_final` of its own.
  this.on("prefinish", () => this._final === flush || flush.call(this, (error) => error && this.destroy(error)));
}

function flush(callback) {
  const finish = (error, chunk) => {
    if (error) return callback(error);
    if (chunk != null) this.push(chunk);
    this.push(null);
    callback();
  };
  if (typeof this._flush === "function" && !this.destroyed) this._flush(finish);
  else finish();
}

extend(Transform, Duplex, {
  _final: flush,
  _transform() { throw base.streamError("ERR_METHOD_NOT_IMPLEMENTED", "_transform"); },
  _write(chunk, encoding, callback) {
    const state = this._readableState, before = state.length;
    this._transform(chunk, encoding, (error, output) => {
      if (error) return callback(error);
      if (output != null) this.push(output);
      if (this.writableEnded || state.ended || state.length === before ||
        state.length < state.highWaterMark) callback();
      else this[WRITE_CALLBACK] = callback;
    });
  },
  _read() {
    const callback = this[WRITE_CALLBACK];
    this[WRITE_CALLBACK] = undefined;
    callback?.();
  },
});

function PassThrough(options) {
  if (!(this instanceof PassThrough)) return new PassThrough(options);
  Transform.call(this, options);
}
extend(PassThrough, Transform, { _transform(chunk, _, callback) { callback(null, chunk); } });

Duplex.toWeb = (stream) => ({ readable: Readable.toWeb(stream), writable: Writable.toWeb(stream) });
Duplex.fromWeb = ({ readable, writable }, options) => {
  const source = webSource(readable), sink = webSink(writable);
  const destroy = (error, callback) => source.destroy(error, () => sink.destroy(error, callback));
  return new Duplex({ allowHalfOpen: false, ...options, ...source, ...sink, destroy });
};

// Returns a duplex stream that writes to `head` and reads from `tail`. Either may be missing.
function join(head, tail) {
  const stream = new Duplex({
    writable: !!head, writableObjectMode: head?.writableObjectMode, readable: !!tail,
    readableObjectMode: tail?.readableObjectMode,
    write(chunk, encoding, callback) { head.write(chunk, encoding, callback); },
    final(callback) { head.end(callback); },
    read() { tail.resume(); },
    destroy(error, callback) {
      for (const part of [head, tail]) part?.destroy(error);
      callback(error);
    },
  });
  tail?.pause().on("data", (chunk) => stream.push(chunk) || tail.pause()).on("end", () => stream.push(null));
  for (const part of [head, tail]) part?.on("error", (error) => stream.destroy(error));
  return stream;
}

const isIterable = (value) => !!(value?.[Symbol.asyncIterator] ?? value?.[Symbol.iterator]);

// Converts a stage of a pipeline, other than a function.
function toStream(stage) {
  if (isNodeStream(stage)) return stage;
  if (isWebReadable(stage)) return Readable.fromWeb(stage, { objectMode: true });
  if (isWebWritable(stage)) return Writable.fromWeb(stage, { objectMode: true });
  if (isIterable(stage)) return Readable.from(stage);
  if (typeof stage?.then === "function") return Readable.from([stage]);
  if (typeof stage?.stream === "function") return Readable.fromWeb(stage.stream());
  if (stage?.readable || stage?.writable) {
    return join(stage.writable && toStream(stage.writable), stage.readable && toStream(stage.readable));
  }
  throw invalidType("stream", "a stream, an iterable or a function", stage);
}

Duplex.from = (source) => {
  if (typeof source !== "function") {
    const stream = toStream(source);
    return stream instanceof Duplex ? stream : join(stream.writable && stream, stream.readable && stream);
  }
  const input = new PassThrough({ objectMode: true }), controller = new AbortController();
  const output = source(input.iterator(), { signal: controller.signal });
  const stream = join(input, isIterable(output) ? Readable.from(output) : undefined);
  if (!isIterable(output)) stream._final = (callback) => input.end(() => output.then(() => callback(), callback));
  output.catch?.((error) => stream.destroy(error));
  return stream.on("close", () => controller.abort());
};

// Connects the stages, and calls `callback(error, value)` when all have finished or one has failed.
function connect(stages, callback, { signal, end = true } = {}) {
  if (stages.length === 1 && Array.isArray(stages[0])) [stages] = stages;
  if (stages.length < 2) throw codedError(TypeError, "ERR_MISSING_ARGS", 'The "streams" argument must be specified');
  const controller = new AbortController(), streams = [], abort = () => settle(abortError(signal));
  let pending = 0, failure, result, previous;
  function settle(error) {
    // Destroying the other stages makes them report a premature close, which hides no real error.
    if (error && (!failure || (failure.code === "ERR_STREAM_PREMATURE_CLOSE" && error.name !== "AbortError"))) {
      failure = error;
    }
    if (!error) return;
    controller.abort();
    for (const stream of streams.splice(0)) stream.destroy?.(error);
  }
  function finishOne(error) {
    settle(error);
    if (--pending > 0) return;
    signal?.removeEventListener("abort", abort);
    nextTick(callback, failure, result);
  }
  stages.forEach((stage, index) => {
    const isLast = index === stages.length - 1, isCalled = typeof stage === "function";
    if (isCalled) stage = stage(...(index > 0 ? [previous] : []), { signal: controller.signal });
    pending++;
    if (isCalled && isLast && !isIterable(stage)) {
      stage.then((value) => { result = value; finishOne(); }, (error) => finishOne(error ?? abortError()));
      previous = new PassThrough({ objectMode: true }).end();
      return;
    }
    const stream = toStream(stage), staysOpen = isLast && !isCalled && (!end || stream.fd === 1 || stream.fd === 2);
    if (!staysOpen) streams.push(stream);
    if (staysOpen) finished(previous, { writable: false }, finishOne);
    else finished(stream, { readable: !isLast || isCalled, writable: index > 0 && !isCalled }, finishOne);
    if (index > 0 && !isCalled) previous.pipe(stream, { end: !staysOpen });
    if (isLast && isCalled) stream.resume();
    previous = stream;
  });
  if (checkSignal(signal)?.aborted) abort();
  else signal?.addEventListener("abort", abort);
  return previous;
}

function pipeline(...stages) {
  const callback = checkType(stages.pop(), "streams[stream.length - 1]", "function");
  return connect(stages, callback);
}

function compose(...stages) {
  const streams = stages.map((stage) => (isNodeStream(stage) ? stage : Duplex.from(stage)));
  const stream = join(streams[0].writable && streams[0], streams.at(-1).readable && streams.at(-1));
  if (streams.length > 1) connect(streams, (error) => error && stream.destroy(error));
  return stream;
}
Readable.prototype.compose = function (stage) { return compose(this, stage); };

function duplexPair(options) {
  const [there, back] = [new PassThrough(options), new PassThrough(options)];
  return [join(there, back), join(back, there)];
}

const promises = {
  finished: (stream, options) => new Promise((resolve, reject) => {
    finished(stream, options, (error) => (error ? reject(error) : resolve()));
  }),
  pipeline: (...stages) => new Promise((resolve, reject) => {
    const last = stages.at(-1);
    const isStage = isNodeStream(last) || isIterable(last) || isWebWritable(last) || last?.writable;
    const options = typeof last === "object" && !isStage ? stages.pop() : undefined;
    connect(stages, (error, value) => (error ? reject(error) : resolve(value)), options);
  }),
};
pipeline[Symbol.for("nodejs.util.promisify.custom")] = promises.pipeline;
finished[Symbol.for("nodejs.util.promisify.custom")] = promises.finished;

const { addAbortSignal, getDefaultHighWaterMark, setDefaultHighWaterMark } = base;
return Object.assign(Stream, {
  Duplex, PassThrough, Readable, Stream, Transform, Writable, addAbortSignal, compose, duplexPair, finished,
  getDefaultHighWaterMark, pipeline, promises, setDefaultHighWaterMark,
  destroy: (stream, error) => void stream.destroy(error ?? abortError()),
  isDestroyed: (stream) => (isNodeStream(stream) ? !!stream.destroyed : null),
  isDisturbed: (stream) => (isWebReadable(stream) ? require("streams").isDisturbed(stream) :
    !!(stream?.readableDidRead || stream?.readableAborted)),
  isErrored: (stream) => !!stream?.errored,
  isReadable: (stream) => (typeof stream?.readable === "boolean" ? stream.readable : null),
  isWritable: (stream) => (typeof stream?.writable === "boolean" ? stream.writable : null),
});
