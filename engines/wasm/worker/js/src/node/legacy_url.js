// node:url: the standard classes, file URLs, and the older `parse`, `format` and `resolve`.
const { URL, URLSearchParams } = require("url");
const querystring = require("node:querystring");
const { checkType, codedError, invalidType, unsupportedError } = require("node/errors");
const FIELDS = [
  "protocol", "slashes", "auth", "host", "port", "hostname", "hash", "search", "query", "pathname", "path", "href",
];
const SLASHED = /^(https?|ftp|gopher|file|wss?):$/;
const percent = (character) => `%${character.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0")}`;

function Url() {
  for (const field of FIELDS) this[field] = null;
}

// Sets the fields of the authority at the start of `text`, and returns the rest.
function parseAuthority(url, text, input) {
  let end = text.search(/[/?#]|$/);
  const authority = text.slice(0, end).replace(/[\t\n\r]/g, ""), at = authority.lastIndexOf("@");
  if (at >= 0) url.auth = decodeURIComponent(authority.slice(0, at));
  text = authority.slice(at + 1) + text.slice(end);
  end = text.search(/[/?# "%';<>\\^`{|}]|$/);
  // As in `git+ssh://host:path`, a colon that starts no port starts the path.
  const colon = text.slice(0, end).search(/(?<=^[^[:]*):(?!\d*$)/);
  if (colon >= 0) [text, end] = [`${text.slice(0, colon)}/${text.slice(colon)}`, colon];
  const [, name, port] = /^(.*?)(?::(\d*))?$/s.exec(text.slice(0, end)), isIpv6 = /^\[.*\]$/.test(name);
  const host = name.length > 255 ? "" : require("node:punycode").toASCII(name.toLowerCase());
  if (!isIpv6 && /[\0:@[\]]/.test(host)) {
    throw Object.assign(codedError(TypeError, "ERR_INVALID_URL", "Invalid URL"), { input });
  }
  Object.assign(url, {
    port: port || null, host: port ? `${host}:${port}` : host, hostname: isIpv6 ? host.slice(1, -1) : host,
  });
  return isIpv6 && text[end] !== "/" ? `/${text.slice(end)}` : text.slice(end);
}

Url.prototype.parse = function (input, parsesQuery, slashesDenoteHost) {
  let rest = checkType(input, "url", "string").replace(/^[\0- \xa0\ufeff]+|[\0- \xa0\ufeff]+$/g, "");
  rest = rest.replace(/^[^?#]*/, (start) => start.replaceAll("\\", "/"));
  const isSimple = !slashesDenoteHost && /^\/\/?(?!\/)[^\s#]*$/.test(rest) && !/^[^?]*@/.test(rest);
  const protocol = this.protocol = /^[a-z0-9.+-]+:/i.exec(rest)?.[0].toLowerCase() ?? null;
  rest = rest.slice(protocol?.length);
  if (protocol !== "javascript:" && !isSimple) {
    if (rest.startsWith("//") && (slashesDenoteHost || protocol || /^\/\/[^@/]+@[^@/]+/.test(rest))) {
      this.slashes = true;
    }
    if (this.slashes || (protocol && !SLASHED.test(protocol))) {
      rest = parseAuthority(this, rest.slice(this.slashes ? 2 : 0), input);
    }
    rest = rest.replace(/[\t\n\r "'<>\\^`{|}]/g, percent);
  }
  const [, pathname, search = null, hash = null] = /^([^?#]*)(\?[^#]*)?(#.*)?$/s.exec(rest);
  Object.assign(this, { search, hash, pathname: pathname || (SLASHED.test(protocol) && this.hostname ? "/" : null) });
  this.query = parsesQuery ? querystring.parse(search?.slice(1)) : search?.slice(1) ?? null;
  if (this.pathname || search) this.path = (this.pathname ?? "") + (search ?? "");
  this.href = this.format();
  return this;
};

Url.prototype.format = function () {
  const prefixed = (prefix, text) => (!text ? "" : text[0] === prefix ? text : prefix + text);
  const protocol = this.protocol ? this.protocol.replace(/:?$/, ":") : "";
  let host = this.host || "", pathname = (this.pathname || "").replace(/[#?]/g, percent);
  if (!host && this.hostname) {
    host = (/^[^[].*:|^:/.test(this.hostname) ? `[${this.hostname}]` : this.hostname) +
      (this.port ? `:${this.port}` : "");
  }
  if (host && this.auth) host = `${encodeURIComponent(this.auth).replaceAll("%3A", ":")}@${host}`;
  if (this.slashes || (SLASHED.test(protocol) && host)) [host, pathname] = [`//${host}`, prefixed("/", pathname)];
  else if (protocol === "file:") host = "//";
  const search = prefixed("?", this.search || querystring.stringify(this.query)).replaceAll("#", "%23");
  return protocol + host + pathname + search + prefixed("#", this.hash);
};

const parse = (url, ...options) => (url instanceof Url ? url : new Url().parse(url, ...options));

function format(url, { auth = true, fragment = true, search = true, unicode = false } = {}) {
  if (typeof url === "string") return parse(url).format();
  if (typeof url !== "object" || url === null) throw invalidType("urlObject", "one of type object or string", url);
  if (!(url instanceof URL)) return Url.prototype.format.call(url);
  const copy = Object.assign(new URL(url), !auth && { username: "", password: "" }, !fragment && { hash: "" },
    !search && { search: "" });
  return unicode ? copy.href.replace(copy.hostname, domainToUnicode(copy.hostname)) : copy.href;
}

// Resolves a reference as in RFC 3986, except that the base may be relative too.
function resolve(from, to) {
  const base = parse(from, false, true), target = parse(to, false, true), result = Object.assign(new Url(), base);
  if (target.protocol && target.protocol !== base.protocol) return target.href;
  if (target.host) {
    const auth = target.auth ?? (target.host === base.host ? base.auth : null);
    Object.assign(result, target, { auth, protocol: base.protocol });
  }
  if (base.protocol && !base.slashes && base.host && !target.host && target.pathname) {
    throw unsupportedError("url.resolve of a path against a URL without `//`");
  }
  result.hash = target.hash;
  if (target.pathname || target.search) [result.search, result.query] = [target.search, null];
  if (target.pathname) {
    const directory = target.pathname[0] === "/" ? "" : (base.pathname ?? "").replace(/[^/]*$/, "");
    const parts = (directory + target.pathname).split("/"), isRooted = parts[0] === "", kept = [];
    if (/^\.\.?$/.test(parts.at(-1))) parts.push("");
    for (const part of parts.slice(isRooted)) {
      if (part === ".." && kept.length > 0 && kept.at(-1) !== "..") kept.pop();
      else if (part !== "." && !(part === ".." && (isRooted || result.host))) kept.push(part);
    }
    result.pathname = (isRooted ? "/" : "") + kept.join("/");
  }
  if (SLASHED.test(result.protocol) && result.host) result.pathname ??= "/";
  return result.format();
}

const resolveObject = (from, to) => parse(resolve(from, to), false, true);
Url.prototype.resolve = function (to) { return resolve(this, to); };
Url.prototype.resolveObject = function (to) { return resolveObject(this, to); };

const domainToASCII = (domain) => URL.parse(`ws://${domain}`)?.hostname ?? "";
const domainToUnicode = (domain) => require("node:punycode").toUnicode(domainToASCII(domain));

function fileURLToPath(url) {
  if (typeof url === "string") url = new URL(url);
  if (!(url instanceof URL)) throw invalidType("path", "of type string or an instance of URL", url);
  if (url.protocol !== "file:") throw codedError(TypeError, "ERR_INVALID_URL_SCHEME", "The URL must be of scheme file");
  if (url.hostname) {
    throw codedError(TypeError, "ERR_INVALID_FILE_URL_HOST", 'File URL host must be "localhost" or empty on linux');
  }
  if (/%2f/i.test(url.pathname)) {
    throw codedError(TypeError, "ERR_INVALID_FILE_URL_PATH", "File URL path must not include encoded / characters");
  }
  return decodeURIComponent(url.pathname);
}

function pathToFileURL(path) {
  const absolute = require("node:path").resolve(path).replace(/(?<!\/)$/, path.endsWith("/") ? "/" : "");
  return new URL(`file://${absolute.replace(/[\0- %\\?#[\]^|~]/g, percent)}`);
}

function urlToHttpOptions({ protocol, hostname, hash, search, pathname, href, port, username, password }) {
  return {
    protocol, hostname: hostname.replace(/^\[|\]$/g, ""), hash, search, pathname, path: pathname + search, href,
    ...(port && { port: +port }),
    ...((username || password) && { auth: `${decodeURIComponent(username)}:${decodeURIComponent(password)}` }),
  };
}

return {
  URL, URLSearchParams, Url, domainToASCII, domainToUnicode, fileURLToPath, format, parse, pathToFileURL, resolve,
  resolveObject, urlToHttpOptions,
};
