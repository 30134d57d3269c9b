// The Unicode Collation Algorithm with ICU's root order, which English uses.
//
// A character has weights on three levels: its base letter, its accent and its case. A string's key is a string of the
// weights, level by level. A comparison throws if its result depends on a character whose weights are not known here.
const { optionReader, refuse, resolveLocale } = require("locale");

// Characters in ascending order. Upper-case letters, and those that decompose, derive from them.
const PUNCTUATION = "\t\n\v\f\r\x85\u2028\u2029 ‾_‗-‐‒–—―⁓・,、;⁏:!¡?¿‽.。·'‹›\"«»()[]{}「」‖§¶@*/\\&#%‰‱†‡•‣‧⁃′※";
const SYMBOLS = "`´^¯¨¸ʹ°©®←→↑↓+±÷×<=>¬|¦~−⁄√∞≈≤≥";
const CURRENCIES = "¤¢$£¥₠₡₢₣₤₥₦₩₪₫€₭₮₯₰₱₲₳₴₵₶₷₸₹₺₻₼₽₾₿";
const LATIN = "aⱥɐɑɒbʙƀɓƃcȼƈɕdɖɗƌȡẟeɇǝəɛɘɚɜɝɞʚɤfƒgɡɢǥɠʛɣƣhʜƕɦɧʻiıɪɨɩjȷɉʝɟʄkƙʞlʟƚɫɬɭȴɮƛʎmɱnɴɲƞɳȵŋoɶɔɵɷȣpƥɸqʠɋĸ" +
  "rʀɍɹɺɻɼɽɾɿʁsʂȿẜẝʃƪʅʆtŧⱦƫƭʈȶʇuʉɥʮʯɯɰʊvʋỽʌwʍxyʏɏƴỿȝzƶȥʐʑɀʒƹƺʓþƿƻƨƽƅʔɂʼʾʕʿʡʢʖǀǁǂǃʗʘʬʭ";
const GREEK = "αβγδεζηθικλμνξοπρστυφχψω", CYRILLIC = "аәбвгғдђеєжзѕиійјкқлљмнңњоөпрстћуүұфхһцчџшщъыьэюя";
const HEBREW = "אבגדהוזחטיכלמנסעפצקרשת";
const KANA = "あいうえおかきくけこさしすせそたちつてとなにぬねのはひふへほまみむめもやゆよらりるれろわゐゑをん";
const span = (first, last) => String.fromCharCode(...Array.from({ length: last - first + 1 }, (_, i) => first + i));
const JAMO = span(0x1100, 0x1112) + span(0x1161, 0x1175) + span(0x11a8, 0x11c2);
const script = (name) => new RegExp(`(?=\\p{sc=${name}})[\\p{Lo}\\p{Ll}\\p{Lu}]`, "u");
// A pattern stands for characters whose place is known only as a group.
const ORDER = [
  PUNCTUATION, SYMBOLS, /(?![\0-\u25ff])(?=\p{S})[\p{ExtPict}\p{EMod}\p{RI}]/u, "ー", CURRENCIES,
  "0123456789", LATIN, GREEK, CYRILLIC, script("Georgian"), script("Armenian"), HEBREW, script("Arabic"),
  script("Devanagari"), script("Bengali"), script("Tamil"), script("Thai"), JAMO, KANA,
];
// The private characters stand for the differences that make letters such as æ and ð.
const ACCENTS = "\u0332\u0313\u0314\u0301\u0300\u0306\u0302\u030c\u030a\u0342\u0308\u030b\u0303\u0307\u0338\u0327" +
  "\u0328\u0304\u3099\u309a\u0335\u0305\u0309\u030f\u0310\u0311\u031b\u0321\u0322\u0323\u0324\u0325\u0326\u032d\u032e" +
  "\u0330\u0331\u0334\u0339\u0345\u0358\u0360\u0361\ue000\ue001\ue002\ue003";
