// Runs the calls that come from other Workers and from cron triggers. Each is a request with a scope of its own.
const { tag } = require("core");
const { Response } = require("messages");
const { ExecutionContext, dispatch, scheduledListeners, settle, succeed, worker } = require("server");
const done = () => new Response(null, { status: 204 });

function exportNamed(name) {
  const exported = worker.module[name];
  const isClass = exported?.prototype instanceof require("cloudflare:workers").WorkerEntrypoint;
  if (isClass || (typeof exported === "object" && exported !== null)) return exported;
  throw new TypeError(`the entrypoint \`${name}\` is not found: expected an export that extends WorkerEntrypoint`);
}

// Returns the object whose methods handle request `id`. `props` is JSON.
function instantiate(id, name, props) {
  const context = new ExecutionContext({ id, props: props && JSON.parse(props) });
  return require("entrypoints").instantiate(exportNamed(name), () => context);
}

function fetch(id, name, props, method, url, fields, body) {
  dispatch(id, method, url, fields, body, {
    fetch(request) {
      const entrypoint = instantiate(id, name, props);
      if (typeof entrypoint.fetch !== "function") throw new Error("Handler does not export a fetch() function.");
      return entrypoint.fetch(request);
    },
  });
}

function rpc(id, name, props, channel) {
  const request = { id, create: () => instantiate(id, name, props), watch: () => native.watch(id) };
  require("session").serve(channel, request, () => succeed({ id }, done()));
}

class ScheduledController {
  constructor(cron, scheduledTime) { Object.assign(this, { cron, scheduledTime }); }
  // A failed run is never repeated.
  noRetry() {}
}
tag(ScheduledController);

function callScheduled(controller, context) {
  const exported = worker.module.default;
  if (typeof exported?.scheduled === "function") return exported.scheduled(controller, worker.env, context);
  if (typeof exported?.prototype?.scheduled === "function") {
    return new exported(context, worker.env).scheduled(controller);
  }
  if (scheduledListeners.length === 0) throw new Error("Handler does not export a scheduled() function.");
  const event = Object.assign(controller, { type: "scheduled", waitUntil: (promise) => context.waitUntil(promise) });
  for (const listener of scheduledListeners) {
    if (typeof listener === "function") listener(event);
    else listener.handleEvent(event);
  }
}

// A run lasts until its `waitUntil` tasks have finished, and fails if one of them does.
function scheduled(id, cron, time) {
  const call = { id }, context = new ExecutionContext(call), tasks = [], errors = [];
  const addTask = (promise) => void tasks.push(Promise.resolve(promise).catch((error) => errors.push(error)));
  context.waitUntil = addTask;
  context.passThroughOnException = () => {};
  const run = async () => {
    addTask((async () => callScheduled(new ScheduledController(cron, time), context))());
    while (tasks.length > 0) await tasks.shift();
    errors.slice(1).forEach(reportError);
    if (errors.length > 0) throw errors[0];
    return done();
  };
  settle(call, run());
}

return { fetch, rpc, scheduled };
