// Cases for Node.js modules. `/` lists their names, `/NAME` returns one's result as JSON, and `/http/...` is a server.
import { handleAsNodeRequest } from "cloudflare:node";
import * as context from "./context.js";
import * as modules from "./modules.js";
import * as streams from "./streams.js";
import "./server.js";

const cases = { ...context, ...modules, ...streams };

export default {
  async fetch(request) {
    const name = new URL(request.url).pathname.slice(1);
    if (name.startsWith("http/")) return handleAsNodeRequest(8080, request);
    return Response.json(name ? await cases[name]() : Object.keys(cases));
  },
};
