// Timers. They belong to the running request and are cancelled with it.
const { context } = require("core");
const MAX_DELAY = 2 ** 31 - 1;
const delayOf = (value) => Math.min(Math.max(Math.ceil(+value) || 0, 0), MAX_DELAY);

function setTimeout(callback, delay, ...args) {
  if (typeof callback !== "function") throw new TypeError("setTimeout: the callback is not a function");
  return native.start(context.bind(() => callback(...args)), delayOf(delay));
}

function setInterval(callback, delay, ...args) {
  if (typeof callback !== "function") throw new TypeError("setInterval: the callback is not a function");
  delay = Math.max(delayOf(delay), 1);
  const run = context.bind(() => {
    native.start(run, delay, id);
    callback(...args);
  });
  const id = native.start(run, delay);
  return id;
}

function clearTimeout(id) {
  if (Number.isSafeInteger(+id) && +id > 0) native.cancel(+id);
}

const scheduler = {
  wait: (delay, { signal } = {}) => new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const id = setTimeout(resolve, delay);
    signal?.addEventListener("abort", () => (clearTimeout(id), reject(signal.reason)));
  }),
};

return { clearInterval: clearTimeout, clearTimeout, scheduler, setInterval, setTimeout };
