// Calls between scopes: RPC methods and `fetch` on stubs.
//
// An owner is `{ scope, calls, error }`: a Durable Object, or a request that has passed a callback. Each side of a call
// runs in its own turns, so it keeps its own timers and CPU time. `send(work)` runs `work(target)` on the far side.
const { RpcStub, RpcTarget } = require("cloudflare:workers");
const { encode, report } = require("core");
const { find, remove, toList } = require("headers");
const messages = require("messages");
const { ERRORS, HAS_FULL_ERRORS, pack, unpack } = require("serialize");
const { afterWrites, waitUntil } = require("server");
const { INTERNAL, Request, Response, isInMemory, originOf, stateOf, take } = messages;
const MAX_REDIRECTS = 20;
const RESERVED = ["alarm", "connect", "constructor", "dup", "fetch", "webSocketClose", "webSocketError",
  "webSocketMessage"];
const PROMISE_METHODS = ["then", "catch", "finally"];
// The live Durable Objects by scope.
const owners = new Map();
// A stub works in any scope, so it is passed as it is.
const stubs = new WeakSet();
const ignore = () => {};
const disposeAll = (list) => list.forEach((stub) => stub[Symbol.dispose]());

// Returns the error that the caller sees. Before enhanced error serialization, only its type and message cross.
function remoteError(error) {
  if (error instanceof DOMException || (HAS_FULL_ERRORS && typeof error === "object" && error !== null)) {
    try {
      return Object.assign(unpack(pack(error)), { remote: true });
    } catch {
      // A property cannot be cloned.
    }
  }
  const type = ERRORS.find(({ name }) => name === error?.name);
  const isPlain = error instanceof Error && (type || error.name === "Error");
  const copy = new (type ?? Error)(isPlain ? error.message : String(error));
  if (error instanceof Error) copy.stack = error.stack;
  for (const key of ["durableObjectReset", "retryable"]) if (error?.[key]) copy[key] = true;
  return Object.assign(copy, { remote: true });
}

// Runs `work` as an event of `owner`. Neither the call nor its result leaves before the sender's writes are durable.
function call(owner, work) {
  return new Promise((resolve, reject) => {
    let deliver;
    const operation = native.suspend(() => deliver());
    const finish = (isOk, value) => {
      if (!owner.calls.delete(finish)) return;
      deliver = () => (isOk ? resolve(value) : reject(remoteError(value)));
      owner.lastUsed = Date.now();
      native.resume(operation);
    };
    const settle = (isOk) => (value) => afterWrites((error) => finish(isOk && !error, error ?? value));
    owner.calls.add(finish);
    afterWrites((error) => {
      if (error ??= owner.error) return finish(false, error);
      if (native.countOperations(owner.scope) === undefined) {
        return finish(false, new Error("The request that created this RPC stub has ended."));
      }
      native.postCall(owner.scope, () => {
        const result = (async () => work())().then(settle(true), settle(false));
        if (!owners.has(owner.scope)) waitUntil(owner.scope, result);
      });
    });
  });
}

// Returns a body that another scope can read. The scope that produces a stream keeps running it.
function passSource(source) {
  return isInMemory(source) ? source : new (require("sources").NativeSource)(source.toResource());
}

function passMessage(state, overrides) {
  const source = passSource(take(state)), fields = toList(state.fields).slice();
  return { ...state, fields, source, headers: undefined, stream: undefined, isUsed: false, ...overrides };
}

// An incoming request stays one, and so has `cf`. Its signal does not cross, because no request has this ID.
const passRequest = (state) => passMessage(state, { signal: undefined, id: state.id && Number.MAX_SAFE_INTEGER });

function passWritable(stream) {
  const writer = stream.getWriter();
  const [write, close, abort] = ["write", "close", "abort"].map((name) => stubFor((value) => writer[name](value)));
  return () => new WritableStream({ write: (chunk) => write(chunk), close: () => close(), abort: (why) => abort(why) });
}

