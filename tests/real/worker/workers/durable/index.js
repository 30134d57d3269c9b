// Durable Objects. `/case/NAME` returns what a case observes, `/cases` lists them, and `/bank/METHOD/ARGUMENT` calls Bank.
import { DurableObject, RpcTarget, WorkerEntrypoint, env as importedEnv, exports } from "cloudflare:workers";

const sleep = (milliseconds) => scheduler.wait(milliseconds);

async function attempt(work) {
  try {
    return await work();
  } catch (error) {
    return `${error.name}: ${error.message}`;
  }
}

async function attempts(...list) {
  const results = [];
  for (const work of list) results.push(await attempt(work));
  return results;
}

// For errors whose wording is the runtime's own.
const fails = (work) => async () => {
  try {
    await work();
  } catch (error) {
    return `${error.name}`;
  }
  return "no error";
};

async function until(condition) {
  while (!(await condition())) await sleep(5);
}

function show(_, value) {
  if (value === undefined || typeof value === "bigint" || Object.is(value, -0)) return `<${typeof value} ${value}>`;
  if (typeof value === "number" && !Number.isFinite(value)) return `<${value}>`;
  if (value instanceof Map || value instanceof Set) return { [value.constructor.name]: [...value] };
  if (value instanceof ArrayBuffer) return { ArrayBuffer: [...new Uint8Array(value)] };
  if (ArrayBuffer.isView(value)) return { [value.constructor.name]: [value.byteOffset, value.byteLength, value.buffer] };
  if (value instanceof RegExp || value instanceof Error) return `<${value}>`;
  return value;
}

class Point { x = 1; }

const values = () => ({
  text: "é\u{1F600}\ud800\0", numbers: [0, -0, 1.5, NaN, -Infinity, 2n ** 70n], nothing: [null, undefined], date: new Date(5),
  map: new Map([[{ a: 1 }, new Set([1, "1"])]]), pattern: /a./giu, buffer: new Uint8Array([1, 2]).buffer,
  view: new Uint16Array([1, 2, 3]).subarray(1), data: new DataView(new ArrayBuffer(3), 1), error: new RangeError("r"),
  sparse: Object.assign([1, , 3], { extra: true }), boxed: [Object("s"), Object(1)], ["__proto__"]: 7,
});

