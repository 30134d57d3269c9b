// Formats dates for en-US, in any time zone.
const { HostDate } = require("core");
const { cached, joinParts, optionReader, refuse, resolveLocale } = require("locale");

const MONTHS = "January February March April May June July August September October November December".split(" ");
const WEEKDAYS = "Sunday Monday Tuesday Wednesday Thursday Friday Saturday".split(" ");
const NUMERIC = "numeric 2-digit", TEXT = "long short narrow", STYLES = "full long medium short";
const FIELDS = {
  weekday: TEXT, era: "", year: NUMERIC, month: `${NUMERIC} ${TEXT}`, day: NUMERIC, dayPeriod: "", hour: NUMERIC,
  minute: NUMERIC, second: NUMERIC, fractionalSecondDigits: [1, 3], timeZoneName: "short long shortOffset longOffset",
};
const DATE_STYLES = {
  full: { weekday: "long", year: "numeric", month: "long", day: "numeric" },
  long: { year: "numeric", month: "long", day: "numeric" },
  medium: { year: "numeric", month: "short", day: "numeric" },
  short: { year: "2-digit", month: "numeric", day: "numeric" },
};
// The patterns for the fields that are present, with a numeric month and with a named one.
const DATE_PATTERNS = {
  "": ["", ""], E: ["E"], y: ["y"], M: ["M", "M"], d: ["d"], Ed: ["d E"], yM: ["M/y", "M y"], Md: ["M/d", "M d"],
  yMd: ["M/d/y", "M d, y"], EMd: ["E, M/d", "E, M d"], EyMd: ["E, M/d/y", "E, M d, y"],
};
const TIME_PATTERNS = {
  "": "", h: "h", m: "m", s: "s", hm: "h:m", ms: "m:s", hms: "h:m:s", msS: "m:s.S", hmsS: "h:m:s.S",
};
const TYPES = {
  E: "weekday", y: "year", M: "month", d: "day", h: "hour", m: "minute", s: "second", S: "fractionalSecond",
  a: "dayPeriod", z: "timeZoneName",
};
// The abbreviations that en-US uses, with their offsets in hours. Other zones are shown as offsets.
const ZONE_NAMES = {
  "AST-4": "Atlantic", "ADT-3": "Atlantic", "EST-5": "Eastern", "EDT-4": "Eastern", "CST-6": "Central",
  "CDT-5": "Central", "MST-7": "Mountain", "MDT-6": "Mountain", "PST-8": "Pacific", "PDT-7": "Pacific",
  "AKST-9": "Alaska", "AKDT-8": "Alaska",
};
// These have such abbreviations in the time zone database, but other names in ICU.
const OTHER_NAMES = /Hermosillo|Mazatlan|Whitehorse|Dawson$|Yukon|Mexico\/BajaSur|Honolulu|Adak|Hawaii|Aleutian|HST/;
const UTC = /^(Etc\/)?(UTC|UCT|GMT([-+]?0)?|Greenwich|Universal|Zulu)$/i;
const pad = (number, width = 2) => `${number}`.padStart(width, "0");

// Returns a zone's name, and a function from a time to its offset in seconds and its abbreviation.
function findZone(name = "UTC") {
  if (UTC.test(name)) return ["UTC", () => [0, "UTC"]];
  const [, sign, hours, minutes = "00"] = /^([-+])([01]\d|2[0-3])(?::?([0-5]\d))?$/.exec(name) ?? [];
  if (sign) return [`${sign}${hours}:${minutes}`, () => [`${sign}1` * (hours * 3600 + minutes * 60), ""]];
  const [spelled] = native.zoneAt(name, 0) ?? [];
  if (!spelled) throw new RangeError(`Invalid time zone specified: ${name}`);
  const at = (time) => native.zoneAt(spelled, Math.floor(time / 1000)) ?? refuse("a time zone after the year 9999");
  return [spelled, (time) => at(time).slice(1)];
}

function zoneName(zone, style, offset, abbreviation) {
  if (style === "short" || style === "long") {
    if (zone === "UTC") return style === "short" ? "UTC" : "Coordinated Universal Time";
    if (zone === "Pacific/Honolulu" && style === "short" && offset === -36000) return "HST";
    if (OTHER_NAMES.test(zone) || (offset === 0 && zone !== "Europe/London")) refuse(`the ${style} name of ${zone}`);
    const name = ZONE_NAMES[abbreviation + offset / 3600];
    if (style === "short" && name) return abbreviation;
    if (name) return `${name} ${abbreviation.endsWith("DT") ? "Daylight" : "Standard"} Time`;
    if (style === "long") refuse(`the long name of ${zone}`);
  }
  const size = Math.abs(offset), [hours, minutes, seconds] = [size / 3600 | 0, size / 60 % 60 | 0, size % 60];
  const rest = (style === "longOffset" || minutes || seconds ? `:${pad(minutes)}` : "") +
    (seconds ? `:${pad(seconds)}` : "");
  return `GMT${offset < 0 ? "-" : "+"}${style === "longOffset" ? pad(hours) : hours}${rest}`;
}

