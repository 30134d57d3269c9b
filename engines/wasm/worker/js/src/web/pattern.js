// URLPattern (https://urlpattern.spec.whatwg.org/).
const { inspect, tag } = require("core");
const { URL } = require("url");

const COMPONENTS = ["protocol", "username", "password", "hostname", "port", "pathname", "search", "hash"];
const FIELDS = [...COMPONENTS, "baseURL"];
const CASE_INSENSITIVE = ["pathname", "search", "hash"];
const SPECIAL_SCHEMES = ["https", "http", "ws", "wss", "ftp", "file"];
const ANYTHING = /^(.*)$/u;

const isInit = (input) => input === undefined || input === null || typeof input === "object";
const toText = (value) => (value === undefined ? undefined : `${value}`.toWellFormed());
const fieldsOf = (init) => FIELDS.map((field) => toText(init?.[field]));

// The standard uses the flag `v`, with which QuickJS rejects plain text such as `a-b`. So `v` serves only for the
// syntax that `u` lacks.
function toRegExp(source, flags = "") {
  if (source === ANYTHING.source) return ANYTHING;
  for (const mode of ["u", "v"]) {
    try {
      return new RegExp(source, mode + flags);
    } catch {}
  }
  throw new TypeError(`Invalid URLPattern: invalid regular expression ${source}`);
}

// The protocol decides how the rest is parsed. The native side cannot run its regular expression, so it starts from
// the assumption that this matches a special scheme.
function compile(text, fields) {
  const components = native.compile(text, fields, true), protocol = toRegExp(components[0][1]);
  return SPECIAL_SCHEMES.some((scheme) => protocol.test(scheme)) ? components : native.compile(text, fields, false);
}

// Returns the components of a URL or an init, or `undefined` if it is invalid.
function valuesOf(input, base) {
  if (isInit(input)) {
    if (base !== undefined) throw new TypeError("A base URL cannot be combined with a URLPatternInit.");
    return native.canonicalize(fieldsOf(input));
  }
  const url = URL.parse(input, base);
  if (!url) return undefined;
  const { protocol, username, password, hostname, port, pathname, search, hash } = url;
  return [protocol.slice(0, -1), username, password, hostname, port, pathname, search.slice(1), hash.slice(1)];
}

class URLPattern {
  #components;

  constructor(input = undefined, base = undefined, options = undefined) {
    if (options === undefined && isInit(base)) [base, options] = [undefined, base];
    if (isInit(input) && base !== undefined) {
      throw new TypeError("A base URL cannot be combined with a URLPatternInit.");
    }
    const compiled = isInit(input)
      ? compile(undefined, fieldsOf(input))
      : compile(toText(input), fieldsOf({ baseURL: base }));
    this.#components = compiled.map(([pattern, source, names, hasRegExp], index) => {
      const flags = options?.ignoreCase && CASE_INSENSITIVE.includes(COMPONENTS[index]) ? "i" : "";
      return { pattern, regExp: toRegExp(source, flags), names, hasRegExp };
    });
  }

  static {
    COMPONENTS.forEach((name, index) => Object.defineProperty(this.prototype, name, {
      get() { return this.#components[index].pattern; }, enumerable: true, configurable: true,
    }));
  }

  get hasRegExpGroups() { return this.#components.some(({ hasRegExp }) => hasRegExp); }

  test(input = undefined, base = undefined) {
    return valuesOf(input, base)?.every((value, index) => this.#components[index].regExp.test(value)) ?? false;
  }

  exec(input = undefined, base = undefined) {
    const values = valuesOf(input, base);
    if (!values) return null;
    const copyInit = () => Object.fromEntries(fieldsOf(input).map((value, index) => [FIELDS[index], value])
      .filter(([, value]) => value !== undefined));
    const result =
      { inputs: [isInit(input) ? copyInit() : toText(input), ...(base === undefined ? [] : [toText(base)])] };
    for (const [index, { regExp, names }] of this.#components.entries()) {
      const match = regExp.exec(values[index]);
      if (!match) return null;
      const groups = Object.fromEntries(names.map((name, group) => [name, match[group + 1]]));
      result[COMPONENTS[index]] = { input: values[index], groups };
    }
    return result;
  }

  [inspect]() { return Object.fromEntries(COMPONENTS.map((name) => [name, this[name]])); }
}

tag(URLPattern);
return { URLPattern };
