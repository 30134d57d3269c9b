// The storage of a Durable Object. Every call is synchronous underneath, and objects.js commits at the end of the turn.
const { tag, toBytes } = require("core");
const { deserialize, serialize } = require("serialize");
// The values of `access` in the native `query`.
const WORKER = 0, READ = 1, WRITE = 2;
const DELETES_ALARM = native.isEnabled("delete_all_deletes_alarm", "delete_all_preserves_alarm", "2026-02-24");
const SAVEPOINT = "_cf_savepoint";
// Triggers and views go first, and a virtual table drops its own tables.
const LIST_SCHEMA = `SELECT type, name FROM sqlite_schema WHERE type != 'index' AND name NOT GLOB 'sqlite_*'
  AND name NOT IN ('_cf_KV', '_cf_METADATA') ORDER BY type = 'table', rootpage > 0, rowid DESC`;

// Returns `[columns, rows, changes]`.
function query(host, access, sql, params = []) {
  host.touch();
  const result = native.query(host.key, access, sql, params);
  if (typeof result[0] !== "string") return result;
  if (result[1]) host.failStorage(result[0]);
  throw new Error(result[0]);
}

const read = (host, sql, ...params) => query(host, READ, sql, params)[1];
const write = (host, sql, ...params) => query(host, WRITE, sql, params)[2];

function requireSql(host, feature) {
  if (host.type.hasSql) return;
  throw new Error(`${feature} is not enabled for this Durable Object class. To enable it, change \`new_classes\` to `
    + "`new_sqlite_classes` within the 'migrations' field in your wrangler.jsonc or wrangler.toml file.");
}

function begin(host) {
  write(host, `SAVEPOINT ${SAVEPOINT}`);
  host.depth++;
}

function end(host, isCommitted) {
  host.depth--;
  if (!isCommitted) write(host, `ROLLBACK TO ${SAVEPOINT}`);
  write(host, `RELEASE ${SAVEPOINT}`);
}

function atomically(host, work) {
  let isDone = false;
  begin(host);
  try {
    const result = work();
    isDone = true;
    return result;
  } finally {
    end(host, isDone);
  }
}

function get(host, key) {
  const [row] = read(host, "SELECT value FROM _cf_KV WHERE key = ?", `${key}`);
  return row && deserialize(row[0]);
}

function put(host, key, value) {
  write(host, "INSERT INTO _cf_KV VALUES (?, ?) ON CONFLICT DO UPDATE SET value = excluded.value", key, value);
}

const remove = (host, key) => write(host, "DELETE FROM _cf_KV WHERE key = ?", `${key}`);
const toEntry = ([key, value]) => [key, deserialize(value)];

function list(host, { start, startAfter, end, prefix, reverse, limit } = {}) {
  if (start !== undefined && startAfter !== undefined) {
    throw new TypeError("list() cannot be called with both start and startAfter values.");
  }
  if (limit !== undefined && !(Math.trunc(limit) > 0)) throw new TypeError("List limit must be positive.");
  // No UTF-8 text has the byte 0xff.
  const bounds = [["key >= ?", start], ["key > ?", startAfter], ["key < ?", end], ["key >= ?", prefix],
    ["key < ? || x'ff'", prefix]].filter(([, value]) => value !== undefined);
  const sql = `SELECT key, value FROM _cf_KV WHERE ${bounds.map(([test]) => test).join(" AND ") || "true"}
    ORDER BY key ${reverse ? "DESC" : "ASC"} LIMIT ${limit === undefined ? -1 : Math.min(Math.trunc(limit), 2 ** 31)}`;
  return read(host, sql, ...bounds.map(([, value]) => `${value}`)).map(toEntry);
}

// Returns the time of the stored alarm, even while it runs.
const readAlarm = (host) => read(host, "SELECT value FROM _cf_METADATA WHERE key = 'alarm'")[0]?.[0] ?? null;

function writeAlarm(host, time) {
  if (time === null) write(host, "DELETE FROM _cf_METADATA WHERE key = 'alarm'");
  else write(host, "INSERT OR REPLACE INTO _cf_METADATA VALUES ('alarm', ?)", time);
}

