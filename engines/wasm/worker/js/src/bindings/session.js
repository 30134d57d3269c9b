// RPC between two isolates. Each call on a service binding starts a session, which also carries the calls of the stubs
// that it passes. The caller ends it when none of those is left, or with its own request.
//
// A message is a structured clone (see serialize.js) of one of these:
//   ["call", call ID, target ID, path, arguments]   without arguments, it reads a property
//   ["return", call ID, value] and ["throw", call ID, error]
//   ["release", target ID]
// Each side numbers the targets that it exports. The callee's entrypoint is target 0.
const { RpcStub, RpcTarget } = require("cloudflare:workers");
const { report } = require("core");
const { toText } = require("headers");
const { INTERNAL, Request, Response, stateOf, take, toNative } = require("messages");
const rpc = require("rpc");
const { deserialize, serialize } = require("serialize");
const { afterWrites, signalOf } = require("server");
const ENTRYPOINT = 0;
const MAX_MESSAGE_BYTES = 32 << 20;
const REQUEST_KEYS = ["method", "url", "redirect", "cache"];
const RESPONSE_KEYS = ["status", "statusText", "url", "isRedirected", "isEncoded"];
const ignore = () => {};
const disposeAll = (stubs) => stubs.forEach((stub) => stub[Symbol.dispose]());

function dispose(target) {
  try {
    target[Symbol.dispose]?.();
  } catch (error) {
    report(error);
  }
}

// Returns an error for the other side. Its stack stays here, because it refers to this Worker's files.
function sendableError(error) {
  const copy = rpc.remoteError(error);
  if (copy instanceof Error) copy.stack = `${copy}`;
  return copy;
}

class Session {
  #channel; #reading; #error; #onEnd;
  #scope = rpc.currentScope();
  #owner = rpc.owners.get(this.#scope) ?? { scope: this.#scope, calls: new Set() };
  #lastId = 0;
  // The functions that settle this side's pending calls, and the targets that the other side can call.
  #calls = new Map();
  #exports = new Map();
  #importCount = 0;
  // On the callee's side, `{ id, create, watch }`: see `serve`.
  #request;

