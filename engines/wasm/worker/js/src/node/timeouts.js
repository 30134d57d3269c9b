// node:timers and node:timers/promises. Timers end with their request, so `unref` changes nothing but `hasRef`.
const timers = require("timers");
const { abortError, checkSignal, checkType, unsupported } = require("node/errors");

class Timeout {
  #start; #id; #firstId; #hasRef = true;

  constructor(start) {
    this.#start = start;
    this.#firstId = this.#id = start(this);
  }
  refresh() {
    if (this.#id === undefined) return this;
    timers.clearTimeout(this.#id);
    this.#id = this.#start(this);
    return this;
  }
  close() {
    timers.clearTimeout(this.#id);
    this.#id = undefined;
    return this;
  }
  ref() { this.#hasRef = true; return this; }
  unref() { this.#hasRef = false; return this; }
  hasRef() { return this.#hasRef; }
  [Symbol.toPrimitive]() { return this.#id ?? this.#firstId; }
  [Symbol.dispose]() { this.close(); }
}

function create(start, callback, delay, args) {
  checkType(callback, "callback", "function");
  return new Timeout((timeout) => start(() => callback.apply(timeout, args), delay));
}

const setTimeout = (callback, delay, ...args) => create(timers.setTimeout, callback, delay, args);
const setInterval = (callback, delay, ...args) => create(timers.setInterval, callback, delay, args);
const setImmediate = (callback, ...args) => create(timers.setTimeout, callback, 0, args);
const clear = (timer) => void (timer instanceof Timeout ? timer.close() : timers.clearTimeout(timer));

function wait(delay, value, options = {}) {
  return new Promise((resolve, reject) => {
    const signal = checkSignal(checkType(options, "options", "object").signal);
    if (signal?.aborted) throw abortError(signal);
    const abort = () => { timers.clearTimeout(id); reject(abortError(signal)); };
    const id = timers.setTimeout(() => { signal?.removeEventListener("abort", abort); resolve(value); }, delay);
    signal?.addEventListener("abort", abort, { once: true });
  });
}

const promises = {
  setTimeout: wait,
  setImmediate: (value, options) => wait(0, value, options),
  async* setInterval(delay, value, options) {
    for (let next = Date.now(); ;) yield await wait((next += delay) - Date.now(), value, options);
  },
  scheduler: { wait: (delay, options) => wait(delay, undefined, options), yield: () => wait(0) },
};
setTimeout[Symbol.for("nodejs.util.promisify.custom")] = promises.setTimeout;
setImmediate[Symbol.for("nodejs.util.promisify.custom")] = promises.setImmediate;

return {
  Timeout, clearImmediate: clear, clearInterval: clear, clearTimeout: clear, promises, setImmediate, setInterval,
  setTimeout, ...unsupported("timers", "active enroll unenroll"),
};
