// `WebAssembly`, which compiles nothing. workerd refuses to compile bytes too, so frameworks that try at load expect a
// rejected promise, not a missing global.
const errorClass = (name) => Object.assign(class extends Error {}.prototype, { name }).constructor;
const [CompileError, LinkError, RuntimeError] = ["CompileError", "LinkError", "RuntimeError"].map(errorClass);

function refuse() {
  throw new CompileError("WebAssembly is unsupported in this runtime");
}

const WebAssembly = { CompileError, LinkError, RuntimeError, [Symbol.toStringTag]: "WebAssembly" };
for (const name of ["compile", "instantiate"]) WebAssembly[name] = async () => refuse();
for (const name of ["Global", "Instance", "Memory", "Module", "Table", "validate"]) WebAssembly[name] = refuse;

return { WebAssembly };
