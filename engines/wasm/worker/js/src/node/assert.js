// node:assert. A generated message shows both values instead of their difference.
const { checkType, codedError, invalidType, unsupported } = require("node/errors");
const show = (value) => require("node/inspect").inspect(value, { depth: 8 });
const isDeepEqual = (...args) => require("node/deep_equal").isDeepEqual(...args);

const MESSAGES = {
  strictEqual: (a, b) => `Expected values to be strictly equal:\n\n${a} !== ${b}\n`,
  notStrictEqual: (a) => `Expected "actual" to be strictly unequal to: ${a}`,
  deepEqual: (a, b) => `Expected values to be loosely deep-equal:\n\n${a}\n\nshould loosely deep-equal\n\n${b}`,
  notDeepEqual: (a) => `Expected "actual" not to be loosely deep-equal to:\n\n${a}`,
  deepStrictEqual: (a, b) => `Expected values to be strictly deep-equal:\n+ actual - expected\n\n+ ${a}\n- ${b}\n`,
  notDeepStrictEqual: (a) => `Expected "actual" not to be strictly deep-equal to:\n\n${a}\n`,
  match: (a, b) => `The input did not match the regular expression ${b}. Input:\n\n${a}\n`,
  doesNotMatch: (a, b) => `The input was expected to not match the regular expression ${b}. Input:\n\n${a}\n`,
};

class AssertionError extends Error {
  constructor(options) {
    const { message, actual, expected, operator } = checkType(options, "options", "object");
    super(message ?? (MESSAGES[operator] ?? ((a, b) => `${a} ${operator} ${b}`))(show(actual), show(expected)));
    Object.assign(this, { generatedMessage: !message, code: "ERR_ASSERTION", actual, expected, operator });
    Object.defineProperty(this, "name", { value: "AssertionError", writable: true, configurable: true });
  }
  toString() { return `${this.name} [${this.code}]: ${this.message}`; }
}

function raise(message, operator, actual, expected) {
  throw message instanceof Error ? message : new AssertionError({ message, actual, expected, operator });
}

const comparison = (operator, test) => (...args) => {
  if (args.length < 2) {
    throw codedError(TypeError, "ERR_MISSING_ARGS", 'The "actual" and "expected" arguments must be specified');
  }
  if (!test(args[0], args[1])) raise(args[2], operator, args[0], args[1]);
};

function matches(text, pattern) {
  if (!(pattern instanceof RegExp)) throw invalidType("regexp", "an instance of RegExp", pattern);
  return typeof text === "string" ? pattern.test(text) : undefined;
}

function isExpected(error, expected) {
  if (expected === undefined) return true;
  if (expected instanceof RegExp) return expected.test(String(error));
  if (typeof expected === "function") {
    if (expected.prototype !== undefined && error instanceof expected) return true;
    return expected !== Error && !Error.isPrototypeOf(expected) && expected.call({}, error) === true;
  }
  const keys = [
    ...Object.keys(checkType(expected, "error", "object")), ...(expected instanceof Error ? ["name", "message"] : []),
  ];
  return Object(error) === error && keys.every((key) => key in error &&
    ((expected[key] instanceof RegExp && matches(error[key], expected[key])) ||
      isDeepEqual(error[key], expected[key], true)));
}

// `outcome` is `{ error }`, or `undefined` after success.
function judge(operator, outcome, expected, message) {
  if (typeof expected === "string") [expected, message] = [undefined, expected];
  const noun = /throw/i.test(operator) ? "exception" : "rejection", detail = message ? `: ${message}` : ".";
  if (operator.startsWith("doesNot")) {
    if (!outcome) return;
    if (!isExpected(outcome.error, expected)) throw outcome.error;
    raise(`Got unwanted ${noun}${detail}\nActual message: "${outcome.error?.message}"`, operator, outcome.error,
      expected);
  }
  if (!outcome) {
    raise(`Missing expected ${noun}${expected?.name ? ` (${expected.name})` : ""}${detail}`, operator, undefined,
      expected);
  }
  if (isExpected(outcome.error, expected)) return;
  raise(message ?? `The error is expected to match ${show(expected)}. Received:\n\n${show(outcome.error)}`, operator,
    outcome.error, expected);
}

const throwing = (operator) => (callback, expected, message) => {
  checkType(callback, "fn", "function");
  let outcome;
  try {
    callback();
  } catch (error) {
    outcome = { error };
  }
  judge(operator, outcome, expected, message);
};

const rejecting = (operator) => async (source, expected, message) => {
  const promise = typeof source === "function" ? source() : source;
  if (typeof promise?.then !== "function") {
    throw invalidType("promiseFn", "of type function or an instance of Promise", promise);
  }
  judge(operator, await promise.then(() => undefined, (error) => ({ error })), expected, message);
};

const looseEqual = (a, b) => a == b || Object.is(a, b);
function ok(value, message) {
  if (!value) raise(message, "==", value, true);
}

const assert = Object.assign(ok, {
  AssertionError, ok,
  equal: comparison("==", looseEqual),
  notEqual: comparison("!=", (a, b) => !looseEqual(a, b)),
  strictEqual: comparison("strictEqual", Object.is),
  notStrictEqual: comparison("notStrictEqual", (a, b) => !Object.is(a, b)),
  deepEqual: comparison("deepEqual", (a, b) => isDeepEqual(a, b, false)),
  notDeepEqual: comparison("notDeepEqual", (a, b) => !isDeepEqual(a, b, false)),
  deepStrictEqual: comparison("deepStrictEqual", (a, b) => isDeepEqual(a, b, true)),
  notDeepStrictEqual: comparison("notDeepStrictEqual", (a, b) => !isDeepEqual(a, b, true)),
  match: comparison("match", matches),
  doesNotMatch: comparison("doesNotMatch", (text, pattern) => matches(text, pattern) === false),
  throws: throwing("throws"), doesNotThrow: throwing("doesNotThrow"),
  rejects: rejecting("rejects"), doesNotReject: rejecting("doesNotReject"),
  fail: (message = "Failed") => raise(message, "fail"),
  ifError(value) {
    if (value != null) raise(`ifError got unwanted exception: ${value.message ?? show(value)}`, "ifError", value, null);
  },
  ...unsupported("assert", "Assert partialDeepStrictEqual"),
});
assert.strict = Object.assign((value, message) => ok(value, message), assert, {
  equal: assert.strictEqual, notEqual: assert.notStrictEqual, deepEqual: assert.deepStrictEqual,
  notDeepEqual: assert.notDeepStrictEqual,
});
assert.strict.strict = assert.strict;
return assert;