// Returns the fields to show. `required` and `defaults` are "date", "time" or both, as in ECMA-402.
function readFields(read, dateStyle, timeStyle, required, defaults) {
  const fields = {};
  for (const name in FIELDS) {
    const value = read(name, FIELDS[name]);
    if (value === undefined) continue;
    if (dateStyle || timeStyle) throw new TypeError(`Can't set option ${name} when dateStyle or timeStyle is used`);
    fields[name] = value;
  }
  if ((dateStyle && required === "time") || (timeStyle && required === "date")) {
    throw new TypeError(`Invalid option : ${required === "time" ? "dateStyle" : "timeStyle"}`);
  }
  if (dateStyle || timeStyle) {
    const second = timeStyle === "short" ? undefined : "2-digit";
    const timeZoneName = { full: "long", long: "short" }[timeStyle];
    const time = timeStyle && { hour: "numeric", minute: "2-digit", second, timeZoneName };
    return { ...DATE_STYLES[dateStyle], ...time };
  }
  const hasDate = fields.weekday || fields.year || fields.month || fields.day;
  const hasTime = fields.hour || fields.minute || fields.second || fields.fractionalSecondDigits;
  if ((hasDate && required !== "time") || (hasTime && required !== "date")) return fields;
  if (defaults !== "time") fields.year = fields.month = fields.day = "numeric";
  if (defaults !== "date") fields.hour = fields.minute = fields.second = "numeric";
  return fields;
}

// Returns a pattern of the letters of TYPES. Text in quotes is literal.
function patternOf(fields, hourCycle) {
  const present = (letters) =>
    [...letters].filter((l) => fields[l === "S" ? "fractionalSecondDigits" : TYPES[l]]).join("");
  const [dateFields, timeFields] = [present("EyMd"), present("hmsS")];
  const date = DATE_PATTERNS[dateFields]?.[TEXT.includes(fields.month) ? 1 : 0];
  let time = TIME_PATTERNS[timeFields];
  // A lone weekday has patterns of its own, with the usual times.
  const isUsual = !fields.timeZoneName && (!time || (/^h:m(:s)?$/.test(time) && /h12|h23/.test(hourCycle)));
  if (date === undefined || time === undefined || (dateFields === "E" && !isUsual)) {
    refuse(`the combination of ${Object.keys(fields).join(", ")}`);
  }
  if (fields.hour && hourCycle < "h2") time += " a";
  if (fields.timeZoneName) time += time ? " z" : "z";
  const glue = !date || !time ? "" : dateFields === "E" ? " " : fields.month === "long" ? "' at '" : ", ";
  return date + glue + time;
}

function create(locales, options, required = "both", defaults = "date") {
  const locale = resolveLocale(locales), read = optionReader(options);
  const calendar = read("calendar", "gregory", "gregory"), numberingSystem = read("numberingSystem", "latn", "latn");
  const [timeZone, zoneAt] = findZone(options?.timeZone), hour12 = read("hour12", Boolean);
  const cycle = read("hourCycle", "h11 h12 h23 h24", "h12");
  const hourCycle = hour12 === undefined ? cycle : hour12 ? "h12" : "h23";
  const dateStyle = read("dateStyle", STYLES), timeStyle = read("timeStyle", STYLES), isTwelveHour = hourCycle < "h2";
  const fields = readFields(read, dateStyle, timeStyle, required, defaults);
  if (fields.hour && !options?.hour && /h11|h24/.test(hourCycle)) refuse(`hourCycle: ${hourCycle} without hour`);
  const tokens = patternOf(fields, hourCycle).match(/'.*'|\w|[^\w']+/g);
  if (fields.hour && !isTwelveHour) fields.hour = "2-digit";
  if (fields.minute) fields.minute = fields.hour || fields.second ? "2-digit" : "numeric";
  if (fields.second) fields.second = fields.minute ? "2-digit" : "numeric";

  function toParts(input = HostDate.now()) {
    const time = new HostDate(+input).getTime();
    if (isNaN(time)) throw new RangeError("Invalid time value");
    const [offset, abbreviation] = zoneAt(time), date = new HostDate(time + offset * 1000), hours = date.getUTCHours();
    const number = (value, style) => (style === "2-digit" ? pad(value % 100) : `${value}`);
    const name = (text, style) => text.slice(0, { narrow: 1, short: 3 }[style]);
    const year = date.getUTCFullYear(), month = date.getUTCMonth();
    const hour = { h11: hours % 12, h12: hours % 12 || 12, h23: hours, h24: hours || 24 };
    const show = (letter, style) => {
      switch (letter) {
        case "E": return name(WEEKDAYS[date.getUTCDay()], style);
        case "y": return number(year > 0 ? year : 1 - year, style);
        case "M": return TEXT.includes(style) ? name(MONTHS[month], style) : number(month + 1, style);
        case "d": return number(date.getUTCDate(), style);
        case "h": return number(hour[hourCycle], style);
        case "m": return number(date.getUTCMinutes(), style);
        case "s": return number(date.getUTCSeconds(), style);
        case "S": return pad(date.getUTCMilliseconds(), 3).slice(0, fields.fractionalSecondDigits);
        case "a": return hours < 12 ? "AM" : "PM";
        default: return zoneName(timeZone, style, offset, abbreviation);
      }
    };
    return tokens.map((token) => {
      const type = TYPES[token];
      return type ? { type, value: show(token, fields[type]) } : { type: "literal", value: token.replaceAll("'", "") };
    });
  }

  const shown = dateStyle || timeStyle ? { dateStyle, timeStyle } : fields;
  const resolved = { locale, calendar, numberingSystem, timeZone };
  if (fields.hour) Object.assign(resolved, { hourCycle, hour12: isTwelveHour });
  for (const key of [...Object.keys(FIELDS), "dateStyle", "timeStyle"]) if (shown[key]) resolved[key] = shown[key];
  return { resolved, toParts };
}

const formats = {};
for (const kind of ["date", "time", "both"]) formats[kind] = cached((...args) => create(...args, kind, kind));
const formatDate = (kind, time, locales, options) => joinParts(formats[kind](locales, options).toParts(time));

return { create, formatDate };
