// The lifecycle of Durable Objects: construction, critical sections, commits, resets and eviction.
const { context, report, tag } = require("core");
const { classes } = require("namespaces");
const { gate, waitUntil, worker } = require("server");
const SECTION_TIMEOUT_MS = 30_000;
// How long a call waits for the previous owner of the data, which may be finishing its requests.
const LOCK_TIMEOUT_MS = 10_000, LOCK_POLL_MS = 20, SLOW_LOCK_POLL_MS = 1000;
const IDLE_MS = 70_000, EVICTION_INTERVAL_MS = 10_000;
// With more objects than this, those that have been idle for a second are evicted.
const MANY_OBJECTS = 2048, SHORT_IDLE_MS = 1000;
// The live objects by class and ID, and those that have used their storage in this turn.
const hosts = new Map(), touched = new Set();
// The scope of the work that belongs to no object.
let background;
let isOwner = false, retirement, turnError, evictAt = MANY_OBJECTS;

const resetError = (message, options) => Object.assign(new Error(message, options), { durableObjectReset: true });

// Commits the turn's writes, and then releases its output.
function endTurn() {
  for (const host of touched) {
    const message = host.error || host.depth > 0 ? undefined : native.commit(host.key);
    if (message !== undefined) host.failStorage(message);
  }
  const { queue } = gate, error = turnError;
  gate.queue = turnError = undefined;
  touched.clear();
  for (const callback of queue) {
    try {
      callback(error);
    } catch (thrown) {
      report(thrown);
    }
  }
}

// The runtime's side of one live object.
class Host {
  // The functions that finish its pending calls.
  calls = new Set();
  // The functions that close its WebSockets.
  sockets = new Set();
  // The number of open explicit transactions.
  depth = 0;
  lastUsed = Date.now();

  constructor(type, id, name) {
    Object.assign(this, { type, id, name, key: [type.storedAs, `${id}`], scope: native.openScope() });
    require("rpc").owners.set(this.scope, this);
  }

  // Calls `work` with the instance. The first event waits for the critical sections that the constructor starts.
  enter(work) {
    if (this.instance) return work(this.instance);
    try {
      this.instance = new worker.module[this.type.name](new DurableObjectState(this), worker.env);
    } catch (error) {
      this.fail(error);
    }
    if (this.error) throw this.error;
    const run = async () => work(this.instance);
    return new Promise((resolve) => native.queueSection(this.scope, () => resolve(run())));
  }

  // Runs an event that has no caller.
  post(callback) {
    this.lastUsed = Date.now();
    if (!this.error) native.post(this.scope, callback);
  }

  // Runs an async function while no other event of the object can run.
  section(callback) {
    if (this.error) throw this.error;
    return new Promise((resolve, reject) => {
      const run = async () => {
        const barrier = native.enterSection();
        const timer = setTimeout(() => this.fail(resetError(
          "A call to blockConcurrencyWhile() in a Durable Object waited for too long. The call was canceled and the "
          + "Durable Object was reset.",
        )), SECTION_TIMEOUT_MS);
        try {
          resolve(await callback());
        } catch (error) {
          reject(error);
        }
        clearTimeout(timer);
        native.leaveSection(this.scope, barrier);
      };
      native.queueSection(this.scope, context.bind(run));
    });
  }

  // Runs a critical section whose failure resets the object.
  block(callback) {
    return this.section(async () => {
      try {
        return await callback();
      } catch (error) {
        this.fail(error);
        return new Promise(() => {});
      }
    });
  }

  // Holds back the output of this turn until the object's storage is committed.
  touch() {
    if (this.error) throw this.error;
    touched.add(this);
    if (gate.queue) return;
    gate.queue = [];
    native.atTurnEnd(endTurn);
  }

  failStorage(message) {
    this.fail(resetError(`The Durable Object was reset, because its writes could not be stored: ${message}`));
  }

  fail(error) {
    if (!this.error) report(error);
    this.reset(error);
  }

  // Discards the instance and its uncommitted writes. The next call creates a new one.
  reset(cause) {
    if (this.error) return;
    this.error = cause instanceof Error ? cause : new Error(String(cause));
    Reflect.set(this.error, "durableObjectReset", true);
    if (touched.has(this)) turnError ??= this.error;
    hosts.delete(this.name);
    require("rpc").owners.delete(this.scope);
    native.close(this.key);
    for (const close of this.sockets) close();
    native.closeScope(this.scope);
    for (const finish of this.calls) finish(false, this.error);
    this.instance = undefined;
  }
}

