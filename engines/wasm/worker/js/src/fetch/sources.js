// Bodies that are read in chunks. A source has `read()`, which resolves to a Uint8Array or to null at the end,
// `cancel(reason)`, `length`, and `toResource()`, which gives the whole body to the host.
const { encode, markHandled, report, toBytes } = require("core");
const MAX_WRITE_BYTES = 65536;

// Starts a native operation and returns its promise. An abort cancels it.
function perform(start, signal) {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const abort = () => (native.cancel(id), reject(signal.reason));
    const id = start((isOk, value) => {
      signal?.removeEventListener("abort", abort);
      (isOk ? resolve : reject)(value);
    });
    signal?.addEventListener("abort", abort, { once: true });
  });
}

// A body that the host provides. Unless it is read, its bytes never enter JavaScript.
class NativeSource {
  constructor(resource, signal) {
    this.resource = resource;
    this.signal = signal;
    this.length = native.length(resource);
  }

  async read() {
    try {
      return await perform((done) => (this.operation = native.read(this.resource, done)), this.signal);
    } catch (error) {
      this.cancel();
      throw error;
    }
  }

  cancel() {
    if (this.operation) native.cancel(this.operation);
    native.release(this.resource);
  }

  toResource() { return this.resource; }
}

// A body that a ReadableStream provides.
class StreamSource {
  constructor(stream) {
    this.length = require("streams").knownLength(stream);
    this.reader = stream.getReader();
  }

  async read() {
    const { done, value } = await this.reader.read();
    if (done) return null;
    const bytes = toBytes(value);
    if (bytes) return bytes;
    const error = new TypeError("This ReadableStream did not return bytes.");
    this.cancel(error);
    throw error;
  }

  cancel(reason) { return markHandled(this.reader.cancel(reason)); }

  toResource() {
    const [sink, body] = native.channel(this.length);
    let isCancelled = false;
    const cancel = () => {
      if (isCancelled) return;
      isCancelled = true;
      require("server").waitUntil(0, this.cancel(new Error("The receiver of the body disconnected.")).catch(() => {}));
    };
    const hold = native.onClose(sink, cancel);
    const write = (bytes) => perform((done) => native.write(sink, bytes, done));
    const pump = async () => {
      // As on workerd, pending promise jobs run before the first read. React then sends what is ready in its place.
      await new Promise((resolve) => require("timers").setTimeout(resolve));
      for (let bytes; (bytes = await this.read());) {
        for (let start = 0; start < bytes.length; start += MAX_WRITE_BYTES) {
          if (!(await write(bytes.subarray(start, start + MAX_WRITE_BYTES)))) return cancel();
        }
      }
      if (!isCancelled) await write(null);
    };
    pump().catch((error) => isCancelled || report(error)).finally(() => (native.cancel(hold), native.release(sink)));
    return body;
  }
}

// Returns a ReadableStream for a string, a Uint8Array or a source.
function toStream(source) {
  const streams = require("streams");
  if (typeof source === "string") source = encode(source);
  if (source instanceof Uint8Array) return streams.streamFromBytes(source);
  const pull = async () => {
    let bytes;
    do bytes = await source.read(); while (bytes?.length === 0);
    // The stream detaches the buffer, which may belong to the Worker.
    return source instanceof StreamSource ? bytes?.slice() : bytes;
  };
  return streams.streamFromPull(pull, (reason) => source.cancel(reason), source.length);
}

async function readAll(source) {
  const chunks = [], isOwned = source instanceof NativeSource;
  for (let bytes; (bytes = await source.read());) chunks.push(isOwned ? bytes : bytes.slice());
  return chunks.length === 1 ? chunks[0] : require("core").concat(chunks);
}

return { NativeSource, StreamSource, perform, readAll, toStream };
