// `Intl` for en-US. The formats are separate sources, so that naming the global stays cheap.
const { joinParts, optionReader, refuse, resolveLocale, toTags } = require("locale");

const STYLES = "long short narrow";
// For each unit: its short and plural short form, its narrow suffix, and the words for -1, 0 and 1.
const UNITS = {
  second: ["sec.", "sec.", "s", { 0: "now" }], minute: ["min.", "min.", "m", { 0: "this minute" }],
  hour: ["hr.", "hr.", "h", { 0: "this hour" }],
  day: ["day", "days", "d", { "-1": "yesterday", 0: "today", 1: "tomorrow" }],
  week: ["wk.", "wk.", "w"], month: ["mo.", "mo.", "mo"], quarter: ["qtr.", "qtrs.", "q"], year: ["yr.", "yr.", "y"],
};
const literal = (value) => ({ type: "literal", value });
const missing = (name) => function () { refuse(name); };

// Returns the constructor of a service. `create` returns `{ resolved, ... }`, which each of `methods` receives first.
// The method named `bound` also works apart from its object.
function service(name, create, methods, bound) {
  const states = new WeakMap();
  const stateOf = (object) => {
    if (!states.has(object)) throw new TypeError(`The receiver is not an Intl.${name}.`);
    return states.get(object);
  };
  function Service(locales = undefined, options = undefined) {
    const object = new.target ? this : Object.create(Service.prototype);
    states.set(object, create(locales, options));
    return object;
  }
  const define = (key, value) => Object.defineProperty(Service.prototype, key, { configurable: true, ...value });
  const resolvedOptions = ({ resolved }) => ({ ...resolved });
  for (const [key, method] of Object.entries({ resolvedOptions, ...methods })) {
    if (key === bound) define(key, { get() { return stateOf(this).bound ??= method.bind(null, stateOf(this)); } });
    else define(key, { value(...args) { return method(stateOf(this), ...args); }, writable: true });
  }
  define(Symbol.toStringTag, { value: `Intl.${name}` });
  Service.supportedLocalesOf = (locales) => toTags(locales).map((tag) => (resolveLocale(tag), tag));
  return Object.defineProperty(Service, "name", { value: name });
}

const formatting = {
  format: (state, ...args) => joinParts(state.toParts(...args)),
  formatToParts: (state, ...args) => state.toParts(...args),
};
const ranges = { formatRange: missing("formatRange"), formatRangeToParts: missing("formatRangeToParts") };

function pluralRules(locales, options) {
  const read = optionReader(options), type = read("type", "cardinal ordinal", "cardinal");
  const notation = read("notation", "standard", "standard");
  const format = require("number_format").create(locales, { ...options, style: "decimal", useGrouping: false });
  const pick = (pattern) => Object.fromEntries(Object.entries(format.resolved).filter(([key]) => pattern.test(key)));
  const pluralCategories = type === "cardinal" ? ["one", "other"] : ["one", "two", "few", "other"];
  function select(value) {
    const text = joinParts(format.toParts(Math.abs(value)));
    if (type === "cardinal") return +text === 1 && !text.includes(".") ? "one" : "other";
    return (Math.floor(text % 100 / 10) !== 1 && { 1: "one", 2: "two", 3: "few" }[text % 10]) || "other";
  }
  const rounding = pick(/^(round|trail)/);
  const resolved = { ...pick(/^locale/), type, notation, ...pick(/Digits$/), pluralCategories, ...rounding };
  return { resolved, select };
}

function relativeTimeFormat(locales, options) {
  const locale = resolveLocale(locales), read = optionReader(options), format = require("number_format").create();
  const style = read("style", STYLES, "long"), numeric = read("numeric", "always auto", "always");
  function toParts(input, name) {
    const value = +input, unit = `${name}`.replace(/s$/, "");
    if (!isFinite(value)) throw new RangeError(`Invalid time value: ${value}`);
    if (!Object.hasOwn(UNITS, unit)) throw new RangeError(`Invalid unit argument for format() '${name}'`);
    const [short, shortPlural, narrow, words] = UNITS[unit], noun = style === "long" ? unit : short;
    if (numeric === "auto") {
      // ICU treats a value within 0.005 of an integer as that integer here.
      const whole = Math.abs(value - Math.round(value)) < 0.005 ? Math.round(value) : NaN;
      const phrase = (words ?? { "-1": `last ${noun}`, 0: `this ${noun}`, 1: `next ${noun}` })[whole];
      if (phrase) return [literal(phrase)];
    }
    const digits = format.toParts(Math.abs(value)).map((part) => ({ ...part, unit }));
    const isOne = joinParts(digits) === "1";
    const suffix = style === "narrow" ? narrow : ` ${isOne ? noun : style === "long" ? `${unit}s` : shortPlural}`;
    const isPast = value < 0 || Object.is(value, -0);
    return isPast ? [...digits, literal(`${suffix} ago`)] : [literal("in "), ...digits, literal(suffix)];
  }
  return { resolved: { locale, style, numeric, numberingSystem: read("numberingSystem", "latn", "latn") }, toParts };
}

