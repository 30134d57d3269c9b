// Structured clones for RPC and storage.
//
// A packed value is `{ tree, buffers }`. In the tree, strings, booleans, null and finite numbers other than -0 stand
// for themselves. Everything else is an array that starts with its type, as listed in `unpack`. Objects are numbered in
// the order in which they start, and `["ref", number]` repeats one.
//
// A stored value is the format version (one byte, 1), the size of the tree (32 bits, little-endian), the tree as JSON
// in UTF-8, and the contents of the buffers. Stored values must stay readable: only add types.
const { concat, decode, encode } = require("core");
const FORMAT_VERSION = 1, HEADER_BYTES = 5;
const ERRORS = [EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError];
// Whether errors keep their name and their own properties.
const HAS_FULL_ERRORS = native.isEnabled("enhanced_error_serialization", "legacy_error_serialization", "2026-04-21");
const BOXES = [BigInt, Boolean, Number, String];
const viewName = Object.getOwnPropertyDescriptor(Object.getPrototypeOf(Int8Array.prototype), Symbol.toStringTag).get;

function refuse(message) {
  throw new DOMException(message, "DataCloneError");
}

function refuseType(value) {
  const name = value.constructor?.name ?? "Object";
  refuse(`Could not serialize object of type "${name}". This type does not support serialization.`);
}

const define = (object, key, value, enumerable = true) =>
  Object.defineProperty(object, key, { value, enumerable, writable: true, configurable: true });

// Packs a value. For RPC, `external(object)` may return a function that recreates it at the receiver, or a description
// for the receiver's `revive`.
function pack(root, external) {
  const seen = new Map(), buffers = [];
  let size = 0;
  const properties = (object, keys) => keys.flatMap((key) => [key, visit(object[key])]);

  function visit(value) {
    switch (typeof value) {
      case "string": case "boolean": return value;
      case "undefined": return ["undefined"];
      case "bigint": return ["bigint", `${value}`];
      case "symbol": return refuse(`${String(value)} could not be cloned.`);
      case "number":
        if (Object.is(value, -0)) return ["number", "-0"];
        return Number.isFinite(value) ? value : ["number", `${value}`];
    }
    if (value === null) return null;
    if (seen.has(value)) return ["ref", seen.get(value)];
    seen.set(value, seen.size);
    const create = external?.(value);
    if (create) return ["external", create];
    if (typeof value === "function") refuse(`${Function.prototype.toString.call(value)} could not be cloned.`);
    const prototype = Object.getPrototypeOf(value);
    return prototype === Object.prototype ? ["object", properties(value, Object.keys(value))] : visitInstance(value);
  }

  function visitInstance(value) {
    if (Array.isArray(value)) {
      const keys = Object.keys(value), { length } = value;
      const isDense = keys.length === length && (length === 0 || keys[length - 1] === `${length - 1}`);
      return isDense ? ["array", Array.from(value, visit)] : ["sparse", length, properties(value, keys)];
    } else if (value instanceof ArrayBuffer) {
      if (value.detached) refuse("An ArrayBuffer is detached and could not be cloned.");
      buffers.push(new Uint8Array(value).slice());
      return ["buffer", (size += value.byteLength) - value.byteLength, value.byteLength, buffers.length - 1];
    } else if (ArrayBuffer.isView(value)) {
      const name = viewName.call(value) ?? "DataView";
      return ["view", name, visit(value.buffer), value.byteOffset, value.length ?? value.byteLength];
    } else if (value instanceof DOMException) {
      return ["exception", value.name, value.message];
    } else if (value instanceof Error) {
      const keys = Object.hasOwn(value, "cause") ? ["stack", "cause"] : ["stack"];
      const hidden = properties(value, keys), own = HAS_FULL_ERRORS ? Object.keys(value) : [];
      if (HAS_FULL_ERRORS && ![Error, ...ERRORS].some(({ name }) => name === value.name)) own.push("name");
      return ["error", `${value.name}`, `${value.message}`, hidden, properties(value, own)];
    }
    if (value instanceof Map) return ["map", [...value].flatMap(([key, item]) => [visit(key), visit(item)])];
    if (value instanceof Set) return ["set", Array.from(value, visit)];
    if (value instanceof RegExp) return ["regexp", value.source, value.flags];
    const name = Object.prototype.toString.call(value).slice(8, -1);
    if (name === "Date") return ["date", visit(value.getTime())];
    if (BOXES.some((type) => value instanceof type)) return ["box", visit(value.valueOf())];
    if (name === "Blob" && external) return ["external", () => value];
    if (name === "Headers") return ["headers", [...value]];
    // Storage keeps the properties of a Worker's own classes.
    if (external || name !== "Object") refuseType(value);
    return ["object", properties(value, Object.keys(value))];
  }

  return { tree: visit(root), buffers };
}

// Recreates a packed value. A stored one has all its `bytes` in one array instead of `buffers`.
function unpack({ tree, buffers, bytes }, revive = (create) => create()) {
  const objects = [];

  function fill(object, list, enumerable) {
    for (let i = 0; i < list.length; i += 2) define(object, list[i], visit(list[i + 1]), enumerable);
    return object;
  }

  function visit(node) {
    if (typeof node !== "object" || node === null) return node;
    const [type, a, b, c, d] = node;
    switch (type) {
      case "undefined": return undefined;
      case "number": return Number(a);
      case "bigint": return BigInt(a);
      case "ref": return objects[a];
    }
    const index = objects.push(null) - 1, keep = (object) => (objects[index] = object);
    switch (type) {
      case "object": return fill(keep({}), a);
      case "sparse": return fill(keep(new Array(a)), b);
      case "array": return a.reduce((array, item) => (array.push(visit(item)), array), keep([]));
      case "set": return a.reduce((set, item) => set.add(visit(item)), keep(new Set()));
      case "map": {
        const map = keep(new Map());
        for (let i = 0; i < a.length; i += 2) map.set(visit(a[i]), visit(a[i + 1]));
        return map;
      }
      case "buffer": return keep((buffers?.[c] ?? bytes.slice(a, a + b)).buffer);
      case "view": return keep(new globalThis[a](visit(b), c, d));
      case "date": return keep(new Date(visit(a)));
      case "regexp": return keep(new RegExp(a, b));
      case "box": return keep(Object(visit(a)));
      case "exception": return keep(new DOMException(b, a));
      case "error": return fill(fill(keep(new (ERRORS.find(({ name }) => name === a) ?? Error)(b)), c, false), d);
      case "headers": return keep(new Headers(a));
      case "external": return keep(revive(a));
      default: throw new Error(`cannot read a stored value: unsupported type \`${type}\``);
    }
  }

  return visit(tree);
}

function serialize(value, external) {
  const { tree, buffers } = pack(value, external), json = encode(JSON.stringify(tree));
  const header = new Uint8Array(HEADER_BYTES);
  header[0] = FORMAT_VERSION;
  new DataView(header.buffer).setUint32(1, json.length, true);
  return concat([header, json, ...buffers]);
}

function deserialize(buffer, revive) {
  const bytes = new Uint8Array(buffer);
  if (bytes[0] !== FORMAT_VERSION) {
    throw new Error(`cannot read a stored value: unsupported format version ${bytes[0]}`);
  }
  const end = HEADER_BYTES + new DataView(buffer).getUint32(1, true);
  return unpack({ tree: JSON.parse(decode(bytes.subarray(HEADER_BYTES, end))), bytes: bytes.subarray(end) }, revive);
}

return { ERRORS, HAS_FULL_ERRORS, deserialize, pack, serialize, unpack };
