// URL and URLSearchParams (https://url.spec.whatwg.org/).
const { inspect, tag } = require("core");

// The order of the strings that `native.parse` and `native.update` return.
const PARTS = "href origin protocol username password host hostname port pathname search hash".split(" ");
const SEARCH = PARTS.indexOf("search");

const wellFormed = (value) => `${value}`.toWellFormed();
const encodeComponent = (text) => native.encode(text);
const parseUrl = (url, base) => native.parse(url, base === undefined ? undefined : `${base}`);

function parseQuery(query) {
  return query.split("&").filter((pair) => pair !== "").map((pair) => native.decodePair(pair));
}

// Adds the methods that URLSearchParams and FormData share. `entriesOf` returns an instance's `[name, value]` array.
function defineEntryList(Class, entriesOf) {
  function* iterate(list, select) {
    for (let index = 0; index < entriesOf(list).length; index++) yield select(entriesOf(list)[index]);
  }
  const methods = {
    get(name) { return entriesOf(this).find(matcher(name))?.[1] ?? null; },
    getAll(name) { return entriesOf(this).filter(matcher(name)).map((entry) => entry[1]); },
    entries() { return iterate(this, (entry) => [...entry]); },
    keys() { return iterate(this, (entry) => entry[0]); },
    values() { return iterate(this, (entry) => entry[1]); },
    forEach(callback, thisArg) { for (const [name, value] of this) callback.call(thisArg, value, name, this); },
    [inspect]() { return entriesOf(this); },
  };
  Object.assign(Class.prototype, methods, { [Symbol.iterator]: methods.entries });
}

// Returns a list in which `entry` replaces the first one of its name and the others are removed.
function withEntry(entries, entry) {
  const first = entries.findIndex(matcher(entry[0])), others = without(entries, matcher(entry[0]));
  return others.toSpliced(first < 0 ? others.length : first, 0, entry);
}

const without = (entries, matches) => entries.filter((entry) => !matches(entry));

function matcher(name, value) {
  [name, value] = [wellFormed(name), value === undefined ? value : wellFormed(value)];
  return (entry) => entry[0] === name && (value === undefined || entry[1] === value);
}

let attach;

class URLSearchParams {
  #entries; #onChange;
  static {
    defineEntryList(this, (params) => params.#entries);
    attach = (params, query, onChange) => { params.#entries = parseQuery(query); params.#onChange = onChange; };
  }
  constructor(init = "") {
    const toPair = (pair) => (typeof pair === "string" ? [] : [...pair].map(wellFormed));
    if (Object(init) !== init) this.#entries = parseQuery(`${init}`.replace(/^\?/, ""));
    else this.#entries = init[Symbol.iterator] ? [...init].map(toPair) : [...new Map(Object.entries(init).map(toPair))];
    if (this.#entries.some((pair) => pair.length !== 2)) throw new TypeError("Each pair must have a name and a value.");
  }
  #update(entries) { this.#entries = entries; this.#onChange?.(); }
  get size() { return this.#entries.length; }
  has(name, value) { return this.#entries.some(matcher(name, value)); }
  append(name, value) { this.#entries.push([wellFormed(name), wellFormed(value)]); this.#onChange?.(); }
  set(name, value) { this.#update(withEntry(this.#entries, [wellFormed(name), wellFormed(value)])); }
  delete(name, value) { this.#update(without(this.#entries, matcher(name, value))); }
  sort() { this.#update(this.#entries.sort(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0))); }
  toString() { return this.#entries.map((entry) => entry.map(encodeComponent).join("=")).join("&"); }
}

class URL {
  // `#isStale` is set while `#params` has changes that `#parts` lacks, so that a series of them is serialized once.
  #parts; #params; #isStale = false;
  static {
    PARTS.forEach((name, index) => Object.defineProperty(this.prototype, name, {
      get() { return (this.#isStale ? this.#flush() : this.#parts)[index]; },
      set: name === "origin" ? undefined : function (value) {
        this.#parts = name === "href" ? new URL(value).#parts : native.update(this.href, name, value);
        if (name === "href" || name === "search") this.#attachParams();
      },
      enumerable: true,
      configurable: true,
    }));
  }
  constructor(url, base) {
    if (!(this.#parts = parseUrl(url, base))) throw new TypeError("Invalid URL string.");
  }
  #flush() {
    this.#isStale = false;
    return (this.#parts = native.update(this.#parts[0], "search", this.#params));
  }
  #attachParams() {
    this.#isStale = false;
    if (this.#params) attach(this.#params, this.#parts[SEARCH].slice(1), () => (this.#isStale = true));
  }
  get searchParams() {
    if (!this.#params) {
      this.#params = new URLSearchParams();
      this.#attachParams();
    }
    return this.#params;
  }
  toString() { return this.href; }
  toJSON() { return this.href; }
  [inspect]() { return Object.fromEntries(PARTS.map((name) => [name, this[name]])); }
  static canParse(url, base) { return parseUrl(url, base) != null; }
  static parse(url, base) { return URL.canParse(url, base) ? new URL(url, base) : null; }
}

tag(URL, URLSearchParams);
return { URL, URLSearchParams, defineEntryList, parseQuery, wellFormed, withEntry };
