// Cases for the web APIs. `/` lists their names, and `/NAME` returns one's response, or its result as JSON.
import * as data from "./data.js";
import * as language from "./language.js";
import * as streams from "./streams.js";

const cases = { ...data, ...language, ...streams };

export default {
  async fetch(request) {
    const name = new URL(request.url).pathname.slice(1);
    const result = name ? await cases[name]() : Object.keys(cases);
    return result instanceof Response ? result : Response.json(result);
  },
};