// The mark of a running alarm is part of the transaction, so that a rollback restores it with the alarm.
const isAlarmRunning = (host) =>
  !!host.isInAlarm && read(host, "SELECT 1 FROM _cf_METADATA WHERE key = 'alarm_started'").length > 0;

function markAlarm(host, isStarted) {
  if (isStarted) write(host, "INSERT OR REPLACE INTO _cf_METADATA VALUES ('alarm_started', 1)");
  else write(host, "DELETE FROM _cf_METADATA WHERE key = 'alarm_started'");
}

function changeAlarm(host, time) {
  host.touch();
  if (time !== null) require("alarms").schedule(host, time);
  writeAlarm(host, time);
  markAlarm(host, false);
}

let hostOf;

// The methods that storage and transactions share. `open(method)` returns the host, or throws.
class KeyValueStore {
  #open;

  constructor(open) { this.#open = open; }
  static { hostOf = (store, method) => store.#open(method); }

  async get(keys) {
    const host = this.#open("get");
    if (!Array.isArray(keys)) return get(host, keys);
    const sql = "SELECT key, value FROM _cf_KV WHERE key IN (SELECT value FROM json_each(?)) ORDER BY key";
    const names = JSON.stringify(keys.map((key) => `${key}`.toWellFormed()));
    return new Map(read(host, sql, names).map(toEntry));
  }

  async list(options = undefined) { return new Map(list(this.#open("list"), options ?? {})); }

  async put(key, value = undefined) {
    const host = this.#open("put");
    if (typeof key === "object" && key !== null) {
      const entries = Object.entries(key).filter(([, item]) => item !== undefined);
      const serialized = entries.map(([name, item]) => [name, serialize(item)]);
      atomically(host, () => serialized.forEach(([name, bytes]) => put(host, name, bytes)));
    } else if (value === undefined) {
      throw new TypeError("put() called with undefined value.");
    } else {
      put(host, `${key}`, serialize(value));
    }
  }

  async delete(keys) {
    const host = this.#open("delete");
    return Array.isArray(keys) ? keys.reduce((count, key) => count + remove(host, key), 0) : !!remove(host, keys);
  }

  async getAlarm() {
    const host = this.#open("getAlarm");
    return isAlarmRunning(host) ? null : readAlarm(host);
  }

  async setAlarm(time) {
    const host = this.#open("setAlarm");
    if (typeof time !== "number" && !(time instanceof Date)) {
      throw new TypeError("Failed to execute 'setAlarm' on 'DurableObjectStorage': parameter 1 is not of type 'date'.");
    }
    if (!Number.isFinite(+time)) throw new TypeError("The value cannot be converted because it is not a valid date.");
    if (+time <= 0) throw new TypeError("setAlarm() cannot be called with an alarm time <= 0");
    if (host.instance && typeof host.instance.alarm !== "function") {
      throw new TypeError("Your Durable Object class must have an alarm() handler in order to call setAlarm()");
    }
    changeAlarm(host, Math.max(Math.trunc(+time), Date.now()));
  }

  async deleteAlarm() {
    changeAlarm(this.#open("deleteAlarm"), null);
  }
}

class DurableObjectTransaction extends KeyValueStore {
  #state;

  constructor(host, state) {
    super((method) => {
      if (state.isRolledBack) throw new Error(`Cannot ${method}() on rolled back transaction`);
      if (state.isOver) {
        throw new Error(`Cannot call ${method}() on transaction that has already committed: `
          + "did you move `txn` outside of the closure?");
      }
      return host;
    });
    this.#state = state;
  }

  rollback() {
    if (this.#state.isRolledBack) return;
    end(hostOf(this, "rollback"), false);
    this.#state.isRolledBack = true;
  }

  deleteAll() { throw new Error("Cannot call deleteAll() within a transaction"); }
}

class SyncKvStorage {
  #host;

  constructor(host) { this.#host = host; }

  get #open() {
    requireSql(this.#host, "The synchronous KV API");
    return this.#host;
  }

  get(key) { return get(this.#open, key); }
  put(key, value) { put(this.#open, `${key}`, serialize(value)); }
  delete(key) { return !!remove(this.#open, key); }
  list(options = undefined) { return list(this.#open, options ?? {}).values(); }
}

// All rows are read when the query runs.
class Cursor {
  #columns;
  #rows;
  #changes;
  #position = 0;

  constructor(result) { [this.#columns, this.#rows, this.#changes] = result; }
  get columnNames() { return [...this.#columns]; }
  get rowsRead() { return this.#rows.length; }
  get rowsWritten() { return this.#changes; }
  [Symbol.iterator]() { return Iterator.from({ next: () => this.next() }); }
  raw() { return Iterator.from({ next: () => this.#nextRow() }); }
  toArray() { return [...this]; }

  #nextRow() {
    return this.#position < this.#rows.length ? { done: false, value: this.#rows[this.#position++] } : { done: true };
  }

  next() {
    const result = this.#nextRow();
    if (!result.done) result.value = Object.fromEntries(this.#columns.map((name, i) => [name, result.value[i]]));
    return result;
  }

  one() {
    const { done, value } = this.next();
    if (done) throw new Error("Expected exactly one result from SQL query, but got no results.");
    if (this.#position === this.#rows.length) return value;
    this.#position = this.#rows.length;
    throw new Error("Expected exactly one result from SQL query, but got multiple results.");
  }
}

function toParameter(value) {
  if (value === undefined || value === null || typeof value === "number") return value;
  if (typeof value === "bigint") throw new TypeError("Cannot convert a BigInt value to a number");
  return toBytes(value) ?? `${value}`;
}

class SqlStorage {
  #host;

  constructor(host) { this.#host = host; }
  get Cursor() { return Cursor; }

  exec(sql, ...params) {
    requireSql(this.#host, "SQL");
    return new Cursor(query(this.#host, WORKER, `${sql}`, params.map(toParameter)));
  }

  get databaseSize() {
    requireSql(this.#host, "SQL");
    const pragma = (name) => read(this.#host, `PRAGMA ${name}`)[0]?.[0] ?? 0;
    return Math.max((pragma("page_count") - pragma("freelist_count")) * pragma("page_size"), 4096);
  }
}

async function refuseRecovery() {
  throw new Error("This Durable Object's storage back-end does not implement point-in-time recovery.");
}

class DurableObjectStorage extends KeyValueStore {
  #host;
  #sql;
  #kv;

  constructor(host) {
    super(() => host);
    this.#host = host;
  }

  get sql() { return this.#sql ??= new SqlStorage(this.#host); }
  get kv() { return this.#kv ??= new SyncKvStorage(this.#host); }

  async deleteAll() {
    const host = this.#host;
    atomically(host, () => {
      const [[wasDeferred]] = read(host, "PRAGMA defer_foreign_keys");
      write(host, "PRAGMA defer_foreign_keys = true");
      for (const [type, name] of read(host, LIST_SCHEMA)) {
        write(host, `DROP ${type} IF EXISTS "${name.replaceAll('"', '""')}"`);
      }
      write(host, `PRAGMA defer_foreign_keys = ${wasDeferred}; DELETE FROM _cf_KV`);
      if (DELETES_ALARM) changeAlarm(host, null);
    });
  }

  transaction(callback) {
    const host = this.#host, state = {};
    return host.section(async () => {
      let isDone = false;
      begin(host);
      try {
        const result = await callback(new DurableObjectTransaction(host, state));
        isDone = true;
        return result;
      } finally {
        state.isOver = true;
        if (!state.isRolledBack) end(host, isDone);
      }
    });
  }

  transactionSync(callback) {
    if (!this.#host.type.hasSql) throw new Error("Durable Object is not backed by SQL.");
    return atomically(this.#host, callback);
  }

  // Resolves in a later turn, and so after the commit. No other event runs in between.
  sync() { return this.#host.section(() => {}); }
  getCurrentBookmark() { return refuseRecovery(); }
  getBookmarkForTime() { return refuseRecovery(); }
  onNextSessionRestoreBookmark() { return refuseRecovery(); }
}
tag(Cursor, DurableObjectStorage, DurableObjectTransaction, SqlStorage, SyncKvStorage);

return { changeAlarm, create: (host) => new DurableObjectStorage(host), isAlarmRunning, markAlarm, readAlarm };
