/** @jsxRuntime automatic @jsxImportSource hono/jsx */
// An ordinary Hono application. worker_peers.py compares its responses with those under workerd.
import { Hono } from "hono";
import { accepts } from "hono/accepts";
import { basicAuth } from "hono/basic-auth";
import { bearerAuth } from "hono/bearer-auth";
import { bodyLimit } from "hono/body-limit";
import { compress } from "hono/compress";
import { deleteCookie, getCookie, getSignedCookie, setCookie, setSignedCookie } from "hono/cookie";
import { cors } from "hono/cors";
import { csrf } from "hono/csrf";
import { etag } from "hono/etag";
import { html, raw } from "hono/html";
import { HTTPException } from "hono/http-exception";
import { Suspense, renderToReadableStream } from "hono/jsx/streaming";
import { jwt, sign } from "hono/jwt";
import { logger } from "hono/logger";
import { methodOverride } from "hono/method-override";
import { prettyJSON } from "hono/pretty-json";
import { requestId } from "hono/request-id";
import { secureHeaders } from "hono/secure-headers";
import { stream, streamSSE, streamText } from "hono/streaming";
import { timeout } from "hono/timeout";
import { trimTrailingSlash } from "hono/trailing-slash";
import { validator } from "hono/validator";

const SECRET = "a secret for this test";
const app = new Hono();

async function describe(value) {
  if (Array.isArray(value)) return Promise.all(value.map(describe));
  if (typeof value === "string") return value;
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", await value.arrayBuffer()));
  return { name: value.name, type: value.type, size: value.size, sha256: btoa(String.fromCharCode(...digest)) };
}

app.use(logger(), trimTrailingSlash(), prettyJSON());
app.notFound((c) => c.json({ missing: c.req.path }, 404));
app.onError((error, c) => (error instanceof HTTPException ? error.getResponse() : c.text(`failed: ${error.name}`, 500)));

app.get("/", (c) => c.text("Hello, wörld 🌍"));
app.get("/users/:id{[0-9]+}/posts/:slug?", (c) => c.json(c.req.param()));
app.get("/files/*", (c) => c.text(c.req.path));
app.get("/query", (c) => c.json({ one: c.req.query(), all: c.req.queries(), url: c.req.url }));
app.get("/header", (c) => c.json({ value: c.req.header("X-Value") }, 200, { "X-List": ["a", "b"] }));
app.get("/language", (c) => c.text(accepts(c, { header: "Accept-Language", supports: ["en", "de"], default: "en" })));
app.on(["PUT", "PATCH", "DELETE"], "/method", (c) => c.text(c.req.method));
app.get("/status/:code", (c) => c.body(null, Number(c.req.param("code"))));
app.get("/redirect", (c) => c.redirect("/users/1/posts/é", 301));
app.get("/redirect/standard", (c) => Response.redirect(new URL("/?from=here", c.req.url), 307));
app.route("/api/v1", new Hono().get("/items", (c) => c.json([{ id: 1, price: 1.5, tags: null }])));
app.mount("/mounted", (request) => new Response(new URL(request.url).pathname));

app.post("/json", async (c) => c.json({ received: await c.req.json() }, 201));
app.post("/text", async (c) => c.text(await c.req.text()));
app.post("/binary", async (c) => c.body(await c.req.arrayBuffer()));
app.post("/blob", async (c) => c.json(await describe(await c.req.blob())));
app.post("/echo", (c) => new Response(c.req.raw.body));
app.post("/form", async (c) => {
  const fields = Object.entries(await c.req.parseBody({ all: true }));
  return c.json(await Promise.all(fields.map(async ([name, value]) => [name, await describe(value)])));
});
const hasName = (value, c) => (value.name ? value : c.text("name is required", 422));
app.post("/valid/json", validator("json", hasName), (c) => c.json(c.req.valid("json")));
app.post("/valid/form", validator("form", hasName), (c) => c.json(c.req.valid("form")));
app.post("/limited", bodyLimit({ maxSize: 16 }), async (c) => c.text(await c.req.text()));
app.post("/csrf", csrf(), (c) => c.text("accepted"));
app.use("/override", methodOverride({ app })).delete((c) => c.text("deleted"));

