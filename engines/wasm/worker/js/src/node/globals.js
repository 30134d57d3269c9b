// The Worker's compatibility settings, and the globals of Node.js.
const { defineGlobals } = require("core");
const settings = { flags: [], date: undefined, variables: {}, extensions: [] };

// Returns whether a behaviour of workerd is active, given its two flags and the date from which it is the default.
function isEnabled(enableFlag, disableFlag, since) {
  if (settings.flags.includes(enableFlag)) return true;
  return !settings.flags.includes(disableFlag) && (settings.date ?? since) >= since;
}

function install(flags, date, variables, extensions, hasGlobals) {
  Object.assign(settings, { flags, date, variables, extensions });
  if (!hasGlobals) return;
  globalThis.global = globalThis;
  defineGlobals("node:buffer", ["Buffer"]);
  defineGlobals("node/globals", ["process"]);
  defineGlobals("node/timeouts", ["setImmediate", "clearImmediate"]);
  if (isEnabled("enable_nodejs_global_timers", "no_nodejs_global_timers", "2026-02-10")) {
    defineGlobals("node/timeouts", ["setTimeout", "setInterval", "clearTimeout", "clearInterval"]);
  }
}

// Returns the default export of a built-in module, or `undefined` if there is none of that name.
function getBuiltinModule(specifier) {
  const id = `${specifier}`.replace(/\/(browser(\.js)?)?$/, "");
  const name = /^(node|cloudflare):/.test(id) ? id : `node:${id}`;
  if (!settings.extensions.includes(name)) return undefined;
  const exports = require(name);
  return exports.default ?? exports;
}

return {
  getBuiltinModule, install, isEnabled, settings,
  get process() { return require("node:process").default; },
};
