// The comparison of `assert.deepEqual` and, with `isStrict`, of `assert.deepStrictEqual`.
const { inspect, toBytes } = require("core");
const { types } = require("node/types");
const { propertyIsEnumerable, toString } = Object.prototype;
const isObject = (value) => typeof value === "object" && value !== null;
const bytesOf = (value) => toBytes(value) ?? new Uint8Array(value);
const sameElements = (a, b) => a.length === b.length && a.every((element, index) => element === b[index]);

function isDeepEqual(actual, expected, isStrict) {
  // The pairs that are being compared. A cycle back to one of them adds no difference.
  const parents = [];

  // Compares collections without regard to their order.
  function sameMembers(a, b) {
    const rest = [...b];
    return a.size === b.size && [...a].every((member) => {
      const index = rest.findIndex((candidate) => same(member, candidate));
      return index >= 0 && rest.splice(index, 1);
    });
  }

  function sameContents(a, b) {
    if (Array.isArray(a)) return a.length === b.length;
    if (types.isDate(a)) return types.isDate(b) && Object.is(a.getTime(), b.getTime());
    if (types.isRegExp(a)) return ["source", "flags", "lastIndex"].every((key) => a[key] === b[key]);
    if (a instanceof Error) return ["message", "name", "cause", "errors"].every((key) => same(a[key], b[key]));
    if (types.isTypedArray(a) && !isStrict) return sameElements(a, b);
    if (ArrayBuffer.isView(a) || types.isAnyArrayBuffer(a)) return sameElements(bytesOf(a), bytesOf(b));
    if (types.isBoxedPrimitive(a)) return Object.is(a.valueOf(), b.valueOf());
    if (types.isMap(a) || types.isSet(a)) return sameMembers(a, b);
    if (types.isWeakMap(a) || types.isWeakSet(a) || types.isPromise(a)) return false;
    if (a[Symbol.toStringTag] === "URL") return a.href === b.href;
    return !a[inspect] || same(a[inspect](), b[inspect]?.());
  }

  function keysOf(value) {
    const keys = isStrict ? Reflect.ownKeys(value).filter((key) => propertyIsEnumerable.call(value, key)) :
      Object.keys(value);
    return types.isTypedArray(value) ? keys.slice(value.length) : keys;
  }

  function same(a, b) {
    if (Object.is(a, b)) return true;
    if (!isObject(a) || !isObject(b)) return !isStrict && !isObject(a) && !isObject(b) && a == b;
    if (isStrict && Object.getPrototypeOf(a) !== Object.getPrototypeOf(b)) return false;
    if (toString.call(a) !== toString.call(b)) return false;
    if (parents.some(([left, right]) => left === a && right === b)) return true;
    parents.push([a, b]);
    const keys = keysOf(a);
    const result = sameContents(a, b) && keys.length === keysOf(b).length &&
      keys.every((key) => propertyIsEnumerable.call(b, key) && same(a[key], b[key]));
    parents.pop();
    return result;
  }

  return same(actual, expected);
}

return { isDeepEqual };
