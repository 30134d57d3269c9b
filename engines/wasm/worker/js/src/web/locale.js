// The locale methods of the language's own types, and the option handling of `Intl`. Only en-US is implemented, which
// is the default of workerd. Whatever is valid there but missing here throws a RangeError that names it.
const MAX_CACHED_FORMATS = 64;
const TAG = /^(?:[a-z]{2,3}|[a-z]{5,8})(?:-[a-z\d]{1,8})*$/i;

function refuse(what) {
  throw new RangeError(`Intl: ${what} is unsupported in this runtime`);
}

// Returns the tags of a `locales` argument, in their usual case.
function toTags(locales) {
  if (locales === undefined) return [];
  if (locales === null) throw new TypeError("Incorrect locale information provided");
  const list = typeof locales === "string" || locales[Symbol.toStringTag] === "Intl.Locale" ? [locales] : locales;
  const tags = Array.from(list, (tag) => {
    if (!TAG.test(tag)) throw new RangeError(`Invalid language tag: ${tag}`);
    const [, main, extensions] = /^(.*?)(-.-.*|)$/.exec(`${tag}`.toLowerCase());
    const recase = (part) => (part.length === 3 ? part.toUpperCase() : `-${part[1].toUpperCase()}${part.slice(2)}`);
    return main.replace(/-(?:[a-z]{2}|[a-z]{4})\b/g, recase) + extensions;
  });
  return [...new Set(tags)];
}

// Returns "en" or "en-US". A later entry of the list is no fallback, because workerd would use the first.
function resolveLocale(locales) {
  const [tag = "en-US"] = toTags(locales);
  if (tag === "default" || tag === "und") return "en-US";
  return tag === "en" || tag === "en-US" ? tag : refuse(`the locale "${tag}"`);
}

// Returns a function that reads one option. Its `values` are Boolean, a range, or the words that are implemented.
function optionReader(options = {}) {
  if (options === null) throw new TypeError("The options must be an object.");
  return (key, values, fallback) => {
    const value = options[key];
    if (value === undefined) return fallback;
    if (values === Boolean) return !!value;
    if (typeof values === "string") {
      return values.split(" ").includes(`${value}`) ? `${value}` : refuse(`the option ${key}: ${value}`);
    }
    if (!(value >= values[0] && value <= values[1])) throw new RangeError(`${key} value is out of range.`);
    return Math.floor(value);
  };
}

// Returns a function like `create(locales, options)` that reuses its results for equal plain arguments.
function cached(create) {
  const cache = new Map();
  return (locales, options) => {
    let key = locales;
    if (typeof locales !== "string" && locales !== undefined) return create(locales, options);
    if (options !== undefined) {
      if (options?.constructor !== Object) return create(locales, options);
      for (const name in options) key += `\n${name}\n${typeof options[name]}\n${options[name]}`;
    }
    if (cache.size >= MAX_CACHED_FORMATS) cache.clear();
    return cache.get(key) ?? cache.set(key, create(locales, options)).get(key);
  };
}

const joinParts = (parts) => parts.reduce((text, part) => text + part.value, "");
const numberFormat = cached((locales, options) => require("number_format").create(locales, options));
const collator = cached((locales, options) => require("collation").create(locales, options));
const formatNumber = (value, locales, options) => joinParts(numberFormat(locales, options).toParts(value));
let usualOrder;

function compare(a, b, locales, options) {
  if (locales === undefined && options === undefined) return (usualOrder ??= collator().compare)(a, b);
  return collator(locales, options).compare(a, b);
}

// Throws for the languages that have case rules of their own.
function checkCasing(locales) {
  const [tag = ""] = toTags(locales);
  if (/^(az|el|hy|lt|tr)\b/.test(tag)) refuse(`the case mapping of the locale "${tag}"`);
}

return { cached, checkCasing, compare, formatNumber, joinParts, optionReader, refuse, resolveLocale, toTags };
