// A binding with a `fetch` method: static assets or a service.
const { tag } = require("core");

class Fetcher {
  #service;

  constructor(service) { this.#service = service; }
  fetch(input, init = undefined) { return require("client").fetchFrom(this.#service, input, init); }
}
tag(Fetcher);

return { create: (service) => new Fetcher(service) };
