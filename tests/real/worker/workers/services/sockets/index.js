// Uses the servers of worker_services.py. `/` lists the cases, and `/NAME` returns the result or the error of one.
import { connect } from "cloudflare:sockets";

const bytes = (text) => new TextEncoder().encode(text);
const textOf = ({ value }) => new TextDecoder().decode(value);
const hasFailed = (promise) => promise.then(() => false, () => true);

async function exchange(socket, text) {
  const writer = socket.writable.getWriter(), reader = socket.readable.getReader();
  await writer.write(bytes(text));
  const reply = textOf(await reader.read());
  writer.releaseLock();
  reader.releaseLock();
  return reply;
}

const cases = {
  async plain({ PLAIN }) {
    const socket = connect(PLAIN), reply = await exchange(socket, "hello\n");
    await socket.close();
    return [reply, await socket.closed, socket.secureTransport, socket.upgraded];
  },
  async untilEnd({ PLAIN }) {
    const [hostname, port] = PLAIN.split(":"), socket = connect({ hostname, port: Number(port) });
    await socket.writable.getWriter().write(bytes("one\nquit\n"));
    return new Response(socket.readable).text();
  },
  async halfClosed({ PLAIN }) {
    const socket = connect(PLAIN, { allowHalfOpen: true }), writer = socket.writable.getWriter();
    const reading = new Response(socket.readable).text();
    await writer.write(bytes("x".repeat(1 << 20)));
    await writer.close();
    return (await reading).length;
  },
  async writeAfterClose({ PLAIN }) {
    const socket = connect(PLAIN), writer = socket.writable.getWriter();
    await socket.close();
    return hasFailed(writer.write(bytes("late")));
  },
  tls: ({ TLS }) => exchange(connect(TLS, { secureTransport: "on" }), "secure\n"),
  async startTls({ PLAIN }) {
    const socket = connect(PLAIN, { secureTransport: "starttls" }), first = await exchange(socket, "starttls\n");
    const secure = socket.startTls();
    return [first, await exchange(secure, "secure\n"), await socket.closed, socket.upgraded];
  },
  otherName: ({ TLS }) => hasFailed(exchange(connect(TLS.replace("localhost", "127.0.0.1"), { secureTransport: "on" }), "a\n")),
  refused: ({ CLOSED }) => hasFailed(connect(CLOSED).opened),
  startTlsWithoutOption: ({ PLAIN }) => connect(PLAIN).startTls(),
  startTlsOnTls: ({ TLS }) => connect(TLS, { secureTransport: "on" }).startTls(),
  invalidOption: ({ PLAIN }) => connect(PLAIN, { secureTransport: "maybe" }),
  noPort: () => connect("localhost"),
};

export default {
  async fetch(request, env) {
    const name = new URL(request.url).pathname.slice(1);
    try {
      return Response.json(name ? { value: await cases[name](env) } : Object.keys(cases));
    } catch (error) {
      return Response.json({ error: `${error}` });
    }
  },
};
