// Cases for Web Crypto, node:crypto, HTMLRewriter and URLPattern. `/` lists their names, and `/NAME` returns one's
// response, or its result as JSON. `/produce` creates keys and messages, which any runtime can then POST to `/consume`.
import { consume, produce } from "./exchange.js";
import * as html from "./html.js";
import * as node from "./node.js";
import * as pattern from "./pattern.js";
import * as subtle from "./subtle.js";

const cases = { ...html, ...node, ...pattern, ...subtle };

export default {
  async fetch(request) {
    const name = new URL(request.url).pathname.slice(1);
    if (name === "produce") return Response.json(await produce());
    if (name === "consume") return Response.json(await consume(await request.json()));
    const result = name ? await cases[name]() : Object.keys(cases);
    return result instanceof Response ? result : Response.json(result);
  },
};
