// Parses dates as V8 does, with UTC as the local time. Beyond the ISO format, the language leaves this to the engine.
const { HostDate } = require("core");
const MONTHS = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const ZONES = new Map(Object.entries({
  z: 0, ut: 0, utc: 0, gmt: 0, edt: -4, est: -5, cdt: -5, cst: -6, mdt: -6, mst: -7, pdt: -7, pst: -8,
}));
const ISO_DATE = /^(\d{4}|\+\d{6}|-(?!0{6})\d{6})(?!\d)(?:-(0[1-9]|1[0-2])(?!\d)(?:-(0[1-9]|[12]\d|3[01])(?!\d))?)?/;
const ISO_TIME = /^t(\d\d):(\d\d)(?::(\d\d)(?:\.(\d+))?)?(?:z|([-+])([01]\d|2[0-3]):?([0-5]\d))?$/;
const WORD = /[^\0-@\s]+/y, TOKEN = new RegExp(`\\d+|${WORD.source}|\\s+|[^]`, "y");
// The numbers after which the hour, the minute and the second may go on.
const TIME_LIMITS = [0, 60, 60, 1000];

const isNumber = (token = "") => token[0] >= "0" && token[0] <= "9";
const isDay = (number) => number >= 1 && number <= 31;
const toMilliseconds = (digits) => +digits.padEnd(3, "0").slice(0, 3);

function toTime(year, month, day, [hour = 0, minute = 0, second = 0, milliseconds = 0], offsetMinutes) {
  const isValid = hour < 24 ? minute < 60 && second < 60 && milliseconds < 1000
    : hour + minute + second + milliseconds === 24;
  if (!isValid || month < 1 || month > 12 || !isDay(day)) return NaN;
  // `UTC` would read a year below 100 as one of the 20th century. The calendar repeats after 400 years.
  const cycles = Math.floor(year / 400) - 1, start = HostDate.UTC(year - cycles * 400, month - 1, day);
  const time = start + cycles * 146097 * 864e5 + ((hour * 60 + minute - offsetMinutes) * 60 + second) * 1000;
  return new HostDate(time + milliseconds).getTime();
}

// Splits text into numbers, words, spaces and single characters. A comment in parentheses becomes "(".
function tokenize(text) {
  const tokens = [];
  for (let index = 0; index < text.length;) {
    TOKEN.lastIndex = index;
    const [token] = TOKEN.exec(text);
    index += token.length;
    for (let depth = token === "(" ? 1 : 0; depth > 0 && index < text.length; index++) {
      depth += { "(": 1, ")": -1 }[text[index]] ?? 0;
    }
    tokens.push(token);
  }
  return tokens.reverse();
}

// Parses free text, after the `date` numbers that an ISO date at its start has given.
function parseLegacy(tokens, date) {
  const time = [], skip = (token) => tokens.at(-1) === token && tokens.pop();
  const isTimeNext = (number) => number < TIME_LIMITS[time.length];
  const endTime = (number) => { for (time.push(number); time.length < 4;) time.push(0); };
  let hasNumber = date.length > 0, month, hourOffset, zoneSign = 1, zoneHour, zoneMinute;
  for (let token; (token = tokens.pop());) {
    const isSign = token === "+" || token === "-";
    if (isNumber(token)) {
      const number = +token.replace(/^0+(?=.)/, "").slice(0, 9);
      hasNumber = true;
      if (skip(":")) {
        if (!skip(":")) skip(".");
        else if (time.length > 0) return NaN;
        else if (time.push(number, 0)) continue;
        if (time.push(number) > 4) return NaN;
      } else if (skip(".") && isTimeNext(number)) {
        if (!isNumber(tokens.at(-1))) return NaN;
        time.push(number);
        endTime(toMilliseconds(tokens.pop()));
      } else if (zoneHour !== undefined && zoneMinute === undefined && number < 60) {
        zoneMinute = number;
      } else if (isTimeNext(number)) {
        endTime(number);
        if (!/^(z|[-+]|\s+)$/.test(tokens.at(-1) ?? " ")) return NaN;
      } else {
        if (date.push(number) > 3) return NaN;
        skip("-");
      }
    } else if (token[0] > "@" && token.trim()) {
      if ((token === "am" || token === "pm") && time.length > 0) {
        hourOffset = token === "pm" ? 12 : 0;
      } else if (MONTHS.includes(token.slice(0, 3))) {
        month = MONTHS.indexOf(token.slice(0, 3)) + 1;
        skip("-");
      } else if (ZONES.has(token) && hasNumber) {
        [zoneSign, zoneHour, zoneMinute] = [-1, Math.abs(ZONES.get(token)), 0];
      } else if (hasNumber || isNumber(tokens.at(-1))) {
        return NaN;
      }
    } else if (isSign && ((zoneHour === 0 && zoneMinute === 0) || time.length > 0)) {
      const digits = isNumber(tokens.at(-1)) ? tokens.pop() : "";
      [hasNumber, zoneSign] = [true, token === "-" ? -1 : 1];
      if (tokens.at(-1) === ":") [zoneHour, zoneMinute] = [+digits, undefined];
      else if (digits.length < 1 || digits.length > 4) return NaN;
      else [zoneHour, zoneMinute] = digits.length < 3 ? [+digits, 0] : [Math.floor(digits / 100), digits % 100];
    } else if ((isSign || token === ")") && hasNumber) {
      return NaN;
    }
  }
  if (date.length === 0 || (hourOffset !== undefined && time[0] > 12)) return NaN;
  if (hourOffset !== undefined) time[0] = time[0] % 12 + hourOffset;
  const [a, b = 1, c = 1] = date;
  const [year, ...rest] = month ? (isDay(a) ? [b, month, a] : [a, month, b]) : isDay(a) ? [c, a, b] : [a, b, c];
  const century = year < 0 || year > 99 ? 0 : year < 50 ? 2000 : 1900;
  return toTime(year + century, ...rest, time, zoneSign * ((zoneHour ?? 0) * 60 + (zoneMinute ?? 0)));
}

function parse(input) {
  const text = input.split("\0", 1)[0].toLowerCase(), [start = "", ...numbers] = ISO_DATE.exec(text) ?? [];
  const date = numbers.filter(Boolean).map(Number), rest = text.slice(start.length);
  if (start && /^($|t(?![^\0-@\s]))/.test(rest)) {
    const match = ISO_TIME.exec(rest || "t00:00");
    if (!match) return NaN;
    const [, hour, minute, second = 0, fraction = "", sign, zoneHour, zoneMinute] = match;
    const offset = sign ? `${sign}1` * (zoneHour * 60 + +zoneMinute) : 0;
    return toTime(date[0], date[1] ?? 1, date[2] ?? 1, [+hour, +minute, +second, toMilliseconds(fraction)], offset);
  }
  // The ISO parser has also consumed a year of minus zero, or the hyphen before a month or a day that it rejected.
  return parseLegacy(tokenize(date.length < 3 ? rest.replace(start ? /^-/ : /^-0{6}(?!\d)/, "") : rest), date);
}

return { parse };
