// The JavaScript half of a wasmtime store, which `store.rs` calls the host, and the errors that it creates.
const { defineProperty, defineProperties } = Object, { call } = native;

const errors = { RangeError, TypeError };
for (const name of ["CompileError", "LinkError", "RuntimeError"]) {
  // Like the built-in errors, these can be called without `new`, and extended.
  const constructor = function (...values) { return Reflect.construct(Error, values, new.target ?? constructor); };
  const hidden = (value) => ({ value, writable: true, configurable: true });
  constructor.prototype = Object.create(Error.prototype, {
    constructor: hidden(constructor), name: hidden(name), message: hidden(""),
  });
  errors[name] = defineProperty(Object.setPrototypeOf(constructor, Error), "name", { value: name });
}
const createError = (name, message) => new errors[name](message);

// The `{ kind, store, index }` of each exported function, Memory, Table, Global and Tag.
const items = new WeakMap();
// The errors that stand for traps. WebAssembly cannot catch them, even after they have passed through JavaScript.
const traps = new WeakSet();
const memoryBuffers = new WeakSet();

// A script must not take a memory's buffer away.
const { transfer } = ArrayBuffer.prototype;
for (const name of ["transfer", "transferToFixedLength", "transferToImmutable"]) {
  const original = ArrayBuffer.prototype[name];
  if (!original) continue;
  ArrayBuffer.prototype[name] = function (length) {
    if (memoryBuffers.has(this)) throw new TypeError("the buffer of a WebAssembly.Memory is not detachable");
    return original.call(this, length);
  };
}

class Store {
  handle = native.createStore();
  references = Object.setPrototypeOf([], null);
  // The JavaScript object of each item, by index.
  objects = [];
  // Whether an instance may use the store's tables and globals. Until then they can move to another store.
  isLinked = false;
  // The indexes of the functions and tags that stand for those of other stores.
  #copies = new Map();
  // The buffers that scripts have seen, by the index of their memory.
  #buffers = new Map();

  // Makes `object` the JavaScript object of an item.
  adopt(object, kind, index, details) {
    items.set(object, { ...details, kind, store: this, index });
    return this.objects[index] = object;
  }

  objectAt(kind, index) {
    if (kind === "function") return this.functionAt(index);
    return this.objects[index] ?? this.adopt(Object.create(require("wasm").classes[kind].prototype), kind, index);
  }

  functionAt(index) {
    if (this.objects[index]) return this.objects[index];
    const exported = (...values) => call(this, index, values);
    defineProperties(exported, { name: { value: `${index}` }, length: { value: native.arity(this, index) } });
    return this.adopt(exported, "function", index);
  }

  // Returns the index of a function or tag, which may belong to another store.
  indexOf(object) {
    const { kind, store, index } = items.get(object);
    if (store === this) return index;
    if (!this.#copies.has(object)) {
      const copy = kind === "tag" ? native.copyTag(this, store, index) : native.copyFunction(this, store, index, object);
      this.#copies.set(object, copy);
      this.objects[copy] = object;
    }
    return this.#copies.get(object);
  }

  indexOfFunction(value) {
    if (items.get(value)?.kind !== "function") throw new TypeError("expected null or an exported WebAssembly function");
    return this.indexOf(value);
  }

  bufferAt(index) {
    let buffer = this.#buffers.get(index);
    if (!buffer) {
      buffer = native.memoryBuffer(this, index);
      memoryBuffers.add(buffer);
      this.#buffers.set(index, buffer);
    }
    return buffer;
  }

  detachBuffer(index) {
    const buffer = this.#buffers.get(index);
    if (buffer) transfer.call(buffer, 0);
    this.#buffers.delete(index);
  }

  // Detaches the buffers of the memories that have grown.
  detachBuffers() {
    for (const [index, buffer] of this.#buffers) {
      if (buffer.byteLength !== native.memorySize(this, index)) this.detachBuffer(index);
    }
  }

  toInt64(value) {
    return BigInt.asIntN(64, value);
  }

  toResults(iterable, count) {
    const values = [...iterable];
    if (values.length !== count) throw new TypeError(`an import returned ${values.length} values: expected ${count}`);
    return values;
  }

  // The loop reaches the interrupt handler at once, and no script can catch its error.
  interrupt() {
    for (;;);
  }

  createError(name, message) {
    return createError(name, message);
  }

  createTrap(name, message, frames) {
    const error = createError(name, message);
    const stack = `${error.stack}`.replace(/$/m, () => frames);
    traps.add(error);
    return defineProperty(error, "stack", { value: stack, writable: true, configurable: true });
  }

  // Returns the tag's index and the payload with which WebAssembly catches a thrown value, unless that is a trap.
  encodeException(thrown) {
    if (traps.has(thrown)) return undefined;
    const { tag, payload } = require("wasm").unwrapException(thrown);
    return { index: this.indexOf(tag), payload };
  }

  decodeException(index, payload) {
    return require("wasm").wrapException(this.objectAt("tag", index), payload);
  }
}

return { Store, createError, errors, items };