const STROKED = { ø: "o\u0338", đ: "d\u0335", ħ: "h\u0335", ł: "l\u0335" };
const VARIANTS = {
  æ: "a\ue000e", œ: "o\ue000e", ß: "s\ue000s", ð: "d\ue000", ſ: "s\ue001", ŀ: "l\ue000", ґ: "г\ue001", ȸ: "db", ȹ: "qp",
  ỻ: "ll", "‘": "'\ue000", "’": "'\ue001", "‚": "'\ue002", "‛": "'\ue003", "“": '"\ue000', "”": '"\ue001',
  "„": '"\ue002', "‟": '"\ue003',
};
// The third-level weights. Upper case adds UPPER to the first three.
const PLAIN = 2, WIDE = 3, VARIANT = 4, UPPER = 6;
const KANA_CASE = 13, RAISED = 20, FINAL = 25, NO_BREAK = 27, FRACTION = 30;
// Large kana count as upper case.
const UPPER_WEIGHTS = [PLAIN + UPPER, WIDE + UPPER, VARIANT + UPPER, KANA_CASE + 1, KANA_CASE + 3];
const FINALS = { ς: "σ", ך: "כ", ם: "מ", ן: "נ", ף: "פ", ץ: "צ" };
const SMALL_KANA = "ぁぃぅぇぉゕゖっゃゅょゎ", LARGE_KANA = "あいうえおかけつやゆよわ";
const DECOMPOSED = [
  [/[\u3000\uff01-\uff5e]/, WIDE], [/[ª²³¹º™]/, RAISED], [/[\xa0\u2007\u2011\u202f]/, NO_BREAK], [/[¼½¾]/, FRACTION],
  [/[µĲĳŉǄ-ǌǱ-ǳ\u2002-\u200a․-…″‴‼⁇-⁉\u205f№ﬀ-ﬄ]/, VARIANT],
];
const IGNORED =
  /[\0-\x08\x0e-\x1f\x7f-\x84\x86-\x9f\xad\u034f\u200b-\u200f\u202a-\u202e\u2060-\u2064\ufe00-\ufe0f\ufeff]/;
// The pairs that count as one letter.
const CONTRACTIONS = { "и\u0306": "й", "И\u0306": "Й", "l·": "ŀ", "L·": "Ŀ" };
// Han characters follow all others, in the order of their code points. Weights from UNKNOWN only identify a character.
const HAN = /[\u4e00-\u9fa5]/, UNKNOWN = 0xe000;
const MAX_CACHED_UNITS = 1 << 20;

const unit = String.fromCharCode, primaries = new Map();
for (const item of ORDER.flatMap((group) => (typeof group === "string" ? [...group] : [group]))) {
  primaries.set(item, unit(primaries.size + 2));
}
// The primary weight of each ASCII character, or NaN for one that is ignored.
const ASCII = Array.from({ length: 128 }, (_, code) => primaries.get(unit(code).toLowerCase())?.charCodeAt(0) ?? NaN);
const groups = ORDER.filter((group) => typeof group !== "string");

// Returns the weights `[primary, secondary, tertiary]` of each element of a character. An accent has no primary.
function elementsOf(char, tertiary = PLAIN) {
  const expand = (text, weight) => [...text].flatMap((part) => {
    const accent = ACCENTS.indexOf(part);
    return accent < 0 ? elementsOf(part, weight) : [["", unit(accent + 3), part >= "\ue000" ? VARIANT : PLAIN]];
  });
  const code = char.codePointAt(0), lower = char.toLowerCase(), letter = (primary) => [[primary, "\x02", tertiary]];
  if (KANA.includes(char) && tertiary === PLAIN) tertiary = KANA_CASE + 1;
  if (primaries.has(char)) return letter(primaries.get(char));
  if (IGNORED.test(char)) return [];
  if (code < 0xe000 && ACCENTS.includes(char)) return expand(char);
  if (HAN.test(char)) return letter(unit(code));
  if (char in FINALS) return expand(FINALS[char], FINAL);
  if (/[ぁ-ゖァ-ヶ]/.test(char)) {
    const isKatakana = code > 0x30a0, hiragana = unit(isKatakana ? code - 0x60 : code);
    const large = LARGE_KANA[SMALL_KANA.indexOf(hiragana)];
    return expand(large ?? hiragana, KANA_CASE + (isKatakana ? 2 : 0) + (large ? 0 : 1));
  }
  const weight = DECOMPOSED.find(([pattern]) => pattern.test(char))?.[1];
  if (weight) return expand(char.normalize("NFKD"), weight);
  if (char in STROKED) return expand(STROKED[char], tertiary);
  if (char in VARIANTS) return expand(VARIANTS[char], tertiary === PLAIN ? VARIANT : VARIANT + UPPER);
  const isCapital = lower !== char && (lower.toUpperCase() === char || char === "ẞ");
  if (isCapital && (primaries.has(lower) || lower in STROKED || lower in VARIANTS)) {
    return elementsOf(lower, tertiary <= VARIANT ? tertiary + UPPER : tertiary + 1);
  }
  const group = primaries.get(groups.find((pattern) => pattern.test(char))) ?? "";
  return letter(group + unit(UNKNOWN + (code >> 11), UNKNOWN + (code & 0x7ff)));
}

