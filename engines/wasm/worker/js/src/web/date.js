// A Date whose local time is UTC, as on Cloudflare. QuickJS's own uses the time zone of the process.
const { HostDate } = require("core");
const { prototype, UTC } = HostDate;
// The result of `toISOString`, which QuickJS parses as V8 does.
const ISO = /^[1-9]\d{3}-(?:0[1-9]|1[0-2])-(?:0[1-9]|[12]\d|3[01])T(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d(?:\.\d{3})?Z$/;

function parse(input) {
  const text = `${input}`;
  return ISO.test(text) ? HostDate.parse(text) : require("date_parser").parse(text);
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

const localFormatter = (kind) => function (locales, options) {
  const time = getTime.call(this);
  return isNaN(time) ? "Invalid Date" : require("date_format").formatDate(kind, time, locales, options);
};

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
  toLocaleDateString: localFormatter("date"),
  toLocaleTimeString: localFormatter("time"),
  toLocaleString: localFormatter("both"),
});

return { Date };
