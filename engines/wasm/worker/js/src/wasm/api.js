// The `WebAssembly` namespace.
const { tag, toBytes } = require("core");
const { Store, errors: { CompileError, LinkError, RuntimeError }, items } = require("wasm/store");

// The `{ id, imports, exports, exportIndexes }` of each Module. The first use reads the lists and waits for the compiler.
const modules = new WeakMap();

function moduleOf(object) {
  const module = modules.get(object);
  if (!module) throw new TypeError("expected a WebAssembly.Module");
  module.imports ??= native.moduleImports(module.id);
  module.exports ??= native.moduleExports(module.id);
  module.exportIndexes ??= native.exportIndexes(module.id);
  return module;
}

function itemOf(object, kind) {
  const item = items.get(object);
  if (item?.kind !== kind) throw new TypeError(`expected a WebAssembly.${classes[kind].name}`);
  return item;
}

function toSource(value) {
  const bytes = toBytes(value);
  if (!bytes) throw new TypeError("expected the bytes of a WebAssembly module in an ArrayBuffer or a view");
  return bytes;
}

function toSize(value, name) {
  const size = Math.trunc(+value);
  if (!(size >= 0 && size <= 0xffffffff)) throw new TypeError(`invalid ${name}: expected 0-4294967295`);
  return size + 0;
}

function toLimits({ initial, maximum }) {
  initial = toSize(initial, "initial size");
  if (maximum !== undefined) maximum = toSize(maximum, "maximum size");
  if (maximum < initial) throw new RangeError("the maximum size is below the initial size");
  return { initial, maximum };
}

class Module {
  constructor(bytes) {
    modules.set(this, { id: native.compile(toSource(bytes)) });
  }

  static imports(module) {
    return moduleOf(module).imports.map(([module, name, kind]) => ({ module, name, kind }));
  }

  static exports(module) {
    return moduleOf(module).exports.map(([name, kind]) => ({ name, kind }));
  }

  static customSections() {
    throw new Error("WebAssembly.Module.customSections is unsupported in this runtime");
  }
}

function wrapModule(id) {
  const module = Object.create(Module.prototype);
  modules.set(module, { id });
  return module;
}

class Memory {
  constructor(descriptor) {
    const { initial, maximum } = toLimits(descriptor);
    if (descriptor.shared) throw new TypeError("shared WebAssembly memory is unsupported in this runtime");
    const store = new Store();
    store.adopt(this, "memory", native.createMemory(store, initial, maximum));
  }

  get buffer() {
    const { store, index } = itemOf(this, "memory");
    return store.bufferAt(index);
  }

  grow(pages) {
    const { store, index } = itemOf(this, "memory");
    const previous = native.growMemory(store, index, toSize(pages, "number of pages"));
    // Even growing by nothing detaches the buffer.
    store.detachBuffer(index);
    return previous;
  }
}

class Table {
  constructor(descriptor, value) {
    const element = `${descriptor.element}`, { initial, maximum } = toLimits(descriptor);
    const create = (store, size, value) =>
      store.adopt(this, "table", native.createTable(store, element, size, maximum, value), { moveTo });
    const moveTo = (store) => {
      const values = Array.from({ length: this.length }, (_, position) => this.get(position));
      create(store, values.length, null);
      values.forEach((value, position) => value === null || this.set(position, value));
    };
    create(new Store(), initial, value);
  }

  get length() {
    const { store, index } = itemOf(this, "table");
    return native.tableSize(store, index);
  }

  get(position) {
    const { store, index } = itemOf(this, "table");
    return native.getElement(store, index, toSize(position, "index"));
  }

  set(position, value) {
    const { store, index } = itemOf(this, "table");
    native.setElement(store, index, toSize(position, "index"), value);
  }

  grow(count, value) {
    const { store, index } = itemOf(this, "table");
    return native.growTable(store, index, toSize(count, "number of elements"), value);
  }
}

class Global {
  constructor(descriptor, value) {
    const isMutable = !!descriptor.mutable, type = `${descriptor.value}`;
    const create = (store, value) =>
      store.adopt(this, "global", native.createGlobal(store, type, isMutable, value), { moveTo });
    const moveTo = (store) => create(store, this.value);
    create(new Store(), value);
  }

  get value() {
    const { store, index } = itemOf(this, "global");
    return native.getGlobal(store, index);
  }

  set value(value) {
    const { store, index } = itemOf(this, "global");
    native.setGlobal(store, index, value);
  }

  valueOf() {
    return this.value;
  }
}

class Tag {
  constructor({ parameters }) {
    const store = new Store();
    store.adopt(this, "tag", native.createTag(store, Array.from(parameters, String)));
  }
}