app.get("/cookies", (c) => c.json(getCookie(c)));
app.get("/cookies/set", async (c) => {
  setCookie(c, "plain", "a b;ü", { httpOnly: true, sameSite: "Lax", expires: new Date(Date.UTC(2001, 1, 3)) });
  await setSignedCookie(c, "signed", "value", SECRET);
  deleteCookie(c, "old");
  return c.body(null, 204);
});
app.get("/cookies/signed", async (c) => c.json(await getSignedCookie(c, SECRET)));

app.use("/cors", cors({ origin: "https://app.test", credentials: true, maxAge: 600 })).all((c) => c.text("shared"));
app.get("/etag", etag(), (c) => c.text("tagged"));
app.get("/secure", secureHeaders(), (c) => c.text("secured"));
app.get("/id", requestId(), (c) => c.text(c.get("requestId").replace(/[0-9a-f]/g, "x")));
app.get("/basic", basicAuth({ username: "ada", password: "pässword" }), (c) => c.text("welcome"));
app.get("/bearer", bearerAuth({ token: "token" }), (c) => c.text("welcome"));
app.get("/jwt/sign/:alg", async (c) => c.text(await sign({ sub: "ada" }, SECRET, c.req.param("alg"))));
app.get("/jwt", jwt({ secret: SECRET, alg: "HS256" }), (c) => c.json(c.get("jwtPayload")));
// The caller supplies the public key, as a JWK or in PEM, so that the test needs no stored keys.
app.post("/jwt/public", async (c, next) => jwt(await c.req.json())(c, next), (c) => c.json(c.get("jwtPayload")));

app.use("/compress/*", compress());
app.get("/compress/text", (c) => c.text("compressible ".repeat(20000)));
app.get("/compress/stream", (c) => stream(c, async (out) => {
  c.header("Content-Type", "text/plain");
  for (let line = 0; line < 200; line++) await out.writeln(`line ${line}`);
}));

app.get("/stream/text", (c) => streamText(c, async (out) => {
  await out.writeln("first");
  await out.sleep(20);
  await out.write("second");
}));
app.get("/stream/pipe", (c) => stream(c, (out) => out.pipe(new Blob([new Uint8Array(300000).fill(7)]).stream())));
app.get("/stream/events", (c) => streamSSE(c, async (out) => {
  for (const id of ["1", "2"]) await out.writeSSE({ id, event: "tick", data: `a\nb${id}` }).then(() => out.sleep(5));
}));
app.get("/stream/error", (c) => streamSSE(c, () => Promise.reject(new Error("broken")), async () => {}));

const Page = ({ title, children }) => <html><head><title>{title}</title></head><body>{children}</body></html>;
const Late = async () => <p>{await new Promise((resolve) => setTimeout(resolve, 5, "late"))}</p>;
app.get("/html", (c) => c.html(html`<h1>${c.req.query("name")}</h1>${raw("<hr>")}`));
app.get("/jsx", (c) => c.html(<Page title="a < b"><ul>{[1, 2].map((n) => <li class="n">{n}</li>)}</ul><Late /></Page>));
app.get("/jsx/stream", (c) => c.body(renderToReadableStream(<Suspense fallback="wait"><Late /></Suspense>)));

app.get("/error/thrown", () => null.property);
app.get("/error/http", () => { throw new HTTPException(418, { message: "teapot" }); });
app.get("/error/timeout", timeout(10), (c) => new Promise((resolve) => setTimeout(() => resolve(c.text("late")), 5000)));
app.get("/later", (c) => {
  c.executionCtx.waitUntil(new Promise((resolve) => setTimeout(resolve, 5)));
  return c.text("scheduled", 202);
});

export default app;
