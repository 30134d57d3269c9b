// Node.js modules for files, sockets, processes and the engine. Packages import them without using them, so they load,
// but their functions throw. Each function here returns one module's exports.
const { unsupported, unsupportedError } = require("node/errors");
const FILE_OPERATIONS =
  `access appendFile chmod chown copyFile cp glob lchmod lchown link lstat lutimes mkdir mkdtemp open
  opendir readFile readdir readlink realpath rename rm rmdir stat statfs symlink truncate unlink utimes writeFile`;
const DESCRIPTOR_OPERATIONS =
  "close exists fchmod fchown fdatasync fstat fsync ftruncate futimes read readv write writev";
const DNS_QUERIES = `lookup lookupService resolve resolve4 resolve6 resolveAny resolveCaa resolveCname resolveMx
  resolveNaptr resolveNs resolvePtr resolveSoa resolveSrv resolveTxt reverse`;
const DNS_SETTINGS = "Resolver getDefaultResultOrder getServers setDefaultResultOrder setServers";
const ACCESS_MODES = { F_OK: 0, R_OK: 4, W_OK: 2, X_OK: 1 };
const constants = {
  ...ACCESS_MODES, O_RDONLY: 0, O_WRONLY: 1, O_RDWR: 2, O_CREAT: 64, O_EXCL: 128, O_TRUNC: 512, O_APPEND: 1024,
};

function rejecting(owner, names) {
  return Object.fromEntries(names.split(/\s+/)
    .map((name) => [name, () => Promise.reject(unsupportedError(`${owner}.${name}`))]));
}

function fs() {
  const operations = `${FILE_OPERATIONS} ${DESCRIPTOR_OPERATIONS}`;
  return {
    ...unsupported("fs", `${operations} ${operations.replace(/\w+/g, "$&Sync")} Dir Dirent ReadStream Stats WriteStream
      createReadStream createWriteStream openAsBlob unwatchFile watch watchFile`),
    ...ACCESS_MODES, constants, promises: require("node:fs/promises"),
    // A Worker has no files.
    existsSync: () => false,
  };
}

const isIPv4 = (text) => /^((25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(\.(?!$)|$)){4}$/.test(text);
function isIPv6(text) {
  const address = /^([\da-f:.]+)(%[\w.:-]+)?$/i.exec(text)?.[1];
  return address !== undefined && URL.canParse(`http://[${address}]`);
}

const inspector = () => ({ ...unsupported("inspector", "Session close open waitForDebugger"), url: () => undefined });
const only = (owner, names) => () => unsupported(owner, names);

return {
  fs, inspector,
  child_process: only("child_process", "ChildProcess exec execFile execFileSync execSync fork spawn spawnSync"),
  cluster: () => ({
    ...unsupported("cluster", "Worker disconnect fork setupPrimary"), isMaster: true, isPrimary: true, isWorker: false,
  }),
  dgram: only("dgram", "Socket createSocket"),
  dns: () => ({ ...unsupported("dns", `${DNS_QUERIES} ${DNS_SETTINGS}`), promises: require("node:dns/promises") }),
  "dns/promises": () => ({ ...rejecting("dns", DNS_QUERIES), ...unsupported("dns", DNS_SETTINGS) }),
  domain: only("domain", "Domain create createDomain"),
  "fs/promises": () => ({ ...rejecting("fs", `${FILE_OPERATIONS} watch`), constants }),
  http2: () => ({
    ...unsupported("http2",
      "Http2ServerRequest Http2ServerResponse connect createSecureServer createServer getDefaultSettings"),
    constants: {},
  }),
  "inspector/promises": inspector,
  net: () => ({
    ...unsupported("net", "BlockList Server Socket SocketAddress Stream connect createConnection createServer"),
    isIPv4, isIPv6, isIP: (text) => (isIPv4(text) ? 4 : isIPv6(text) ? 6 : 0),
  }),
  readline: () => ({
    ...unsupported("readline",
      "Interface clearLine clearScreenDown createInterface cursorTo emitKeypressEvents moveCursor"),
    promises: require("node:readline/promises"),
  }),
  "readline/promises": only("readline", "Interface Readline createInterface"),
  repl: only("repl", "REPLServer Recoverable start"),
  sqlite: only("sqlite", "DatabaseSync StatementSync backup"),
  test: only("test", "after afterEach before beforeEach describe it mock test"),
  tls: only("tls",
    "SecureContext Server TLSSocket checkServerIdentity connect createSecureContext createServer getCiphers"),
  trace_events: only("trace_events", "createTracing getEnabledCategories"),
  v8: only("v8", `Deserializer Serializer deserialize getHeapSnapshot getHeapSpaceStatistics getHeapStatistics serialize
    setFlagsFromString writeHeapSnapshot`),
  vm: only("vm",
    "Script compileFunction createContext createScript isContext runInContext runInNewContext runInThisContext"),
  wasi: only("wasi", "WASI"),
  worker_threads: () => ({
    ...unsupported("worker_threads", `BroadcastChannel MessageChannel MessagePort Worker getEnvironmentData
      markAsUncloneable markAsUntransferable receiveMessageOnPort setEnvironmentData`),
    isMainThread: true, parentPort: null, threadId: 0, workerData: null,
  }),
};
