// node:async_hooks. A frame holds the stores that are visible to the running code.
//
// QuickJS has no hook for `await`, so frames follow promise jobs by their position in the job queue:
// - A job that is queued at once has the frame of the code that queued it. Marker jobs divide the queue into segments
//   with one frame each.
// - A reaction to a pending promise is queued later, by other code. `await` and `then` both read the promise's
//   `constructor` first. Its getter puts marker reactions around theirs, which restore the frame.
// - `await` of another thenable reads no `constructor`. The engine's hook reports the promise that wraps it.
const { context } = require("core");
const { checkType, unsupported, unsupportedError } = require("node/errors");
const { addReaction, classId, currentRequest, promiseState } = native;
const enqueue = queueMicrotask, NativePromise = Promise, ROOT = { stores: new Map(), request: 0 };

let current = ROOT, isEnabled = false;
// The frames of the closed segments, the frame of the open one at the end, and whether that one may hold jobs.
const segments = [];
let tail = ROOT, isTailUsed = true;
// The frame of the reactions that are running, which takes precedence over their segment's.
let restored, wasMarker = false;
// The promises that have an opening marker but no closing one yet.
const opened = new Set();
// The promise that subscribes to a thenable in this job, unless that has passed it on to a promise's `then`.
let subscriber;
// The pending promises that wait for other thenables, and for each one its `{ frame, request }`.
const waiting = [], waiters = new Map();

const endSegment = () => { wasMarker = true; segments.shift(); };
const endReactions = () => { wasMarker = true; restored = undefined; };
const restorer = (frame) => frame.restore ??= () => { wasMarker = true; restored = frame; };

function closeSegment(frame) {
  segments.push(frame);
  enqueue(endSegment);
  isTailUsed = false;
}

function forget(promise) {
  if (waiters.delete(promise)) waiting.splice(waiting.indexOf(promise), 1);
  native.watchFulfilment(waiting.length > 0);
}

// Labels what the code since the last call has queued.
function settle() {
  if (opened.size > 0) {
    for (const promise of opened) addReaction(promise, endReactions);
    opened.clear();
  }
  // No hook reports a rejection, so its reaction is in this segment. It must not see the stores of another request.
  for (let index; waiting.length > 0 && (index = native.findRejected(waiting)) !== undefined;) {
    if (waiters.get(waiting[index]).request !== tail.request && isTailUsed) closeSegment(ROOT);
    forget(waiting[index]);
  }
}

function activate(frame) {
  if (frame !== tail && isTailUsed) closeSegment(tail);
  current = tail = frame;
}

function beforeJob(hasJob) {
  if (!wasMarker) {
    isTailUsed = true;
    if (subscriber && promiseState(subscriber) === 0) {
      waiting.push(subscriber);
      waiters.set(subscriber, { frame: current, request: current.request || currentRequest() });
      addReaction(subscriber, endReactions);
      native.watchFulfilment(true);
    }
    subscriber = undefined;
    if (!hasJob) isTailUsed = false;
    settle();
  }
  wasMarker = false;
  if (hasJob) return activate(restored ?? segments[0] ?? tail);
  current = tail = ROOT;
  restored = undefined;
  for (const [promise, { request }] of waiters) if (!native.isRunning(request)) forget(promise);
}

function onPromise(promise, isFulfilled) {
  if (!isFulfilled) subscriber = promise;
  else if (waiters.has(promise)) {
    enqueue(restorer(waiters.get(promise).frame));
    forget(promise);
  }
}

function enable() {
  isEnabled = true;
  const { prototype } = NativePromise, { then } = prototype, { resolve } = NativePromise;
  const { promise, reject } = NativePromise.withResolvers(), PROMISE = classId(promise), REJECT = classId(reject);
  let isPaused = false;
  function track(value) {
    if (isPaused || classId(value) !== PROMISE || promiseState(value) !== 0 || opened.has(value)) return;
    opened.add(value);
    addReaction(value, restorer(current));
  }
  Object.defineProperty(prototype, "constructor", {
    get() { track(this); return NativePromise; },
    set(value) { Object.defineProperty(this, "constructor", { value, writable: true, configurable: true }); },
  });
  // A subclass hides the getter.
  prototype.then = function (onFulfilled, onRejected) {
    if (subscriber && classId(onRejected) === REJECT) subscriber = undefined;
    track(this);
    return then.call(this, onFulfilled, onRejected);
  };
  // This reads `constructor` without adding a reaction. A marker would hide an unhandled rejection.
  NativePromise.resolve = function (value) {
    isPaused = classId(value) === PROMISE && Object.getPrototypeOf(value) === prototype;
    try {
      return resolve.call(this, value);
    } finally {
      isPaused = false;
    }
  };
  context.bind = (callback) => bindTo(current, callback);
  native.enable(beforeJob, onPromise);
}

function switchTo(frame) {
  isTailUsed = true;
  settle();
  activate(frame);
}

function runIn(frame, callback, thisArg, args) {
  const previous = current;
  if (frame === previous) return Reflect.apply(callback, thisArg, args);
  switchTo(frame);
  try {
    return Reflect.apply(callback, thisArg, args);
  } finally {
    switchTo(previous);
  }
}

const bindTo = (frame, callback) => function (...args) { return runIn(frame, callback, this, args); };

class AsyncLocalStorage {
  #defaultValue; #name;

  constructor({ defaultValue, name = "" } = {}) {
    this.#defaultValue = defaultValue;
    this.#name = `${name}`;
    if (!isEnabled) enable();
  }
  static bind(callback) { return bindTo(current, checkType(callback, "fn", "function")); }
  static snapshot() { return bindTo(current, (callback, ...args) => callback(...args)); }
  get name() { return this.#name; }
  getStore() { return current.stores.has(this) ? current.stores.get(this) : this.#defaultValue; }
  run(store, callback, ...args) {
    const frame = { stores: new Map(current.stores).set(this, store), request: current.request || currentRequest() };
    return runIn(frame, checkType(callback, "callback", "function"), undefined, args);
  }
  exit(callback, ...args) { return this.run(undefined, callback, ...args); }
  // workerd does not have these either.
  enterWith() { throw unsupportedError("asyncLocalStorage.enterWith"); }
  disable() { throw unsupportedError("asyncLocalStorage.disable"); }
}

// As in workerd, resources have no IDs and hooks are never called. Tracing libraries register them regardless.
class AsyncResource {
  #frame = current;

  static bind(callback, type, thisArg) { return new AsyncResource().bind(callback, thisArg); }
  runInAsyncScope(callback, thisArg, ...args) { return runIn(this.#frame, callback, thisArg, args); }
  bind(callback, thisArg) {
    checkType(callback, "fn", "function");
    const bound = bindTo(this.#frame, thisArg === undefined ? callback : callback.bind(thisArg));
    return Object.defineProperties(bound, { length: { value: callback.length }, asyncResource: { value: this } });
  }
  asyncId() { return 0; }
  triggerAsyncId() { return 0; }
  emitDestroy() { return this; }
}

return {
  AsyncLocalStorage, AsyncResource, asyncWrapProviders: {}, executionAsyncId: () => 0, triggerAsyncId: () => 0,
  createHook: () => ({ enable() { return this; }, disable() { return this; } }),
  ...unsupported("async_hooks", "executionAsyncResource"),
};
