// A binding with a `fetch` method: static assets, or a Worker, which also has RPC methods.
const { tag } = require("core");

class Fetcher {
  #service;

  constructor(service) { this.#service = service; }
  fetch(input, init = undefined) { return require("client").fetchFrom(this.#service, input, init); }
}
tag(Fetcher);

function createStub(service) {
  const prototype = {
    fetch: (input, init) => require("client").fetchFrom(service, input, init),
    connect() { throw new Error("connect() on a service binding is unsupported."); },
    // `JSON.stringify(env)` must not call the Worker.
    toJSON: undefined,
    [Symbol.toStringTag]: "Fetcher",
  };
  const invoke = async (path, args) => require("session").callService(service.startSession(), path, args);
  return require("rpc").createStub({ __proto__: prototype }, invoke);
}

return { create: (service) => new Fetcher(service), createStub };