// Throws if an unknown weight is the first difference of two keys.
function checkKnown(a, b, texts) {
  let index = 0;
  while (a[index] === b[index]) index++;
  if (a.charCodeAt(index) >= UNKNOWN || b.charCodeAt(index) >= UNKNOWN) {
    const chars = [...texts.join("").normalize("NFD")];
    const char = chars.find((char) => elementsOf(char)[0]?.[0].length > 1);
    refuse(`the collation of "${char}" (U+${char.codePointAt(0).toString(16).toUpperCase().padStart(4, "0")})`);
  }
}

function create(locales, options) {
  const locale = resolveLocale(locales), read = optionReader(options);
  const resolved = {
    locale, usage: read("usage", "sort", "sort"),
    sensitivity: read("sensitivity", "base accent case variant", "variant"),
    ignorePunctuation: read("ignorePunctuation", Boolean, false), collation: read("collation", "default", "default"),
    numeric: read("numeric", Boolean, false), caseFirst: read("caseFirst", "upper lower false", "false"),
  };
  const { sensitivity, ignorePunctuation, numeric, caseFirst } = resolved;
  const weights = new Map(), keys = new Map(), lastPunctuation = primaries.get(PUNCTUATION.at(-1));
  let cachedUnits = 0;

  // Returns the weights of a character, or of a run of digits, as one string for each level.
  function weigh(token) {
    if (numeric && token[0] >= "0" && token[0] <= "9") {
      const digits = token.replace(/^0+(?=.)/, "");
      return [primaries.get("0") + unit(2 + Math.min(digits.length, 0xd000)) + digits, ...weigh.plain];
    }
    const levels = ["", "", ""], elements = elementsOf(token);
    if (ignorePunctuation && elements[0]?.[0] && elements[0][0] <= lastPunctuation) return levels;
    for (const [primary, secondary, tertiary] of elements) {
      const isUpper = UPPER_WEIGHTS.includes(tertiary);
      const hasCaseLevel = caseFirst !== "false" || sensitivity === "case";
      const casing = !hasCaseLevel ? 0 : isUpper === (caseFirst === "upper") ? 32 : 64;
      levels[0] += primary;
      if (sensitivity === "accent" || sensitivity === "variant") levels[1] += secondary;
      if (sensitivity === "variant") levels[2] += unit(casing + tertiary);
      else if (sensitivity === "case" && primary) levels[2] += unit(casing);
    }
    return levels;
  }
  weigh.plain = weigh("a").slice(1);

  function keyOf(text) {
    let first = "", second = "", third = "";
    let decomposed = text.normalize("NFD").replace(/[иИ]\u0306|[lL]·/g, (pair) => CONTRACTIONS[pair]);
    if (numeric) decomposed = decomposed.replace(/[０-９]/g, (digit) => digit.normalize("NFKD"));
    if (ignorePunctuation) decomposed = decomposed.replace(/(?<=[\p{P}\s])[\u0300-\u0361]+/gu, "");
    for (const token of numeric ? decomposed.match(/\d+|./gsu) ?? [] : decomposed) {
      let levels = weights.get(token);
      if (!levels) weights.set(token, levels = weigh(token));
      first += levels[0];
      second += levels[1];
      third += levels[2];
    }
    const key = { text: `${first}\x01${second}\x01${third}`, hasUnknown: /[\ue000-\uffff]/.test(first) };
    if ((cachedUnits += 64 + 4 * text.length) > MAX_CACHED_UNITS) {
      [keys, weights].forEach((cache) => cache.clear());
      cachedUnits = 0;
    }
    keys.set(text, key);
    return key;
  }

  function compare(a, b) {
    a = `${a}`;
    b = `${b}`;
    if (!numeric && !ignorePunctuation) {
      // Most comparisons are decided by their first difference, between two ASCII characters. They need no keys.
      let index = 0, x, y;
      while ((x = a.charCodeAt(index)) === (y = b.charCodeAt(index))) index++;
      const order = x < 128 && y < 128 ? ASCII[x] - ASCII[y] : 0;
      if (order) return order < 0 ? -1 : 1;
    }
    const left = keys.get(a) ?? keyOf(a), right = keys.get(b) ?? keyOf(b);
    if (left.text === right.text) return 0;
    if (left.hasUnknown || right.hasUnknown) checkKnown(left.text, right.text, [a, b]);
    return left.text < right.text ? -1 : 1;
  }

  return { compare, resolved };
}

return { create };
