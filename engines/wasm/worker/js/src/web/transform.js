// Transform streams: the standard one, those of the Encoding standard, and the two that only Workers have.
const { encode, tag } = require("core");
const { INTERNAL, ReadableStream, attempt, checkInternal, methodsOf, parseStrategy, sourceOf } = require("streams");
const { WritableStream, sinkOf } = require("writable");

// A transformer's property that makes the readable side a byte stream.
const READABLE_TYPE = Symbol();

class TransformStreamDefaultController {
  #actions;
  constructor(key, actions) { checkInternal(key); this.#actions = actions; }
  get desiredSize() { return this.#actions.source.desiredSize; }
  enqueue(chunk) { this.#actions.enqueue(chunk); }
  error(error) { this.#actions.fail(error); }
  terminate() { this.#actions.terminate(); }
}

class TransformStream {
  #readable; #writable;
  get readable() { return this.#readable; }
  get writable() { return this.#writable; }

  constructor(transformer = {}, writableStrategy = {}, readableStrategy = {}) {
    const [cancel, flush, start, transform] = methodsOf(transformer, "cancel", "flush", "start", "transform");
    if (transformer.readableType !== undefined || transformer.writableType !== undefined) {
      throw new RangeError("A TransformStream cannot have a readableType or writableType.");
    }
    const started = Promise.withResolvers();
    // `demand` is pending while the readable side has enough data. `finishing` is the one call of `flush` or `cancel`.
    let demand = Promise.withResolvers(), finishing;
    const unblock = () => { demand?.resolve(); demand = undefined; };
    const failWritable = (error) => { sink.error(error); unblock(); };
    const fail = (error) => { source.error(error); failWritable(error); };
    const finish = (callback, argument, other, complete) => (finishing ??= attempt(callback, argument).then(() => {
      if (other.state === "errored") throw other.storedError;
      complete();
    }).catch((error) => { other === sink ? failWritable(error) : source.error(error); throw error; }));
    const closeReadable = () => source.isOpen && source.close();
    const enqueue = (chunk) => {
      if (!source.isOpen) throw new TypeError("The readable side of this TransformStream is no longer readable.");
      try { source.enqueue(chunk); } catch (error) { failWritable(error); throw source.storedError ?? error; }
      if (!source.wantsData) demand ??= Promise.withResolvers();
    };
    const terminate = () => { closeReadable(); failWritable(new TypeError("The transform was terminated.")); };

    this.#writable = new WritableStream({
      start: () => started.promise,
      async write(chunk) {
        if (demand) await demand.promise;
        if (sink.state === "erroring") throw sink.storedError;
        try { await (transform ?? enqueue)(chunk, controller); } catch (error) { fail(error); throw error; }
      },
      close: () => finish(flush, controller, source, closeReadable),
      abort: (reason) => finish(cancel, reason, source, () => source.error(reason)),
    }, writableStrategy);
    this.#readable = new ReadableStream({
      type: transformer[READABLE_TYPE],
      start: () => started.promise,
      pull: unblock,
      cancel: (reason) => finish(cancel, reason, sink, () => failWritable(reason)),
    }, parseStrategy(readableStrategy, 0));
    const source = sourceOf(this.#readable), sink = sinkOf(this.#writable);
    const controller = new TransformStreamDefaultController(INTERNAL, { source, enqueue, fail, terminate });
    started.resolve(start?.(controller));
  }
}

class IdentityTransformStream extends TransformStream {
  constructor(strategy, key, length) {
    let remaining = key === INTERNAL ? length : undefined;
    const highWaterMark = strategy?.highWaterMark, size = (chunk) => chunk?.length ?? 0;
    super({
      [READABLE_TYPE]: "bytes",
      transform(bytes, controller) {
        if (!bytes) throw new TypeError("This stream accepts only strings, ArrayBuffers and their views.");
        if ((remaining -= bytes.length) < 0) throw new TypeError("Too many bytes for this FixedLengthStream.");
        if (bytes.length > 0) controller.enqueue(bytes);
      },
      flush() {
        if (remaining > 0) throw new TypeError("Too few bytes for this FixedLengthStream.");
      },
    }, highWaterMark === undefined ? {} : { highWaterMark: Number(highWaterMark), size });
    sinkOf(this.writable).isBytes = true;
  }
}

class FixedLengthStream extends IdentityTransformStream {
  constructor(expectedLength, strategy) {
    const length = Math.trunc(Number(expectedLength));
    if (!Number.isSafeInteger(length) || length < 0) throw new TypeError("The length must be a non-negative integer.");
    super(strategy, INTERNAL, length);
    sourceOf(this.readable).length = length;
  }
}

class TextEncoderStream extends TransformStream {
  constructor() {
    // A high surrogate at the end of a chunk waits for its other half.
    let carried = "";
    super({
      transform(chunk, controller) {
        const text = `${carried}${chunk}`, isSplit = (text.charCodeAt(text.length - 1) & 0xfc00) === 0xd800;
        carried = isSplit ? text.slice(-1) : "";
        if (text.length > carried.length) controller.enqueue(encode(isSplit ? text.slice(0, -1) : text));
      },
      flush(controller) { if (carried) controller.enqueue(encode(carried)); },
    });
  }
  get encoding() { return "utf-8"; }
}

class TextDecoderStream extends TransformStream {
  #decoder;
  constructor(label, options) {
    const decoder = new TextDecoder(label, options), emit = (text, controller) => text && controller.enqueue(text);
    super({
      transform: (chunk, controller) => emit(decoder.decode(chunk ?? null, { stream: true }), controller),
      flush: (controller) => emit(decoder.decode(), controller),
    });
    this.#decoder = decoder;
  }
  get encoding() { return this.#decoder.encoding; }
  get fatal() { return this.#decoder.fatal; }
  get ignoreBOM() { return this.#decoder.ignoreBOM; }
}

const classes = {
  FixedLengthStream, IdentityTransformStream, TextDecoderStream, TextEncoderStream, TransformStream,
  TransformStreamDefaultController,
};
tag(...Object.values(classes));
return classes;