function listFormat(locales, options) {
  const locale = resolveLocale(locales), read = optionReader(options);
  const type = read("type", "conjunction disjunction unit", "conjunction"), style = read("style", STYLES, "long");
  const word = type === "disjunction" ? "or" : type === "conjunction" && { long: "and", short: "&" }[style];
  const comma = type === "unit" && style === "narrow" ? " " : ", ";
  const toParts = (list = []) => [...list].flatMap((value, index, { length }) => {
    if (typeof value !== "string") throw new TypeError(`Iterable yielded ${String(value)} which is not a string`);
    const glue = word && index === length - 1 ? `${length === 2 ? " " : comma}${word} ` : comma;
    return [...(index ? [literal(glue)] : []), { type: "element", value }];
  });
  return { resolved: { locale, type, style }, toParts };
}

// Grapheme clusters are the same in every locale. Other units are refused on use, so that a library can still load.
function segmenter(locales, options) {
  const granularity = optionReader(options)("granularity", "grapheme word sentence", "grapheme");
  return { resolved: { locale: toTags(locales)[0] ?? "en-US", granularity } };
}

function segment({ resolved }, text) {
  if (resolved.granularity !== "grapheme") refuse(`the option granularity: ${resolved.granularity}`);
  let end = 0;
  const input = `${text}`, segments = native.graphemeLengths(input).map((length) => {
    const index = end;
    return { segment: input.slice(index, end += length), index, input };
  });
  const containing = (at = 0) => segments.find(({ segment, index }) => at >= index && at < index + segment.length);
  return { containing, [Symbol.iterator]: () => segments.values() };
}

class Locale {
  #parts;

  constructor(tag, options = {}) {
    if (typeof tag !== "string" && !(tag instanceof Locale)) throw new TypeError("The tag must be a string.");
    this.#parts = /^([a-z]+)(?:-([A-Z][a-z]{3}))?(?:-([A-Z]{2}|\d{3}))?$/.exec(toTags(tag)[0]) ??
      refuse(`the tag "${tag}"`);
    for (const key in options) if (options[key] !== undefined) refuse(`the option ${key} of a Locale`);
  }
  get baseName() { return this.#parts[0]; }
  get language() { return this.#parts[1]; }
  get script() { return this.#parts[2]; }
  get region() { return this.#parts[3]; }
  get [Symbol.toStringTag]() { return "Intl.Locale"; }
  toString() { return this.baseName; }
}
for (const name of ["maximize", "minimize", "getTextInfo", "getWeekInfo"]) Locale.prototype[name] = missing(name);

const from = (source) => (locales, options) => require(source).create(locales, options);
const members = {
  Collator: service("Collator", from("collation"), { compare: (state, a, b) => state.compare(a, b) }, "compare"),
  DateTimeFormat: service("DateTimeFormat", from("date_format"), { ...formatting, ...ranges }, "format"),
  ListFormat: service("ListFormat", listFormat, formatting),
  NumberFormat: service("NumberFormat", from("number_format"), { ...formatting, ...ranges }, "format"),
  PluralRules: service("PluralRules", pluralRules, { select: (state, value) => state.select(value) }),
  RelativeTimeFormat: service("RelativeTimeFormat", relativeTimeFormat, formatting),
  Segmenter: service("Segmenter", segmenter, { segment }),
  DisplayNames: missing("DisplayNames"), DurationFormat: missing("DurationFormat"), Locale,
  getCanonicalLocales: toTags, supportedValuesOf: missing("supportedValuesOf"),
};
const Intl = Object.defineProperty({}, Symbol.toStringTag, { value: "Intl", configurable: true });
for (const [name, value] of Object.entries(members)) {
  Object.defineProperty(Intl, name, { value, writable: true, configurable: true });
}

return { Intl };
