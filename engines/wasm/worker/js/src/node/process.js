// node:process. It describes workerd's imaginary process, and reveals nothing about the real one.
const EventEmitter = require("node/emitter");
const { checkType, unsupported } = require("node/errors");
const { getBuiltinModule, isEnabled, settings } = require("node/globals");
const NODE_VERSION = "22.23.4";

const isPopulated = isEnabled("nodejs_compat_populate_process_env", "nodejs_compat_do_not_populate_process_env",
  "2025-04-01");
const env = new Proxy(isPopulated ? { ...settings.variables } : {}, {
  set: (target, name, value) => Reflect.set(target, name, `${value}`),
});

// As in workerd, this is a microtask and does not overtake promises.
function nextTick(callback, ...args) {
  checkType(callback, "callback", "function");
  queueMicrotask(() => callback(...args));
}

function emitWarning(warning, type, code) {
  if (typeof type === "object") ({ type, code } = type ?? {});
  if (!(warning instanceof Error)) {
    warning = Object.assign(new Error(checkType(warning, "warning", "string")), {
      name: typeof type === "string" ? type : "Warning",
    });
    if (typeof code === "string") warning.code = code;
  }
  nextTick(() => process.emit("warning", warning) || console.warn(`${warning.name}: ${warning.message}`));
}

const nanoseconds = () => BigInt(Math.round(performance.now() * 1e6));
function hrtime([seconds, rest] = [0, 0]) {
  const elapsed = nanoseconds() - BigInt(seconds) * 1000000000n - BigInt(rest);
  return [Number(elapsed / 1000000000n), Number(elapsed % 1000000000n)];
}

// Each complete line is a console message.
function createOutput(fd, log) {
  const decoder = new (require("node:string_decoder").StringDecoder)();
  let rest = "";
  const flush = () => { if (rest) log("%s", rest); rest = ""; };
  return Object.assign(new (require("node:stream").Writable)({
    write(chunk, _, done) {
      const lines = (rest + decoder.write(chunk)).split("\n");
      rest = lines.pop();
      for (const line of lines) log("%s", line);
      if (rest) queueMicrotask(flush);
      done();
    },
  }), { fd });
}

let directory = "/bundle";
const members = {
  env, nextTick, emitWarning, getBuiltinModule,
  arch: "x64", argv: ["workerd"], argv0: "workerd", config: { variables: {} }, execArgv: [], execPath: "",
  exitCode: undefined, features: {}, pid: 1, platform: "linux", ppid: 0, release: { name: "node" }, title: "workerd",
  version: `v${NODE_VERSION}`, versions: { node: NODE_VERSION, v8: "" }, allowedNodeEnvironmentFlags: new Set(),
  noDeprecation: false, throwDeprecation: false, traceDeprecation: false,
  cwd: () => directory,
  chdir(path) { directory = require("node:path").resolve(directory, path); },
  hrtime: Object.assign(hrtime, { bigint: nanoseconds }),
  // workerd returns these constants too, and logging libraries read them.
  memoryUsage: Object.assign(() =>
    ({ rss: 0, heapTotal: 0, heapUsed: 0, external: 0, arrayBuffers: 0 }), { rss: () => 0 }),
  uptime: () => 0, umask: () => 0o22, getuid: () => 0, geteuid: () => 0, getgid: () => 0, getegid: () => 0,
  ...unsupported("process", `abort availableMemory binding constrainedMemory cpuUsage dlopen exit getActiveResourcesInfo
    getgroups kill loadEnvFile resourceUsage setSourceMapsEnabled setUncaughtExceptionCaptureCallback setegid seteuid
    setgid setgroups setuid`),
};
const process = Object.assign(new EventEmitter(), members, { [Symbol.toStringTag]: "process" });
const exports = { ...members, default: process };
for (const name of ["addListener", "emit", "off", "on", "once", "removeListener"]) {
  exports[name] = process[name].bind(process);
}

// The streams are created on first use. An import reads every named export, so there they are proxies.
for (const [name, create] of Object.entries({
  stdin: () => Object.assign(require("node:stream").Readable.from([], { objectMode: false }), { fd: 0 }),
  stdout: () => createOutput(1, console.log),
  stderr: () => createOutput(2, console.error),
})) {
  const set = (value) => Object.defineProperty(process, name, { value, writable: true })[name];
  Object.defineProperty(process, name, { get: () => set(create()), set, enumerable: true, configurable: true });
  exports[name] = new Proxy({}, {
    get: (_, key) => process[name][key],
    set: (_, key, value) => Reflect.set(process[name], key, value),
    has: (_, key) => key in process[name],
    getPrototypeOf: () => Object.getPrototypeOf(process[name]),
  });
}

return exports;
