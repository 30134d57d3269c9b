export const utf8 = (text) => new TextEncoder().encode(text);
export const hex = (data) => Array.from(new Uint8Array(data), (byte) => byte.toString(16).padStart(2, "0")).join("");

// Returns a function's result or the name of its error. Messages differ between runtimes.
export function attempt(action) {
  try {
    return action();
  } catch (error) {
    return { threw: error.name };
  }
}

export const attempts = (...actions) => Promise.all(actions.map(async (action) => action()).map((promise) =>
  promise.catch((error) => ({ threw: error.name }))));

// Returns an object for each choice of one value per key.
export const combinations = (choices) => Object.entries(choices).reduce(
  (list, [key, values]) => list.flatMap((options) => values.map((value) => ({ ...options, [key]: value }))), [{}]);
