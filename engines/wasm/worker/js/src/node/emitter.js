// node:events. Like the other classes that packages extend with `util.inherits`, `EventEmitter` is a plain function.
const { abortError, checkSignal, checkType, codedError, invalidType, outOfRange, unsupported } = require("node/errors");
const errorMonitor = Symbol("events.errorMonitor"), captureRejectionSymbol = Symbol.for("nodejs.rejection");
const CAPTURES = Symbol("kCapture");

function EventEmitter(options) {
  EventEmitter.init.call(this, options);
}

function init(options) {
  if (this._events === undefined || this._events === Object.getPrototypeOf(this)._events) {
    this._events = { __proto__: null };
    this._eventsCount = 0;
  }
  this._maxListeners ||= undefined;
  if (options?.captureRejections ?? EventEmitter.captureRejections) this[CAPTURES] = true;
}

// `_events` holds a function or an array for each type, because packages read it.
function listenersOf(emitter, type) {
  const entry = emitter._events?.[type];
  return entry === undefined ? [] : typeof entry === "function" ? [entry] : entry.slice();
}

function store(emitter, type, list) {
  if (emitter._events === undefined) [emitter._events, emitter._eventsCount] = [{ __proto__: null }, 0];
  emitter._eventsCount += (list.length > 0) - (emitter._events[type] !== undefined);
  if (list.length === 0) delete emitter._events[type];
  else emitter._events[type] = list.length === 1 ? list[0] : list;
}

function add(emitter, type, listener, isFirst) {
  checkType(listener, "listener", "function");
  if (emitter._events?.newListener) emitter.emit("newListener", type, listener.listener ?? listener);
  const list = listenersOf(emitter, type), limit = emitter._maxListeners ?? EventEmitter.defaultMaxListeners;
  list[isFirst ? "unshift" : "push"](listener);
  list.warned = emitter._events?.[type]?.warned;
  store(emitter, type, list);
  if (limit > 0 && list.length > limit && !list.warned) {
    list.warned = true;
    const message = `Possible EventEmitter memory leak detected. ${list.length} ${String(type)} listeners added to ` +
      `[${emitter.constructor?.name}]. MaxListeners is ${limit}. Use emitter.setMaxListeners() to increase limit`;
    const warning = Object.assign(new Error(message), {
      name: "MaxListenersExceededWarning", emitter, type, count: list.length,
    });
    require("node:process").emitWarning(warning);
  }
  return emitter;
}

function wrapOnce(emitter, type, listener) {
  let hasFired = false;
  const wrapper = (...args) => {
    if (hasFired) return undefined;
    hasFired = true;
    emitter.removeListener(type, wrapper);
    return listener.apply(emitter, args);
  };
  wrapper.listener = checkType(listener, "listener", "function");
  return wrapper;
}

function forwardRejection(emitter, error, type, args) {
  if (typeof emitter[captureRejectionSymbol] === "function") {
    return emitter[captureRejectionSymbol](error, type, ...args);
  }
  emitter[CAPTURES] = false;
  try {
    emitter.emit("error", error);
  } finally {
    emitter[CAPTURES] = true;
  }
}

function unhandled(error) {
  if (error instanceof Error) return error;
  const message = `Unhandled error. (${require("node/inspect").inspect(error)})`;
  return Object.assign(codedError(Error, "ERR_UNHANDLED_ERROR", message), { context: error });
}

function checkLimit(count) {
  if (!(checkType(count, "setMaxListeners", "number") >= 0)) throw outOfRange("setMaxListeners", ">= 0", count);
  return count;
}

const { prototype } = EventEmitter;
Object.assign(prototype, {
  _events: undefined, _eventsCount: 0, _maxListeners: undefined,
  addListener(type, listener) { return add(this, type, listener, false); },
  prependListener(type, listener) { return add(this, type, listener, true); },
  once(type, listener) { this.on(type, wrapOnce(this, type, listener)); return this; },
  prependOnceListener(type, listener) { this.prependListener(type, wrapOnce(this, type, listener)); return this; },
  removeListener(type, listener) {
    checkType(listener, "listener", "function");
    const list = listenersOf(this, type);
    const index = list.findLastIndex((item) => item === listener || item.listener === listener);
    if (index < 0) return this;
    const [removed] = list.splice(index, 1);
    store(this, type, list);
    if (this._events.removeListener) this.emit("removeListener", type, removed.listener ?? removed);
    return this;
  },
  removeAllListeners(...args) {
    const types = args.length > 0 ? [args[0]] : [
      ...this.eventNames().filter((type) => type !== "removeListener"), "removeListener",
    ];
    for (const type of types) {
      if (this._events?.removeListener) for (const item of listenersOf(this, type).reverse()) {
        this.removeListener(type, item);
      }
      else if (this._events) store(this, type, []);
    }
    return this;
  },
  emit(type, ...args) {
    if (type === "error" && this._events?.[errorMonitor]) this.emit(errorMonitor, ...args);
    if (this._events?.[type] === undefined) {
      if (type === "error") throw unhandled(args[0]);
      return false;
    }
    for (const listener of listenersOf(this, type)) {
      const result = listener.apply(this, args);
      if (this[CAPTURES]) {
        result?.then?.(undefined, (error) => queueMicrotask(() => forwardRejection(this, error, type, args)));
      }
    }
    return true;
  },
  listeners(type) { return listenersOf(this, type).map((item) => item.listener ?? item); },
  rawListeners(type) { return listenersOf(this, type); },
  listenerCount(type, listener) {
    const list = listenersOf(this, type);
    return (listener ? list.filter((item) => item === listener || item.listener === listener) : list).length;
  },
  eventNames() { return this._events ? Reflect.ownKeys(this._events) : []; },
  setMaxListeners(count) { this._maxListeners = checkLimit(count); return this; },
  getMaxListeners() { return this._maxListeners ?? EventEmitter.defaultMaxListeners; },
});
prototype.on = prototype.addListener;
prototype.off = prototype.removeListener;