// Cases that run inside a new object.
const inside = {
  async keyValue({ storage }) {
    return attempts(
      () => storage.get("a"), () => storage.put("a", 1), () => storage.put({ c: 3, b: 2, skipped: undefined }),
      () => storage.get("a"), () => storage.get(["c", "missing", "a", "a"]), () => storage.put(7, "seven"),
      () => storage.delete("a"), () => storage.delete("a"), () => storage.delete(["b", "c", "missing"]),
      () => storage.list(), () => storage.put("a"), () => storage.put("", null), () => storage.get(""),
      () => storage.put("a\0b", 1), () => storage.get(["a\0b"]), () => storage.get("a"), () => storage.sync(),
      fails(() => storage.put("f", () => {})), fails(() => storage.put({ g: 1, h: Symbol() })),
      () => storage.deleteAll(), () => storage.list(),
    );
  },

  async list({ storage }) {
    const keys = ["a", "a/1", "a/2", "a/\u{10FFFF}z", "a0", "b", "B", "\uffff", "\u{1F600}", "10", "9"];
    await storage.put(Object.fromEntries(keys.map((key) => [key, 0])));
    const options = [{}, { prefix: "a/" }, { prefix: "" }, { start: "a/2" }, { startAfter: "a/2" }, { end: "a/2" },
      { reverse: true, limit: 2 }, { prefix: "a", start: "a/2", end: "a0", reverse: true }, { start: "b", end: "a" },
      { prefix: "a/", startAfter: "0", limit: 1 }, { limit: 0 }, { start: "a", startAfter: "a" }, { end: "" }];
    return attempts(...options.map((option) => async () => [...(await storage.list(option)).keys()]));
  },

  async storedValues({ storage }) {
    const cycle = { shared: [] };
    Object.assign(cycle, { self: cycle, again: cycle.shared });
    await storage.put({ all: values(), cycle, point: new Point() });
    const copy = await storage.get("cycle"), all = await storage.get("all");
    return [all, Object.keys(all.sparse), copy.self === copy, copy.again === copy.shared, await storage.get("point"),
      await attempts(fails(() => storage.put("u", new URL("http://a/"))), fails(() => storage.put("p", Promise.resolve())))];
  },

  syncKeyValue({ storage }) {
    const { kv } = storage;
    return attempts(
      () => kv.put("b", [1]), () => kv.put("a", undefined), () => kv.get("b"), () => [...kv.list()],
      () => [...kv.list({ reverse: true, limit: 1 })], () => storage.get("b"), () => kv.delete("b"), () => kv.delete("b"),
    );
  },

  sql({ storage: { sql } }) {
    const rows = (...args) => () => sql.exec(...args).toArray();
    return attempts(
      rows("CREATE TABLE t (id INTEGER PRIMARY KEY, v UNIQUE); INSERT INTO t VALUES (1, 'a');"),
      rows("INSERT INTO t (v) VALUES (?), (?), (?) RETURNING id", 1.5, new Uint8Array([1, 2]), null),
      rows("SELECT * FROM t"), () => [...sql.exec("SELECT id, id FROM t").raw()], () => sql.exec("SELECT * FROM t").raw().toArray(),
      rows("SELECT typeof(?1) a, ?2 b, ?3 c, ?4 d, 9007199254740993 e", 1, true, undefined, { a: 1 }),
      () => sql.exec("SELECT * FROM t WHERE 0").columnNames, () => sql.exec("SELECT count(*) n FROM t").one(),
      () => sql.exec("SELECT * FROM t").one(), () => sql.exec("SELECT * FROM t WHERE 0").one(),
      () => {
        const cursor = sql.exec("SELECT id FROM t ORDER BY id");
        return [cursor.next(), cursor.raw().next(), cursor.toArray(), cursor.next().done, cursor.rowsRead];
      },
      () => sql.exec("DELETE FROM t WHERE id > 2").rowsWritten, rows("SELECT ?", 1n),
      rows("SELECT ?"), rows("SELECT 1", 1), rows("SELECT ?; SELECT 1", 1),
      rows("SELEKT"), rows("SELECT * FROM missing"), fails(rows("INSERT INTO t VALUES (1, 'b')")), rows(""),
      fails(rows("BEGIN")), fails(rows("SAVEPOINT a")), fails(rows("ATTACH ':memory:' AS m")), fails(rows("PRAGMA journal_mode = off")),
      fails(rows("CREATE TABLE _cf_mine (a)")), fails(rows("DELETE FROM _cf_KV")), rows("PRAGMA foreign_keys"),
      () => sql.databaseSize > 4096,
    );
  },

  async deleteAll({ storage }) {
    storage.sql.exec(`CREATE TABLE parent (id INTEGER PRIMARY KEY AUTOINCREMENT); CREATE TABLE "chi""ld" (p REFERENCES parent);
      CREATE VIEW v AS SELECT * FROM parent; CREATE VIRTUAL TABLE f USING fts5(text); CREATE INDEX i ON "chi""ld" (p);
      CREATE TRIGGER keep BEFORE DELETE ON parent BEGIN SELECT raise(ABORT, 'kept'); END;
      INSERT INTO parent VALUES (1); INSERT INTO "chi""ld" VALUES (1); INSERT INTO f VALUES ('a')`);
    await storage.setAlarm(4e12);
    await storage.deleteAll();
    const names = "SELECT name FROM sqlite_master WHERE name NOT GLOB '_cf_*' AND name NOT GLOB 'sqlite_*'";
    return [storage.sql.exec(names).toArray(), await storage.getAlarm()];
  },

  async transactions({ storage }) {
    let leaked;
    const failing = (key) => () => {
      storage.kv.put(key, 1);
      throw new Error(key);
    };
    return attempts(
      () => storage.transaction(async (txn) => (await (leaked = txn).put("kept", 1), await sleep(1), txn.get("kept"))),
      () => leaked.get("kept"), () => storage.transaction(async (txn) => (await txn.put("thrown", 1), failing("direct")())),
      () => storage.transaction(async (txn) => (await txn.put("undone", 1), txn.rollback(), attempt(() => txn.get("undone")))),
      () => storage.transactionSync(failing("sync")),
      () => storage.transactionSync(() => (storage.kv.put("outer", 1), attempt(() => storage.transactionSync(failing("inner"))))),
      () => storage.transaction(async (txn) => (await txn.setAlarm(4e12), txn.rollback())), () => storage.getAlarm(),
      () => storage.list(),
    );
  },

  alarmApi({ storage }) {
    return attempts(
      () => storage.getAlarm(), () => storage.setAlarm(4e12), () => storage.getAlarm(), () => storage.setAlarm(new Date(4.1e12)),
      () => storage.getAlarm(), () => storage.deleteAlarm(), () => storage.getAlarm(), () => storage.setAlarm(0),
      fails(() => storage.setAlarm(NaN)), fails(() => storage.setAlarm()),
    );
  },

  async criticalSections(ctx) {
    const log = [];
    const timer = sleep(1).then(() => log.push("timer"));
    const section = (name) => ctx.blockConcurrencyWhile(async () => {
      log.push(`${name} starts`);
      await sleep(10);
      await ctx.blockConcurrencyWhile(async () => log.push(`${name} nested`));
      return name;
    });
    const sections = [section("first"), section("second")];
    log.push("queued");
    return [await Promise.all(sections), await timer, log];
  },

  identity: (ctx) => [ctx.id.name, `${ctx.id}`, ctx.props, Object.keys(ctx.exports).sort()],
};

