import { once } from "node:events";
import { Duplex, PassThrough, Readable, Transform, Writable } from "node:stream";
import { json, text } from "node:stream/consumers";
import { finished, pipeline } from "node:stream/promises";
import { createGunzip, createGzip } from "node:zlib";

const upperCase = () => new Transform({
  transform: (chunk, _, done) => done(null, `${chunk}`.toUpperCase()), flush: (done) => done(null, "!"),
});

export async function streamEventOrder() {
  const seen = [], stream = new PassThrough({ highWaterMark: 2 });
  for (const type of ["drain", "finish", "end", "close"]) stream.on(type, () => seen.push(type));
  seen.push(stream.write("abc"));
  stream.on("data", (chunk) => seen.push(`${chunk}`));
  await once(stream, "drain");
  await finished(stream.end("d"));
  return [seen, stream.readable, stream.writable, stream.destroyed, stream instanceof Writable];
}

export async function streamReadsBySize() {
  const stream = new Readable({ read() {} }), bytes = Buffer.from("a€b");
  for (const part of [bytes.subarray(0, 2), bytes.subarray(2), null]) stream.push(part);
  const first = stream.read(1);
  stream.unshift("x");
  return [first, await stream.setEncoding("utf8").toArray()];
}

export async function streamBackpressure() {
  let produced = 0, lead = 0, consumed = 0;
  const source = new Readable({
    objectMode: true, highWaterMark: 2, read() { this.push(produced < 30 ? produced++ : null); },
  });
  const write = (_, __, done) => { lead = Math.max(lead, produced - consumed++); setTimeout(done); };
  await pipeline(source, new Writable({ objectMode: true, highWaterMark: 2, write }));
  return [consumed, lead < 8];
}

export async function streamPipelines() {
  async function* double(source) { for await (const chunk of source) yield `${chunk}${chunk}`; }
  const source = Readable.from(["a", "b"]), failing = new Writable({ write: (_, __, done) => done(new Error("full")) });
  return [
    await pipeline(["a", "b"], upperCase(), double, text), await pipeline(["text"], createGzip(), createGunzip(), text),
    await pipeline(source, failing).catch((error) => [error.message, failing.destroyed]),
    await finished(new PassThrough().destroy()).catch((error) => error.code),
    await Readable.from([1, 2, 3, 4]).filter((n) => n % 2).map(async (n) => n * 2).toArray(),
  ];
}

export async function streamCorkAndEnd() {
  const seen = [];
  const stream = new Writable({ writev(chunks, done) { seen.push(chunks.map(({ chunk }) => `${chunk}`)); done(); } });
  stream.cork();
  stream.write("a");
  stream.write("62", "hex");
  stream.uncork();
  stream.end().write("late");
  return [seen, (await once(stream, "error"))[0].code];
}

export async function streamWebAdapters() {
  const written = [], { readable, writable } = Duplex.toWeb(upperCase());
  await pipeline(["a", "b"], Writable.fromWeb(new WritableStream({ write: (chunk) => void written.push(`${chunk}`) })));
  new Response("abc").body.pipeTo(writable);
  return [
    written, await new Response(readable).text(), await json(Readable.fromWeb(new Response("[1]").body)),
    await new Response(Readable.toWeb(Readable.from([Buffer.from("x"), Buffer.from("y")]))).text(),
  ];
}