// Listens to an emitter or an EventTarget, and returns the function that stops it.
function listen(target, type, listener) {
  const [start, stop] = typeof target?.on === "function" ? ["on", "removeListener"] : [
    "addEventListener", "removeEventListener",
  ];
  if (typeof target?.[start] !== "function") throw invalidType("emitter", "an instance of EventEmitter", target);
  target[start](type, listener);
  return () => target[stop](type, listener);
}

// Passes an emitter's errors and the abort of a signal to `fail`. Returns the functions that stop it.
function listenForFailure(emitter, type, signal, fail) {
  const stops = signal ? [listen(signal, "abort", () => fail(abortError(signal)))] : [];
  if (type !== "error" && typeof emitter.on === "function") stops.push(listen(emitter, "error", fail));
  return stops;
}

function once(emitter, type, options = {}) {
  return new Promise((resolve, reject) => {
    const signal = checkSignal(checkType(options, "options", "object").signal);
    if (signal?.aborted) throw abortError(signal);
    const finish = (settle, value) => { stops.forEach((stop) => stop()); settle(value); };
    const stops = [listen(emitter, type, (...args) => finish(resolve, args))];
    stops.push(...listenForFailure(emitter, type, signal, (error) => finish(reject, error)));
  });
}

function on(emitter, type, options = {}) {
  const signal = checkSignal(checkType(options, "options", "object").signal), events = [], readers = [];
  if (signal?.aborted) throw abortError(signal);
  let isDone = false, failure;
  function finish() {
    isDone = true;
    stops.splice(0).forEach((stop) => stop());
    for (const reader of readers.splice(0)) reader.resolve({ value: undefined, done: true });
    return Promise.resolve({ value: undefined, done: true });
  }
  function fail(error) {
    if (readers.length > 0) readers.shift().reject(error);
    else failure = { error };
    finish();
  }
  const push = (...value) =>
    (readers.length > 0 ? readers.shift().resolve({ value, done: false }) : events.push(value));
  const stops = [listen(emitter, type, push), ...listenForFailure(emitter, type, signal, fail)];
  for (const name of options.close ?? []) stops.push(listen(emitter, name, finish));
  return {
    next() {
      if (events.length > 0) return Promise.resolve({ value: events.shift(), done: false });
      if (!failure) return isDone ? finish() : new Promise((resolve, reject) => readers.push({ resolve, reject }));
      const { error } = failure;
      failure = undefined;
      return Promise.reject(error);
    },
    return: finish,
    throw: fail,
    [Symbol.asyncIterator]() { return this; },
  };
}

function addAbortListener(signal, listener) {
  checkSignal(signal ?? null, "signal");
  checkType(listener, "listener", "function");
  if (signal.aborted) queueMicrotask(() => listener());
  else signal.addEventListener("abort", listener, { once: true });
  return { [Symbol.dispose]: () => signal.removeEventListener("abort", listener) };
}

class EventEmitterAsyncResource extends EventEmitter {
  #resource = new (require("node:async_hooks").AsyncResource)();

  get asyncResource() { return this.#resource; }
  emit(...args) { return this.#resource.runInAsyncScope(super.emit, this, ...args); }
  emitDestroy() { this.#resource.emitDestroy(); }
}

const targetOnly = unsupported("events", "getEventListeners");
return Object.assign(EventEmitter, {
  EventEmitter, EventEmitterAsyncResource, addAbortListener, captureRejectionSymbol, errorMonitor, init, on, once,
  captureRejections: false, defaultMaxListeners: 10, usingDomains: false,
  getEventListeners: (emitter, type) => emitter.listeners?.(type) ?? targetOnly.getEventListeners(),
  getMaxListeners: (emitter) => emitter.getMaxListeners?.() ?? EventEmitter.defaultMaxListeners,
  listenerCount: (emitter, type) => prototype.listenerCount.call(emitter, type),
  // An EventTarget has no limit.
  setMaxListeners(count = EventEmitter.defaultMaxListeners, ...targets) {
    checkLimit(count);
    if (targets.length === 0) EventEmitter.defaultMaxListeners = count;
    for (const target of targets) target.setMaxListeners?.(count);
  },
});
