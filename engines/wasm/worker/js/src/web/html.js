// Cloudflare's HTMLRewriter. html.rs explains the scanner, the writer, and the events and edits between them.
const { markHandled, tag } = require("core");
const { Response } = require("messages");
const { StreamSource } = require("sources");
const { ReadableStream } = require("streams");

const INTERNAL = Symbol();
// The input per native call, and the inserted content after which the writer catches up, in bytes.
const INPUT_SIZE = 64 << 10, MAX_PENDING_CONTENT = 256 << 10;
const CHARSET = /;\s*charset=(?:"([^"]*)"|([^;\s]*))/i;
// Names that are valid in every encoding. The parser checks the others.
const PLAIN_NAME = /^[a-z][\w:.-]*$/i;
// The edits that remove a token, and those that remove an element's content.
const REMOVING_EDITS = ["remove", "replace", "removeAndKeepContent"];
const EMPTYING_EDITS = ["remove", "replace", "setInnerContent"];

const toText = (value) => `${value}`.toWellFormed();
const lowerCase = (name) =>
  (name.toLowerCase() === name ? name : name.replace(/[A-Z]+/g, (letters) => letters.toLowerCase()));
const parserError = (message) => new TypeError(`Parser error: ${message}`);
const isStreamed = (content) => content instanceof ReadableStream || content instanceof Response;

// Applies one edit to the only event of a small document. Returns the output, or throws if the edit is invalid.
function applyAlone(charset, handler, html, edit) {
  const writer = native.create([handler], charset, false);
  const [, , , error] = native.write(writer, require("core").encode(html), JSON.stringify([[0, ...edit]]));
  if (error !== undefined) throw parserError(error);
  return native.write(writer, undefined, "[]")[0];
}

let editOf, insertInto, invalidate, nodeOf;

// The argument of one call of a handler. Its `node` has the properties that all handlers of the token share.
class Token {
  #rewrite; #number; #node;

  constructor(key, rewrite, number, node) {
    if (key !== INTERNAL) throw new TypeError("Illegal constructor");
    this.#rewrite = rewrite;
    this.#number = number;
    this.#node = node;
  }

