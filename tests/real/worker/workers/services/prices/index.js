// The Worker that `shop` calls.
import { RpcTarget, WorkerEntrypoint } from "cloudflare:workers";

class Counter extends RpcTarget {
  #count = 0;

  get count() { return this.#count; }
  add(amount) { return this.#count += amount; }
}

export class Admin extends WorkerEntrypoint {
  role() { return this.ctx.props.role; }
  fetch(request) { return Response.json([request.url, this.ctx.props]); }
}

export default class extends WorkerEntrypoint {
  secret = "an own property";

  get currency() { return "EUR"; }
  gross(net) { return net * 2; }
  echo(value) { return value; }
  fail() { throw new RangeError("no such price"); }
  unclonable() { return new (class Basket {})(); }
  counter() { return new Counter(); }
  nested() { return { inner: { counter: new Counter(), double: (value) => value * 2 } }; }
  async each(values, callback) { return Promise.all(values.map((value) => callback(value))); }
  addTo(counter) { return counter.add(10); }
  stream() { return new Response("streamed").body; }
  read(stream) { return new Response(stream).text(); }
  async describe(request) { return Response.json([request.method, request.url, await request.text()], { status: 201 }); }
  async later(milliseconds) { return scheduler.wait(milliseconds).then(() => "later"); }
  recurse(left) { return left === 0 ? "bottom" : this.env.SHOP.recurse(left - 1); }

  async write(stream) {
    const writer = stream.getWriter();
    await writer.write(new TextEncoder().encode("written"));
    await writer.close();
  }

  async fetch(request) {
    const { pathname } = new URL(request.url);
    if (pathname === "/moved") return Response.redirect("http://prices/here", 302);
    if (pathname === "/pipe") return new Response(request.body);
    if (pathname === "/socket") {
      const [client, server] = Object.values(new WebSocketPair());
      server.accept();
      server.addEventListener("message", ({ data }) => server.send(`echo ${data}`));
      return new Response(null, { status: 101, webSocket: client });
    }
    return Response.json([request.method, request.url, [...request.headers], await request.text()]);
  }
}
