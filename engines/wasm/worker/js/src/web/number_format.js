// Formats numbers for en-US. As in ICU, rounding starts from a number's shortest decimal form.
const { optionReader, refuse, resolveLocale } = require("locale");

// Other currencies are shown as their codes.
const SYMBOLS = {
  AUD: "A$", BRL: "R$", CAD: "CA$", CNY: "CN¥", EUR: "€", GBP: "£", HKD: "HK$", ILS: "₪", INR: "₹", JPY: "¥", KRW: "₩",
  MXN: "MX$", NZD: "NZ$", PHP: "₱", TWD: "NT$", USD: "$", VND: "₫", XAF: "FCFA", XCD: "EC$", XOF: "F\u202fCFA",
  XPF: "CFPF",
};
const NO_DECIMALS = "AFN ALL BIF CLP COP DJF GNF HUF IDR IQD IRR ISK JPY KMF KPW KRW LAK LBP MGA MMK PKR PYG RSD RWF " +
  "SLL SOS SYP UGX VND VUV XAF XOF XPF YER";
const THREE_DECIMALS = "BHD JOD KWD LYD OMR TND";
const COMPACT = { short: ["", "K", "M", "B", "T"], long: ["", "thousand", "million", "billion", "trillion"] };
const MODES = "ceil floor expand trunc halfCeil halfFloor halfExpand halfTrunc halfEven";
const DECIMAL = /^\s*[-+]?(?=\.?\d)(\d*)\.?(\d*)(?:e([-+]?\d{1,3}))?\s*$/i;

// Returns the magnitude of a finite value as `digits * 10 ** exponent`, with `digits` a string without leading zeros.
function toDecimal(value) {
  const [, whole, fraction, exponent = 0] = DECIMAL.exec(value) ?? DECIMAL.exec(Number(value));
  const digits = (whole + fraction).replace(/^0+/, "");
  return { digits, exponent: digits ? exponent - fraction.length : 0 };
}

// Returns the power of ten of the first digit.
const orderOf = ({ digits, exponent }) => (digits ? digits.length + exponent - 1 : 0);

// Rounds to a multiple of `10 ** place`.
function round(decimal, place, mode, isNegative) {
  const { digits, exponent } = decimal, count = digits.length + exponent - place;
  if (exponent >= place) return decimal;
  const kept = digits.slice(0, Math.max(count, 0)), rest = (count < 0 ? `0${digits}` : digits.slice(count));
  const dropped = rest.replace(/0+$/, ""), direction = mode.replace("half", "").toLowerCase();
  const isAway = { ceil: !isNegative, floor: isNegative, expand: true, even: kept.at(-1) % 2 === 1 }[direction];
  const isUp = mode.startsWith("half") && dropped !== "5" ? dropped > "5" : dropped && isAway;
  return { digits: isUp ? `${BigInt(kept) + 1n}` : kept, exponent: place };
}

// Reads the options for digits, which `PluralRules` has too.
function readDigits(read, fewest, most, isCompact) {
  const minimumIntegerDigits = read("minimumIntegerDigits", [1, 21], 1);
  let min = read("minimumFractionDigits", [0, 100]), max = read("maximumFractionDigits", [0, 100]);
  const minSignificant = read("minimumSignificantDigits", [1, 21]);
  const maxSignificant = read("maximumSignificantDigits", [minSignificant ?? 1, 21]);
  if (minSignificant || maxSignificant) {
    const [minimumSignificantDigits, maximumSignificantDigits] = [minSignificant ?? 1, maxSignificant ?? 21];
    return { minimumIntegerDigits, minimumSignificantDigits, maximumSignificantDigits };
  }
  if (isCompact && min === undefined && max === undefined) {
    const significant = { minimumSignificantDigits: 1, maximumSignificantDigits: 2 };
    return { minimumIntegerDigits, minimumFractionDigits: 0, maximumFractionDigits: 0, ...significant };
  }
  min ??= Math.min(fewest, max ?? fewest);
  max ??= Math.max(most, min);
  if (min > max) throw new RangeError("maximumFractionDigits value is out of range.");
  return { minimumIntegerDigits, minimumFractionDigits: min, maximumFractionDigits: max };
}

