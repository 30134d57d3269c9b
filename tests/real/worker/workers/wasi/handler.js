// A wasi:http handler for `jco componentize`. It uses the WASI interfaces directly.

import { getEnvironment } from "wasi:cli/environment@0.2.12";
import { getStderr } from "wasi:cli/stderr@0.2.12";
import { handle as send } from "wasi:http/outgoing-handler@0.2.12";
import { Fields, OutgoingBody, OutgoingRequest, OutgoingResponse, ResponseOutparam } from "wasi:http/types@0.2.12";

const encode = (text) => Uint8Array.from(unescape(encodeURIComponent(text)), (character) => character.charCodeAt(0));
const decode = (bytes) => String.fromCharCode(...bytes);
const dispose = (resource) => resource[Symbol.dispose ?? Symbol.for("dispose")]();
const json = (value) => ({ chunks: [encode(JSON.stringify(value))] });

function* read(message) {
  const stream = message.consume().stream();
  for (;;) {
    try {
      yield stream.blockingRead(4096n);
    } catch (error) {
      if (error.payload?.tag === "closed") return;
      throw error;
    }
  }
}

function write(body, chunks) {
  const stream = body.write();
  for (const chunk of chunks) stream.blockingWriteAndFlush(chunk);
  dispose(stream);
  OutgoingBody.finish(body, undefined);
}

function relay(request, authority) {
  const outgoing = new OutgoingRequest(Fields.fromList([["x-from", encode("component")]]));
  outgoing.setMethod(request.method());
  outgoing.setScheme({ tag: "HTTP" });
  outgoing.setAuthority(authority);
  outgoing.setPathWithQuery("/origin?a=1");
  const body = outgoing.body();
  const future = send(outgoing, undefined);
  write(body, read(request));
  future.subscribe().block();
  const outcome = future.get().val;
  if (outcome.tag === "err") return { status: 502, chunks: [] };
  return { status: outcome.val.status(), chunks: read(outcome.val) };
}

let requests = 0;

const routes = {
  "/": () => ({ headers: [["content-type", "text/plain"]], chunks: [encode("héllo")] }),
  "/request": (request) => json([request.method(), request.pathWithQuery(), request.authority(), request.headers().get("x-test").map(decode)]),
  "/status": (_, status) => ({ status: +status, chunks: [] }),
  "/cookies": () => ({ headers: [["set-cookie", "a=1"], ["set-cookie", "b=2"]], chunks: [] }),
  "/length": () => ({ headers: [["content-length", "5"]], chunks: [encode("ab"), encode("cde")] }),
  "/echo": (request) => ({ chunks: read(request) }),
  "/relay": relay,
  "/count": () => json(++requests),
  "/environment": () => json(getEnvironment()),
  "/log": () => (getStderr().blockingWriteAndFlush(encode("a line of stderr\n")), json(null)),
  "/throw": () => null.missing,
  "/cut": () => ({ chunks: (function* () { yield encode("start"); throw new Error("cut"); })() }),
  "/spin": () => { for (;;); },
  "/grow": () => { for (const kept = []; ; ) kept.push(new ArrayBuffer(16 << 20)); },
};

export const incomingHandler = {
  handle(request, outparam) {
    const [path, query] = request.pathWithQuery().split("?");
    const { status = 200, headers = [], chunks } = routes[path](request, query);
    const response = new OutgoingResponse(Fields.fromList(headers.map(([name, value]) => [name, encode(value)])));
    response.setStatusCode(status);
    const body = response.body();
    ResponseOutparam.set(outparam, { tag: "ok", val: response });
    write(body, chunks);
  },
};