// The tag with which WebAssembly catches and throws JavaScript's own exceptions.
const JSTag = new Tag({ parameters: ["externref"] });
// The `{ tag, payload }` of each Exception.
const exceptions = new WeakMap();

class Exception {
  constructor(tag, payload) {
    itemOf(tag, "tag");
    if (tag === JSTag) throw new TypeError("cannot create a WebAssembly.Exception with JSTag");
    exceptions.set(this, { tag, payload: [...payload] });
  }

  is(tag) {
    return exceptions.get(this).tag === tag;
  }

  getArg(tag, position) {
    if (!this.is(tag)) throw new TypeError("the exception has another tag");
    const { payload } = exceptions.get(this);
    if (toSize(position, "index") >= payload.length) throw new RangeError("exception index out of bounds");
    return payload[position];
  }
}

const wrapException = (tag, payload) => (tag === JSTag ? payload[0] : new Exception(tag, payload));
const unwrapException = (thrown) => exceptions.get(thrown) ?? { tag: JSTag, payload: [thrown] };

function readImport(importObject, [module, name, kind]) {
  const namespace = importObject?.[module];
  if (Object(namespace) !== namespace) throw new TypeError(`invalid import \`${module}\`: expected an object`);
  const value = namespace[name];
  const isValid = kind === "function" ? typeof value === "function" : items.get(value)?.kind === kind;
  if (!isValid && kind !== "global") {
    const expected = kind === "function" ? "function" : `WebAssembly.${classes[kind].name}`;
    throw new LinkError(`invalid import \`${module}.${name}\`: expected a ${expected}`);
  }
  return { label: `${module}.${name}`, value, item: isValid ? items.get(value) : undefined };
}

// Returns whether an instance can import an item only by joining its store.
function isPinned({ kind, store, index }) {
  if (kind === "global") return store.isLinked && native.isMutable(store, index);
  return kind === "memory" || (kind === "table" && store.isLinked);
}

function chooseStore(imports) {
  const [first, ...rest] = imports.filter(({ item }) => item && isPinned(item));
  const other = rest.find(({ item }) => item.store !== first.item.store);
  if (other) {
    const labels = `\`${first.label}\` and \`${other.label}\``;
    throw new LinkError(`importing ${labels} from unrelated instances or memories is unsupported in this runtime`);
  }
  return first?.item.store ?? new Store();
}

// Returns an import as `instance.rs` takes it.
function link(store, { value, item }) {
  if (!item) return { __proto__: null, value };
  if (item.kind === "function" || item.kind === "tag") return { index: store.indexOf(value) };
  const { store: origin, moveTo } = items.get(value);
  // Only a constant can belong to another instance here.
  if (origin !== store && origin.isLinked) return { __proto__: null, value: value.value };
  if (origin !== store) moveTo(store);
  return { index: items.get(value).index };
}

class Instance {
  #exports = { __proto__: null };

  constructor(moduleObject, importObject) {
    const module = moduleOf(moduleObject);
    const imports = module.imports.map((description) => readImport(importObject, description));
    const store = chooseStore(imports);
    store.isLinked = true;
    const indexes = native.instantiate(store, module.id, imports.map((given) => link(store, given)));
    // An item keeps its object if it was imported, or is exported twice.
    const objects = { function: [], table: [], memory: [], global: [], tag: [] };
    imports.forEach(({ item, value }, position) => objects[module.imports[position][2]].push(item && value));
    module.exports.forEach(([name, kind], position) => {
      this.#exports[name] = objects[kind][module.exportIndexes[position]] ??= store.objectAt(kind, indexes[position]);
    });
    Object.freeze(this.#exports);
  }

  get exports() {
    return this.#exports;
  }
}

const classes = { memory: Memory, table: Table, global: Global, tag: Tag };
const interfaces = { Module, Instance, Table, Memory, Global, Tag, Exception };
const WebAssembly = {
  compile: async (bytes) => new Module(bytes),
  validate: (bytes) => native.validate(toSource(bytes)),
  async instantiate(source, importObject) {
    const module = modules.has(source) ? source : new Module(source);
    // Callers rely on the start function running only after this call has returned.
    await undefined;
    const instance = new Instance(module, importObject);
    return module === source ? instance : { module, instance };
  },
};
for (const [name, value] of Object.entries({ ...interfaces, JSTag, CompileError, LinkError, RuntimeError })) {
  Object.defineProperty(WebAssembly, name, { value, writable: true, configurable: true });
}
tag({ name: "WebAssembly", prototype: WebAssembly });
tag(...Object.values(interfaces).map(({ name, prototype }) => ({ name: `WebAssembly.${name}`, prototype })));

return { WebAssembly, classes, unwrapException, wrapException, wrapModule };
