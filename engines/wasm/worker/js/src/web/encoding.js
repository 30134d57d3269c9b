// TextEncoder and TextDecoder (https://encoding.spec.whatwg.org/).
const { decode, encode, tag, toBytes } = require("core");

class TextEncoder {
  get encoding() { return "utf-8"; }
  encode(text = "") { return encode(`${text}`); }
  encodeInto(text, target) {
    if (!(target instanceof Uint8Array)) throw new TypeError("The destination must be a Uint8Array.");
    const bytes = encode(`${text}`.slice(0, target.length + 1));
    let written = Math.min(bytes.length, target.length);
    while ((bytes[written] & 0xc0) === 0x80) written--;
    if (written > 0) target.set(bytes.subarray(0, written));
    return { read: decode(bytes.subarray(0, written)).length, written };
  }
}

class TextDecoder {
  // `#step` is the native decoder while a stream is incomplete.
  #encoding; #fatal; #ignoreBOM; #step;
  constructor(label = "utf-8", options = {}) {
    this.#encoding = native.encodingName(label);
    if (!this.#encoding) throw new RangeError(`"${label}" is not a valid encoding.`);
    this.#fatal = !!options?.fatal;
    this.#ignoreBOM = !!options?.ignoreBOM;
  }
  get encoding() { return this.#encoding; }
  get fatal() { return this.#fatal; }
  get ignoreBOM() { return this.#ignoreBOM; }

  decode(input = new Uint8Array(0), options = {}) {
    const isLast = !options?.stream, bytes = toBytes(input);
    if (!bytes) throw new TypeError("The input must be an ArrayBuffer or a view of one.");
    if (isLast && !this.#step && !this.#fatal && this.#encoding === "utf-8" && bytes[0] !== 0xef) return decode(bytes);
    const step = this.#step ?? native.createDecoder(this.#encoding, this.#fatal, this.#ignoreBOM);
    this.#step = undefined;
    const text = step(bytes, isLast);
    if (text == null) throw new TypeError("Failed to decode input.");
    if (!isLast) this.#step = step;
    return text;
  }
}

tag(TextDecoder, TextEncoder);
return { TextDecoder, TextEncoder };
