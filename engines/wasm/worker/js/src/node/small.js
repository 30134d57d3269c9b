// Node.js modules that are a few lines over other parts of the runtime. Each function returns one module's exports.
const { codedError, unsupported } = require("node/errors");
const { getBuiltinModule, settings } = require("node/globals");
const pick = (source, names) => Object.fromEntries(names.split(/\s+/).map((name) => [name, source[name]]));
const SIGNALS = {
  SIGHUP: 1, SIGINT: 2, SIGQUIT: 3, SIGABRT: 6, SIGKILL: 9, SIGUSR1: 10, SIGUSR2: 12, SIGPIPE: 13, SIGTERM: 15,
};

function createRequire() {
  function load(id) {
    const exports = getBuiltinModule(id);
    if (exports !== undefined) return exports;
    throw codedError(Error, "MODULE_NOT_FOUND",
      `Cannot find module '${id}': require() loads only built-in modules at run time`);
  }
  return Object.assign(load, { cache: {}, extensions: {}, resolve: (id) => load(id) && id });
}

function module() {
  const builtinModules = settings.extensions.filter((name) => name.startsWith("node:")).map((name) => name.slice(5))
    .sort();
  const { Module, ...rest } = unsupported("module", `Module SourceMap _load _resolveFilename enableCompileCache
    findPackageJSON findSourceMap register registerHooks runMain stripTypeScriptTypes syncBuiltinESMExports wrap`);
  const isBuiltin = (id) => builtinModules.includes(`${id}`.replace(/^node:/, ""));
  Module.prototype.require = createRequire();
  return Object.assign(Module, rest, {
    Module, builtinModules, createRequire, isBuiltin, _cache: {}, _extensions: {}, globalPaths: [],
  });
}

// These are workerd's values. They reveal nothing about the machine.
function os() {
  const values = {
    arch: "x64", availableParallelism: 1, cpus: [], endianness: "LE", freemem: 0, getPriority: 0, homedir: "/tmp/",
    hostname: "localhost", loadavg: [0, 0, 0], machine: "x86_64", networkInterfaces: {}, platform: "linux", release: "",
    tmpdir: "/tmp/", totalmem: 0, type: "Linux", uptime: 0, userInfo: {}, version: "",
  };
  const functions = Object.entries(values).map(([name, value]) => [name, () => structuredClone(value)]);
  const constants = { errno: {}, priority: {}, signals: SIGNALS };
  return {
    ...Object.fromEntries(functions), EOL: "\n", constants, devNull: "/dev/null", ...unsupported("os", "setPriority"),
  };
}

function consumers() {
  const { Buffer } = require("node:buffer");
  const toChunk = (chunk) => (chunk instanceof Uint8Array ? chunk : Buffer.from(chunk));
  const buffer = async (stream) => Buffer.concat(await Array.fromAsync(stream, toChunk));
  const arrayBuffer = async (stream) => (await buffer(stream)).buffer;
  const text = async (stream) => new TextDecoder().decode(await buffer(stream));
  return {
    arrayBuffer, buffer, text,
    blob: async (stream) => new Blob([await buffer(stream)]),
    bytes: async (stream) => new Uint8Array(await arrayBuffer(stream)),
    json: async (stream) => JSON.parse(await text(stream)),
  };
}

function http(protocol) {
  const { Server, ServerResponse } = require("node/http_server");
  return {
    ...require("node/http_message").exports, ...require("node/http_client").createClient(protocol), Server,
    ServerResponse,
    createServer: (options, listener) => new Server(options, listener),
  };
}

return {
  module, os,
  "assert/strict": () => require("node:assert").strict,
  console: () => ({ ...console, ...unsupported("console", "Console"), default: console }),
  constants: () => ({ ...SIGNALS, ...require("node:fs").constants }),
  http: () => http("http:"),
  https: () => http("https:"),
  "path/posix": () => require("node:path").posix,
  "path/win32": () => require("node:path").win32,
  perf_hooks: () => ({
    performance, constants: {},
    ...unsupported("perf_hooks", `Performance PerformanceEntry PerformanceMark PerformanceMeasure PerformanceObserver
      PerformanceObserverEntryList PerformanceResourceTiming createHistogram monitorEventLoopDelay`),
  }),
  "stream/consumers": consumers,
  "stream/promises": () => require("node:stream").promises,
  "stream/web": () => pick(globalThis, `ByteLengthQueuingStrategy CompressionStream CountQueuingStrategy
    DecompressionStream ReadableByteStreamController ReadableStream ReadableStreamBYOBReader ReadableStreamBYOBRequest
    ReadableStreamDefaultController ReadableStreamDefaultReader TextDecoderStream TextEncoderStream TransformStream
    TransformStreamDefaultController WritableStream WritableStreamDefaultController WritableStreamDefaultWriter`),
  sys: () => require("node:util"),
  "timers/promises": () => require("node:timers").promises,
  tty: () => ({ isatty: () => false, ...unsupported("tty", "ReadStream WriteStream") }),
  "util/types": () => require("node/types").types,
};
