// Events and abort signals (https://dom.spec.whatwg.org/). Targets have no parents, so events do not propagate.
const { inspect, report, tag } = require("core");

const INTERNAL = Symbol();
let stateOf, abortSignal;

class Event {
  #state;
  static { stateOf = (event) => event.#state; }
  constructor(type, options) {
    if (arguments.length === 0) throw new TypeError("An Event needs a type.");
    this.#state = {
      type: `${type}`, bubbles: !!options?.bubbles, cancelable: !!options?.cancelable, composed: !!options?.composed,
      target: null, currentTarget: null, defaultPrevented: false, isTrusted: false, timeStamp: 0, cancelBubble: false,
    };
  }
  get eventPhase() { return this.#state.currentTarget ? 2 : 0; }
  composedPath() { return this.#state.currentTarget ? [this.#state.currentTarget] : []; }
  preventDefault() { this.#state.defaultPrevented = this.#state.cancelable; }
  stopPropagation() { this.#state.cancelBubble = true; }
  stopImmediatePropagation() { this.#state.cancelBubble = this.#state.stopped = true; }
  [inspect]() { return this.#state; }
}
for (const name of Object.keys(stateOf(new Event("")))) {
  Object.defineProperty(Event.prototype, name, { get() { return stateOf(this)[name]; }, configurable: true });
}
Object.assign(Event, { NONE: 0, CAPTURING_PHASE: 1, AT_TARGET: 2, BUBBLING_PHASE: 3 });

class CustomEvent extends Event {
  #detail;
  constructor(type, options) { super(type, options); this.#detail = options?.detail ?? null; }
  get detail() { return this.#detail; }
}

class EventTarget {
  // A map from each type to a map from callbacks to their options.
  #listeners = new Map();

  addEventListener(type, callback, options) {
    const signal = options?.signal, listeners = this.#listeners.get(`${type}`) ?? new Map();
    if (callback == null || signal?.aborted || listeners.has(callback)) return;
    this.#listeners.set(`${type}`, listeners.set(callback, { once: options?.once }));
    signal?.addEventListener("abort", () => listeners.delete(callback));
  }

  removeEventListener(type, callback) { this.#listeners.get(`${type}`)?.delete(callback); }

  dispatchEvent(event) {
    const state = stateOf(event), listeners = this.#listeners.get(state.type);
    if (state.currentTarget) throw new DOMException("The event is already being dispatched.", "InvalidStateError");
    state.target = state.currentTarget = this;
    for (const [callback, options] of [...(listeners ?? [])]) {
      if (state.stopped || listeners.get(callback) !== options) continue;
      if (options.once) listeners.delete(callback);
      try {
        typeof callback === "function" ? callback.call(this, event) : callback.handleEvent(event);
      } catch (error) {
        report(error);
      }
    }
    Object.assign(state, { currentTarget: null, stopped: false, cancelBubble: false });
    return !state.defaultPrevented;
  }
}

class AbortSignal extends EventTarget {
  #reason; #onabort = null;
  #callHandler = (event) => this.#onabort?.(event);
  static {
    abortSignal = (signal, reason = new DOMException("The operation was aborted", "AbortError")) => {
      if (signal.aborted) return signal;
      const event = new Event("abort");
      signal.#reason = reason;
      stateOf(event).isTrusted = true;
      signal.dispatchEvent(event);
      return signal;
    };
  }
  constructor(key) {
    if (key !== INTERNAL) throw new TypeError("Illegal constructor");
    super();
  }
  get aborted() { return this.#reason !== undefined; }
  get reason() { return this.#reason; }
  get onabort() { return this.#onabort; }
  set onabort(handler) {
    this.#onabort = typeof handler === "function" ? handler : null;
    this.addEventListener("abort", this.#callHandler);
  }
  throwIfAborted() { if (this.aborted) throw this.#reason; }

  static abort(reason) { return abortSignal(new AbortSignal(INTERNAL), reason); }
  static timeout(delay) {
    const signal = new AbortSignal(INTERNAL), message = "The operation was aborted due to timeout";
    setTimeout(() => abortSignal(signal, new DOMException(message, "TimeoutError")), delay);
    return signal;
  }
  static any(signals) {
    const signal = new AbortSignal(INTERNAL);
    for (const source of signals) {
      if (source.aborted) return abortSignal(signal, source.#reason);
      source.addEventListener("abort", () => abortSignal(signal, source.#reason), { signal });
    }
    return signal;
  }
}

class AbortController {
  #signal = new AbortSignal(INTERNAL);
  get signal() { return this.#signal; }
  abort(reason) { abortSignal(this.#signal, reason); }
}

tag(AbortController, AbortSignal, CustomEvent, Event, EventTarget);
return { AbortController, AbortSignal, CustomEvent, Event, EventTarget };
