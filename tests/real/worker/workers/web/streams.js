// Streams, and their use as bodies.
import { collect, hex, outcomes, sleep, streamOf, utf8 } from "./support.js";

const text = (stream) => new Response(stream).text();
const bytes = async (stream) => new Uint8Array(await new Response(stream).arrayBuffer());
const failing = (error) => new ReadableStream({ pull: (controller) => controller.error(error) });
const compressed = (format, data) => bytes(new Blob([data]).stream().pipeThrough(new CompressionStream(format)));
const decompressed = (format, ...chunks) => text(streamOf(...chunks).pipeThrough(new DecompressionStream(format)));
const recorder = (log) => new WritableStream({
  write: (chunk) => void log.push(chunk), close: () => void log.push("close"), abort: (reason) => void log.push(`abort ${reason}`),
});
const writeAll = async (writable, ...chunks) => {
  const writer = writable.getWriter();
  for (const chunk of chunks) await writer.write(chunk);
  await writer.close();
};

export async function readerResults() {
  const reader = streamOf("a", undefined).getReader(), read = () => reader.read().then(({ value, done }) => [value, done]);
  return [await Promise.all([read(), read(), read(), read()]), await reader.closed];
}
export function readerLock() {
  const stream = streamOf(1), reader = stream.getReader();
  return outcomes(() => stream.locked, () => stream.getReader(), () => stream.tee(), () => stream.cancel(),
    () => reader.releaseLock(), () => reader.read(), () => reader.closed, () => collect(stream));
}
export function readableErrors() {
  let controller;
  new ReadableStream({ start: (given) => (controller = given).close() });
  return outcomes(() => controller.enqueue(1), () => controller.close(), () => collect(failing(new RangeError())),
    () => collect(new ReadableStream({ pull() { throw new URIError(); } })), () => new ReadableStream({ type: "other" }));
}
export async function readableBackpressure() {
  const sizes = [], reader = new ReadableStream({
    pull(controller) { sizes.push(controller.desiredSize); controller.enqueue(new Uint8Array(4)); },
  }, new ByteLengthQueuingStrategy({ highWaterMark: 10 })).getReader();
  await sleep(5);
  const beforeReading = [...sizes];
  for (let count = 0; count < 5; count++) await reader.read();
  return [beforeReading, sizes.length > 4];
}
export async function readableCancel() {
  const log = [], reader = new ReadableStream({ cancel: (reason) => void log.push(reason) }).getReader(), pending = reader.read();
  await reader.cancel("enough");
  return [log, (await pending).done];
}
export const iterationBreak = () => outcomes(...[false, true].map((preventCancel) => async () => {
  const stream = streamOf(1, 2, 3);
  for await (const _ of stream.values({ preventCancel })) break;
  return collect(stream);
}));
export const readableFrom = () => outcomes(() => collect(ReadableStream.from([1, 2])), () => ReadableStream.from(5),
  () => collect(ReadableStream.from((async function* () { yield "a"; await sleep(1); yield "b"; })())));
export const teeBoth = () => Promise.all([...streamOf(1, 2).tee().map(collect), ...new Blob(["ab"]).stream().tee().map(text)]);
export async function teeCancelOne() {
  const [first, second] = streamOf(1, 2, 3).tee();
  first.cancel();
  return collect(second);
}
export const teeError = () => outcomes(...failing(new RangeError()).tee().map((branch) => () => collect(branch)));

export async function byobFromQueue() {
  const start = (controller) => { controller.enqueue(utf8("abcde")); controller.close(); };
  const reader = new ReadableStream({ type: "bytes", start }).getReader({ mode: "byob" }), given = new Uint8Array(3);
  const results = [await reader.read(given), await reader.read(new Uint8Array(3)), await reader.read(new Uint8Array(3))];
  return [given.length, results.map(({ value, done }) => [hex(value), done])];
}
export function byobRequest() {
  let count = 0;
  return text(new ReadableStream({
    type: "bytes",
    autoAllocateChunkSize: 16,
    pull(controller) {
      const request = controller.byobRequest;
      if (count === 3) controller.close();
      else request.view[0] = 97 + count;
      request.respond(count++ < 3 ? 1 : 0);
    },
  }));
}
export async function readAtLeast() {
  const { readable, writable } = new IdentityTransformStream(), reader = readable.getReader({ mode: "byob" });
  writeAll(writable, utf8("ab"), utf8("cd"), utf8("e"));
  const results = [await reader.readAtLeast(4, new Uint8Array(4)), await reader.readAtLeast(4, new Uint8Array(4))];
  return results.map(({ value, done }) => [hex(value), done]);
}

