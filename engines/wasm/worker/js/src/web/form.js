// FormData and its encodings: multipart/form-data (RFC 7578) and application/x-www-form-urlencoded.
const { concat, decode, encode, tag } = require("core");
const { Blob, File, blobBytes } = require("blob");
const { defineEntryList, parseQuery, wellFormed, withEntry } = require("url");

const CR = 13, LF = 10, DASH = 45;

function createEntry(name, value, filename) {
  if (!(value instanceof Blob)) return [wellFormed(name), wellFormed(value)];
  if (value instanceof File && filename === undefined) return [wellFormed(name), value];
  // workerd names a blob after its field, where the standard has "blob".
  return [wellFormed(name), new File([value], filename ?? name, value)];
}

class FormData {
  #entries = [];
  static { defineEntryList(this, (form) => form.#entries); }
  has(name) { return this.get(name) !== null; }
  append(name, value, filename) { this.#entries.push(createEntry(name, value, filename)); }
  set(name, value, filename) { this.#entries = withEntry(this.#entries, createEntry(name, value, filename)); }
  delete(name) { this.#entries = this.#entries.filter((entry) => entry[0] !== wellFormed(name)); }
}

function encodeFormData(form) {
  const boundary = crypto.getRandomValues(new Uint8Array(16)).toHex(), parts = [];
  const quote = (text) => `"${text.replace(/["\r\n]/g, encodeURIComponent).replaceAll("\\", "\\\\")}"`;
  for (const [name, value] of form) {
    const head = `--${boundary}\r\nContent-Disposition: form-data; name=${quote(name)}`;
    if (typeof value === "string") {
      parts.push(encode(`${head}\r\n\r\n${value}\r\n`));
    } else {
      const type = value.type || "application/octet-stream";
      parts.push(encode(`${head}; filename=${quote(value.name)}\r\nContent-Type: ${type}\r\n\r\n`));
      parts.push(blobBytes(value), encode("\r\n"));
    }
  }
  return { bytes: concat([...parts, encode(`--${boundary}--`)]), type: `multipart/form-data; boundary=${boundary}` };
}

// Returns a map of the parameters of a header value, with lower-case names.
function parseParameters(value) {
  const matches = value.matchAll(/;\s*([^\s;=]+)=(?:"((?:[^"\\]|\\.)*)"|([^\s;]*))/g);
  return new Map(matches.map(([, name, text, token]) => [name.toLowerCase(), token ?? text.replace(/\\(.)/g, "$1")]));
}

// Returns the offset of the first line at or after `from` that starts with `prefix`.
function findLine(bytes, prefix, from) {
  for (let at = from; ; ) {
    if (bytes[at] === prefix[0] && prefix.every((byte, index) => bytes[at + index] === byte)) return at;
    if ((at = bytes.indexOf(LF, at) + 1) === 0) throw new TypeError("Invalid multipart body: missing boundary.");
  }
}

function parseMultipart(bytes, boundary, form) {
  const delimiter = encode(`--${boundary}`);
  let at = findLine(bytes, delimiter, 0) + delimiter.length;
  function readLine() {
    const start = at;
    if ((at = bytes.indexOf(LF, at) + 1) === 0) throw new TypeError("Invalid multipart body: incomplete headers.");
    return decode(bytes.subarray(start, at)).trim();
  }
  while (bytes[at] !== DASH || bytes[at + 1] !== DASH) {
    if (readLine() !== "") throw new TypeError("Invalid multipart body: text after a boundary.");
    const headers = new Map();
    for (let line; (line = readLine()); ) {
      const colon = line.indexOf(":");
      headers.set(line.slice(0, colon).toLowerCase(), line.slice(colon + 1).trim());
    }
    const parameters = parseParameters(headers.get("content-disposition") ?? ""), filename = parameters.get("filename");
    if (!parameters.has("name")) throw new TypeError("Invalid multipart body: a part has no name.");
    const next = findLine(bytes, delimiter, at), content = bytes.subarray(at, next - (bytes[next - 2] === CR ? 2 : 1));
    // As in workerd, a file input that was left empty is a string.
    const file = filename && new File([content], filename, { type: headers.get("content-type") });
    form.append(parameters.get("name"), file || decode(content));
    at = next + delimiter.length;
  }
}

function parseFormData(bytes, contentType) {
  const form = new FormData(), type = contentType?.split(";")[0].trim().toLowerCase();
  if (type === "application/x-www-form-urlencoded") {
    for (const [name, value] of parseQuery(decode(bytes))) form.append(name, value);
  } else if (type === "multipart/form-data") {
    const boundary = parseParameters(contentType).get("boundary");
    if (!boundary) throw new TypeError("The Content-Type multipart/form-data has no boundary.");
    parseMultipart(bytes, boundary, form);
  } else {
    throw new TypeError("FormData needs the Content-Type multipart/form-data or application/x-www-form-urlencoded.");
  }
  return form;
}

tag(FormData);
return { FormData, encodeFormData, parseFormData };
