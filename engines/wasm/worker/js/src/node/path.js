// node:path, for POSIX paths.
const { checkType, unsupported } = require("node/errors");
const checkPath = (path, name = "path") => checkType(path, name, "string");

// Returns the components without `.` and, where possible, without `..`.
function components(path) {
  const parts = [];
  for (const part of path.split("/")) {
    if (part === ".." && parts.length > 0 && parts.at(-1) !== "..") parts.pop();
    else if (part === ".." ? path[0] !== "/" : part !== "" && part !== ".") parts.push(part);
  }
  return parts;
}

const isAbsolute = (path) => checkPath(path)[0] === "/";

function normalize(path) {
  const root = isAbsolute(path) ? "/" : "", rest = components(path).join("/") || (root ? "" : ".");
  return root + rest + (rest && path.endsWith("/") ? "/" : "");
}

const join = (...paths) => normalize(paths.filter((path) => checkPath(path)).join("/"));

function resolve(...paths) {
  let result = "";
  for (let i = paths.length - 1; i >= -1 && result[0] !== "/"; i--) {
    const path = i < 0 ? require("node:process").default.cwd() : checkPath(paths[i], `paths[${i}]`);
    if (path) result = `${path}/${result}`;
  }
  return `/${components(result).join("/")}`;
}

function relative(from, to) {
  const [source, target] = [checkPath(from, "from"), checkPath(to, "to")].map((path) => components(resolve(path)));
  let shared = 0;
  while (shared < source.length && source[shared] === target[shared]) shared++;
  return [...source.slice(shared).fill(".."), ...target.slice(shared)].join("/");
}

// Returns the start and the end of the last component.
function lastComponent(path) {
  let end = checkPath(path).length;
  while (path[end - 1] === "/") end--;
  return [end === 0 ? 0 : path.lastIndexOf("/", end - 1) + 1, end];
}

function dirname(path) {
  const [start] = lastComponent(path);
  if (start <= 1) return path[0] === "/" ? "/" : ".";
  return start === 2 && path[0] === "/" ? "//" : path.slice(0, start - 1);
}

function basename(path, suffix = "") {
  const base = checkPath(path).slice(...lastComponent(path));
  if (checkPath(suffix, "suffix") === path) return "";
  return suffix && base !== suffix && base.endsWith(suffix) ? base.slice(0, -suffix.length) : base;
}

function extname(path) {
  const base = basename(path), dot = base.lastIndexOf(".");
  return dot <= 0 || base === ".." ? "" : base.slice(dot);
}

function parse(path) {
  const [start] = lastComponent(path), root = path[0] === "/" ? "/" : "", base = basename(path), ext = extname(path);
  return {
    root, dir: start > 1 ? path.slice(0, start - 1) : root, base, ext, name: base.slice(0, base.length - ext.length),
  };
}

function format(parts) {
  const { root, dir, base, name, ext } = checkType(parts, "pathObject", "object");
  const directory = dir || root, file = base || `${name || ""}${ext && ext[0] !== "." ? "." : ""}${ext || ""}`;
  return directory ? `${directory}${directory === root ? "" : "/"}${file}` : file;
}

const posix = {
  basename, delimiter: ":", dirname, extname, format, isAbsolute, join, normalize, parse, relative, resolve, sep: "/",
  toNamespacedPath: (path) => path, ...unsupported("path", "matchesGlob"),
};
const win32 = { ...unsupported("path.win32", Object.keys(posix).join(" ")), delimiter: ";", sep: "\\" };
for (const flavour of [posix, win32]) Object.assign(flavour, { posix, win32 });
return posix;
