// HTMLRewriter.
import { each, hex, outcomes, sleep, streamOf, utf8 } from "./support.js";

const PAGE = `<!DOCTYPE html PUBLIC "p"><html><head><title>a &amp; <b></title><script>if (a<b) "</p>"</script></head>
<body CLASS='x y' hidden data-a=1 data-a=2><!-- note --><ul><li>one<li>two</ul><p>é<br/><a href="/a?b&amp;c">link</a></p><svg><path/></svg></body></html>`;
const HTML = { html: true };
const rewrite = (selector, handlers, body = PAGE) => new HTMLRewriter().on(selector, handlers).transform(new Response(body)).text();
const inChunks = (size, bytes = utf8(PAGE)) =>
  streamOf(...Array.from({ length: Math.ceil(bytes.length / size) }, (_, index) => bytes.slice(index * size, (index + 1) * size)));

export const htmlEvents = () => each([1, 7, 1000], async (size) => {
  const events = [], text = ({ text, lastInTextNode }) => void events.push([text, lastInTextNode]);
  const output = await new HTMLRewriter().on("*", {
    element: (element) => void events.push([element.tagName, [...element.attributes], element.namespaceURI, element.getAttribute("DATA-A")]),
  }).on("body > p, title", { text }).onDocument({
    doctype: ({ name, publicId, systemId }) => void events.push([name, publicId, systemId]),
    comments: (comment) => void events.push(comment.text),
    end: (end) => void end.append("<end>").append("<end>", HTML),
  }).transform(new Response(inChunks(size))).text();
  return [output, events];
});
export const htmlContent = () => each(["before", "after", "prepend", "append", "replace", "setInnerContent", "remove", "removeAndKeepContent"], (method) =>
  rewrite("p, br, li", { element(element) { element[method]("<1>")[method]("<2>", HTML).setAttribute("removed", element.removed); } }));
export const htmlTextAndComments = () => each(["before", "after", "replace", "remove"], (method) => {
  const edit = (token) => void token[method]("<1>").after(`${token.removed}`);
  return rewrite("body", { text: edit, comments(comment) { comment.text += "!"; edit(comment); } });
});
export const htmlSharedToken = () => new HTMLRewriter()
  .on("body", { element(element) { element.setAttribute("Class", 'a"b').removeAttribute("data-a").setAttribute("@New", "é").tagName = "MAIN"; } })
  .on("[hidden]", { element(element) { element.prepend(JSON.stringify([element.tagName, [...element.attributes], element.hasAttribute("@new")])); } })
  .transform(new Response(PAGE, { status: 404, headers: { "X-Kept": "1" } }));
export const htmlEndTags = () => rewrite("li, ul, a", {
  element(element) {
    const { tagName } = element;
    if (tagName === "a") element.tagName = "b";
    element.onEndTag((end) => void end.before("replaced"));
    element.onEndTag(async (end) => {
      await sleep(1);
      end.before(`[${tagName} ${end.name}]`).after("<hr>", HTML);
      if (tagName === "ul") end.name = "ol";
    });
  },
});
export const htmlAsyncHandlers = () => each([5, 1000], (size) => {
  class Counter {
    count = 0;
    async element(element) {
      await sleep(1);
      element.setAttribute("n", ++this.count).append(await rewrite("i", { async element(inner) { inner.remove(); } }, "<i>x</i>y"));
    }
    async text(text) { await null; text.after(`${this.count}`); }
  }
  return rewrite("body *", new Counter(), inChunks(size));
});
export const htmlStreamedContent = () => each([undefined, HTML], (options) => rewrite("p", {
  element(element) {
    element.before(new Response("<r>"), options).append(inChunks(1, utf8("<é€>")), options).after(new Response(null)).after("last");
  },
}));
export async function htmlOutputPrecedesInput() {
  const { readable, writable } = new TransformStream(), writer = writable.getWriter();
  const reader = new HTMLRewriter().on("a", { element: (element) => void element.remove() }).transform(new Response(readable)).body.getReader();
  writer.write(utf8("x<a>y</a><a"));
  const first = await reader.read();
  await reader.cancel();
  return hex(first.value);
}
export const htmlCharsets = () => each(["windows-1251", '"ISO-8859-1"', "utf-16", "unknown"], async (charset) => {
  const response = new Response(Uint8Array.of(60, 112, 62, 0xe9), { headers: { "Content-Type": `text/html; charset=${charset}` } });
  const texts = [], handlers = { text: (text) => void texts.push(text.after("é й").text) };
  return [hex(await new HTMLRewriter().on("p", handlers).transform(response).arrayBuffer()), texts];
});
export const htmlContentLength = () =>
  new HTMLRewriter().on("p", { element: (element) => void element.append("longer") }).transform(new Response("<p></p>", { headers: { "Content-Length": "7" } }));
export async function htmlErrors() {
  let saved;
  const inside = (selector, action) => () => rewrite(selector, { element: action, comments: action });
  return outcomes(
    ...["", "a:hover", "a + b", "[", "::before"].map((selector) => () => new HTMLRewriter().on(selector, {})),
    () => new HTMLRewriter().on("a", { element: 1 }), () => new HTMLRewriter().transform("<a>"), () => new HTMLRewriter().transform(new Response(null)).body,
    inside("a", (element) => { element.tagName = "1"; }), inside("a", (element) => element.setAttribute("a b", "")), inside("br", (element) => element.onEndTag(() => {})),
    inside("a", () => { throw new RangeError("sync"); }), inside("a", () => Promise.reject(new SyntaxError("async"))),
    inside("body", (token) => { token.text = "-->"; }), inside("a", (element) => { saved = element; }), () => saved.tagName,
    inside("body", (element) => { for (const [name] of element.attributes) element.removeAttribute(name); }),
    () => rewrite("a", { text() {} }, "<select><xmp><script>"),
  );
}
