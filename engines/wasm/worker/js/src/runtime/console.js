// The console, with the formatting of workerd and Node.js.
const { inspect } = require("core");
const MAX_DEPTH = 4, MAX_ITEMS = 100, LINE_WIDTH = 72;
// These stay undefined, so that feature detection works. Errors about them get an explanation.
const UNSUPPORTED = /^(EventSource) is not defined$/;
const NODE_GLOBAL = /^(Buffer|process|global|setImmediate) is not defined$/;
const NODE_HINT = ": it needs `nodejs_compat` in `compatibility_flags`, and a `compatibility_date` from 2024-09-23";

const quote = (text) => `'${JSON.stringify(text).slice(1, -1).replaceAll('\\"', '"').replaceAll("'", "\\'")}'`;

function errorText(error) {
  const name = UNSUPPORTED.exec(error.message)?.[1];
  const isWorkerFrame = (line) => /^ +at /.test(line) && !/[( ]qd:|\(native\)$/.test(line);
  const frames = String(error.stack ?? "").split("\n").filter(isWorkerFrame);
  const hint = name ? `: ${name} is unsupported in this runtime` : NODE_GLOBAL.test(error.message) ? NODE_HINT : "";
  return [Error.prototype.toString.call(error) + hint, ...frames].join("\n");
}

function show(value, parents = []) {
  if (typeof value === "string") return quote(value);
  if (typeof value === "bigint") return `${value}n`;
  if (typeof value === "function") return value.name ? `[Function: ${value.name}]` : "[Function (anonymous)]";
  if (typeof value !== "object" || value === null) return Object.is(value, -0) ? "-0" : String(value);
  if (parents.includes(value)) return "[Circular]";
  if (value instanceof Date) return isNaN(value) ? "Invalid Date" : value.toISOString();
  if (value instanceof RegExp) return String(value);
  let name = value.constructor?.name ?? "[Object: null prototype]";
  if (parents.length > MAX_DEPTH) return `[${name}]`;
  const child = (item) => show(item, [...parents, value]);
  const object = value[inspect]?.() ?? value;
  if (typeof object !== "object") return `${name} ${show(object)}`;

  const isList = Array.isArray(object) || (ArrayBuffer.isView(object) && "length" in object);
  let size, items;
  if (isList || object instanceof Map || object instanceof Set) {
    size = object.length ?? object.size;
    const item = object instanceof Map ? ([key, entry]) => `${child(key)} => ${child(entry)}` : (entry) => child(entry);
    items = object[Symbol.iterator]().take(MAX_ITEMS).map(item).toArray();
    name = name === "Array" ? "" : `${name}(${size})`;
  } else {
    let keys = object instanceof ArrayBuffer ? ["byteLength"] : Object.keys(object);
    if (object instanceof Error) keys = keys.filter((key) => key !== "name" && key !== "message" && key !== "stack");
    if (object instanceof Error) keys = [...new Set([...keys, "cause", "errors"])].filter((key) => key in object);
    size = keys.length;
    items = keys.slice(0, MAX_ITEMS).map((key) => {
      const text = Object.getOwnPropertyDescriptor(object, key)?.get ? "[Getter]" : child(object[key]);
      return `${/^[a-z_$][\w$]*$/i.test(key) ? key : quote(key)}: ${text}`;
    });
    if (object instanceof Error) {
      name = errorText(object);
      if (size === 0) return name;
    } else if (name === "Object") name = "";
  }
  if (size > MAX_ITEMS) items.push(`... ${size - MAX_ITEMS} more items`);
  let body = items.join(", ");
  const isShort = body.length <= LINE_WIDTH && !body.includes("\n");
  body = isShort ? body && ` ${body} ` : `\n  ${items.join(",\n").replaceAll("\n", "\n  ")}\n`;
  return (name && `${name} `) + (isList ? `[${body}]` : `{${body}}`);
}

// Logging never throws, whatever a getter or proxy does.
function describe(value) {
  try {
    return typeof value === "string" ? value : show(value);
  } catch {
    return "[object that cannot be displayed]";
  }
}

function format(args) {
  if (typeof args[0] === "string" && args.length > 1) {
    const text = args.shift().replace(/%[sdifjoOc%]/g, (specifier) => {
      if (specifier === "%%") return "%";
      if (args.length === 0) return specifier;
      const value = args.shift();
      if (specifier === "%c") return "";
      const isNumeric = typeof value === "string" || typeof value === "number";
      const convert = isNumeric && { "%d": Number, "%i": parseInt, "%f": parseFloat }[specifier];
      return describe(convert ? convert(value) : value);
    });
    args.unshift(text);
  }
  return args.map(describe).join(" ");
}

const [debug, log, warn, error] = [0, 1, 2, 3].map((level) => (...args) => native.log(level, format(args)));
const counts = new Map(), starts = new Map();
const timeLog = (label = "default", ...args) => {
  if (starts.has(label)) log("%s: %sms", label, (performance.now() - starts.get(label)).toFixed(3), ...args);
};
const console = {
  debug, log, warn, error, timeLog, info: log, dir: (value) => log(value), table: (value) => log(value),
  group: log, groupCollapsed: log, groupEnd() {}, clear() {},
  trace: (...args) => log(errorText(Object.assign(new Error(format(args)), { name: "Trace" }))),
  assert(condition, ...args) {
    if (!condition) error(args.length ? `Assertion failed: ${format(args)}` : "Assertion failed");
  },
  count: (label = "default") => log("%s: %d", label, counts.set(label, (counts.get(label) ?? 0) + 1).get(label)),
  countReset: (label = "default") => void counts.delete(label),
  time: (label = "default") => void starts.set(label, performance.now()),
  timeEnd: (label = "default") => void (timeLog(label), starts.delete(label)),
};

return { console, describe };
