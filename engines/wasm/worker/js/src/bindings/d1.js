// D1 databases. The messages are workerd's.

const failure = (code, message, cause = message) => new Error(`${code}: ${message}`, { cause: new Error(cause) });

// Returns what D1's JSON protocol would deliver.
function toParameter(value) {
  if (value === null || typeof value === "string") return value;
  if (typeof value === "number" || typeof value === "boolean") return Number.isFinite(+value) ? +value : null;
  if (value instanceof ArrayBuffer) return new Uint8Array(value.slice(0));
  if (value instanceof DataView) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice();
  const isByte = (item) => typeof item === "number" && item >= 0 && item < 256;
  if (ArrayBuffer.isView(value) || (Array.isArray(value) && value.every(isByte))) return new Uint8Array(value);
  throw failure("D1_TYPE_ERROR", `Type '${typeof value}' not supported for value '${String(value)}'`);
}

// Resolves to the results of a native call. Its callback receives a string if the SQL failed.
function perform(code, call, input) {
  return new Promise((resolve, reject) => {
    // The stack is taken now, while it still has the Worker's line.
    const origin = new Error();
    call(input, (isOk, outcome) => {
      if (isOk && typeof outcome !== "string") return resolve(outcome);
      const error = failure(code, isOk ? outcome : outcome.message);
      if (typeof origin.stack === "string") error.stack = origin.stack.replace("Error", () => `${error}`);
      reject(error);
    });
  });
}

const execute = (store, statements) => perform("D1_ERROR", store.batch, statements.map((s) => [s.statement, s.params]));
const toObject = (columns, row) => Object.fromEntries(row.map((cell, index) => [columns[index], cell]));

function toResult([columns, rows, [duration, changes, last_row_id, changed_db, size_after]]) {
  // SQLite does not count the rows that it reads, nor the index entries that it writes.
  const counts = { rows_read: null, rows_written: changes };
  const meta = { served_by: "quarterdeck", duration, changes, last_row_id, changed_db, size_after, ...counts };
  return { success: true, meta, results: rows.map((row) => toObject(columns, row)) };
}

class D1PreparedStatement {
  #store;

  constructor(store, statement, params) {
    this.#store = store;
    this.statement = statement;
    this.params = params;
  }

  bind(...values) {
    return new D1PreparedStatement(this.#store, this.statement, values.map(toParameter));
  }

  async first(column) {
    const [[columns, [row]]] = await execute(this.#store, [this]);
    if (!row) return null;
    if (column === undefined) return toObject(columns, row);
    const index = columns.lastIndexOf(`${column}`);
    if (index < 0) throw failure("D1_COLUMN_NOTFOUND", `Column not found (${column})`, "Column not found");
    return row[index];
  }

  async all() {
    return toResult((await execute(this.#store, [this]))[0]);
  }

  run() {
    return this.all();
  }

  async raw(options) {
    const [[columns, rows]] = await execute(this.#store, [this]);
    return options?.columnNames ? [columns, ...rows] : rows;
  }
}

// There are no replicas, so every session reads the latest data and no query produces a bookmark.
class D1DatabaseSession {
  #store;
  #bookmark;

  constructor(store, constraint) {
    this.#store = store;
    this.#bookmark = !constraint || ["first-primary", "first-unconstrained"].includes(constraint) ? null : constraint;
  }

  prepare(sql) {
    return new D1PreparedStatement(this.#store, sql, []);
  }

  async batch(statements) {
    if (!statements.every((statement) => statement instanceof D1PreparedStatement)) {
      throw failure("D1_TYPE_ERROR", "batch() expects the results of prepare() or bind()");
    }
    return (await execute(this.#store, statements)).map(toResult);
  }

  getBookmark() {
    return this.#bookmark;
  }
}

class D1Database {
  #store;

  constructor(store) {
    this.#store = store;
  }

  prepare(sql) {
    return new D1PreparedStatement(this.#store, sql, []);
  }

  batch(statements) {
    return new D1DatabaseSession(this.#store).batch(statements);
  }

  async exec(sql) {
    const results = await perform("D1_EXEC_ERROR", this.#store.exec, sql);
    return { count: results.length, duration: results.reduce((sum, [, , [duration]]) => sum + duration, 0) };
  }

  withSession(constraint) {
    return new D1DatabaseSession(this.#store, constraint?.trim());
  }

  async dump() {
    throw failure("D1_DUMP_ERROR", "dump() is unsupported");
  }
}

return { create: (store) => new D1Database(store) };
