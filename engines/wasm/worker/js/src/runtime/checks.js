// Checks the limits before each built-in method that can scan a large value without allocating or calling back.
// That slows every call, so only a Worker that has had a thread abandoned runs this. Methods that take a regular
// expression are left out, because `regexp.js` looks at their caller. The getter of `stack` must use none of these.
const METHODS = "copyWithin fill includes indexOf join lastIndexOf reverse set shift sort splice unshift";
const { isOverLimit } = native, { apply } = Reflect;
const handler = {
  __proto__: null,
  apply(method, receiver, values) {
    // The loop reaches the interrupt handler at once, and no script can catch its error.
    if (isOverLimit()) for (;;);
    return apply(method, receiver, values);
  },
};
for (const prototype of [String.prototype, Array.prototype, Object.getPrototypeOf(Uint8Array.prototype)]) {
  for (const name of METHODS.split(" ")) if (name in prototype) prototype[name] = new Proxy(prototype[name], handler);
}

return {};
