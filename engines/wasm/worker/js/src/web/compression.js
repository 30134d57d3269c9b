// Compression streams (https://compression.spec.whatwg.org/).
const { tag } = require("core");
const { ReadableStream, sourceOf } = require("streams");
const { WritableStream, sinkOf } = require("writable");

// The input per native call, and the output that may wait for a reader, in bytes.
const INPUT_SIZE = 64 << 10, HIGH_WATER_MARK = 256 << 10;

class CodecStream {
  #readable; #writable;
  get readable() { return this.#readable; }
  get writable() { return this.#writable; }

  constructor(format, compress) {
    // The codec is dropped at the end, because its native memory does not trigger garbage collection.
    let codec = native.createCodec(`${format}`, compress), resume;
    async function convert(input, isLast) {
      for (let output; source.isOpen && (output = native.step(codec, input, isLast)); input = undefined) {
        source.enqueue(output);
        // As in workerd, a Worker may write everything before it starts to read.
        const hasConsumer = source.lock || sink.lock?.isPipe;
        if (source.desiredSize <= 0 && hasConsumer) await new Promise((resolve) => (resume = resolve));
      }
    }
    const fail = (error) => { codec = undefined; source.error(error); };
    const forwardError = (error) => { fail(error); throw error; };
    const finish = () => { codec = undefined; if (source.isOpen) source.close(); };
    async function write(bytes) {
      if (!bytes) throw new TypeError("This stream accepts only strings, ArrayBuffers and their views.");
      for (let at = 0; at < bytes.length; at += INPUT_SIZE) await convert(bytes.subarray(at, at + INPUT_SIZE), false);
    }
    this.#readable = new ReadableStream({
      type: "bytes",
      pull: () => resume?.(),
      cancel(reason) { finish(); sink.error(reason); resume?.(); },
    }, { highWaterMark: HIGH_WATER_MARK });
    this.#writable = new WritableStream({
      write: (chunk) => write(chunk).catch(forwardError),
      close: () => convert(undefined, true).then(finish, forwardError),
      abort: fail,
    });
    const source = sourceOf(this.#readable), sink = sinkOf(this.#writable);
    sink.isBytes = true;
  }
}

class CompressionStream extends CodecStream { constructor(format) { super(format, true); } }
class DecompressionStream extends CodecStream { constructor(format) { super(format, false); } }

tag(CompressionStream, DecompressionStream);
return { CompressionStream, DecompressionStream, createCodec: native.createCodec, step: native.step };
