// `structuredClone` for the language's own types. Instances of other built-in classes are refused.
const ERRORS = [EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError];

function refuse(what) {
  throw new DOMException(`${what} could not be cloned.`, "DataCloneError");
}

// Returns a copy of an object without the values that it contains.
function copyShell(value, clone) {
  const name = Object.prototype.toString.call(value).slice(8, -1), Class = globalThis[name];
  if (Array.isArray(value)) return new Array(value.length);
  if (value instanceof ArrayBuffer) return value.detached ? refuse("A detached ArrayBuffer") : value.slice(0);
  if (value instanceof DataView) return new Class(clone(value.buffer), value.byteOffset, value.byteLength);
  if (ArrayBuffer.isView(value)) return new Class(clone(value.buffer), value.byteOffset, value.length);
  if (value instanceof DOMException) return new DOMException(value.message, value.name);
  if (value instanceof Error) return new (ERRORS.find((type) => type.name === value.name) ?? Error)(value.message);
  if (name === "Map" || name === "Set") return new Class();
  if (name === "Headers" || name === "Date" || name === "RegExp") return new Class(value);
  if (["BigInt", "Boolean", "Number", "String"].includes(name)) return Object(value.valueOf());
  return name !== "Object" && Class ? refuse(`A ${name}`) : {};
}

function structuredClone(root, options) {
  const copies = new Map(), transfer = [...(options?.transfer ?? [])];
  function clone(value) {
    if (typeof value === "function" || typeof value === "symbol") refuse(`A ${typeof value}`);
    if (Object(value) !== value) return value;
    if (copies.has(value)) return copies.get(value);
    const copy = copyShell(value, clone);
    const define = (key, enumerable) =>
      Object.defineProperty(copy, key, { value: clone(value[key]), enumerable, writable: true, configurable: true });
    copies.set(value, copy);
    if (copy instanceof Map) value.forEach((item, key) => copy.set(clone(key), clone(item)));
    else if (copy instanceof Set) value.forEach((item) => copy.add(clone(item)));
    else if (copy instanceof Error) ["stack", "cause"].forEach((key) => key in value && define(key, false));
    else if (Array.isArray(copy) || copy.constructor === Object) Object.keys(value).forEach((key) => define(key, true));
    return copy;
  }
  if (!transfer.every((buffer) => buffer instanceof ArrayBuffer)) refuse("An object in the transfer list");
  const result = clone(root);
  for (const buffer of transfer) buffer.transfer(0);
  return result;
}

return { structuredClone };
