// `ctx.exports`: stubs for the Worker's own exports. An entrypoint runs as part of the request that calls it.
const { ExecutionContext, worker } = require("server");
const { WorkerEntrypoint } = require("cloudflare:workers");
const rpc = require("rpc");
let stubs;

// Returns the object that handles one call of an export. `context()` returns its `ctx`.
function instantiate(exported, context) {
  if (typeof exported === "function") return new exported(context(), worker.env);
  // The functions of a plain object take one argument, followed by `env` and `ctx`.
  const wrap = ([name, value]) => [name, (argument) => value.call(exported, argument, worker.env, context())];
  return Object.fromEntries(Object.entries(exported).filter(([, value]) => typeof value === "function").map(wrap));
}

function serviceStub(exported, props, base) {
  const context = () => new ExecutionContext({ id: rpc.currentScope(), props: structuredClone(props) });
  const send = async (work) => work(instantiate(exported, context));
  base.fetch = (input, init) => rpc.fetch(send, input, init);
  return rpc.createStub(base, rpc.invoker(send, true));
}

function loopback() {
  if (stubs || !worker.module) return stubs ?? {};
  stubs = {};
  for (const [name, exported] of Object.entries(worker.module)) {
    if (worker.classes?.has(name)) {
      stubs[name] = require("namespaces").create(name);
    } else if (exported?.prototype instanceof WorkerEntrypoint || (typeof exported === "object" && exported)) {
      stubs[name] = serviceStub(exported, {}, ({ props = {} } = {}) => serviceStub(exported, props, {}));
    }
  }
  return stubs;
}

// Returns a service binding to one of the Worker's own exports, before the main module has run.
function bind(name, props) {
  let stub;
  const connect = () => stub ??= serviceStub(worker.module[name], props, {});
  (worker.entrypoints ??= []).push(name);
  const base = { fetch: (input, init) => connect().fetch(input, init), [Symbol.toStringTag]: "Fetcher" };
  return rpc.createStub(base, async (path, args) => {
    const member = path.reduce((parent, key) => parent[key], connect());
    return args ? member(...args) : member;
  });
}

return { bind, instantiate, loopback };
