// A Date whose local time is UTC, as on Cloudflare. QuickJS's own uses the time zone of the process.
const { HostDate } = require("core");
const { prototype, UTC } = HostDate;
const ISO_START = /^[-+]?\d{4,}(-\d\d){0,2}(T|$)/, ISO_LOCAL_TIME = /T[\d:.,]+$/;

function parse(input) {
  const text = `${input}`;
  // In other formats, a later zone overrides the prefix.
  return HostDate.parse(!ISO_START.test(text) ? `UTC ${text}` : ISO_LOCAL_TIME.test(text) ? `${text}Z` : text);
}

function Date(...args) {
  if (!new.target) return new HostDate().toString();
  if (args.length > 1) args = [UTC(...args)];
  else if (typeof args[0] === "string") args[0] = parse(args[0]);
  return Reflect.construct(HostDate, args, new.target);
}
Object.defineProperties(Date, Object.getOwnPropertyDescriptors(HostDate)).parse = parse;

const { getTime, toUTCString } = prototype;
const ZONE = "GMT+0000 (Coordinated Universal Time)";

// Returns a method that passes the weekday, day, month name, year and time to `format`.
const formatter = (format) => function () {
  return isNaN(getTime.call(this)) ? "Invalid Date" : format(toUTCString.call(this).split(/,? /), this);
};
const dateText = ([weekday, day, month, year]) => `${weekday} ${month} ${day} ${year}`;
const timeText = (parts) => `${parts[4]} ${ZONE}`;

const localFormatter = (name, format) => function (locales, options) {
  require("locale").checkOptions(name, locales, options, (key, value) => key === "timeZone" && value === "UTC");
  return formatter(format).call(this);
};
const localDate = (_, date) => `${date.getUTCMonth() + 1}/${date.getUTCDate()}/${date.getUTCFullYear()}`;
const localTime = (parts, date) =>
  `${date.getUTCHours() % 12 || 12}${parts[4].slice(2)} ${date.getUTCHours() < 12 ? "AM" : "PM"}`;

for (const name of Object.getOwnPropertyNames(prototype)) {
  if (/^[gs]etUTC/.test(name)) prototype[name.replace("UTC", "")] = prototype[name];
}
Object.assign(prototype, {
  constructor: Date,
  getTimezoneOffset() { return isNaN(getTime.call(this)) ? NaN : 0; },
  getYear() { return this.getUTCFullYear() - 1900; },
  setYear(year) { return this.setUTCFullYear(year >= 0 && year < 100 ? +year + 1900 : year); },
  toDateString: formatter(dateText),
  toTimeString: formatter(timeText),
  toString: formatter((parts) => `${dateText(parts)} ${timeText(parts)}`),
  toLocaleDateString: localFormatter("toLocaleDateString", localDate),
  toLocaleTimeString: localFormatter("toLocaleTimeString", localTime),
  toLocaleString: localFormatter("toLocaleString", (...args) => `${localDate(...args)}, ${localTime(...args)}`),
});

return { Date };
