// Calls the Worker `prices`. `/` lists the cases, and `/NAME` returns the result or the error of one.
import { RpcTarget, WorkerEntrypoint } from "cloudflare:workers";

export class Back extends WorkerEntrypoint {
  recurse(left) { return this.env.PRICES.recurse(left); }
}

const cases = {
  method: ({ PRICES }) => PRICES.gross(21),
  property: async ({ PRICES }) => await PRICES.currency,
  ownProperty: async ({ PRICES }) => await PRICES.secret,
  missing: ({ PRICES }) => PRICES.absent(),
  reserved: ({ PRICES }) => PRICES.alarm(),
  error: ({ PRICES }) => PRICES.fail(),
  unclonableResult: ({ PRICES }) => PRICES.unclonable(),
  unclonableArgument: ({ PRICES }) => PRICES.echo(new (class Basket {})()),
  pipelined: ({ PRICES }) => PRICES.counter().add(3),
  nested: async ({ PRICES }) => [await PRICES.nested().inner.double(4), await PRICES.nested().inner.counter.add(1)],
  callback: ({ PRICES }) => PRICES.each([1, 2], async (value) => scheduler.wait(1).then(() => value + 1)),
  failedCallback: ({ PRICES }) => PRICES.each([1], () => { throw new TypeError("from the caller"); }),
  parallel: ({ PRICES }) => Promise.all([PRICES.later(20), PRICES.gross(1), PRICES.later(1)]),
  chain: ({ PRICES }) => PRICES.recurse(10),
  readable: async ({ PRICES }) => new Response(await PRICES.stream()).text(),
  readableArgument: ({ PRICES }) => PRICES.read(new Response("sent").body),
  props: ({ ADMIN }) => ADMIN.role(),
  namedFetch: async ({ ADMIN }) => (await ADMIN.fetch("http://admin/a")).json(),
  tag: ({ PRICES }) => `${Object.prototype.toString.call(PRICES)}`,
  async clone({ PRICES }) {
    const value = { map: new Map([[1, new Set([2n])]]), date: new Date(5), bytes: Uint8Array.of(1, 2), text: "\ud800é" };
    value.self = value;
    const { map, date, bytes, text, self } = await PRICES.echo(value);
    return [`${[...map.get(1)]}`, date, [...bytes], text, self.self === self];
  },
  async stub({ PRICES }) {
    const counter = await PRICES.counter(), copy = counter.dup();
    const results = [await counter.add(2), await copy.add(3), await counter.count];
    counter[Symbol.dispose]();
    results.push(await copy.add(1), await counter.add(1).catch((error) => error.message));
    copy[Symbol.dispose]();
    return results;
  },
  async disposal({ PRICES }) {
    const { promise, resolve } = Promise.withResolvers();
    await PRICES.addTo(new (class extends RpcTarget {
      add() {}
      [Symbol.dispose]() { resolve("disposed"); }
    })());
    return promise;
  },
  async forwardedStub({ PRICES }) { return PRICES.addTo(await PRICES.counter()); },
  ownTarget: ({ PRICES }) => PRICES.addTo(new (class extends RpcTarget { add(amount) { return amount + 1; } })()),
  async writable({ PRICES }) {
    const { readable, writable } = new TransformStream();
    return (await Promise.all([new Response(readable).text(), PRICES.write(writable)]))[0];
  },
  async messages({ PRICES }) {
    const response = await PRICES.describe(new Request("http://a/b", { method: "PUT", body: "body" }));
    return [response.status, [...response.headers], await response.json()];
  },
  async fetch({ PRICES }) {
    return (await PRICES.fetch("http://prices/a?b", { method: "POST", body: "text", headers: { "X-A": "1" } })).json();
  },
  async redirect({ PRICES }) {
    const response = await PRICES.fetch("http://prices/moved");
    return [response.redirected, response.url, await response.json()];
  },
  async large({ PRICES }) {
    const response = await PRICES.fetch("http://prices/pipe", { method: "POST", body: new Uint8Array(3 << 20) });
    return [(await response.arrayBuffer()).byteLength, (await PRICES.echo(new Uint8Array(3 << 20))).length];
  },
  async webSocket({ PRICES }) {
    const { webSocket } = await PRICES.fetch("http://prices/socket", { headers: { Upgrade: "websocket" } });
    webSocket.accept();
    webSocket.send("hello");
    const { data } = await new Promise((resolve) => webSocket.addEventListener("message", resolve));
    webSocket.close(1000);
    return data;
  },
};

export default {
  async fetch(request, env) {
    const name = new URL(request.url).pathname.slice(1);
    if (name === "socket") return env.PRICES.fetch(request);
    try {
      return Response.json(name ? { value: await cases[name](env) } : Object.keys(cases));
    } catch (error) {
      return Response.json({ error: `${error}`, remote: error.remote });
    }
  },
};