// Returns a function that recreates an object that is not plain data. New stubs are added to `created`.
function external(value, created) {
  const constant = (result) => () => result;
  if (stubs.has(value)) return constant(value);
  if (typeof value === "function" || value instanceof RpcTarget) {
    created.push(stubFor(value));
    return constant(created.at(-1));
  }
  if (value instanceof Request) return constant(new Request(INTERNAL, passRequest(stateOf(value))));
  if (value instanceof Response) return constant(new Response(INTERNAL, passMessage(stateOf(value))));
  if (value[Symbol.toStringTag] === "WritableStream") return passWritable(value);
  if (value[Symbol.toStringTag] === "ReadableStream") {
    const { StreamSource, toStream } = require("sources"), source = passSource(new StreamSource(value));
    return () => toStream(source);
  }
}

// Follows a path as workerd does: a class exposes its prototype's members, and a plain object its own.
function lookUp(target, path, isEntrypoint) {
  let parent, value = target;
  for (const [index, key] of path.entries()) {
    parent = value;
    if (index === 0 && isEntrypoint && RESERVED.includes(key)) {
      throw new TypeError(`'${key}' is a reserved method and cannot be called over RPC.`);
    }
    const isPlain = typeof parent === "function" || (parent && Object.getPrototypeOf(parent) === Object.prototype);
    const isInstance = !isPlain && (parent instanceof RpcTarget || (index === 0 && isEntrypoint));
    const isExposed = isInstance
      ? key in parent && !Object.hasOwn(parent, key) && !(key in Object.prototype)
      : stubs.has(parent) || (isPlain && Object.hasOwn(parent, key));
    if (!isExposed) throw new TypeError(`The RPC receiver does not implement the method "${key}".`);
    value = parent[key];
  }
  return [parent, value];
}

// Returns `invoke(path, args)`, which calls a remote method, or reads a property if there are no arguments.
function invoker(send, isEntrypoint) {
  return async (path, args) => {
    // The stubs in the arguments end with the call, and those in the result when that is disposed of.
    const lent = [], returned = [], packed = args && pack(args, (value) => external(value, lent));
    const result = await send(async (target) => {
      const [parent, value] = lookUp(target, path, isEntrypoint);
      if (args && typeof value !== "function") throw new TypeError(`"${path.join(".")}" is not a function.`);
      const outcome = await (args ? Reflect.apply(value, parent, unpack(packed)) : value);
      // A stub that is returned must outlive the arguments.
      return pack(outcome, (item) => {
        if (lent.includes(item)) returned.push(...lent.splice(lent.indexOf(item), 1));
        return external(item, returned);
      });
    }).finally(() => disposeAll(lent));
    const value = unpack(result);
    if (typeof value === "object" && value !== null && !stubs.has(value)) {
      const dispose = () => disposeAll(returned);
      Object.defineProperty(value, Symbol.dispose, { value: dispose, writable: true, configurable: true });
    }
    return value;
  };
}

// Returns an object that can be awaited, called, or extended by further properties.
function member(invoke, path, promise) {
  return new Proxy(() => {}, {
    get(_, key) {
      if (typeof key === "symbol") return key === Symbol.dispose ? ignore : undefined;
      if (PROMISE_METHODS.includes(key)) return (...args) => (promise ??= invoke(path))[key](...args);
      return member(invoke, [...path, key]);
    },
    apply(_, __, args) {
      const result = invoke(path, args);
      const pipeline = (rest, next) => result.then((value) => {
        const [parent, found] = rest.reduce(([, object], key) => [object, object[key]], [undefined, value]);
        return next ? Reflect.apply(found, parent, next) : found;
      });
      return member(pipeline, [], result);
    },
  });
}

// Returns a stub: `base` with a remote member for every other name.
function createStub(base, invoke) {
  const isLocal = (key) =>
    typeof key === "symbol" || key === "then" || (typeof base === "function" ? Object.hasOwn(base, key) : key in base);
  const stub = new Proxy(base, { get: (_, key) => (isLocal(key) ? base[key] : member(invoke, [key])) });
  stubs.add(stub);
  return stub;
}