  static {
    invalidate = (token) => { token.#node = undefined; };
    nodeOf = (token) => {
      if (token.#node) return token.#node;
      throw new TypeError("This content token is no longer valid. Content tokens are only valid during the execution "
        + "of the relevant content handler.");
    };
    // Records an edit. With a `sample` of a handler and its HTML, the parser validates it first.
    editOf = (token, method, first = "", second = "", sample = undefined) => {
      const node = nodeOf(token);
      if (sample) applyAlone(token.#rewrite.charset, ...sample, [method, first, second]);
      node.isRemoved ||= REMOVING_EDITS.includes(method);
      node.isEmptied ||= node.canHaveContent && EMPTYING_EDITS.includes(method);
      token.#rewrite.record(token.#number, method, first, second);
      return token;
    };
    insertInto = (token, method, content, options) => {
      nodeOf(token);
      const kind = options?.html ? "html" : "text";
      if (!isStreamed(content)) return editOf(token, method, toText(content), kind);
      if (token instanceof Comment || token instanceof DocumentEnd) {
        throw new TypeError("A comment or the document's end accepts only strings as content.");
      }
      const stream = content instanceof Response ? content.body : content;
      return stream ? editOf(token, method, `${token.#rewrite.streams.push({ stream, kind }) - 1}`, "stream") : token;
    };
  }
}

const ELEMENT_SAMPLE = [["a", ["element"]], "<a>"], COMMENT_SAMPLE = [[undefined, ["comments"]], "<!---->"];
const nameSample = (name) => (PLAIN_NAME.test(name) ? undefined : ELEMENT_SAMPLE);
const findAttribute = (token, name) => {
  const wanted = lowerCase(toText(name));
  return nodeOf(token).attributes.find((attribute) => attribute[0] === wanted);
};

class AttributesIterator extends Iterator {
  #element; #version; #index = 0;

  constructor(element) {
    super();
    [this.#element, this.#version] = [element, nodeOf(element).version];
  }

  next() {
    const { attributes, version } = nodeOf(this.#element);
    if (version !== this.#version) {
      throw new Error("The attributes of this element have been modified during iteration. "
        + "You must create a new iterator after modifying attributes.");
    }
    const attribute = attributes[this.#index++];
    return { done: !attribute, value: attribute && [...attribute] };
  }
}

class Insertable extends Token {
  before(content, options) { return insertInto(this, "before", content, options); }
  after(content, options) { return insertInto(this, "after", content, options); }
  remove() { return editOf(this, "remove"); }
}

class Replaceable extends Insertable {
  get removed() { return nodeOf(this).isRemoved; }
  replace(content, options) { return insertInto(this, "replace", content, options); }
}

class Element extends Replaceable {
  get tagName() { return nodeOf(this).name; }
  set tagName(name) {
    editOf(this, "tagName", (name = toText(name)), "", nameSample(name));
    nodeOf(this).name = nodeOf(this).newName = lowerCase(name);
  }

  get namespaceURI() { return nodeOf(this).namespace; }
  get attributes() { return new AttributesIterator(this); }
  getAttribute(name) { return findAttribute(this, name)?.[1] ?? null; }
  hasAttribute(name) { return findAttribute(this, name) !== undefined; }

  setAttribute(name, value) {
    editOf(this, "setAttribute", (name = toText(name)), (value = toText(value)), nameSample(name));
    const node = nodeOf(this), attribute = findAttribute(this, name);
    if (attribute) attribute[1] = value;
    else node.attributes.push([lowerCase(name), value]);
    node.version++;
    return this;
  }

  removeAttribute(name) {
    const node = nodeOf(this), wanted = lowerCase(toText(name));
    node.attributes = node.attributes.filter(([key]) => key !== wanted);
    node.version++;
    return editOf(this, "removeAttribute", wanted);
  }

  prepend(content, options) { return insertInto(this, "prepend", content, options); }
  append(content, options) { return insertInto(this, "append", content, options); }
  setInnerContent(content, options) { return insertInto(this, "setInnerContent", content, options); }
  removeAndKeepContent() { return editOf(this, "removeAndKeepContent"); }

  // As in workerd, a handler replaces the previous one.
  onEndTag(handler) {
    if (typeof handler !== "function") throw new TypeError("The handler of an end tag must be a function.");
    if (!nodeOf(this).canHaveContent) throw parserError("No end tag.");
    nodeOf(this).onEndTag = handler;
  }
}

class EndTag extends Insertable {
  get name() { return nodeOf(this).name; }
  set name(name) {
    editOf(this, "name", (name = toText(name)));
    nodeOf(this).name = lowerCase(name);
  }
}

class Comment extends Replaceable {
  get text() { return nodeOf(this).text; }
  set text(text) {
    editOf(this, "text", (text = toText(text)), "", COMMENT_SAMPLE);
    nodeOf(this).text = text;
  }
}

class Text extends Replaceable {
  get text() { return nodeOf(this).text; }
  get lastInTextNode() { return nodeOf(this).isLast; }
}

class Doctype extends Token {
  get name() { return nodeOf(this).name; }
  get publicId() { return nodeOf(this).publicId; }
  get systemId() { return nodeOf(this).systemId; }
}

class DocumentEnd extends Token {
  append(content, options) { return insertInto(this, "append", content, options); }
}

// For each kind of event, its class and the function that creates its node. An event is `[kind, owner, start, end,
// ...properties]`, and is read by index because destructuring is slow in QuickJS.
const KINDS = {
  element: [Element, (event) =>
    ({ name: event[4], attributes: event[5], namespace: event[6], canHaveContent: event[7], version: 0 })],
  endTag: [EndTag, (event) => ({ name: event[4] })],
  comments: [Comment, (event) => ({ text: event[4] })],
  text: [Text, (event) => ({ text: event[4], isLast: event[5] })],
  doctype: [Doctype, (event) => ({ name: event[4], publicId: event[5], systemId: event[6] })],
  end: [DocumentEnd, () => ({})],
};

// The transformation of one body.
class Rewrite {
  // The streams that were inserted, until they are written.
  streams = [];
  #handlers; #scanner; #writer; #controller;
  #edits = []; #pendingContent = 0; #eventCount = 0;
  // The input that only the scanner has read, and its offset in the document.
  #input; #offset = 0;
  // The offset after the last tag or comment whose handlers have all run. Splitting the input there splits no text.
  #settled = 0;
  // The latest token: `{ kind, start, end, node, firstEvent }`.
  #current;
  // The nodes of elements whose end tag matters, by the number of their first event, and how many have no content.
  #open = new Map(); #emptiedCount = 0;
  #hasDemand = false; #resume; #source; #cancellation;

  constructor(handlers, charset) {
    [this.#handlers, this.charset] = [handlers, charset];
    const list = handlers.map(({ selector, methods }) => [selector, Object.keys(methods)]);
    [this.#scanner, this.#writer] = [true, false].map((isScanner) => native.create(list, charset, isScanner));
  }

  // Starts to read `input`, and returns the output.
  start(input) {
    this.#source = new StreamSource(input);
    const output = new ReadableStream({
      type: "bytes",
      start: (controller) => { this.#controller = controller; },
      pull: () => { this.#hasDemand = true; this.#resume?.(); },
      cancel: (reason) => this.#stop(reason),
    });
    markHandled(this.#run().catch((error) => {
      this.#controller.error(error);
      this.#stop(error);
    }));
    return output;
  }

  #stop(reason) {
    this.#cancellation ??= { reason };
    this.#scanner = this.#writer = undefined;
    this.#source.cancel(reason);
    this.#resume?.();
  }

  #throwIfStopped() {
    if (this.#cancellation) throw this.#cancellation.reason;
  }

  record(...edit) {
    this.#edits.push(edit);
    this.#pendingContent += edit[2].length + edit[3].length;
  }

  async #run() {
    for (let bytes; (bytes = await this.#source.read());) {
      // The Worker may reuse its buffer while a handler waits.
      bytes = bytes.slice();
      for (let at = 0; at < bytes.length; at += INPUT_SIZE) await this.#process(bytes.subarray(at, at + INPUT_SIZE));
    }
    await this.#process(undefined);
    this.#scanner = this.#writer = undefined;
    this.#controller.close();
    this.#controller.byobRequest?.respond(0);
  }

  // Rewrites a chunk, or the end of the document.
  async #process(chunk) {
    this.#throwIfStopped();
    const [, events, , error] = native.write(this.#scanner, chunk, "[]");
    this.#input = chunk;
    for (const event of JSON.parse(events)) {
      this.#advance(event);
      const kind = event[0], handlers = kind === "endTag" ? this.#closeElement(event[1]) : this.#handlers[event[1]];
      if (!handlers) continue;
      const token = new KINDS[kind][0](INTERNAL, this, this.#eventCount - 1, this.#current.node);
      try {
        const result = handlers.methods[kind].call(handlers.receiver, token);
        // The output so far must not wait for a slow handler.
        if (typeof result?.then === "function") await Promise.all([result, this.#catchUp()]);
      } finally {
        invalidate(token);
      }
      if (this.#pendingContent > MAX_PENDING_CONTENT) await this.#catchUp();
      this.#throwIfStopped();
    }
    if (error !== undefined) throw parserError(error);
    if ((await this.#write(this.#input)) !== this.#eventCount) throw parserError("the parsers have diverged.");
  }

  // Moves to an event's token, unless the previous event had the same one.
  #advance(event) {
    const kind = event[0], start = event[2], end = event[3], last = this.#current, firstEvent = this.#eventCount++;
    const isSame = last?.kind === kind && last.start === start && last.end === end;
    if (isSame && (kind !== "text" || (last.node.text === event[4] && last.node.isLast === event[5]))) return;
    if (last && last.kind !== "text") this.#settled = last.end;
    if (last?.node.onEndTag || last?.node.newName || last?.node.isEmptied) this.#open.set(last.firstEvent, last.node);
    if (last?.node.isEmptied) this.#emptiedCount++;
    const node = KINDS[kind][1](event);
    node.isRemoved = kind === "element" && this.#emptiedCount > 0;
    this.#current = { kind, start, end, node, firstEvent };
  }

  // Closes an element at the current end tag. Returns its handlers, if it has one.
  #closeElement(firstEvent) {
    const element = this.#open.get(firstEvent);
    if (!element) return undefined;
    this.#open.delete(firstEvent);
    if (element.isEmptied) this.#emptiedCount--;
    if (element.newName) this.#current.node.name = element.newName;
    return element.onEndTag && { methods: { endTag: element.onEndTag } };
  }

  // Writes the input whose handlers have all run.
  #catchUp() {
    const size = this.#settled - this.#offset, input = this.#input;
    if (!input || !(size > 0)) return undefined;
    this.#input = input.subarray(size);
    return this.#write(input.subarray(0, size));
  }

  // Passes input to the writer and sends its output. Returns the number of events that it has seen.
  async #write(chunk) {
    const [output, markers, eventCount, error] =
      native.write(this.#writer, chunk, JSON.stringify(this.#edits.splice(0)));
    if (error !== undefined) throw parserError(error);
    this.#offset += chunk?.length ?? 0;
    this.#pendingContent = 0;
    let at = 0;
    for (const [offset, index] of JSON.parse(markers)) {
      await this.#send(output.slice(at, (at = offset)));
      await this.#sendStream(this.streams[index]);
      this.streams[index] = undefined;
    }
    await this.#send(at > 0 ? output.slice(at) : output);
    return eventCount;
  }

  async #sendStream({ stream, kind }) {
    const source = new StreamSource(stream);
    const decoder = new (require("encoding").TextDecoder)("utf-8", { fatal: true, ignoreBOM: true });
    try {
      for (let bytes; (bytes = await source.read());) {
        const edit = ["append", decoder.decode(bytes, { stream: true }), kind];
        await this.#send(applyAlone(this.charset, [undefined, ["end"]], "", edit));
      }
      // This throws if the stream ends inside a character.
      decoder.decode();
    } catch (error) {
      source.cancel(error);
      throw error;
    }
  }

  async #send(bytes) {
    if (bytes.length === 0) return;
    if (!this.#hasDemand && !this.#cancellation) await new Promise((resolve) => (this.#resume = resolve));
    this.#throwIfStopped();
    this.#hasDemand = false;
    this.#controller.enqueue(bytes);
  }
}

function handlersFrom(selector, receiver, names) {
  if (Object(receiver) !== receiver) throw new TypeError("The handlers of an HTMLRewriter must be an object.");
  const methods = {};
  for (const name of names) {
    const method = receiver[name];
    if (method === undefined) continue;
    if (typeof method !== "function") throw new TypeError(`The handler "${name}" must be a function.`);
    methods[name] = method;
  }
  return { selector, receiver, methods };
}

class HTMLRewriter {
  #handlers = [];

  on(selector, handlers) {
    const entry = handlersFrom(toText(selector), handlers, ["element", "comments", "text"]);
    // This throws if the selector is invalid.
    native.create([[entry.selector, []]], "utf-8", false);
    this.#handlers.push(entry);
    return this;
  }

  onDocument(handlers) {
    this.#handlers.push(handlersFrom(undefined, handlers, ["doctype", "comments", "text", "end"]));
    return this;
  }

  transform(response) {
    if (!(response instanceof Response)) throw new TypeError("HTMLRewriter can only transform a Response.");
    if (response.type === "error") throw new TypeError("HTMLRewriter cannot transform an error response");
    if (response.body === null) return response;
    if (response.bodyUsed) throw new TypeError("HTMLRewriter cannot transform a body that has been used.");
    const [, quoted, charset = quoted ?? "utf-8"] = CHARSET.exec(response.headers.get("content-type") ?? "") ?? [];
    return new Response(new Rewrite([...this.#handlers], charset).start(response.body), response);
  }
}

tag(Comment, Doctype, DocumentEnd, Element, EndTag, HTMLRewriter, Text);
return { HTMLRewriter };
