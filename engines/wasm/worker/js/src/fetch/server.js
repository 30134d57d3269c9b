// Calls the Worker's handler and returns its response to the host.
const { report, tag } = require("core");
const { toText } = require("headers");
const { INTERNAL, Request, Response, TEXT_FIELDS, stateOf, take, toNative } = require("messages");
const { peek, respond } = native;
const NO_FETCH_HANDLER =
  "the Worker has no fetch handler: expected `export default { fetch(request, env, ctx) { ... } }`";
const listeners = [], scheduledListeners = [];
// The AbortControllers of requests whose `signal` was read. Those of finished requests are removed in batches.
const controllers = new Map();
// The Worker's `env`, and its main `module` once that has run.
const worker = {};
// The output gate. `queue` exists while the running turn has uncommitted writes of Durable Objects.
const gate = { queue: undefined };
let handler, env, pruneAt = 64;

// Calls back when the writes so far are durable, or with the error that lost them.
function afterWrites(callback) {
  if (gate.queue) gate.queue.push(callback);
  else callback();
}

function waitUntil(id, promise) {
  id = native.addBackground(id, 1);
  Promise.resolve(promise).catch(report).finally(() => native.addBackground(id, -1));
}

class ExecutionContext {
  #call;

  constructor(call) { this.#call = call; }
  get props() { return this.#call.props ??= {}; }
  get exports() { return require("entrypoints").loopback(); }
  waitUntil(promise) { waitUntil(this.#call.id, promise); }
  passThroughOnException() { this.#call.passesThrough = true; }
}
tag(ExecutionContext);

function signalOf(id) {
  if (!controllers.has(id)) {
    if (!native.isPending(id ?? 0)) return new AbortController().signal;
    if (controllers.size >= pruneAt) {
      for (const key of controllers.keys()) if (!native.isPending(key)) controllers.delete(key);
      pruneAt = controllers.size * 2 + 64;
    }
    controllers.set(id, new AbortController());
  }
  return controllers.get(id).signal;
}

function disconnect(id) {
  controllers.get(id)?.abort(new DOMException("The client has disconnected", "AbortError"));
  controllers.delete(id);
}

// A closure inside `succeed` would slow down every call of it.
function succeedAfterWrites(call, response) {
  afterWrites((error) => (error ? fail(call, error) : succeed(call, response)));
}

function succeed(call, response) {
  if (gate.queue) return succeedAfterWrites(call, response);
  try {
    const state = stateOf(response);
    if (state.status === 0) throw new TypeError("The handler returned Response.error().");
    if (state.webSocket) return require("socket").respond(call.id, state);
    let body = state.source;
    if (typeof body === "string" && !state.isUsed && !state.stream) state.isUsed = true;
    else body = toNative(take(state));
    let fields = toText(state.fields);
    if (fields !== TEXT_FIELDS && !state.isEncoded && fields.includes("content-encoding")) {
      fields = toText(require("negotiation").negotiate(call.fields, fields));
    }
    respond(call.id, state.status, state.statusText ?? "", fields, body, state.isEncoded === true);
  } catch (error) {
    fail(call, error);
  }
}

function fail(call, error) {
  report(error);
  if (!call.passesThrough) return native.fail(call.id);
  call.passesThrough = false;
  settle(call, require("client").fetch(new Request(INTERNAL, call)));
}

function settle(call, promise) {
  // Only the reactions refer to this, so the host notices when the promise is freed without having settled.
  const watched = { call, watch: native.watch(call.id) };
  const finish = (result) => {
    if (result instanceof Response) return succeed(watched.call, result);
    fail(watched.call, new TypeError("Incorrect type for Promise: the Promise did not resolve to 'Response'."));
  };
  promise.then(finish, (error) => fail(watched.call, error));
}

function dispatch(id, method, url, fields, body, target = handler) {
  let source = method === "GET" || method === "HEAD" ? null : "";
  if (body !== undefined) source = new (require("sources").NativeSource)(body);
  const call = { id, method, url, fields, source, redirect: "manual", isImmutable: true };
  let result;
  try {
    result = peek(target.fetch(new Request(INTERNAL, call), env, new ExecutionContext(call)));
  } catch (error) {
    return fail(call, error);
  }
  if (result instanceof Response) succeed(call, result);
  else settle(call, Promise.resolve(result));
}

// QuickJS builds the shape of an object anew, property by property, unless a live object has each of those stages.
// These keep the shapes of `call` above, of a Response's state, and of the classes that every request uses.
const stages = (names) => names.map((_, last) => Object.fromEntries(names.slice(0, last + 1).map((name) => [name])));
const shapes = [
  stages(["id", "method", "url", "fields", "source", "redirect", "isImmutable"]),
  stages(["status", "fields", "source", "isUsed"]),
  new Request(INTERNAL, {}), new Response(INTERNAL, {}), new ExecutionContext(),
];

function addEventListener(type, listener) {
  if (type === "fetch") listeners.push(listener);
  if (type === "scheduled") scheduledListeners.push(listener);
}

// The handler of the older service worker syntax. Without a response, the request continues to the origin.
function dispatchEvent(request, _, context) {
  let response;
  const event = {
    type: "fetch",
    request,
    respondWith(value) { response = Promise.resolve(value); },
    waitUntil: (promise) => context.waitUntil(promise),
    passThroughOnException: () => context.passThroughOnException(),
  };
  for (const listener of listeners) {
    if (typeof listener === "function") listener(event);
    else listener.handleEvent(event);
    if (response) return response;
  }
  return require("client").fetch(request);
}

// A service worker's bindings are globals.
function exposeBindings(bindings) {
  Object.assign(globalThis, env = bindings);
}

// Returns whether a module is meant for a cron trigger, a queue or another Worker.
function hasOtherHandlers(module) {
  const { WorkerEntrypoint } = require("cloudflare:workers");
  const isEntrypoint = (value) => value?.prototype instanceof WorkerEntrypoint;
  const hasScheduled = typeof module.default?.scheduled === "function" || scheduledListeners.length > 0;
  const isQueueConsumer = typeof module.default?.queue === "function";
  return hasScheduled || isQueueConsumer || Object.values(module).some(isEntrypoint);
}

function refuseRequest() {
  throw new Error(NO_FETCH_HANDLER);
}

function setHandler(module, bindings) {
  const isExposed = env !== undefined;
  [handler, env, worker.module] = [module.default, bindings, module];
  const missing = worker.entrypoints?.find((name) => Object(module[name]) !== module[name]);
  if (missing) throw new Error(`the entrypoint \`${missing}\` in \`services\` is not exported by the main module`);
  if (typeof handler?.fetch === "function") return;
  if (typeof handler === "function" && handler.prototype instanceof require("cloudflare:workers").WorkerEntrypoint) {
    handler = { fetch: (request, _, context) => new module.default(context, env).fetch(request) };
    return;
  }
  if (listeners.length === 0 && !hasOtherHandlers(module)) throw new Error(NO_FETCH_HANDLER);
  handler = { fetch: listeners.length > 0 ? dispatchEvent : refuseRequest };
  if (!isExposed && listeners.length + scheduledListeners.length > 0) exposeBindings(bindings);
}

return {
  ExecutionContext, addEventListener, afterWrites, disconnect, dispatch, exposeBindings, gate, scheduledListeners,
  setHandler, settle, shapes, signalOf, succeed, waitUntil, worker,
};