class Tally extends RpcTarget {
  #count = 0;
  own = 1;
  add(amount) { return this.#count += amount; }
  get count() { return this.#count; }
}

export class Probe extends DurableObject {
  own = 1;
  log = [];

  constructor(ctx, env) {
    super(ctx, env);
    if (ctx.id.name === "throwing") throw new RangeError("in the constructor");
    ctx.blockConcurrencyWhile(async () => {
      await sleep(2);
      this.isReady = true;
    });
  }

  run(name) { return inside[name](this.ctx); }
  echo(...args) { return args; }
  raise(value) { throw value === "custom" ? Object.assign(new Error("m"), { name: "Custom" }) : value; }
  note(entry) { return this.log.push([entry, this.isReady]); }
  get entries() { return this.log; }
  tally() { return { tally: new Tally(), double: (n) => n * 2, plain: { a: 1 } }; }
  point() { return new Point(); }
  async callBack(callback) { return (await callback(20)) + 1; }
  async streams(stream) { return [await new Response(stream).text(), new Response("back").body, Response.json(1)]; }
  later() { setTimeout(() => this.note("later"), 20); }
  wait() { return new Promise((resolve) => (this.release = resolve)); }
  wake(value) { this.release(value); }
  read(key) { return this.ctx.storage.get(key); }
  setAlarm(delay) { return this.ctx.storage.setAlarm(Date.now() + delay); }
  getAlarm() { return this.ctx.storage.getAlarm(); }
  failSection() { return this.ctx.blockConcurrencyWhile(() => Promise.reject(new TypeError("in a section"))).catch(() => "caught"); }

  async increment() {
    const count = (await this.ctx.storage.get("count")) ?? 0;
    await this.ctx.storage.put("count", count + 1);
    return count + 1;
  }

  async abort() {
    this.ctx.storage.put("kept", 1);
    await this.ctx.storage.sync();
    this.ctx.storage.put("lost", 1);
    this.ctx.abort("on purpose");
  }

  async alarm({ isRetry, retryCount }) {
    const count = this.note([isRetry, retryCount, await this.getAlarm(), this.ctx.id.name]);
    if (count === 1) await this.setAlarm(1);
    if (count === 2) throw new Error("to be retried");
  }

  async fetch(request) {
    const { pathname } = new URL(request.url);
    if (pathname === "/socket" || pathname === "/listener") return this.#upgrade(pathname);
    if (pathname === "/redirect") return Response.redirect("http://object/target", 302);
    if (pathname === "/throw") throw new TypeError("in fetch");
    if (pathname === "/nothing") return 1;
    if (pathname === "/stream") {
      const { readable, writable } = new TransformStream(), writer = writable.getWriter();
      setTimeout(() => writer.write(new TextEncoder().encode("late")).then(() => writer.close()), 10);
      return new Response(readable);
    }
    const immutable = await fails(() => request.headers.set("a", "b"))();
    return Response.json([request.method, request.url, request.redirect, [...request.headers].filter(([name]) => name !== "transfer-encoding"),
      await request.text(), immutable]);
  }

  #upgrade(pathname) {
    const [client, server] = Object.values(new WebSocketPair());
    if (pathname === "/listener") {
      server.accept();
      server.addEventListener("message", async ({ data }) => server.send(`${data} ${await this.increment()}`));
    } else {
      this.ctx.acceptWebSocket(server, ["all", `n${this.ctx.getWebSockets().length}`]);
      this.ctx.setWebSocketAutoResponse(new WebSocketRequestResponsePair("ping", "pong"));
      server.serializeAttachment({ number: this.ctx.getWebSockets().length });
    }
    return new Response(null, { status: 101, webSocket: client });
  }

  sockets() {
    const { ctx } = this, accept = (tags) => fails(() => ctx.acceptWebSocket(new WebSocketPair()[0], tags));
    return attempts(
      () => ctx.getWebSockets().map((socket) => [ctx.getTags(socket), !!ctx.getWebSocketAutoResponseTimestamp(socket)]).sort(),
      () => ["all", "n1", "none"].map((tag) => ctx.getWebSockets(tag).length), () => ctx.getWebSocketAutoResponse().response,
      accept(Array.from("abcdefghijk")), accept(["x".repeat(257)]), fails(() => ctx.getTags(new WebSocketPair()[0])),
    );
  }

  webSocketMessage(socket, message) {
    const text = JSON.stringify([message, socket.deserializeAttachment()], show);
    for (const other of this.ctx.getWebSockets("all")) other.send(text);
  }

  webSocketClose(socket, code, reason, wasClean) {
    this.note([code, reason, wasClean]);
    socket.close(1000, "done");
  }
}

export class Plain {
  constructor(state) { this.state = state; }
  method() {}

