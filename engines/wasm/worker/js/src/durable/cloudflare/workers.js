// The module `cloudflare:workers`.
const server = require("server");

class DurableObject {
  constructor(ctx, env) {
    this.ctx = ctx;
    this.env = env;
  }
}

class WorkerEntrypoint {
  constructor(ctx, env) {
    this.ctx = ctx;
    this.env = env;
  }
}

// A Worker may define workflows, but nothing runs them: their binding is refused.
class WorkflowEntrypoint {
  constructor(ctx, env) {
    this.ctx = ctx;
    this.env = env;
  }
}

class RpcTarget {}

class RpcStub {
  constructor(target) { return require("rpc").stubFor(target); }
}

function waitUntil(promise) {
  if (require("rpc").currentScope() === 0) throw new Error("Disallowed operation called within global scope.");
  server.waitUntil(0, promise);
}

// The Worker's exports exist only after its top-level code has run.
const current = () => require("entrypoints").loopback();
const exports = new Proxy({}, {
  get: (_, key) => current()[key],
  has: (_, key) => key in current(),
  ownKeys: () => Object.keys(current()),
  getOwnPropertyDescriptor: (_, key) => Object.getOwnPropertyDescriptor(current(), key),
});

return {
  DurableObject, RpcStub, RpcTarget, WorkerEntrypoint, WorkflowEntrypoint, exports, waitUntil,
  // A binding may load this source before `env` exists.
  get env() { return server.worker.env; },
};
