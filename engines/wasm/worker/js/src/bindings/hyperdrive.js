// A Hyperdrive binding: the parts of a database's connection string. There is no pool or cache in between.
const { inspect, tag } = require("core");

class Hyperdrive {
  constructor(fields) { Object.assign(this, fields); }
  connect() { return require("cloudflare:sockets").connect({ hostname: this.host, port: this.port }); }
  [inspect]() { return { ...this, connectionString: "[secret]", password: "[secret]" }; }
}
tag(Hyperdrive);

return { create: (fields) => new Hyperdrive(fields) };