// Returns a stub for a function or an RpcTarget, whose code keeps running in the current scope.
function stubFor(target) {
  const scope = native.current(), owner = owners.get(scope) ?? { scope, calls: new Set() };
  const isLocal = () => scope === 0 || native.current() === scope;
  const send = async (work) => (isLocal() ? work(target) : call(owner, () => work(target)));
  const release = () => target[Symbol.dispose] && send(() => target[Symbol.dispose]()).catch(report);
  return disposableStub(invoker(send, false), release);
}

// Returns an RpcStub. `release` is called when the last of its duplicates is disposed of.
function disposableStub(invoke, release) {
  let count = 0;
  const duplicate = () => {
    let isDisposed = false;
    const use = (path, args) =>
      (isDisposed ? Promise.reject(new Error("RPC stub used after being disposed.")) : invoke(path, args));
    const base = Object.setPrototypeOf((...args) => member(use, [])(...args), RpcStub.prototype);
    delete base.name;
    delete base.length;
    count++;
    base.dup = duplicate;
    base[Symbol.dispose] = () => {
      if (isDisposed) return;
      isDisposed = true;
      if (--count === 0) release();
    };
    return createStub(base, use);
  };
  return duplicate();
}

async function respond(target, state) {
  if (typeof target.fetch !== "function") throw new Error("Handler does not export a fetch() function.");
  const response = await target.fetch(new Request(INTERNAL, state));
  if (!(response instanceof Response)) {
    throw new TypeError("Incorrect type for Promise: the Promise did not resolve to 'Response'.");
  }
  const result = passMessage(stateOf(response), { url: state.url, isImmutable: true, signal: undefined });
  result.statusText ||= native.reasonPhrase(result.status);
  if (state.method === "HEAD") result.source = null;
  else if (!messages.NULL_BODY_STATUSES.includes(result.status)) result.source ??= "";
  return result;
}

function untilAborted(promise, signal) {
  return !signal ? promise : new Promise((resolve, reject) => {
    const abort = () => reject(signal.reason);
    signal.addEventListener("abort", abort, { once: true });
    promise.then(resolve, reject).finally(() => signal.removeEventListener("abort", abort));
  });
}

// Passes a request to the target's `fetch`, as it does the requests of any redirects.
async function fetch(send, input, init) {
  const state = messages.requestState(input, init), { redirect, signal } = state;
  signal?.throwIfAborted();
  const request = Object.assign(passRequest(state), { redirect: "manual", isImmutable: true });
  if (request.method !== "GET" && request.method !== "HEAD") request.source ??= "";
  for (let redirects = 0; ; redirects++) {
    const copy = { ...request, fields: request.fields.slice() }, { source } = copy;
    const length = (typeof source === "string" ? encode(source) : source)?.length;
    remove(copy.fields, "content-length", 0);
    if (typeof length === "number") copy.fields.push("content-length", `${length}`);
    const response = await untilAborted(send((target) => respond(target, copy)), signal), { status, fields } = response;
    const isRedirect = redirect === "follow" && messages.REDIRECT_STATUSES.includes(status);
    const index = isRedirect ? find(fields, "location", 0) : -1;
    // A request that waits for a message from an object must not be ended as one that waits for nothing.
    if (response.webSocket && !owners.has(native.current())) native.suspend(ignore);
    if (index < 0) return new Response(INTERNAL, { ...response, isRedirected: redirects > 0 });
    if (redirects === MAX_REDIRECTS) throw new TypeError(`Too many redirects: ${state.url}`);
    const origin = originOf(request.url);
    if (!(request.url = messages.resolveUrl(fields[index + 1], request.url))) {
      throw new TypeError(`Invalid Location header; unable to follow redirect: ${fields[index + 1]}`);
    } else if (status === 303 ? request.method !== "HEAD" : status < 303 && request.method === "POST") {
      [request.method, request.source] = ["GET", null];
    } else if (!isInMemory(request.source)) {
      throw new TypeError("Cannot follow a redirect that needs the request body again, because it was a stream.");
    }
    if (originOf(request.url) !== origin) remove(request.fields = request.fields.slice(), "authorization", 0);
  }
}

return {
  call, createStub, currentScope: native.current, disposableStub, fetch, invoker, isStub: (value) => stubs.has(value),
  lookUp, owners, remoteError, stubFor,
};
