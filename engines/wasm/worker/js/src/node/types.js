// `util.types`. The tests use the engine's classes, so that a prototype or a tag cannot mislead them.
const { classId, promiseResult, promiseState } = native;
const samples = {
  ArgumentsObject: (function () { return arguments; })(), ArrayBuffer: new ArrayBuffer(0), BigIntObject: Object(0n),
  BooleanObject: Object(true), DataView: new DataView(new ArrayBuffer(0)), Date: new (require("core").HostDate)(0),
  GeneratorObject: (function* () {})(), Map: new Map(), MapIterator: new Map().keys(), NativeError: new Error(),
  NumberObject: Object(0), Promise: Promise.resolve(), Proxy: new Proxy({}, {}), RegExp: /x/, Set: new Set(),
  SetIterator: new Set().keys(), SharedArrayBuffer: new SharedArrayBuffer(0), StringObject: Object(""),
  SymbolObject: Object(Symbol()), WeakMap: new WeakMap(), WeakSet: new WeakSet(),
};
for (const Type of [
  BigInt64Array, BigUint64Array, Float16Array, Float32Array, Float64Array, Int16Array, Int32Array, Int8Array,
  Uint16Array, Uint32Array, Uint8Array, Uint8ClampedArray,
]) samples[Type.name] = new Type(0);

function sameClassAs(...examples) {
  const ids = examples.map((example) => classId(example));
  return (value) => ids.includes(classId(value));
}

const hasTag = (tag) => (value) => typeof value === "object" && value?.[Symbol.toStringTag] === tag;
const types = Object.fromEntries(Object.entries(samples).map(([name, sample]) => [`is${name}`, sameClassAs(sample)]));
Object.assign(types, {
  isAnyArrayBuffer: sameClassAs(samples.ArrayBuffer, samples.SharedArrayBuffer),
  isArgumentsObject: sameClassAs(samples.ArgumentsObject, Function("return arguments")()),
  isArrayBufferView: (value) => ArrayBuffer.isView(value),
  isAsyncFunction: sameClassAs(async () => {}, async function* () {}),
  isBoxedPrimitive: sameClassAs(...[0n, true, 0, "", Symbol()].map(Object)),
  isCryptoKey: hasTag("CryptoKey"),
  // Only native add-ons create such values.
  isExternal: () => false,
  isGeneratorFunction: sameClassAs(function* () {}, async function* () {}),
  isGeneratorObject: sameClassAs(samples.GeneratorObject, (async function* () {})()),
  isKeyObject: hasTag("KeyObject"),
  isModuleNamespaceObject: hasTag("Module"),
  isTypedArray: (value) => ArrayBuffer.isView(value) && !types.isDataView(value),
});

return { promiseResult, promiseState, types };
