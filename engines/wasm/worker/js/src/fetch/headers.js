// Headers. Fields are a flat array of lower-case names and values, or that array joined by line feeds.
const { inspect, tag } = require("core");
const { isPlainValue } = native;
const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;
const MAX_CACHED_NAMES = 256;
const SHARED = Symbol("shared");
const names = new Map();

function nameOf(input) {
  let name = names.get(input);
  if (name !== undefined) return name;
  name = `${input}`;
  if (!TOKEN.test(name)) throw new TypeError("Invalid header name.");
  name = name.toLowerCase();
  if (names.size >= MAX_CACHED_NAMES) names.clear();
  if (typeof input === "string" && input.length < 64) names.set(input, name);
  return name;
}

function valueOf(input) {
  let value = `${input}`;
  if (isPlainValue(value)) return value;
  // The lookbehind keeps this linear for a long run of inner spaces.
  value = value.replace(/^[\t\n\r ]+|(?<![\t\n\r ])[\t\n\r ]+$/g, "");
  if (/[\0\r\n]/.test(value)) throw new TypeError("Invalid header value.");
  return value;
}

// Returns the index of a lower-case name, or -1.
function find(list, name, from) {
  let index = list.indexOf(name, from);
  while (index > 0 && index & 1) index = list.indexOf(name, index + 1);
  return index;
}

function remove(list, name, from) {
  for (let index = from; (index = find(list, name, index)) >= 0;) list.splice(index, 2);
}

const toList = (fields) => (typeof fields !== "string" ? fields : fields === "" ? [] : fields.split("\n"));
const toText = (fields) => (typeof fields === "string" ? fields : fields.join("\n"));

// Returns new fields for a HeadersInit.
function parse(init) {
  if (typeof init !== "object" || init === null) throw new TypeError("Headers must be an object or a list of pairs.");
  const list = [];
  if (init[Symbol.iterator] === undefined) {
    const keys = Object.keys(init);
    for (let i = 0, count = keys.length; i < count; i++) {
      const key = keys[i], value = `${init[key]}`;
      list.push(names.get(key) ?? nameOf(key), isPlainValue(value) ? value : valueOf(value));
    }
    return list;
  }
  const existing = listOf(init);
  if (existing) return existing.slice();
  for (const entry of init) {
    const pair = typeof entry === "object" ? [...entry] : [];
    if (pair.length !== 2) throw new TypeError("Each header must be a pair of a name and a value.");
    list.push(nameOf(pair[0]), valueOf(pair[1]));
  }
  return list;
}

let listOf;

class Headers {
  #list;
  #isImmutable;

  // A message passes SHARED and its own list.
  constructor(init = undefined, list, isImmutable) {
    if (init === SHARED) {
      this.#list = list;
      this.#isImmutable = isImmutable;
    } else {
      this.#list = init === undefined ? [] : parse(init);
    }
  }

  static { listOf = (object) => #list in object && object.#list; }

  #mutable() {
    if (this.#isImmutable) throw new TypeError("Can't modify immutable headers.");
    return this.#list;
  }

  get(name) {
    const list = this.#list;
    name = names.get(name) ?? nameOf(name);
    let value = null;
    for (let i = 0, count = list.length; i < count; i += 2) {
      if (list[i] === name) value = value === null ? list[i + 1] : `${value}, ${list[i + 1]}`;
    }
    return value;
  }

  getSetCookie() { return this.#list.filter((_, index, list) => index & 1 && list[index - 1] === "set-cookie"); }

  getAll(name) {
    if (nameOf(name) !== "set-cookie") {
      throw new TypeError('getAll() can only be used with the header name "Set-Cookie".');
    }
    return this.getSetCookie();
  }

  has(name) { return find(this.#list, nameOf(name), 0) >= 0; }
  append(name, value) { this.#mutable().push(nameOf(name), valueOf(value)); }
  delete(name) { remove(this.#mutable(), nameOf(name), 0); }

  set(name, value) {
    const list = this.#mutable(), index = find(list, name = nameOf(name), 0);
    if (index < 0) return void list.push(name, valueOf(value));
    list[index + 1] = valueOf(value);
    remove(list, name, index + 2);
  }

  // Returns a snapshot, sorted by name, with repeated fields other than Set-Cookie combined.
  #pairs() {
    const list = this.#list, values = new Map(), pairs = [];
    for (let i = 0; i < list.length; i += 2) {
      if (!values.has(list[i])) values.set(list[i], []);
      values.get(list[i]).push(list[i + 1]);
    }
    for (const name of [...values.keys()].sort()) {
      if (name !== "set-cookie") pairs.push([name, values.get(name).join(", ")]);
      else for (const value of values.get(name)) pairs.push([name, value]);
    }
    return pairs;
  }

  entries() { return this.#pairs().values(); }
  keys() { return this.#pairs().map((pair) => pair[0]).values(); }
  values() { return this.#pairs().map((pair) => pair[1]).values(); }
  forEach(callback, self) { for (const [name, value] of this.#pairs()) callback.call(self, value, name, this); }
  [Symbol.iterator]() { return this.entries(); }
  [inspect]() { return new Map(this.#pairs().map(([name]) => [name, this.get(name)])); }
}
tag(Headers);

return { Headers, SHARED, TOKEN, find, parse, remove, toList, toText, valueOf };
