// `util.inspect` and `util.format`, with the layout of Node.js.
const { inspect: webInspect } = require("core");
const { promiseResult, promiseState, types } = require("node/types");
const CUSTOM = Symbol.for("nodejs.util.inspect.custom");
const ESCAPES = { "\b": "\\b", "\t": "\\t", "\n": "\\n", "\f": "\\f", "\r": "\\r", "\\": "\\\\" };
const defaultOptions = {
  showHidden: false, depth: 2, colors: false, customInspect: true, showProxy: false, maxArrayLength: 100,
  maxStringLength: 10000, breakLength: 80, compact: 3, sorted: false, getters: false, numericSeparator: false,
};
const styles = {
  special: "cyan", number: "yellow", bigint: "yellow", boolean: "yellow", undefined: "grey", null: "bold",
  string: "green", symbol: "green", date: "magenta", regexp: "red", module: "underline",
};
const colors = {
  reset: [0, 0], bold: [1, 22], dim: [2, 22], italic: [3, 23], underline: [4, 24], blink: [5, 25], inverse: [7, 27],
  hidden: [8, 28], strikethrough: [9, 29], gray: [90, 39], grey: [90, 39], bgGray: [100, 49],
};
["Black", "Red", "Green", "Yellow", "Blue", "Magenta", "Cyan", "White"].forEach((name, index) => {
  for (const [key, code] of [[name.toLowerCase(), 30], [`bg${name}`, 40]]) {
    Object.assign(colors, { [key]: [code + index, code + 9], [`${key}Bright`]: [code + 60 + index, code + 9] });
  }
});

