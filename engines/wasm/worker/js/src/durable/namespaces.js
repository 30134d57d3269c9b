// Durable Object namespaces, IDs and stubs. IDs are computed as in workerd: 16 bytes, and 16 bytes of their HMAC.
const { concat, encode, inspect, tag } = require("core");
const { worker } = require("server");
const BASE_BYTES = 16;
// `{ name, storedAs, hasSql, key }` by the name of the export.
const classes = worker.classes = new Map();
const INTERNAL = Symbol("internal");
let classOf;

function defineClass(name, storedAs, hasSql, key) {
  classes.set(name, { name, storedAs, hasSql, key });
}

const sign = (type, base) => concat([base, native.hmac(type.key, base).subarray(0, BASE_BYTES)]).toHex();

class DurableObjectId {
  #type;
  #hex;

  constructor(token, type, hex, name) {
    if (token !== INTERNAL) throw new TypeError("Illegal constructor");
    [this.#type, this.#hex] = [type, hex];
    Object.defineProperty(this, "name", { value: name, enumerable: true });
  }

  static { classOf = (id) => id.#type; }
  toString() { return this.#hex; }
  equals(other) { return this.#hex === other.#hex; }
  [inspect]() { return this.#hex; }
}

const createId = (type, hex, name) => new DurableObjectId(INTERNAL, type, hex, name);

function refuseJurisdiction(name) {
  if (name != null) throw new Error("Jurisdiction restrictions are not implemented: all objects are on this node.");
}

function createStub(type, id) {
  const rpc = require("rpc"), objects = require("objects");
  let host;
  // A stub stays broken after its object was reset, but not after it was only evicted.
  const send = (work) => {
    if (!host || host.isEvicted) host = objects.hostOf(type, id);
    const connected = host;
    return rpc.call(connected, () => connected.enter(work));
  };
  const sendMethod = (work) => send((instance) => {
    if (instance instanceof require("cloudflare:workers").DurableObject) return work(instance);
    throw new TypeError(
      "The receiving Durable Object does not support RPC, because its class was not declared with `extends "
      + 'DurableObject`. In order to enable RPC, make sure your class extends the special class `DurableObject`, which '
      + 'can be imported from the module "cloudflare:workers".',
    );
  });
  const prototype = { fetch: (input, init) => rpc.fetch(send, input, init), [Symbol.toStringTag]: "DurableObject" };
  return rpc.createStub({ __proto__: prototype, name: id.name, id }, rpc.invoker(sendMethod, true));
}

class DurableObjectNamespace {
  #type;

  constructor(token, type) {
    if (token !== INTERNAL) throw new TypeError("Illegal constructor");
    this.#type = type;
  }

  idFromName(name) {
    const base = native.hmac(this.#type.key, encode(name = `${name}`)).subarray(0, BASE_BYTES);
    return createId(this.#type, sign(this.#type, base), name);
  }

  newUniqueId(options = undefined) {
    refuseJurisdiction(options?.jurisdiction);
    return createId(this.#type, sign(this.#type, crypto.getRandomValues(new Uint8Array(BASE_BYTES))));
  }

  idFromString(text) {
    if (!/^[0-9a-f]{64}$/i.test(text = `${text}`)) {
      throw new TypeError("Invalid Durable Object ID: must be 64 hex digits");
    }
    const hex = sign(this.#type, Uint8Array.fromHex(text).subarray(0, BASE_BYTES));
    if (hex !== text.toLowerCase()) throw new TypeError("Durable Object ID is not valid for this namespace.");
    return createId(this.#type, hex);
  }

  get(id) {
    if (!(id instanceof DurableObjectId)) {
      throw new TypeError(
        "Failed to execute 'get' on 'DurableObjectNamespace': parameter 1 is not of type 'DurableObjectId'.",
      );
    }
    if (classOf(id) !== this.#type) throw new TypeError("Durable Object ID is not valid for this namespace.");
    return createStub(this.#type, id);
  }

  getByName(name) { return this.get(this.idFromName(name)); }

  jurisdiction(name) {
    refuseJurisdiction(name);
    return this;
  }
}
tag(DurableObjectId, DurableObjectNamespace);

function create(name) {
  if (!classes.has(name)) throw new Error(`the Durable Object class \`${name}\` is not declared`);
  return new DurableObjectNamespace(INTERNAL, classes.get(name));
}

return { classes, create, createId, defineClass };
