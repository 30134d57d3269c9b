// node:querystring.
const { Buffer } = require("node:buffer");
const { codedError } = require("node/errors");

function escape(value) {
  const text = typeof value === "object" ? String(value) : `${value}`;
  if (!text.isWellFormed()) throw codedError(URIError, "ERR_INVALID_URI", "URI malformed");
  return encodeURIComponent(text);
}

function unescapeBuffer(text, decodesSpaces) {
  const parts = (decodesSpaces ? text.replaceAll("+", " ") : text).split(/%([0-9a-f]{2})/i);
  return Buffer.concat(parts.map((part, index) => Buffer.from(part, index % 2 ? "hex" : "utf8")));
}

function unescape(text, decodesSpaces) {
  try {
    return decodeURIComponent(text);
  } catch {
    return unescapeBuffer(text, decodesSpaces).toString();
  }
}

function parse(text, separator, equals, options) {
  const result = { __proto__: null }, { decodeURIComponent: custom, maxKeys } = options ?? {};
  if (typeof text !== "string") return result;
  function decode(part) {
    try {
      return custom ? custom(part.replaceAll("+", "%20")) : exports.unescape(part.replaceAll("+", " "));
    } catch {
      return unescape(part.replaceAll("+", " "));
    }
  }
  equals = `${equals || "="}`;
  const limit = typeof maxKeys !== "number" ? 1000 : maxKeys > 0 && maxKeys < 2 ** 32 ? maxKeys : undefined;
  for (const pair of text.split(`${separator || "&"}`, limit).filter(Boolean)) {
    const at = pair.indexOf(equals), key = decode(at < 0 ? pair : pair.slice(0, at));
    const value = at < 0 ? "" : decode(pair.slice(at + equals.length));
    if (Array.isArray(result[key])) result[key].push(value);
    else result[key] = key in result ? [result[key], value] : value;
  }
  return result;
}

function stringify(object, separator, equals, options) {
  if (typeof object !== "object" || object === null) return "";
  const encode = options?.encodeURIComponent ?? exports.escape;
  const text = (value) =>
    encode(/string|boolean|bigint/.test(typeof value) || Number.isFinite(value) ? `${value}` : "");
  const pairs = ([key, values]) => [values].flat().map((value) => `${text(key)}${equals || "="}${text(value)}`);
  return Object.entries(object).flatMap(pairs).join(separator || "&");
}

const exports = { decode: parse, encode: stringify, escape, parse, stringify, unescape, unescapeBuffer };
return exports;
