// What V8 has and QuickJS lacks, or does differently. Every isolate runs this, so the work is in other sources.
const method = (object, name, value) =>
  Object.defineProperty(object, name, { value, writable: true, configurable: true });

const STATICS = "$1 $2 $3 $4 $5 $6 $7 $8 $9 $_ $& $+ $` $' input lastMatch lastParen leftContext rightContext";
for (const key of STATICS.split(" ")) {
  const get = () => require("regexp").read(key), set = (value) => require("regexp").write(key, value);
  Object.defineProperty(RegExp, key, { get, set, configurable: true });
}

for (const name of ["LowerCase", "UpperCase"]) {
  const convert = String.prototype[`to${name}`];
  method(String.prototype, `toLocale${name}`, function (locales) {
    if (locales !== undefined) require("locale").checkCasing(locales);
    return convert.call(this);
  });
}
for (const prototype of [Array.prototype, Object.getPrototypeOf(Uint8Array.prototype)]) {
  method(prototype, "toLocaleString", function (locales, options) {
    return Array.from(this, (item) => item?.toLocaleString(locales, options)).join(",");
  });
}

const { sort, toSorted, toSpliced } = Array.prototype;
method(Array.prototype, "sort", function (compare) {
  if (typeof compare !== "function" || !Array.isArray(this)) return sort.call(this, compare);
  if (this.length > 1) native.sort(this, this.length, compare);
  return this;
});
method(Array.prototype, "toSorted", function (compare) {
  return typeof compare === "function" ? toSpliced.call(this).sort(compare) : toSorted.call(this, compare);
});

// Packages such as depd call these on the frames that `Error.prepareStackTrace` receives.
Error.prepareStackTrace = (_, [frame]) => Object.getPrototypeOf(frame);
const callSite = new Error().stack;
Error.prepareStackTrace = undefined;
for (const name of ["getThis", "getEvalOrigin"]) method(callSite, name, () => undefined);
for (const name of ["getTypeName", "getMethodName"]) method(callSite, name, () => null);
for (const name of ["isEval", "isAsync", "isPromiseAll"]) method(callSite, name, () => false);
method(callSite, "isToplevel", () => true);
method(callSite, "getScriptNameOrSourceURL", callSite.getFileName);
method(callSite, "toString", function () {
  const place = [this.getFileName(), this.getLineNumber(), this.getColumnNumber()].join(":");
  return `${this.getFunctionName() ?? "<anonymous>"} (${place})`;
});

return {};
