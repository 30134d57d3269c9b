// Blob and File (https://w3c.github.io/FileAPI/).
const { concat, decode, encode, inspect, tag, toBytes } = require("core");

let blobBytes, bodyBlob;

class Blob {
  #bytes; #type;
  static {
    blobBytes = (blob) => blob.#bytes;
    // The type of a body keeps the case of its parameters' values, such as a multipart boundary.
    bodyBlob = (bytes, type) => {
      const blob = new Blob(), tidy = (name) => name.toLowerCase().replace(/\s/g, "");
      blob.#bytes = bytes;
      blob.#type = (type ?? "").replace(/^[^;]*|;[^;=]*|("[^"]*")/g, (part, quoted) => quoted ?? tidy(part));
      if (blob.#type.startsWith("multipart/")) blob.#type = blob.#type.replaceAll(";", "; ");
      return blob;
    };
  }
  constructor(parts = [], options = {}) {
    if (Object(parts) !== parts) throw new TypeError("The parts of a Blob must be a sequence.");
    const bytesOf = (part) => (part instanceof Blob ? part.#bytes : toBytes(part) ?? encode(`${part}`));
    this.#bytes = concat([...parts].map(bytesOf));
    const { type = "" } = options ?? {};
    this.#type = /^[ -~]*$/.test(type) ? `${type}`.toLowerCase() : "";
  }
  get size() { return this.#bytes.length; }
  get type() { return this.#type; }
  slice(start, end, type) {
    const blob = new Blob([], { type });
    blob.#bytes = this.#bytes.subarray(start, end);
    return blob;
  }
  async arrayBuffer() { return this.#bytes.slice().buffer; }
  async bytes() { return this.#bytes.slice(); }
  async text() { return decode(this.#bytes); }
  stream() { return require("streams").streamFromBytes(this.#bytes); }
  [inspect]() { return { size: this.size, type: this.type }; }
}

class File extends Blob {
  #name; #lastModified;
  constructor(parts, name, options = {}) {
    if (arguments.length < 2) throw new TypeError("A File needs its parts and a name.");
    super(parts, options);
    this.#name = `${name}`.toWellFormed();
    this.#lastModified = Math.trunc(options?.lastModified ?? Date.now()) || 0;
  }
  get name() { return this.#name; }
  get lastModified() { return this.#lastModified; }
  [inspect]() { return { name: this.name, ...super[inspect]() }; }
}

tag(Blob, File);
return { Blob, File, blobBytes, bodyBlob };
