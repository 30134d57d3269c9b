// Small Workers of the usual kinds. `/` lists their names, and `/NAME` runs one. Other results become JSON.
import * as engine from "./engine.js";
import * as examples from "./examples.js";
import * as locale from "./locale.js";

const workers = { ...engine, ...examples, ...locale };

export default {
  async fetch(request, env, ctx) {
    const name = new URL(request.url).pathname.split("/")[1];
    const result = name ? await workers[name](request, env, ctx) : Object.keys(workers);
    return result instanceof Response ? result : Response.json(result);
  },
};