function resolve(locales, options) {
  const locale = resolveLocale(locales), read = optionReader(options);
  const numberingSystem = read("numberingSystem", "latn", "latn");
  const style = read("style", "decimal percent currency", "decimal");
  const notation = read("notation", "standard compact", "standard"), isCompact = notation === "compact";
  let money, fewest = 0, most = style === "percent" ? 0 : 3;
  if (options?.currency !== undefined && !/^[a-z]{3}$/i.test(options.currency)) {
    throw new RangeError(`Invalid currency code : ${options.currency}`);
  }
  if (style === "currency") {
    if (options.currency === undefined) throw new TypeError("Currency code is required with currency style.");
    const currency = `${options.currency}`.toUpperCase();
    const displays = currency in SYMBOLS ? "symbol code narrowSymbol" : "symbol code";
    const currencyDisplay = read("currencyDisplay", displays, "symbol");
    money = { currency, currencyDisplay, currencySign: read("currencySign", "standard accounting", "standard") };
    if (options.signDisplay === "never") money.currencySign = "standard";
    if (isCompact && money.currencySign === "accounting") refuse("compact accounting notation");
    if (!isCompact) fewest = most = NO_DECIMALS.includes(currency) ? 0 : THREE_DECIMALS.includes(currency) ? 3 : 2;
  }
  if (isCompact && style === "percent") refuse("a compact percentage");
  const digits = readDigits(read, fewest, most, isCompact), grouping = options?.useGrouping;
  const isMixed = "maximumFractionDigits" in digits && "maximumSignificantDigits" in digits;
  return {
    locale, numberingSystem, style, ...money, ...digits,
    useGrouping: grouping === true ? "always" : grouping !== undefined && !grouping ? false
      : read("useGrouping", "always auto min2", isCompact ? "min2" : "auto"),
    notation, ...(isCompact && { compactDisplay: read("compactDisplay", money ? "short" : "short long", "short") }),
    signDisplay: read("signDisplay", "auto never always exceptZero negative", "auto"),
    roundingIncrement: +read("roundingIncrement", "1", 1), roundingMode: read("roundingMode", MODES, "halfExpand"),
    roundingPriority: (read("roundingPriority", "auto"), isMixed ? "morePrecision" : "auto"),
    trailingZeroDisplay: read("trailingZeroDisplay", "auto stripIfInteger", "auto"),
  };
}

function create(locales, options) {
  const resolved = resolve(locales, options);
  const { style, currency, currencyDisplay, compactDisplay, useGrouping, signDisplay } = resolved;
  const { minimumSignificantDigits, maximumSignificantDigits, minimumFractionDigits, maximumFractionDigits } = resolved;
  let symbol = (currencyDisplay !== "code" && SYMBOLS[currency]) || currency;
  if (currencyDisplay === "narrowSymbol") symbol = symbol.replace(/^(?:A|CA|CN|HK|MX|NZ|NT|EC)(?=[$¥])/, "");

  function rounded(decimal, isNegative) {
    const bySignificance = maximumSignificantDigits ? orderOf(decimal) - maximumSignificantDigits + 1 : Infinity;
    const place = Math.min(bySignificance, -(maximumFractionDigits ?? -Infinity));
    return round(decimal, place, resolved.roundingMode, isNegative);
  }

  // Returns the parts of a finite magnitude, and whether it rounds to zero.
  function digitParts(value, isNegative) {
    const exact = toDecimal(value), parts = [];
    if (style === "percent" && exact.digits) exact.exponent += 2;
    const scaled = (group) => rounded({ digits: exact.digits, exponent: exact.exponent - 3 * group }, isNegative);
    let group = compactDisplay ? Math.min(Math.max(Math.floor(orderOf(exact) / 3), 0), 4) : 0, decimal = scaled(group);
    if (compactDisplay && group < 4 && orderOf(decimal) >= 3) decimal = scaled(++group);

    const { digits, exponent } = decimal, places = Math.max(-exponent, 0);
    const text = (digits + "0".repeat(Math.max(exponent, 0))).padStart(places + 1, "0");
    const whole = text.slice(0, text.length - places).padStart(resolved.minimumIntegerDigits, "0");
    let fraction = text.slice(text.length - places).replace(/0+$/, "");
    if (fraction || resolved.trailingZeroDisplay === "auto") {
      fraction = fraction.padEnd(minimumFractionDigits ?? minimumSignificantDigits - orderOf(decimal) - 1, "0");
    }
    const isGrouped = useGrouping && whole.length > (useGrouping === "min2" ? 4 : 3);
    for (let start = 0, end = isGrouped ? whole.length % 3 || 3 : whole.length; start < whole.length; end += 3) {
      if (start > 0) parts.push({ type: "group", value: "," });
      parts.push({ type: "integer", value: whole.slice(start, start = end) });
    }
    if (fraction) parts.push({ type: "decimal", value: "." }, { type: "fraction", value: fraction });
    if (group && compactDisplay === "long") parts.push({ type: "literal", value: " " });
    if (group) parts.push({ type: "compact", value: COMPACT[compactDisplay][group] });
    return [parts, !digits];
  }

  function toParts(value) {
    if (typeof value === "object" && value !== null) value = value.valueOf();
    if (typeof value !== "bigint" && typeof value !== "string") value = +value;
    const number = Number(value), isNegative = number < 0 || Object.is(number, -0);
    const [parts, isZero] = isFinite(number) || typeof value === "bigint" ? digitParts(value, isNegative)
      : isNaN(number) ? [[{ type: "nan", value: "NaN" }], true] : [[{ type: "infinity", value: "∞" }], false];
    if (style === "percent") parts.push({ type: "percentSign", value: "%" });
    const needsSpace = symbol && /[A-Z]$/.test(symbol) && parts[0].type === "integer";
    if (needsSpace) parts.unshift({ type: "literal", value: "\xa0" });
    if (symbol) parts.unshift({ type: "currency", value: symbol });
    if (signDisplay === "never" || (isZero && ["exceptZero", "negative"].includes(signDisplay))) return parts;
    if (isNegative && resolved.currencySign === "accounting") {
      return [{ type: "literal", value: "(" }, ...parts, { type: "literal", value: ")" }];
    }
    if (isNegative) parts.unshift({ type: "minusSign", value: "-" });
    else if (signDisplay === "always" || signDisplay === "exceptZero") parts.unshift({ type: "plusSign", value: "+" });
    return parts;
  }

  return { resolved, toParts };
}

return { create };
