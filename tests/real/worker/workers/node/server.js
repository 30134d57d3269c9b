import { createServer } from "node:http";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";

const routes = {
  hello: (_, response) => response.writeHead(201, { "Content-Type": "text/plain", "X-Count": 1 }).end("grüße"),
  cookies: (_, response) => response.setHeader("Set-Cookie", ["a=1", "b=2"]).setHeader("Vary", ["a", "b"]).end(),
  echo: (request, response) => request.pipe(response),
  empty: (_, response) => response.writeHead(204).end(),
  large: (_, response) => Readable.from(Array(64).fill("x".repeat(1 << 14))).pipe(response),
  async describe(request, response) {
    const { method, url, headers, httpVersion } = request;
    response.end(JSON.stringify([method, url, headers["x-value"], headers.host, httpVersion, await text(request)]));
  },
  late(_, response) {
    response.write("sent ");
    try {
      response.setHeader("X-Late", "1");
    } catch (error) {
      setTimeout(() => response.end(`${response.headersSent} ${error.code}`), 1);
    }
  },
};

createServer((request, response) => routes[/\w+(?=$|\?)/.exec(request.url)[0]](request, response)).listen(8080);
