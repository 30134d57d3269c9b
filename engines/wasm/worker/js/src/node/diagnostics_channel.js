// node:diagnostics_channel.
const { report } = require("core");
const { checkType, invalidType } = require("node/errors");
const EVENTS = ["start", "end", "asyncStart", "asyncEnd", "error"];
const channels = new Map();

class Channel {
  #subscribers = []; #stores = new Map();

  constructor(name) { this.name = name; }
  get hasSubscribers() { return this.#subscribers.length + this.#stores.size > 0; }
  subscribe(subscriber) {
    this.#subscribers = [...this.#subscribers, checkType(subscriber, "subscription", "function")];
  }
  unsubscribe(subscriber) {
    const index = this.#subscribers.indexOf(subscriber);
    if (index >= 0) this.#subscribers = this.#subscribers.toSpliced(index, 1);
    return index >= 0;
  }
  bindStore(store, transform = (data) => data) { this.#stores.set(store, transform); }
  unbindStore(store) { return this.#stores.delete(store); }
  publish(data) {
    for (const subscriber of this.#subscribers) {
      try {
        subscriber(data, this.name);
      } catch (error) {
        report(error);
      }
    }
  }
  runStores(data, callback, thisArg, ...args) {
    const run = () => { this.publish(data); return callback.apply(thisArg, args); };
    return [...this.#stores].reduce((next, [store, transform]) => () => store.run(transform(data), next), run)();
  }
}

function channel(name) {
  if (typeof name !== "string" && typeof name !== "symbol") {
    throw invalidType("channel", "one of type string or symbol", name);
  }
  return channels.get(name) ?? channels.set(name, new Channel(name)).get(name);
}

class TracingChannel {
  constructor(source) {
    for (const event of EVENTS) {
      this[event] = typeof source === "string" ? channel(`tracing:${source}:${event}`) : source[event];
    }
  }
  get hasSubscribers() { return EVENTS.some((event) => this[event].hasSubscribers); }
  subscribe(handlers) { for (const event of EVENTS) if (handlers[event]) this[event].subscribe(handlers[event]); }
  unsubscribe(handlers) {
    return EVENTS.map((event) => !handlers[event] || this[event].unsubscribe(handlers[event])).every(Boolean);
  }

  #fail(context, error) {
    context.error = error;
    this.error.publish(context);
    return error;
  }
  #trace(context, run) {
    return this.start.runStores(context, () => {
      try {
        return run();
      } catch (error) {
        throw this.#fail(context, error);
      } finally {
        this.end.publish(context);
      }
    });
  }
  traceSync(callback, context = {}, thisArg, ...args) {
    return this.#trace(context, () => context.result = callback.apply(thisArg, args));
  }
  tracePromise(callback, context = {}, thisArg, ...args) {
    if (!this.hasSubscribers) return callback.apply(thisArg, args);
    return this.#trace(context, () => Promise.resolve(callback.apply(thisArg, args))
      .then((result) => context.result = result, (error) => { throw this.#fail(context, error); })
      .finally(() => { this.asyncStart.publish(context); this.asyncEnd.publish(context); }));
  }
  traceCallback(operation, position = -1, context = {}, thisArg, ...args) {
    const callback = checkType(args.at(position), "callback", "function");
    const traced = (...results) => {
      if (results[0]) this.#fail(context, results[0]);
      else context.result = results[1];
      try {
        return this.asyncStart.runStores(context, callback, undefined, ...results);
      } finally {
        this.asyncEnd.publish(context);
      }
    };
    return this.#trace(context, () => operation.apply(thisArg, args.with(position, traced)));
  }
}

return {
  Channel, TracingChannel, channel,
  hasSubscribers: (name) => channels.get(name)?.hasSubscribers ?? false,
  subscribe: (name, subscriber) => channel(name).subscribe(subscriber),
  tracingChannel: (source) => new TracingChannel(source),
  unsubscribe: (name, subscriber) => channel(name).unsubscribe(subscriber),
};
