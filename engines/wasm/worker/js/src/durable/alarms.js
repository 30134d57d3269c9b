// Runs alarms. An object's own database has its alarm, so that the alarm is part of its transactions. The schedule is
// an index of when to check each object. It is written first and may be too early, but never too late.
const { report } = require("core");
const { classes, createId } = require("namespaces");
const MAX_RETRIES = 6, FIRST_RETRY_MS = 2000;
const MAX_RUNNING = 256;
// The schedule is read at least this often, in case the system's clock jumps.
const MAX_SLEEP_MS = 60_000;
// The pause after a failure that the schedule could not record.
const ERROR_PAUSE_MS = 10_000;
// The values of `access` in the native `query`.
const READ = 1, WRITE = 2;
const types = new Map([...classes.values()].map((type) => [type.storedAs, type]));
// The objects whose alarms are being handled.
const running = new Set();
let scope, timer, isQueued = false;

function query(access, sql, ...params) {
  const result = native.query(null, access, sql, params);
  const message = typeof result[0] === "string" ? result[0] : native.commit(null);
  if (message !== undefined) throw new Error(`cannot access the schedule of alarms: ${message}`);
  return result[1];
}

const update = (host, change, ...params) =>
  query(WRITE, `${change} WHERE class = ? AND id = ?`, ...params, ...host.key);
const retryTime = (attempts) => Date.now() + FIRST_RETRY_MS * 2 ** Math.min(attempts - 1, MAX_RETRIES - 1);

// Makes sure that an object is checked by `time`.
function schedule(host, time) {
  try {
    query(WRITE, `INSERT INTO alarms VALUES (?, ?, ?, ?, NULL, 0)
      ON CONFLICT DO UPDATE SET due = excluded.due WHERE due > excluded.due`, ...host.key, host.id.name, time);
  } catch (error) {
    host.failStorage(error.message);
    throw error;
  }
  host.hasScheduled = true;
  wake();
}

// Runs an object's alarm if it is due, and otherwise corrects the schedule. Returns whether to check again.
async function check(host, entry) {
  const storage = require("storage"), time = storage.readAlarm(host);
  if (time === null || time > Date.now()) {
    if (time === null) update(host, "DELETE FROM alarms");
    else update(host, "UPDATE alarms SET due = ?, attempts = 0", time);
    return false;
  }
  const retryCount = entry.scheduled === time ? entry.attempts : 0;
  if (retryCount > MAX_RETRIES) {
    report(new Error(`the alarm of ${host.type.name} ${host.id} was deleted after ${MAX_RETRIES} retries`));
    storage.changeAlarm(host, null);
    return true;
  }
  // The attempt is recorded first, because the handler may end the isolate or the process.
  entry.attempts = retryCount + 1;
  const due = retryTime(entry.attempts);
  update(host, "UPDATE alarms SET due = ?, scheduled = ?, attempts = ?", due, time, entry.attempts);
  entry.isRecorded = true;
  host.hasScheduled = false;
  return host.enter(async (instance) => {
    // The constructor may have changed the alarm.
    if (storage.readAlarm(host) !== time) return true;
    storage.markAlarm(host, host.isInAlarm = true);
    try {
      await instance.alarm({ isRetry: retryCount > 0, retryCount, scheduledTime: time });
      if (storage.isAlarmRunning(host)) storage.changeAlarm(host, null);
      return true;
    } catch (error) {
      if (!host.hasScheduled && !host.error) update(host, "UPDATE alarms SET due = ?", retryTime(entry.attempts));
      throw error;
    } finally {
      host.isInAlarm = false;
    }
  });
}

async function run(key, type, id, entry) {
  running.add(key);
  try {
    const host = require("objects").hostOf(type, id);
    while (await require("rpc").call(host, () => check(host, entry))) entry = {};
  } catch (error) {
    report(error);
    if (!entry.isRecorded) await scheduler.wait(ERROR_PAUSE_MS);
  }
  running.delete(key);
  wake();
}

function tick() {
  isQueued = false;
  clearTimeout(timer);
  timer = setTimeout(tick, MAX_SLEEP_MS);
  const sql = `SELECT class, id, name, due, scheduled, attempts FROM alarms
    WHERE +class IN (SELECT value FROM json_each(?)) ORDER BY due LIMIT ${Math.min(running.size + 16, MAX_RUNNING)}`;
  const started = running.size;
  for (const [storedAs, hex, name, due, scheduled, attempts] of query(READ, sql, JSON.stringify([...types.keys()]))) {
    const key = `${storedAs}/${hex}`, type = types.get(storedAs);
    if (running.has(key) || running.size >= MAX_RUNNING) continue;
    if (due > Date.now()) {
      clearTimeout(timer);
      timer = setTimeout(tick, Math.min(due - Date.now(), MAX_SLEEP_MS));
      return;
    }
    run(key, type, createId(type, hex, name ?? undefined), { scheduled, attempts });
  }
  if (running.size > started) wake();
}

function wake() {
  if (isQueued || !scope) return;
  isQueued = true;
  native.post(scope, tick);
}

function start(background) {
  scope = background;
  wake();
}

return { schedule, start, stop: () => (scope = undefined) };
