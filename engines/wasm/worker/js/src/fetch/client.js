// The fetch function.
const { find, remove, toList, toText } = require("headers");
const messages = require("messages");
const { INTERNAL, NULL_BODY_STATUSES, REDIRECT_STATUSES, Response, isInMemory, originOf, resolveUrl } = messages;
const { NativeSource, perform } = require("sources");
const MAX_REDIRECTS = 20;
const BODY_HEADERS = ["content-encoding", "content-language", "content-location", "content-type"];
const CREDENTIALS = ["authorization", "cookie", "proxy-authorization"];
// Matches the field `Upgrade: websocket` after any number of pairs of lines.
const UPGRADE = /^(?:[^\n]*\n[^\n]*\n)*?upgrade\nwebsocket(?:\n|$)/i;

// `target` is the network or a binding.
async function fetchFrom(target, input, init) {
  const request = messages.requestState(input, init), { signal } = request;
  let { method, url, fields } = request, source = messages.take(request);
  if (request.cache) fields = require("negotiation").bypassCaches(fields);
  for (let redirects = 0; ; redirects++) {
    url = url.split("#", 1)[0];
    if (!url.startsWith("http://") && !url.startsWith("https://")) throw new TypeError(`Fetch API cannot load: ${url}`);
    const text = toText(fields);
    const send = UPGRADE.test(text)
      ? (done) => (target === native ? require("wire") : target).open(url, text, done)
      : (done) => target.fetch(method, url, text, messages.toNative(source), done);
    const [status, reason, received, resource, connection] = await perform(send, signal);
    const hasBody = method !== "HEAD" && !NULL_BODY_STATUSES.includes(status);
    const body = resource && new NativeSource(resource, signal);
    const list = request.redirect === "follow" && REDIRECT_STATUSES.includes(status) ? toList(received) : [];
    const index = find(list, "location", 0);
    if (index < 0) {
      return new Response(INTERNAL, {
        status, statusText: reason, fields: received, isImmutable: true, url, isRedirected: redirects > 0,
        source: hasBody ? body ?? "" : null,
        webSocket: connection && require("socket").fromConnection(connection, signal),
      });
    }

    body?.cancel();
    if (redirects === MAX_REDIRECTS) throw new TypeError(`Too many redirects: ${request.url}`);
    const next = resolveUrl(list[index + 1], url);
    if (!next) throw new TypeError(`Invalid Location header; unable to follow redirect: ${list[index + 1]}`);
    fields = toList(fields);
    if (status === 303 ? method !== "HEAD" : status < 303 && method === "POST") {
      [method, source] = ["GET", null];
      for (const name of BODY_HEADERS) remove(fields, name, 0);
    } else if (!isInMemory(source)) {
      throw new TypeError("Cannot follow a redirect that needs the request body again, because it was a stream.");
    }
    if (originOf(next) !== originOf(url)) for (const name of CREDENTIALS) remove(fields, name, 0);
    url = next;
  }
}

function fetch(input, init = undefined) {
  return fetchFrom(native, input, init);
}

return { fetch, fetchFrom };
