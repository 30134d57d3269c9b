// The rarely needed parts of requests and responses: content negotiation, cache modes and `cf`.
const { find, remove, toList } = require("headers");
let hasWarned = false;

// Returns whether an `Accept-Encoding` value permits a coding.
function accepts(header, coding) {
  const weights = new Map(header.toLowerCase().split(",").map((item) => {
    const [name, parameter = ""] = item.split(";");
    return [name.trim(), !/^\s*q=0(\.0*)?\s*$/.test(parameter)];
  }));
  return weights.get(coding) ?? weights.get("*") ?? false;
}

// Returns a response's fields without a `Content-Encoding` that the client refuses. The body then follows them.
function negotiate(requestFields, responseFields) {
  const request = toList(requestFields), response = toList(responseFields).slice();
  const accepted = request.filter((_, index) => index & 1 && request[index - 1] === "accept-encoding").join(",");
  const index = find(response, "content-encoding", 0), coding = index < 0 ? "" : response[index + 1];
  if (accepted && (coding === "gzip" || coding === "br") && !accepts(accepted, coding)) {
    remove(response, "content-encoding", 0);
  }
  return response;
}

// Checks the `cache` and `integrity` options of a Request.
function readRareOptions({ cache, integrity }, state) {
  if (integrity) throw new TypeError("Subrequest integrity checking is not implemented.");
  if (cache !== "no-store" && cache !== "no-cache") throw new TypeError(`Unsupported cache mode: ${cache}`);
  state.cache = cache;
}

// Returns the fields of a request that has a cache mode.
function bypassCaches(fields) {
  const list = toList(fields).slice();
  for (const name of ["cache-control", "pragma"]) if (find(list, name, 0) < 0) list.push(name, "no-cache");
  return list;
}

// Returns the `cf` of a client's request, which is absent as in plain workerd. Invented values would pass for real.
function missingCf() {
  if (!hasWarned) console.warn("request.cf is undefined: qd has no data about the client's location, network or TLS");
  hasWarned = true;
}

return { bypassCaches, missingCf, negotiate, readRareOptions };
