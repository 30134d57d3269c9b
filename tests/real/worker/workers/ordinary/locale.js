// `Intl` and the locale methods, for the options that qd implements.
import { attempt, combinations } from "./support.js";

const _ = undefined;
const TIMES = [Date.UTC(2024, 0, 5, 0, 4, 5, 67), Date.UTC(1999, 6, 31, 15, 40, 50)];
const NUMBERS = [0, -0, 0.5, -0.004, 1.005, 2.5, 12, 999.5, -1234.5, 99999, 999999, 1.5e9, 1e21, NaN, -Infinity, 12345n];

const dates = (choices, times = TIMES) => combinations(choices).map((options) => attempt(() => {
  const format = new Intl.DateTimeFormat("en-US", options);
  return [options, times.map(format.format), format.formatToParts(times[0]), format.resolvedOptions()];
}));
const numbers = (choices) => combinations(choices).map((options) => attempt(() => {
  const format = new Intl.NumberFormat("en-US", options);
  return [options, NUMBERS.map(format.format), format.formatToParts(-1234.5), format.resolvedOptions()];
}));
const month = ["numeric", "2-digit", "short", "long"], digits = ["numeric", "2-digit"],
  styles = [_, "full", "long", "medium", "short"];

export const dateFields = () => [
  dates({ weekday: [_, "short", "long"], year: [_, ...digits], month, day: digits }),
    dates({ year: [_, ...digits], month: [_, "narrow", ...month] }),
  dates({ weekday: ["narrow", "long"], day: [_, "numeric"] }), dates({ year: ["numeric"] }, [-7e13, -62167219200000, 8e15]),
];
export const timeFields = () => [
  dates({ hour: digits, minute: digits, second: [_, "numeric"], hourCycle: [_, "h11", "h23", "h24"] }),
  dates({ hour: digits, hour12: [true, false] }), dates({ minute: [_, ...digits], second: [_, ...digits] }),
  dates({ hour: [_, "numeric"], minute: ["numeric"], second: ["numeric"], fractionalSecondDigits: [1, 3] }),
];
export const datesWithTimes = () => [
  dates({ weekday: [_, "long"], year: [_, "numeric"], month, day: ["numeric"], hour: [_, "numeric"], timeZoneName: [_, "short"] }),
  dates({ weekday: ["short"], hour: ["numeric"], minute: ["numeric"] }),
    dates({ dateStyle: styles, timeStyle: styles, hour12: [_, false] }),
];
export const timeZones = () => [
  dates({ hour: ["numeric"], minute: ["numeric"], timeZoneName: ["short", "shortOffset", "longOffset"], timeZone: [
    "utc", "America/Los_Angeles", "america/chicago", "America/Halifax", "America/Sao_Paulo", "Europe/London", "Europe/Paris",
    "Asia/Tehran", "Australia/Sydney", "Pacific/Honolulu", "-03:30", "Mars/Olympus",
  ] }),
  dates({ timeStyle: ["full"], timeZone: ["America/New_York", "America/Phoenix", "America/Anchorage"] }),
];
export const dateMethods = () => [_, { month: "long", year: "numeric" }, { hour: "2-digit" }, { dateStyle: "medium" },
  { timeStyle: "short" }]
  .flatMap((options) => ["", "Date", "Time"].map((kind) => attempt(() => new Date(TIMES[1])[`toLocale${kind}String`]([], options))));

export const numberDigits = () => [
  numbers({ style: [_, "percent"], minimumFractionDigits: [_, 2], maximumFractionDigits: [_, 0, 4] }),
  numbers({ minimumSignificantDigits: [_, 3], maximumSignificantDigits: [_, 1, 4], minimumIntegerDigits: [_, 4] }),
  numbers({ maximumFractionDigits: [0], roundingMode: ["ceil", "floor", "expand", "trunc", "halfCeil", "halfFloor", "halfTrunc",
    "halfEven"] }),
  numbers({ useGrouping: [true, false, "min2"] }), numbers({ minimumFractionDigits: [2], trailingZeroDisplay: ["stripIfInteger"] }),
  numbers({ notation: ["compact"], compactDisplay: ["short", "long"], maximumFractionDigits: [_, 1] }),
  ["1.0005", "12345678901234567890.5", "", "x", null, _, [7]].map((value) => new Intl.NumberFormat().format(value)),
];
export const currencies = () => [
  numbers({ style: ["currency"], currency: [_, "usd", "JPY", "CHF", "KWD", "XOF", "US"], currencyDisplay: [_, "code"] }),
  numbers({ style: ["currency"], currency: ["EUR", "CAD", "BRL", "CNY"], currencyDisplay: ["narrowSymbol"],
    maximumFractionDigits: [0] }),
  numbers({ style: ["currency"], currency: ["USD"], currencySign: [_, "accounting"],
    signDisplay: [_, "never", "always", "exceptZero", "negative"] }),
  numbers({ style: ["currency"], currency: ["USD", "CHF"], notation: ["compact"] }),
];

const WORDS = ("Æsa aesa Aesb áe Øre ore Oz Łódź lodz Lz Đà da ðá Þór zz Straße strasse Strasze Œuf oeuf ıs is İs ĳs ijs Ŋa nz ſo so ﬁn fin " +
  "côte coté cote côté Việt viet Ａb ab AB a-b a_b a’b a'b a\u00adb a² a2 a10 a02 a½ €5 $5 5 … — “q” ©c Ωμέγα ως ωσ Яна ёж еж ежи йод иод " +
  "иь Ґа гб שלום שלומ 가나 각 あか アカ がぎ っ つ 李 张 a😀 ก").split(" ");
export const collation = () => [
  {}, { numeric: true }, { caseFirst: "upper" }, { ignorePunctuation: true },
    ...combinations({ sensitivity: ["base", "accent", "case"] }),
].map((options) => {
  const collator = new Intl.Collator("en", options), sorted = WORDS.toSorted(collator.compare);
  return [sorted.map((word, index) => (collator.compare(word, sorted[index + 1]) ? word : `${word}=`)).join(" "),
    collator.resolvedOptions()];
});

export const plurals = () => [{}, { type: "ordinal" }, { minimumFractionDigits: 1 }].map((options) => {
  const rules = new Intl.PluralRules("en", options);
  return [[0, 1, -1, 1.5, 2, 3, 11, 21, 112, 1003, NaN].map((value) => rules.select(value)), rules.resolvedOptions()];
});
export const relativeTimes = () => combinations({ style: ["long", "short", "narrow"], numeric: ["always", "auto"] }).map((options) => {
  const format = new Intl.RelativeTimeFormat("en", options), units = "second minute hours day week month quarter year".split(" ");
  return [units.map((unit) => [-2, -1, -0, 0, 1, 1.5, 1000].map((value) => format.format(value, unit))),
    format.formatToParts(-1.5, "day")];
});
export const lists = () => combinations({ type: ["conjunction", "disjunction", "unit"], style: ["long", "short", "narrow"] })
  .map((options) => ["", "a", "ab", "abc"].map((items) => new Intl.ListFormat("en", options).format(items)));
export const otherLocaleFunctions = () => [
  [...new Intl.Segmenter().segment("e\u0301🇸🇪👩‍👧\r\n")], Intl.getCanonicalLocales(["EN-us", "zh-hant-tw"]),
    new Intl.Locale("pt-br").region,
  Intl.DateTimeFormat().resolvedOptions().timeZone, [1234.5, null, new Date(0)].toLocaleString("en", { maximumFractionDigits: 0 }),
  "Iß".toLocaleUpperCase("de"), attempt(() => (1).toLocaleString("en_US")), `${Intl}`,
];