const paint = (text, color) => (color ? `\x1b[${colors[color][0]}m${text}\x1b[${colors[color][1]}m` : text);
const stripEscapes = (text) =>
  text.replace(/(?:\x1b\[|\x9b)[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b\x9c]*(?:\x07|\x1b\\|\x9c)/g, "");
const plural = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;
const numberText = (value) => (Object.is(value, -0) ? "-0" : typeof value === "bigint" ? `${value}n` : `${value}`);

function quote(text) {
  const mark = !text.includes("'") ? "'" : !text.includes('"') ? '"' : /`|\$\{/.test(text) ? "'" : "`";
  const hex = (code) =>
    (code > 0xff ? `\\u${code.toString(16)}` : `\\x${code.toString(16).toUpperCase().padStart(2, "0")}`);
  const escaped = text.replace(/[\0-\x1f\x7f-\x9f\\]|\p{Cs}/gu, (character) =>
    ESCAPES[character] ?? hex(character.charCodeAt(0)));
  return mark + (mark === "'" ? escaped.replaceAll("'", "\\'") : escaped) + mark;
}

function showPrimitive(state, value) {
  if (typeof value === "string") {
    const rest = value.length - (state.maxStringLength ?? Infinity), text = rest > 0 ? value.slice(0, -rest) : value;
    const isLong = state.compact !== true && text.length > 16 && text.length > state.breakLength - state.indent - 4;
    const lines = (isLong ? text.split(/(?<=\n)/) : [text]).map((line) => state.stylize(quote(line), "string"));
    return lines.join(` +\n${" ".repeat(state.indent + 2)}`) +
      (rest > 0 ? `... ${plural(rest, "more character")}` : "");
  }
  let text = typeof value === "symbol" ? value.toString() : numberText(value);
  if (state.numericSeparator) text = text.replace(/^-?\d+/, (digits) => digits.replace(/\B(?=(\d{3})+$)/g, "_"));
  return state.stylize(text, value === null ? "null" : typeof value);
}

function constructorName(value) {
  for (let object = value; object; object = Object.getPrototypeOf(object)) {
    const type = object === Promise.prototype ? Promise : Object.getOwnPropertyDescriptor(object, "constructor")?.value;
    if (typeof type === "function" && type.name && type.prototype && value instanceof type) return `${type.name}`;
  }
  return Object.getPrototypeOf(value) === null ? null : "Object <[Object: null prototype] {}>";
}

function nested(state, value, depth, indent = 2) {
  state.indent += indent;
  const text = show(state, value, depth + 1);
  state.indent -= indent;
  return text;
}

function showProperty(state, object, key, depth, isElement) {
  const { value, get, set, enumerable } = Object.getOwnPropertyDescriptor(object, key) ?? { value: object[key] };
  const label = [get && "Getter", set && "Setter"].filter(Boolean).join("/");
  let text = label ? state.stylize(`[${label}]`, "special") : nested(state, value, depth);
  if (get && state.getters) text = `[${label}: ${nested(state, object[key], depth)}]`;
  if (isElement) return text;
  if (typeof key === "symbol") return `${enumerable ? key.toString() : `[${key.toString()}]`}: ${text}`;
  if (!enumerable) return `[${key}]: ${text}`;
  if (key === "__proto__") return `['__proto__']: ${text}`;
  return `${/^[a-z_]\w*$/i.test(key) ? key : state.stylize(quote(key), "string")}: ${text}`;
}

function showElements(state, list, depth) {
  const items = [], limit = state.maxArrayLength ?? Infinity;
  let at = 0, indexes;
  while (at < list.length && items.length < limit) {
    if (Object.hasOwn(list, at)) items.push(showProperty(state, list, at++, depth, true));
    else {
      const next = +((indexes ??= Object.keys(list)).find((key) => key > at) ?? list.length);
      items.push(state.stylize(`<${plural(next - at, "empty item")}>`, "undefined"));
      at = next;
    }
  }
  return at < list.length ? [...items, `... ${plural(list.length - at, "more item")}`] : items;
}

function showCollection(state, iterator, size, showItem) {
  const items = iterator.take(state.maxArrayLength ?? Infinity).map(showItem).toArray();
  return items.length < size ? [...items, `... ${plural(size - items.length, "more item")}`] : items;
}

function functionLabel(value, name) {
  if (/^class\b[^(]*\{|^class\b.*\bextends\b/.test(Function.prototype.toString.call(value))) {
    const parent = Object.getPrototypeOf(value)?.name;
    return `[class ${value.name || "(anonymous)"}${parent ? ` extends ${parent}` : ""}]`;
  }
  return `[${name ?? "Function (null prototype)"}${value.name ? `: ${value.name}` : " (anonymous)"}]`;
}

function errorLabel(state, error, name, keys) {
  let text = `${error.stack || Error.prototype.toString.call(error)}`;
  if (name?.endsWith("Error") && text.startsWith("Error") && error.name === "Error") text = name + text.slice(5);
  const isShown = (key) => /^(name|message|stack)$/.test(String(key)) && text.includes(error[key]);
  const extra = ["cause", "errors"].filter((key) => Object.hasOwn(error, key) && !keys.includes(key));
  keys.splice(0, keys.length, ...keys.filter((key) => !isShown(key)), ...extra);
  return (text.includes("\n    at ") ? text : `[${text}]`).replaceAll("\n", `\n${" ".repeat(state.indent)}`);
}

// Returns how to show an object: the text before its `{`, or a `label` that needs no braces, and its `items`.
function describe(state, value, name, prefix, keys, depth) {
  const child = (item) => nested(state, item, depth);
  if (Array.isArray(value) || types.isTypedArray(value) || types.isArgumentsObject(value)) {
    const head = types.isArgumentsObject(value) ? "[Arguments] " : prefix("Array", `(${value.length})`);
    return {
      head: head.startsWith("Array(") ? "" : head, isList: true, items: () => showElements(state, value, depth),
    };
  }
  if (types.isMap(value) || types.isSet(value)) {
    const Type = types.isMap(value) ? Map : Set, size = Reflect.get(Type.prototype, "size", value);
    const showItem = ([key, item]) => (Type === Map ? `${child(key)} => ${child(item)}` : child(item));
    const items = () => showCollection(state, Type.prototype.entries.call(value), size, showItem);
    return { head: prefix(Type.name, `(${size})`), items };
  }
  if (typeof value === "function") return { label: functionLabel(value, name), style: "special" };
  if (types.isRegExp(value)) return { label: RegExp.prototype.toString.call(value), style: "regexp" };
  if (types.isDate(value)) {
    const time = Date.prototype.getTime.call(value);
    const label = Number.isNaN(time) ? "Invalid Date" : new Date(time).toISOString();
    return { label: (name === "Date" ? "" : prefix("Date")) + label, style: "date" };
  }
  if (types.isNativeError(value) || value instanceof Error) return { label: errorLabel(state, value, name, keys) };
  if (types.isBoxedPrimitive(value)) {
    const inner = value.valueOf();
    if (typeof inner === "string") keys.splice(0, inner.length);
    return { label: `[${name}: ${showPrimitive({ ...state, stylize: (text) => text }, inner)}]`, style: typeof inner };
  }
  let items;
  if (types.isAnyArrayBuffer(value)) {
    const limit = Math.min(state.maxArrayLength ?? Infinity, value.byteLength), rest = value.byteLength - limit;
    const hex = value.detached ? "" : new Uint8Array(value, 0, limit).toHex().replace(/..(?!$)/g, "$& ");
    const contents = `[Uint8Contents]: <${hex}${rest ? ` ... ${plural(rest, "more byte")}` : ""}>`;
    items = () => [contents, `byteLength: ${child(value.byteLength)}`];
  } else if (types.isDataView(value)) {
    items = () => ["byteLength", "byteOffset", "buffer"].map((key) => `${key}: ${child(value[key])}`);
  } else if (types.isPromise(value)) {
    const status = promiseState(value);
    items = () => [status === 0 ? "<pending>" : (status === 2 ? "<rejected> " : "") + child(promiseResult(value))];
  } else if (types.isWeakMap(value) || types.isWeakSet(value)) items = () => ["<items unknown>"];
  return { head: prefix("Object") === "Object " ? "" : prefix("Object"), items };
}

// Arranges many short elements in columns.
function toColumns(state, items, list) {
  const cells = items.length > (state.maxArrayLength ?? Infinity) ? items.slice(0, -1) : items;
  const lengths = cells.map((cell) => stripEscapes(cell).length);
  const total = lengths.reduce((sum, length) => sum + length + 2, 0);
  const widest = lengths.reduce((a, b) => Math.max(a, b), 0) + 2;
  if (widest * 3 + state.indent >= state.breakLength || (total / widest <= 5 && widest > 8)) return items;
  const biased = Math.max(widest - 3 - Math.sqrt(widest - total / items.length), 1);
  const fitting = Math.floor((state.breakLength - state.indent) / widest);
  const count = Math.min(Math.round(Math.sqrt(2.5 * biased * cells.length) / biased), fitting, state.compact * 4, 15);
  if (count <= 1) return items;
  const widths = Array(count).fill(0), rows = [];
  lengths.forEach((length, index) => widths[index % count] = Math.max(widths[index % count], length));
  const isNumeric = items.every((_, index) => /number|bigint/.test(typeof list[index]));
  for (let start = 0; start < cells.length; start += count) {
    rows.push(cells.slice(start, start + count).map((cell, column, row) => {
      const padding = " ".repeat(widths[column] - lengths[start + column]), isLast = column === row.length - 1;
      return isNumeric ? padding + cell + (isLast ? "" : ", ") : cell + (isLast ? "" : `, ${padding}`);
    }).join(""));
  }
  return [...rows, ...items.slice(cells.length)];
}

function layout(state, items, start, end, depth, list) {
  const lines = list && items.length > 6 && typeof state.compact === "number" ? toColumns(state, items, list) : items;
  const isShallow = state.compact === true || state.lastDepth - depth < state.compact;
  const width = lines.reduce((sum, line) => sum + stripEscapes(line).length + 2, state.indent + start.length + 10);
  if (isShallow && lines === items && width <= state.breakLength && !(start + lines.join("")).includes("\n")) {
    return `${start} ${lines.join(", ")} ${end}`;
  }
  const newline = `\n${" ".repeat(state.indent)}`;
  return `${start}${newline}  ${lines.join(`,${newline}  `)}${newline}${end}`;
}

function showObject(state, original, depth) {
  const name = constructorName(original), tag = original[Symbol.toStringTag];
  const tagText = typeof tag === "string" && tag && !name?.includes(tag) ? `[${tag}] ` : "";
  const prefix = (fallback, size = "") =>
    `${name === null ? `[${fallback}${size}: null prototype]` : name + size} ${tagText}`;
  const value = original[webInspect]?.() ?? original;
  if (typeof value !== "object" && value !== original) return prefix("Object") + showPrimitive(state, value);
  const isIndexed = Array.isArray(value) || ArrayBuffer.isView(value) || types.isArgumentsObject(value);
  const isListed = (key) => !(isIndexed && typeof key === "string" && /^(0|[1-9]\d*)$/.test(key)) &&
    (state.showHidden || Object.prototype.propertyIsEnumerable.call(value, key));
  // The keys of a large typed array would take more memory than its data.
  const keys = ArrayBuffer.isView(value) && value.length > 1000 ? [] : Reflect.ownKeys(value).filter(isListed);
  const { head, label, style, isList, items: listItems } = describe(state, value, name, prefix, keys, depth);
  if (label && keys.length === 0) return state.stylize(label, style);
  const start = `${label ? `${label} ` : head}${isList ? "[" : "{"}`, end = isList ? "]" : "}";
  if (keys.length === 0 && (!listItems || (value.length ?? value.size) === 0)) return start + end;
  if (depth > (state.depth ?? Infinity)) {
    const short = prefix(Array.isArray(value) ? "Array" : "Object").trimEnd();
    return state.stylize(name === null ? short : `[${short}]`, "special");
  }
  state.parents.push(original);
  state.lastDepth = depth;
  const items = listItems?.() ?? [], properties = keys.map((key) => showProperty(state, value, key, depth));
  state.parents.pop();
  const order = typeof state.sorted === "function" ? state.sorted : undefined;
  if (state.sorted) for (const group of isList ? [properties] : [items, properties]) group.sort(order);
  const reference = state.cycles.has(original) ?
    `${state.stylize(`<ref *${state.cycles.get(original)}>`, "special")} ` : "";
  return layout(state, [...items, ...properties], reference + start, end, depth, isList && value);
}

function show(state, value, depth) {
  if (Object(value) !== value) return showPrimitive(state, value);
  const custom = state.customInspect && value[CUSTOM];
  if (typeof custom === "function" && custom !== inspect && value.constructor?.prototype !== value) {
    const { parents, cycles, indent, lastDepth, ...options } = state;
    options.depth = state.depth === null ? null : state.depth - depth;
    const result = custom.call(value, options.depth, options, inspect);
    if (typeof result === "string") return result.replaceAll("\n", `\n${" ".repeat(state.indent)}`);
    if (result !== value) return show(state, result, depth);
  }
  if (!state.parents.includes(value)) return showObject(state, value, depth);
  if (!state.cycles.has(value)) state.cycles.set(value, state.cycles.size + 1);
  return state.stylize(`[Circular *${state.cycles.get(value)}]`, "special");
}

function inspect(value, options, depth = inspect.defaultOptions.depth, hasColors = false) {
  if (typeof options !== "object") options = { showHidden: !!options, depth, colors: hasColors };
  const state = { ...defaultOptions, ...inspect.defaultOptions, ...options, parents: [], cycles: new Map(), indent: 0 };
  state.stylize = state.colors ? (text, style) => paint(text, styles[style]) : (text) => text;
  return show(state, value, 0);
}
Object.assign(inspect, { colors, custom: CUSTOM, defaultOptions: { ...defaultOptions }, styles });

// Returns whether the object's `toString` comes from the Worker's own code.
const hasOwnToString = (value) => typeof value.toString === "function" && !/\[native code\]/.test(value.toString) &&
  !(value instanceof Uint8Array) || (typeof value[Symbol.toPrimitive] === "function" && !types.isDate(value));

function substitute(specifier, value, options) {
  const number = (convert) => (typeof value === "symbol" ? "NaN" : numberText(convert(value)));
  switch (specifier) {
    case "d": case "i": return number(typeof value === "bigint" ? BigInt : specifier === "d" ? Number : parseInt);
    case "f": return number(parseFloat);
    case "o": return inspect(value, { ...options, showHidden: true, depth: 4 });
    case "O": return inspect(value, options);
    case "c": return "";
    case "s":
      if (typeof value === "number" || typeof value === "bigint") return numberText(value);
      if (typeof value !== "object" || value === null || hasOwnToString(value)) return String(value);
      return inspect(value, { ...options, depth: 0, colors: false });
    default:
      try {
        return `${JSON.stringify(value)}`;
      } catch (error) {
        if (/circular/i.test(error?.message)) return "[Circular]";
        throw error;
      }
  }
}

function formatWithOptions(options, ...args) {
  if (typeof args[0] === "string" && args.length > 1) {
    const replace = (match, specifier) =>
      specifier === "%" ? "%" : args.length ? substitute(specifier, args.shift(), options) : match;
    args.unshift(args.shift().replace(/%([sdifjoOc%])/g, replace));
  }
  return args.map((value) => (typeof value === "string" ? value : inspect(value, options))).join(" ");
}

return { format: (...args) => formatWithOptions({}, ...args), formatWithOptions, inspect, paint, stripEscapes };
