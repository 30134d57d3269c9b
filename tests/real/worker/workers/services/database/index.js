// Queries PostgreSQL with the driver that the path names, over TLS if the query has `tls`.
import pg from "pg";
import postgres from "postgres";

const ROWS = 2000;

const drivers = {
  async pg(connectionString, ssl) {
    const client = new pg.Client({ connectionString, ssl });
    await client.connect();
    return [async (text, values) => (await client.query(text, values)).rows, () => client.end()];
  },
  postgres(connectionString, ssl) {
    const sql = postgres(connectionString, { ssl, max: 1 });
    return [(text, values) => sql.unsafe(text, values), () => sql.end()];
  },
};

export default {
  async fetch(request, env) {
    const { pathname, searchParams } = new URL(request.url);
    console.log(env.DB, env.DB.connectionString, JSON.stringify(env.DB), env.DB.password);
    const [query, end] = await drivers[pathname.slice(1)](env.DB.connectionString, searchParams.has("tls"));
    const [{ sum }] = await query("SELECT $1::int + $2::int AS sum", [40, 2]);
    const [{ ssl }] = await query("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()");
    const rows = await query(`SELECT n, repeat('é', 50) AS text FROM generate_series(1, ${ROWS}) AS n`);
    const code = await query("SELECT 1 / 0").catch((error) => error.code);
    await end();
    return Response.json({ sum, ssl, rows: rows.length, code });
  },
};
