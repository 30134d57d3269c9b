import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { EventEmitter } from "node:events";

const storage = new AsyncLocalStorage(), other = new AsyncLocalStorage();
const store = () => storage.getStore() ?? null;
const sleep = (delay) => new Promise((resolve) => setTimeout(resolve, delay));
class Subclass extends Promise {}

async function* generate() {
  yield store();
  await sleep(1);
  yield store();
}

const pauses = [
  () => 1, () => Promise.resolve(), () => sleep(1), async () => sleep(0), () => Promise.all([sleep(1), 2]),
  () => Promise.race([sleep(1)]).finally(() => sleep(0)), () => new Subclass((resolve) => setTimeout(resolve)),
  () => ({ then: (resolve) => resolve() }), () => ({ then: (...handlers) => sleep(1).then(...handlers) }),
  () => new Response("text").text(), () => import("node:os"), () => storage.run("inner", () => sleep(1)),
];

export function storesFollowAwait() {
  return Promise.all(["a", "b", undefined].map((name) => storage.run(name, async () => {
    const seen = [];
    for (const pause of pauses) {
      await pause();
      seen.push(store());
    }
    for await (const value of generate()) seen.push(value, store());
    await sleep(1).then(() => Promise.reject()).catch(() => seen.push(store()));
    return seen;
  })));
}

export function storesFollowCallbacks() {
  const schedulers = [setTimeout, setImmediate, queueMicrotask, process.nextTick, (run) => sleep(1).then(run)];
  const observe = (schedule) => new Promise((resolve) => schedule(() => resolve(store())));
  return Promise.all(["a", "b"].flatMap((name) => schedulers.map((schedule) => storage.run(name, observe, schedule))));
}

export function storesDoNotComeFromTheResolver() {
  const shared = Promise.withResolvers(), failing = Promise.withResolvers(), callbacks = [];
  const sources = [shared.promise, failing.promise, { then: (resolve) => callbacks.push(resolve) }];
  async function observe(source) {
    try {
      await source;
    } catch {}
    return store();
  }
  const seen = sources.flatMap((source) =>
    [storage.run("a", observe, source), observe(source), storage.run("b", observe, source)]);
  seen.push(storage.run("resolver", async () => {
    await sleep(1);
    shared.resolve();
    failing.reject();
    callbacks.forEach((callback) => callback());
    await null;
    return store();
  }));
  return Promise.all(seen);
}

export function storesNestAndBind() {
  const emitter = new EventEmitter(), seen = [];
  const [snapshot, bound, resource] = storage.run("outer", () => other.run("second", () => {
    emitter.on("event", () => seen.push(store()));
    seen.push(storage.exit(store), other.getStore());
    return [AsyncLocalStorage.snapshot(), AsyncLocalStorage.bind(store), new AsyncResource("type")];
  }));
  storage.run("later", () =>
    seen.push(snapshot(store), bound(), resource.runInAsyncScope(store), emitter.emit("event")));
  return [...seen, store()];
}

export async function promiseOrderIsUnchanged() {
  const order = [], { promise, resolve } = Promise.withResolvers();
  const steps = async (name, source) => { for (let i = 0; i < 3; i++) order.push(name + await source); };
  const all = Promise.all([
    storage.run(1, steps, "a", promise), steps("b", 0), storage.run(2, steps, "c", Promise.resolve(0)),
  ]);
  resolve(1);
  await all;
  return [order, promise.constructor === Promise, Promise.resolve(promise) === promise];
}