  async fetch() {
    const { storage } = this.state;
    await storage.put("a", 1);
    return Response.json(await attempts(() => storage.get("a"), fails(() => storage.sql.exec("SELECT 1")), () => storage.setAlarm(4e12)));
  }
}

// Two numbers that are written together, and must always be equal.
export class Bank extends DurableObject {
  deposit(padding) {
    const { storage } = this.ctx, count = (storage.kv.get("debit") ?? 0) + 1;
    storage.put("debit", count);
    storage.put(`padding ${count}`, "x".repeat(padding));
    storage.put("credit", count);
    return count;
  }

  oversized() { return attempt(() => this.ctx.storage.put("big", new Uint8Array(2_300_000))); }
  async balance() { return [...(await this.ctx.storage.get(["debit", "credit"])).values()]; }
  remind(url) { return Promise.all([this.ctx.storage.put("url", url), this.ctx.storage.setAlarm(Date.now() + 200)]); }

  async alarm() {
    await fetch(await this.ctx.storage.get("url"));
    console.log("reminded", this.ctx.id.name);
  }
}

export class Greeter extends WorkerEntrypoint {
  greet(name) { return [name, this.ctx.props, Object.keys(importedEnv).sort()]; }
  fetch(request) { return new Response(request.url); }
}

async function connect(stub, path) {
  const { webSocket: socket } = await stub.fetch(`http://object${path}`, { headers: { Upgrade: "websocket" } });
  const received = [];
  socket.accept();
  socket.addEventListener("message", ({ data }) => received.push(data));
  socket.addEventListener("close", ({ code }) => received.push(code));
  return { socket, received, until: (count) => until(() => received.length >= count) };
}

// Cases that get a stub for a new object.
const outside = {
  ids(stub, { PROBE, PLAIN }) {
    const id = PROBE.idFromName("é"), unique = PROBE.newUniqueId();
    return attempts(
      () => [`${id}`, id.name, unique.name, `${PLAIN.idFromName("é")}`, `${unique}`.length, JSON.stringify(id)],
      () => [id.equals(PROBE.idFromString(`${id}`)), id.equals(unique), PROBE.idFromString(`${unique}`).equals(unique)],
      () => PROBE.idFromString("abc"), () => PROBE.idFromString("0".repeat(64)), () => PROBE.get(`${id}`),
      () => [stub.name, stub.id.name, Object.keys(stub)], fails(() => PROBE.jurisdiction("eu").idFromName("a")),
    );
  },

  async counter(stub, { PROBE }) {
    const counts = await Promise.all(Array.from({ length: 20 }, () => PROBE.getByName("counter").increment()));
    return counts.sort((a, b) => a - b);
  },

  async order(stub) {
    await Promise.all([1, 2, 3].map((n) => stub.note(n)));
    return stub.entries;
  },

  async arguments(stub) {
    const shared = [], [copy, a, b, headers] = await stub.echo(values(), shared, shared, new Headers({ a: "b" }));
    return [copy, a === b, a === shared, [...headers], await attempts(() => stub.echo(new Point()), () => stub.point())];
  },

  async errors(stub) {
    const caught = (value) => stub.raise(value).catch((error) => [error.name, error.message, error instanceof Error, error.remote]);
    return [await caught(new TypeError("t")), await caught(new Error("e")), await caught("custom"),
      await attempts(() => stub.missing(), () => stub.own, () => stub.ctx.id, () => stub.alarm(), fails(() => stub.entries()))];
  },

  async targets(stub) {
    const { tally, double } = await stub.tally();
    return attempts(
      () => tally.add(2), () => tally.dup().add(3), () => tally.count, () => tally.own, () => double(4),
      () => (double[Symbol.dispose](), double(1)), async () => (await stub.echo(new Blob(["blob"])))[0].text(),
      () => stub.tally().tally.add(7), () => stub.tally().plain.a, () => stub.callBack(async (n) => (await sleep(1), n * 2)),
      async () => {
        const [text, stream, response] = await stub.streams(new Response("there").body);
        return [text, await new Response(stream).text(), await response.json()];
      },
    );
  },

  fetch(stub) {
    const summary = (...args) => async () => {
      const response = await stub.fetch(...args), { status, statusText, url, redirected } = response;
      return [status, statusText, url, redirected, await response.text(), await fails(() => response.headers.set("a", "b"))()];
    };
    return attempts(
      summary("http://object/a?b", { method: "POST", body: "text", headers: { x: "y" } }),
      summary(new Request("https://object/", { method: "PUT", body: new Response("stream").body })), summary("http://object/stream"),
      summary("http://object/redirect", { method: "POST", body: "a" }), summary("http://object/redirect", { redirect: "manual" }),
      summary("http://object/throw"), summary("http://object/nothing"), fails(summary("/relative")),
    );
  },

  async plainClass(_, { PLAIN }) {
    const stub = PLAIN.getByName("plain");
    return [await (await stub.fetch("http://object/")).json(), await attempt(() => stub.method())];
  },

  async lifetime(stub) {
    const waiting = stub.wait();
    await stub.later();
    await until(async () => (await stub.entries).length > 0);
    await stub.wake("woken");
    return [await waiting, await stub.entries];
  },

  async reset(stub, { PROBE }) {
    const again = () => PROBE.getByName("reset");
    return attempts(
      () => stub.note(1), () => stub.abort(), fails(() => stub.note(2)), () => again().entries, () => again().read("kept"),
      () => again().read("lost"), () => again().note(3), () => again().failSection(), () => again().entries,
      () => PROBE.getByName("throwing").note(1),
    );
  },

  async alarms(stub) {
    await stub.setAlarm(1);
    await until(async () => (await stub.entries).length >= 3 && (await stub.getAlarm()) === null);
    return stub.entries;
  },

  async hibernation(stub) {
    const [a, b] = [await connect(stub, "/socket"), await connect(stub, "/socket")];
    a.socket.send("ping");
    a.socket.send("text");
    await b.until(1);
    b.socket.send(new Uint8Array([1, 2]));
    await Promise.all([a.until(3), b.until(2)]);
    const open = await stub.sockets();
    a.socket.close(4000, "bye");
    await a.until(4);
    return [a.received, b.received, open, await stub.entries, (await stub.sockets())[0]];
  },

  async listener(stub) {
    const { socket, received, until } = await connect(stub, "/listener");
    for (const text of "abc") socket.send(text);
    await until(3);
    return received;
  },

  loopback(_, env, ctx) {
    return attempts(
      () => ctx.exports.Greeter.greet("a"), () => exports.Greeter({ props: { b: 1 } }).greet("b"),
      async () => (await ctx.exports.Greeter.fetch("http://self/")).text(), () => ctx.exports.Probe.getByName("loopback").note(1),
    );
  },
};

export default class extends WorkerEntrypoint {
  async fetch(request) {
    const [, kind, name, argument] = new URL(request.url).pathname.split("/").map(decodeURIComponent), { env } = this;
    if (kind === "cases") return Response.json(Object.keys({ ...inside, ...outside }));
    if (kind === "bank") return Response.json(await env.BANK.getByName("bank")[name](argument));
    if (kind !== "case") return env.PROBE.getByName("room").fetch(request);
    const stub = env.PROBE.getByName(name);
    return new Response(JSON.stringify(await (inside[name] ? stub.run(name) : outside[name](stub, env, this.ctx)), show));
  }
}
