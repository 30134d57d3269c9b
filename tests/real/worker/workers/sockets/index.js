// WebSocket endpoints, and cases under /case/ whose results are compared as JSON.
import { Hono } from "hono";
import { upgradeWebSocket } from "hono/cloudflare-workers";
import * as cacheCases from "./cache.js";
import { attempt, next, pair } from "./support.js";

const hono = new Hono().get("/hono", upgradeWebSocket(() => ({
  onMessage: (event, socket) => socket.send(`hono ${event.data}`),
})));
const describe = ({ type, code, reason, wasClean }) => ({ type, code, reason, wasClean });
const UPGRADE = { headers: { Upgrade: "websocket" } };

function serve(setup, headers) {
  const [client, server] = pair();
  server.accept();
  setup(server);
  return new Response(null, { status: 101, webSocket: client, headers });
}

function echo(socket) {
  socket.addEventListener("message", ({ data }) => (data === "bye" ? socket.close(4001, "done") : socket.send(data)));
  socket.addEventListener("close", ({ code, reason }) => {
    socket.send(`closed ${code} ${reason} ${socket.readyState}`);
    socket.close(1000, "reply");
  });
}

const routes = {
  echo: () => serve(echo),
  protocol: (request) => serve(echo, {
    "Sec-WebSocket-Protocol": request.headers.get("Sec-WebSocket-Protocol").split(", ")[1],
    "X-Seen": `${request.headers.get("Upgrade")} ${request.headers.get("Connection")} ${request.body}`,
  }),
  ticks: () => serve((socket) => {
    let count = 0;
    socket.send("first");
    const timer = setInterval(() => (++count < 3 ? socket.send(count) : (clearInterval(timer), socket.close())), 5);
  }),
  copied() {
    const response = serve(echo), copy = new Response(response.body, response);
    copy.headers.set("X-Copy", "yes");
    return copy;
  },
  refused: () => new Response("no", { status: 403 }),
  hono: (request) => hono.fetch(request),
  pass: (request, origin) => fetch(`${origin}/echo`, request),
  async relay(_, origin) {
    const { webSocket: upstream } = await fetch(`${origin}/echo`, UPGRADE);
    upstream.accept();
    return serve((socket) => {
      socket.addEventListener("message", ({ data }) => upstream.send(data.toUpperCase()));
      upstream.addEventListener("message", ({ data }) => socket.send(`relayed ${data}`));
    });
  },
};

const cases = {
  ...cacheCases,
  shape() {
    const sockets = new WebSocketPair(), { readyState, url, protocol, extensions, binaryType } = sockets[0];
    return [Object.keys(sockets), [...sockets].length, `${sockets} ${sockets[1]}`, readyState, url, protocol, extensions,
      binaryType, WebSocket.CLOSING, WebSocket.READY_STATE_CLOSED, sockets[0] instanceof EventTarget];
  },
  events() {
    const { data, origin, lastEventId, source, ports } = new MessageEvent("message", { data: 1 });
    const { message, filename, lineno, error } = new ErrorEvent("error", { message: "m", error: 5 });
    return [data, origin, lastEventId, source, ports, message, filename, lineno, error,
      describe(new CloseEvent("close")), describe(new CloseEvent("x", { code: 4000, reason: "r", wasClean: true }))];
  },
  misuse() {
    const [a, b] = pair(), respond = (status, body = null) => new Response(body, { status, webSocket: a });
    return attempt(
      () => b.send("x"), () => b.close(), () => b.accept(), () => b.accept(), () => b.close(999), () => b.close(1005),
      () => b.close(5000), () => b.close(undefined, "why"), () => b.close(1000), () => b.close(1000), () => b.send("x"),
      () => b.readyState, () => respond(200), () => respond(101, "body"), () => respond(101).clone(),
      () => respond(101).ok, () => new Response(null, { status: 101 }), () => new Response(null, { webSocket: {} }),
      () => new WebSocket("nowhere"), () => new WebSocket("ftp://a/"), () => new WebSocket("ws://a/#b"),
      () => new WebSocket("ws://a/", "a,b"), () => new WebSocket("ws://a/", ["a", "a"]),
    );
  },
  attachments() {
    const [socket] = pair(), value = { map: new Map([[1, 2]]) };
    return attempt(
      () => socket.deserializeAttachment(), () => socket.serializeAttachment(value), () => value.map.clear(),
      () => [...socket.deserializeAttachment().map],
      () => attempt(() => socket.serializeAttachment("x".repeat(20000))).then(([text]) => text.slice(0, 66)),
    );
  },
  async localPair() {
    const [a, b] = pair(), seen = [], bytes = new Uint8Array([1, 2, 3]);
    a.accept();
    for (const message of ["text", bytes.subarray(1), 7, { a: 1 }]) a.send(message);
    bytes.fill(0);
    a.close(3000, "why");
    b.accept();
    b.addEventListener("message", ({ data }) => seen.push(typeof data === "string" ? data : [...new Uint8Array(data)]));
    seen.push(describe(await next(b, "close")), a.readyState, b.readyState);
    b.close();
    return [...seen, describe(await next(a, "close")), a.readyState, b.readyState];
  },
  async fetched(origin) {
    const response = await fetch(`${origin}/echo`, UPGRADE), socket = response.webSocket;
    socket.accept();
    socket.send("é".repeat(100000));
    const { data } = await next(socket, "message");
    socket.send("bye");
    const closed = describe(await next(socket, "close"));
    socket.close();
    const refused = await fetch(`${origin}/refused`, UPGRADE);
    return [response.status, response.body, data.length, closed, refused.status, refused.webSocket, await refused.text()];
  },
  async constructed(origin) {
    const socket = new WebSocket(`${origin.replace("http", "ws")}/protocol`, ["a", "b"]), seen = [socket.readyState];
    seen.push(await attempt(() => socket.send("early"), () => socket.accept()));
    await new Promise((resolve) => (socket.onopen = resolve));
    seen.push(socket.readyState, socket.protocol, socket.url.endsWith("/protocol"));
    socket.onmessage = ({ data, isTrusted, origin: from }) => seen.push(data, isTrusted, from);
    socket.addEventListener("message", () => seen.push("listener"));
    socket.close(3001, "leaving");
    seen.push(describe(await next(socket, "close")), socket.readyState);
    return seen;
  },
  async aborted(origin) {
    const controller = new AbortController();
    const { webSocket: socket } = await fetch(`${origin}/echo`, { ...UPGRADE, signal: controller.signal });
    socket.accept();
    controller.abort();
    return [describe(await next(socket, "close"))];
  },
  async notUpgraded(origin) {
    const socket = new WebSocket(`${origin.replace("http", "ws")}/refused`);
    const [error, closed] = await Promise.all([next(socket, "error"), next(socket, "close")]);
    return [error.message, describe(closed), socket.readyState];
  },
};

export default {
  async fetch(request) {
    const url = new URL(request.url), [, route, name] = url.pathname.split("/"), origin = url.searchParams.get("origin");
    if (route !== "case") return routes[route](request, origin);
    return Response.json(name ? await cases[name](origin) : Object.keys(cases));
  },
};