export async function writableOrder() {
  const log = [], writer = new WritableStream({
    async write(chunk) { log.push(`start ${chunk}`); await sleep(2); log.push(`end ${chunk}`); }, close: () => void log.push("close"),
  }, new CountQueuingStrategy({ highWaterMark: 2 })).getWriter();
  const sizes = [1, 2, 3].map((chunk) => (writer.write(chunk), writer.desiredSize));
  await writer.close();
  return [log, sizes, await outcomes(() => writer.write(4), () => writer.closed)];
}
export function writableError() {
  const writer = new WritableStream({ write() { throw new RangeError(); } }).getWriter();
  return outcomes(() => writer.write(1), () => writer.write(2), () => writer.closed, () => writer.desiredSize);
}
export function writableAbort() {
  const log = [], writer = recorder(log).getWriter();
  return outcomes(() => writer.write(1), () => writer.abort("stop"), () => writer.write(2), () => log);
}
export const pipeOptions = () => outcomes(...[{}, { preventClose: true }].map((options) => async () => {
  const log = [], source = streamOf(1, 2), sink = recorder(log);
  await source.pipeTo(sink, options);
  return [log, source.locked, sink.locked];
}));
export function pipeErrors() {
  const log = [], source = new ReadableStream({ pull: (c) => c.enqueue(1), cancel: (reason) => void log.push(`cancel ${reason}`) });
  return outcomes(() => failing("source").pipeTo(recorder(log)),
    () => source.pipeTo(new WritableStream({ write: () => Promise.reject("sink") })), () => log);
}
export function pipeSignal() {
  const log = [], source = new ReadableStream({ pull: (controller) => sleep(2).then(() => controller.enqueue(1)) });
  return outcomes(() => source.pipeTo(recorder(log), { signal: AbortSignal.timeout(10) }), () => log.at(-1));
}

export const transformChunks = () => collect(streamOf(1, 2).pipeThrough(new TransformStream({
  start: (controller) => controller.enqueue("start"),
  async transform(chunk, controller) { await sleep(1); controller.enqueue(chunk); controller.enqueue(-chunk); },
  flush: (controller) => controller.enqueue("flush"),
})).pipeThrough(new TransformStream()));
export const transformEnds = () => outcomes(...[
  { transform() { throw new RangeError(); } }, { flush() { throw new URIError(); } },
  { transform(chunk, controller) { controller.enqueue(chunk); controller.terminate(); } },
].map((transformer) => () => collect(streamOf(1, 2).pipeThrough(new TransformStream(transformer)))));
export async function transformCancel() {
  const log = [], { readable, writable } = new TransformStream({ cancel: (reason) => void log.push(reason) });
  await readable.cancel("gone");
  return [log, await outcomes(() => writable.getWriter().write(1))];
}
export const identityChunks = () => outcomes(...[utf8("view"), utf8("buffer").buffer, "string", 5].map((chunk) => async () => {
  const { readable, writable } = new IdentityTransformStream();
  return [(await Promise.all([text(readable), writeAll(writable, chunk)]))[0], chunk.byteLength];
}));
export function reusedBuffer() {
  const pairs = [new IdentityTransformStream(), new CompressionStream("gzip")], buffer = utf8("a");
  for (const writer of pairs.map(({ writable }) => writable.getWriter())) [writer.write(buffer), writer.write("b"), writer.close()];
  buffer.fill(0);
  return Promise.all([text(pairs[0].readable), text(pairs[1].readable.pipeThrough(new DecompressionStream("gzip")))]);
}
export const fixedLength = () => outcomes(...[2, 3, 4, -1].map((length) => () => text(streamOf(utf8("abc")).pipeThrough(new FixedLengthStream(length)))));
export const encoderStream = () => bytes(streamOf("a\ud83d", "\ude00", "", "\ud83d").pipeThrough(new TextEncoderStream())).then(hex);
export const decoderStream = () => collect(streamOf(...[...utf8("aé😀"), 0xc3].map((byte) => Uint8Array.of(byte))).pipeThrough(new TextDecoderStream()));

export const compressionRoundTrip = () => outcomes(...["gzip", "deflate", "deflate-raw", "zip"].flatMap((format) =>
  ["", "text ".repeat(100000)].map((data) => async () => (await decompressed(format, await compressed(format, data))) === data)));
export async function decompressionByteByByte() {
  return decompressed("gzip", ...Array.from(await compressed("gzip", "one two three"), (byte) => Uint8Array.of(byte)));
}
export const decompressionInvalid = () => outcomes(...["gzip", "deflate"].flatMap((format) => [
  () => [utf8("this is not compressed")], (data) => [data.subarray(0, -3)], (data) => [Uint8Array.of(...data, 1)],
  (data) => [data.with(-5, ~data.at(-5)).with(-1, ~data.at(-1))],
].map((damage) => async () => decompressed(format, ...damage(await compressed(format, "some text"))))));
export async function compressionBeforeReading() {
  const data = await compressed("gzip", new Uint8Array(1 << 20)), { readable, writable } = new DecompressionStream("gzip");
  await writeAll(writable, data);
  return (await bytes(readable)).length;
}

export const bodyFromStream = () => new Response(streamOf(utf8("a"), new Uint8Array(0), utf8("b")));
export function bodyWrittenLater() {
  const { readable, writable } = new TransformStream();
  sleep(5).then(() => writeAll(writable, utf8("a"), utf8("b")));
  return new Response(readable);
}
export const bodyFixedLength = () => new Response(streamOf(utf8("abc")).pipeThrough(new FixedLengthStream(3)));
export const bodyEncodedByRuntime = () => new Response("text ".repeat(100), { headers: { "Content-Encoding": "gzip" } });
export async function bodyUse() {
  const response = new Response(streamOf(utf8("a"))), copy = response.clone();
  return outcomes(() => response.bodyUsed, () => response.text(), () => response.bodyUsed, () => response.text(),
    () => collect(copy.body).then((chunks) => chunks.map(hex)), () => copy.bodyUsed, () => new Response(copy.body).status,
    () => text(streamOf("not bytes")));
}