class DurableObjectState {
  #host;
  #sockets;

  constructor(host) {
    this.#host = host;
    this.id = host.id;
    this.props = {};
    this.storage = require("storage").create(host);
  }

  get #hibernation() { return this.#sockets ??= new (require("hibernation").SocketSet)(this.#host); }
  get exports() { return require("entrypoints").loopback(); }
  get facets() { throw new Error("Durable Object facets are unsupported."); }
  waitUntil(promise) { waitUntil(this.#host.scope, promise); }

  blockConcurrencyWhile(callback) {
    if (typeof callback !== "function") throw new TypeError("blockConcurrencyWhile: the callback is not a function");
    return this.#host.block(callback);
  }

  abort(reason = "Application called abort() to reset Durable Object.") {
    this.#host.reset(resetError(`${reason}`));
    throw this.#host.error;
  }

  acceptWebSocket(socket, tags = undefined) { this.#hibernation.accept(socket, tags); }
  getWebSockets(name = undefined) { return this.#sockets?.list(name) ?? []; }
  getTags(socket) { return [...this.#hibernation.entryOf(socket).tags]; }
  setWebSocketAutoResponse(pair = undefined) { this.#hibernation.setAutoResponse(pair); }
  getWebSocketAutoResponse() { return this.#sockets?.autoResponse ?? null; }
  getWebSocketAutoResponseTimestamp(socket) { return this.#hibernation.autoResponseTime(socket); }
  setHibernatableWebSocketEventTimeout(milliseconds = 0) {
    if (milliseconds) throw new Error("A timeout for WebSocket events is unsupported.");
  }
  getHibernatableWebSocketEventTimeout() { return null; }
}
tag(DurableObjectState);

function evict(idleTime) {
  const now = Date.now();
  for (const host of hosts.values()) {
    if (host.calls.size > 0 || host.sockets.size > 0 || native.countOperations(host.scope) > 0) {
      host.lastUsed = now;
    } else if (now - host.lastUsed >= idleTime && host.scope !== native.current() && !touched.has(host)) {
      host.isEvicted = true;
      host.reset(new Error("The Durable Object was evicted, because it was idle."));
    }
  }
}

// Takes over the data unless another runtime has it, and otherwise returns the error for that.
function tryLock() {
  const directory = isOwner ? undefined : native.lock();
  if (directory !== undefined) {
    return new Error(`cannot open the Durable Objects in ${directory}: already in use by another Worker or process`);
  }
  if (!isOwner) require("alarms").start(background);
  isOwner = true;
}

async function waitForLock() {
  const deadline = Date.now() + LOCK_TIMEOUT_MS;
  for (let error; (error = tryLock()); await scheduler.wait(LOCK_POLL_MS)) if (Date.now() > deadline) throw error;
}

// Starts the alarms as soon as this runtime owns the data.
function activate() {
  if (background || retirement) return;
  background = native.openScope();
  native.post(background, async () => {
    setInterval(() => evict(IDLE_MS), EVICTION_INTERVAL_MS);
    await waitForLock().catch(report);
    while (!isOwner) await scheduler.wait(SLOW_LOCK_POLL_MS).then(tryLock).catch(() => {});
  });
}

// Resets all objects and gives up the data, for good.
function retire() {
  retirement = resetError("Durable Object reset because its code was updated.");
  retirement.retryable = true;
  if (background) native.closeScope(background);
  if (isOwner) require("alarms").stop();
  for (const host of hosts.values()) host.reset(retirement);
  native.unlock();
}

function hostOf(type, id) {
  if (retirement) throw retirement;
  const name = `${type.storedAs}/${id}`;
  if (hosts.has(name)) return hosts.get(name);
  if (native.current() === 0) throw new Error("Disallowed operation called within global scope.");
  activate();
  if (hosts.size >= evictAt) {
    evict(SHORT_IDLE_MS);
    evictAt = Math.max(MANY_OBJECTS, hosts.size + MANY_OBJECTS / 2);
  }
  const host = new Host(type, id, name);
  hosts.set(name, host);
  if (!isOwner) host.block(waitForLock);
  return host;
}

function checkExports() {
  for (const name of classes.keys()) {
    if (typeof worker.module[name] !== "function") {
      throw new Error(`the Durable Object class \`${name}\` is not exported by the main module`);
    }
  }
}

return { activate, checkExports, hostOf, retire };