  constructor(channel, request, onEnd) {
    [this.#channel, this.#request, this.#onEnd] = [channel, request, onEnd];
    this.#read();
  }

  call(target, path, args) {
    return new Promise((resolve, reject) => {
      if (this.#error) throw this.#error;
      const id = ++this.#lastId;
      try {
        this.#send(["call", id, target, path, args]);
        this.#calls.set(id, { resolve, reject });
      } finally {
        this.#endIfUnused();
      }
    });
  }

  #read() {
    this.#reading = native.receive(this.#channel, (isOk, value) => {
      if (!isOk) return this.#end(new Error(value.message));
      this.#read();
      try {
        this.#receive(...value);
      } catch (error) {
        report(error);
        this.#end(error);
      }
      this.#endIfUnused();
    });
  }

  #receive(data, bodies) {
    const stubs = [];
    const [type, id, ...rest] = deserialize(data.buffer, (description) => this.#revive(description, bodies, stubs));
    if (type === "call") return void this.#answer(id, ...rest, stubs);
    if (type === "release") {
      const target = this.#exports.get(id);
      this.#exports.delete(id);
      return dispose(target);
    }
    const { resolve, reject } = this.#calls.get(id), [value] = rest;
    this.#calls.delete(id);
    if (type === "throw") return reject(Object.assign(value, { remote: true }));
    if (typeof value === "object" && value !== null) {
      const property = { value: () => disposeAll(stubs), writable: true, configurable: true };
      Object.defineProperty(value, Symbol.dispose, property);
    }
    resolve(value);
  }

  // Runs a call of the other side. The stubs in its arguments end with it.
  #answer(id, targetId, path, args, stubs) {
    const isEntrypoint = targetId === ENTRYPOINT;
    const run = async () => {
      const target = isEntrypoint ? this.#request.create() : this.#exports.get(targetId);
      const [parent, value] = rpc.lookUp(target, path, isEntrypoint);
      if (args && typeof value !== "function") throw new TypeError(`"${path.join(".")}" is not a function.`);
      return args ? Reflect.apply(value, parent, args) : value;
    };
    // Until the entrypoint's call settles, only its reactions refer to this. The host notices if it never can.
    const watch = isEntrypoint && this.#request.watch();
    const finish = (type, value) => {
      if (watch) this.#request.watched = watch;
      try {
        this.#send([type, id, value], true);
      } catch (error) {
        this.#send(["throw", id, sendableError(error)]);
      }
      disposeAll(stubs);
    };
    run().then((value) => finish("return", value), (error) => finish("throw", sendableError(error)));
  }

  // Sends a message once this turn's writes are durable. A result gives its stubs away, while arguments only lend them.
  #send(message, isResult) {
    if (this.#error) return;
    const bodies = [], targets = new Map();
    const data = serialize(message, (value) => this.#describe(value, bodies, targets));
    if (data.length > MAX_MESSAGE_BYTES) {
      throw new Error("Serialized RPC arguments or return values are limited to 32MiB, but the size of this value was: "
        + `${data.length} bytes.`);
    }
    for (const [id, target] of targets) {
      const isStub = target instanceof RpcStub;
      this.#exports.set(id, isStub ? target.dup() : target);
      if (isStub && isResult) dispose(target);
    }
    if (targets.size > 0) this.#endWithCaller();
    afterWrites((error) => (error ? this.#end(error) : native.send(this.#channel, data, bodies)));
  }

  // Returns the description of an object that is not plain data, and collects what it refers to.
  #describe(value, bodies, targets) {
    const addTarget = (target) => (targets.set(++this.#lastId, target), this.#lastId);
    const addBody = (source) => (source === null ? null : bodies.push(toNative(source)) - 1);
    const message = (type, keys) => {
      const state = stateOf(value), picked = Object.fromEntries(keys.map((key) => [key, state[key]]));
      if (state.webSocket) throw new DOMException("A WebSocket cannot be passed over RPC.", "DataCloneError");
      return [type, addBody(take(state)), { ...picked, fields: toText(state.fields) }];
    };
    if (typeof value === "function" || rpc.isStub(value) || value instanceof RpcTarget) {
      return ["stub", addTarget(value)];
    }
    if (value instanceof Request) return message("request", REQUEST_KEYS);
    if (value instanceof Response) return message("response", RESPONSE_KEYS);
    switch (value[Symbol.toStringTag]) {
      case "ReadableStream": return ["readable", addBody(new (require("sources").StreamSource)(value))];
      case "WritableStream": {
        const writer = value.getWriter(), forward = (name) => [name, (argument) => writer[name](argument)];
        return ["writable", addTarget(Object.fromEntries(["write", "close", "abort"].map(forward)))];
      }
      case "Blob": return ["blob", require("blob").blobBytes(value).toBase64(), value.type];
    }
  }

  #revive([type, reference, details], bodies, stubs) {
    const source = () => (reference === null ? null : new (require("sources").NativeSource)(bodies[reference]));
    switch (type) {
      case "stub": return stubs[stubs.push(this.#import(reference)) - 1];
      case "request": return new Request(INTERNAL, { ...details, source: source() });
      case "response": return new Response(INTERNAL, { ...details, source: source() });
      case "readable": return require("sources").toStream(source());
      case "blob": return new Blob([Uint8Array.fromBase64(reference)], { type: details });
      case "writable": {
        const writer = this.#import(reference), release = () => dispose(writer);
        return new WritableStream({
          write: (chunk) => writer.write(chunk),
          close: () => writer.close().finally(release),
          abort: (reason) => writer.abort(reason).finally(release),
        });
      }
    }
  }

  // Returns a stub for a target of the other side. Other scopes of this isolate use it through the session's own.
  #import(id) {
    const isOwnScope = () => rpc.currentScope() === this.#scope;
    const direct = (path, args) => this.call(id, path, args);
    const relay = rpc.invoker((work) => rpc.call(this.#owner, () => work(rpc.disposableStub(direct, ignore))), false);
    this.#importCount++;
    return rpc.disposableStub((path, args) => (isOwnScope() ? direct : relay)(path, args), () => {
      this.#importCount--;
      this.#send(["release", id]);
      this.#endIfUnused();
    });
  }

  // Makes sure that the callee's targets are disposed of, even if its request ends before it reads the channel again.
  #endWithCaller() {
    if (!this.#request || this.#request.signal) return;
    this.#request.signal = signalOf(this.#request.id);
    this.#request.signal.addEventListener("abort", () => this.#end(new Error("The RPC session has ended.")));
  }

  #endIfUnused() {
    const isUsed = this.#calls.size + this.#exports.size + this.#importCount > 0;
    if (!this.#request && !isUsed) this.#end(new Error("The RPC session has ended."));
  }

  #end(error) {
    if (this.#error) return;
    this.#error = error;
    native.cancel(this.#reading);
    native.release(this.#channel);
    for (const { reject } of this.#calls.values()) reject(error);
    for (const target of this.#exports.values()) dispose(target);
    this.#calls.clear();
    this.#exports.clear();
    this.#onEnd?.();
  }
}

// Calls a member of a service's entrypoint.
const callService = (channel, path, args) => new Session(channel).call(ENTRYPOINT, path, args);

// Serves a session as the request `request.id`. `request.create()` returns the entrypoint, and `request.watch()` the
// resource without which the request fails. `onEnd` is called when the caller has left.
const serve = (channel, request, onEnd) => void new Session(channel, request, onEnd);

return { callService, serve };
