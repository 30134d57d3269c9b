// Cases for the WebAssembly API. `/` lists their names, and `/NAME` returns one's result as JSON.
import calls from "./calls.wasm";
import linked from "./linked.wasm";

const { Exception, Global, Instance, JSTag, Memory, Module, Table } = WebAssembly;
const EMPTY = Uint8Array.of(0, 97, 115, 109, 1, 0, 0, 0);
const compiledAtStartup = new Module(EMPTY);

const create = (js) => new Instance(calls, { js: { callback: (x) => x, pair: () => [1n, 2], foreign: JSTag, ...js } }).exports;
const environment = () => ({
  memory: new Memory({ initial: 1 }),
  table: new Table({ element: "anyfunc", initial: 1 }, create().double),
  total: new Global({ value: "i32", mutable: true }, 100),
  step: 3,
  double: create().double,
});
const fail = (value) => () => { throw value; };

// Returns each function's result, or the class of its error.
const attempt = (...functions) => functions.map((run) => {
  try { return run(); } catch (error) { return `throws ${error?.name ?? error}`; }
});
const rejection = (promise) => promise.then(() => "resolves", (error) => error.name);

const cases = {
  descriptions: () => [Module.imports(linked), Module.exports(calls), Module.exports(compiledAtStartup)],
  classes() {
    const exports = create();
    const errors = ["CompileError", "LinkError", "RuntimeError"].map((name) => WebAssembly[name]("text"));
    return [
      [WebAssembly, calls, exports.memory, exports.values, exports.counter, exports.own].map((value) => Object.prototype.toString.call(value)),
      errors.map((error) => [`${error}`, error instanceof Error, error instanceof WebAssembly.LinkError]),
      Object.isFrozen(exports), Object.getPrototypeOf(exports), exports.divide.length,
    ];
  },
  numbers() {
    const { double, negate, narrow } = create();
    return attempt(
      () => double("21"), () => double(), () => double(2 ** 31 + 1.5), () => double(1n), () => double({ valueOf: () => double(2) }),
      () => negate(5n), () => negate(2n ** 64n + 2n ** 63n), () => negate("7"), () => negate(5), () => narrow(0.1), () => `${narrow()}`);
  },
  multipleValues: () => attempt(...[[3n, 0.5], new Set([4n, 1]), [1n], 1].map((result) => create({ pair: () => result }).forwardPair)),
  references() {
    const { same, sameFunction, keep, values, double } = create(), kept = {};
    keep(kept);
    for (let index = 0; index < 3000; index++) if (same(`${index}`) !== `${index}`) return index;
    const foreign = create().double;
    return attempt(
      () => values.get(0) === kept, () => same(null), () => typeof same(), () => sameFunction(double) === double,
      () => sameFunction(foreign) === foreign, () => sameFunction(null), () => sameFunction(() => {}));
  },
  memory() {
    const { memory, load, grow } = create(), first = memory.buffer, bytes = new Uint8Array(first);
    bytes[5] = 33;
    return attempt(
      () => new TextDecoder().decode(bytes.subarray(0, 6)), () => load(5), () => first === memory.buffer, () => first.transfer(),
      () => grow(1), () => [first.byteLength, bytes.length, memory.buffer.byteLength, new Uint8Array(memory.buffer)[5]],
      () => { const second = memory.buffer; return [memory.grow(0), second.detached]; },
      () => grow(3), () => memory.grow(3), () => memory.grow(-1), () => new Memory({}), () => new Memory({ initial: 2, maximum: 1 }),
      () => new Memory({ initial: 0 }).buffer.byteLength, () => new Memory({ initial: 70000 }));
  },
  bufferDetachesBeforeAnImportRuns() {
    const exports = create({ callback: () => buffer.byteLength }), { buffer } = exports.memory;
    return exports.growThenCall();
  },
  tables() {
    const { functions, indirect, double, divide } = create(), values = new Table({ element: "externref", initial: 1, maximum: 2 });
    return attempt(
      () => functions.get(0) === double, () => indirect(0, 4), () => indirect(1, 4), () => functions.set(1, divide), () => indirect(1, 4),
      () => functions.grow(1, create().double), () => indirect(2, 5), () => functions.get(3), () => functions.set(0, () => {}),
      () => typeof values.get(0), () => values.grow(1, "x"), () => [values.length, values.get(1)], () => values.grow(1));
  },
  globals() {
    const { counter, count } = create();
    return attempt(
      () => (count(), counter.value), () => (counter.value = 20, count(), +counter), () => new Global({ value: "i64" }).value,
      () => new Global({ value: "f32" }, 0.1).value, () => { new Global({ value: "i32" }).value = 1; }, () => new Global({ value: "i8" }));
  },
  linking() {
    const env = environment();
    const [first, second] = [new Instance(linked, { env }).exports, new Instance(linked, { env: { ...env, step: new Global({ value: "i32" }, 5) } }).exports];
    first.add();
    second.add();
    return [env.total.value, new Uint8Array(env.memory.buffer)[0], first.double(4), ...["memory", "double", "table", "total"].map((name) => first[name] === env[name])];
  },
  invalidImports: () => attempt(
    () => new Instance(linked), () => new Instance({}),
    ...[{ double: 1 }, { double: create().divide }, { memory: {} }, { memory: new Memory({ initial: 0 }) }, { total: 1 }, { step: 1n }]
      .map((change) => () => new Instance(linked, { env: { ...environment(), ...change } }))),
  reentry() {
    const exports = create({ callback: (depth) => (depth ? exports.call(depth - 1) + exports.double(1) : 0) });
    return attempt(() => exports.call(10), () => exports.call(1e9), () => exports.call(1));
  },
  traps() {
    const { abort, divide, load, recurse } = create();
    return [abort, () => divide(1, 0), () => load(65536), recurse].map((run) => { try { run(); } catch (error) { return `${error}`; } });
  },
  exceptions() {
    const error = new Error("own"), throwing = create({ callback: fail(error) }), { own, raise, abort } = create();
    const caught = (run) => { try { run(); } catch (thrown) { return thrown; } }, raised = caught(raise);
    return attempt(
      () => caught(throwing.call) === error, create({ callback: fail(5) }).call, () => throwing.catchForeign() === error, throwing.catchAll,
      create({ callback: () => abort() }).catchAll, () => [raised instanceof Exception, raised.is(own), raised.getArg(own, 1)],
      () => caught(create({ callback: () => raise() }).catchForeign).getArg(own, 0));
  },
  compilation: async () => [
    ...attempt(() => new Module(EMPTY), () => WebAssembly.validate(EMPTY), () => WebAssembly.validate(EMPTY.subarray(1)), () => WebAssembly.validate(1)),
    await rejection(WebAssembly.compile(EMPTY)), await rejection(WebAssembly.instantiate(EMPTY)), await rejection(WebAssembly.instantiate(linked, {})),
    await WebAssembly.instantiate(compiledAtStartup) instanceof Instance,
  ],
};

export default {
  async fetch(request) {
    const name = new URL(request.url).pathname.slice(1);
    const result = name ? await cases[name]() : Object.keys(cases);
    return new Response(JSON.stringify(result, (_, value) => (typeof value === "bigint" ? `${value}n` : value)));
  },
};
