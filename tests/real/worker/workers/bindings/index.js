// `/` lists the cases. `/?case=NAME` runs one and returns its value or error as JSON. Cases run in order and share data.

import d1 from "./d1.js";
import kv from "./kv.js";

const cases = { ...kv, ...d1, vars: ({ TEXT, SETTINGS }) => [TEXT, SETTINGS] };

// Statistics that depend on the clock or the server, or that need Cloudflare's patched SQLite.
const VARIABLE = ["duration", "served_by", "size_after", "rows_read", "rows_written"];

function describe(key, value) {
  if (VARIABLE.includes(key)) return "present";
  if (value === undefined) return "(undefined)";
  if (value instanceof ArrayBuffer) return { buffer: [...new Uint8Array(value)] };
  if (value instanceof Error) return { error: value.name, message: value.message, cause: value.cause?.message };
  return value;
}

// Cases without a peer: Miniflare 3 has no bulk reads and no limits on CPU or memory.
const ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";
const own = {
  bulk: async ({ KV }) => [
    [...(await KV.get(["text", "missing"]))],
    [...(await KV.getWithMetadata(["json", "missing"], "json"))],
    await KV.get([]).catch((error) => error.message),
    await KV.get(Array(101).fill("text")).catch((error) => error.message),
  ],
  huge: ({ DB }) => DB.prepare(`${ENDLESS} SELECT zeroblob(1000000) FROM n`).all().catch(() => "caught"),
  stored: async ({ KV, DB }) => [await KV.get("text"), await DB.prepare("SELECT name FROM users WHERE id = 1").first("name")],
};

export default {
  async fetch(request, env) {
    const name = new URL(request.url).searchParams.get("case");
    if (name === null) return Response.json(Object.keys(cases));
    let outcome;
    try {
      outcome = { value: await (cases[name] ?? own[name])(env) };
    } catch (error) {
      outcome = { thrown: error };
    }
    return new Response(JSON.stringify(outcome, describe));
  },
};
