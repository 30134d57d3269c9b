// Number formatting and string comparison for en-US, the default locale of workerd. QuickJS ignores locales.
const SENSITIVITIES = ["base", "accent", "variant"];

// Throws for other locales, and for options that `isSupported(key, value)` does not accept.
function checkOptions(method, locales, options, isSupported) {
  const locale = Array.isArray(locales) ? locales[0] : locales;
  const refuse = (what) => { throw new RangeError(`${method}(): ${what} is unsupported in this runtime`); };
  if (locale !== undefined && !/^(en|en-US|default)$/i.test(locale)) refuse(`the locale "${locale}"`);
  for (const key in options) {
    if (options[key] !== undefined && !isSupported(key, options[key])) refuse(`the option ${key}: ${options[key]}`);
  }
}

// Returns `value * 10 ** places` as a BigInt. As in ICU, this rounds the shortest decimal form, with halves going up.
function scale(value, places) {
  const [, whole, fraction, exponent = 0] = /(\d+)\.?(\d*)(?:e(.+))?/.exec(value);
  const tenths = places + 1 + +exponent - fraction.length, digits = BigInt(whole + fraction);
  return ((tenths < 0 ? digits / 10n ** BigInt(-tenths) : digits * 10n ** BigInt(tenths)) + 5n) / 10n;
}

function formatNumber(value, locales, options) {
  const isSupported = (key, digits) => /^m(in|ax)imumFractionDigits$/.test(key) && digits >= 0 && digits <= 100;
  checkOptions("toLocaleString", locales, options, isSupported);
  const { minimumFractionDigits: min = 0, maximumFractionDigits: max = Math.max(min, 3) } = options ?? {};
  const sign = value < 0 || Object.is(value, -0) ? "-" : "";
  if (typeof value === "number" && !isFinite(value)) return isNaN(value) ? "NaN" : `${sign}∞`;
  const digits = `${scale(value, +max)}`.padStart(+max + 1, "0"), point = digits.length - max;
  const fraction = digits.slice(point).replace(/0+$/, "").padEnd(min, "0");
  return sign + digits.slice(0, point).replace(/\B(?=(\d{3})+$)/g, ",") + (fraction && `.${fraction}`);
}

const isCompareOption = (key, value) => key === "numeric" || (key === "sensitivity" && SENSITIVITIES.includes(value));

function compare(a, b, locales, options) {
  [a, b] = [`${a}`.normalize("NFD"), `${b}`.normalize("NFD")];
  if (locales !== undefined || options !== undefined) checkOptions("localeCompare", locales, options, isCompareOption);
  if (options?.numeric) [a, b] = [a, b].map((text) => text.replace(/\d+/g, (digits) => digits.padStart(64, "0")));
  return native.compare(a, b, SENSITIVITIES.indexOf(options?.sensitivity ?? "variant"));
}

return { checkOptions, compare, formatNumber };
