# Rust. rustc reads a copy of the declared sources, so an undeclared module is an error rather than a stale result.

_RustToolchainInfo = provider(["edition", "flags", "binary_flags", "test_flags"])

# `libraries` holds this crate's file and those of all its dependencies. `link` is that of `_CxxLibraryInfo`.
_RustLibraryInfo = provider(["crate", "file", "libraries", "link"])

def _system_rust_toolchain(ctx):
    a = ctx.attrs
    lints = [cmd_args(getattr(a, level + "_lints"), prepend = "--" + level) for level in ("allow", "warn", "deny")]
    flags = [lints, ["--target", a.rustc_target_triple] if a.rustc_target_triple else [], a.rustc_flags]
    return [_RustToolchainInfo(edition = a.default_edition or "2021", flags = flags, binary_flags = a.rustc_binary_flags, test_flags = a.rustc_test_flags)]

system_rust_toolchain = _prelude_rule(
    _system_rust_toolchain,
    default_edition = _OPTIONAL_STRING,
    rustc_target_triple = _OPTIONAL_STRING,
    **({name: _ARGS for name in ("rustc_flags", "rustc_binary_flags", "rustc_test_flags")} | {name: _STRINGS for name in ("allow_lints", "warn_lints", "deny_lints")})
)

def _crate_root(sources, names):
    found = [path for path in sources if path.split("/")[-1] in names] or [path for path in sources if path.endswith(".rs")]
    found = [path for path in found if path.count("/") == min([other.count("/") for other in found])]
    if len(found) != 1:
        fail("cannot infer the crate root: set `crate_root`, or add one of {} to `srcs`".format(", ".join(names)))
    return found[0]

def _rustc(ctx, kind):
    """Compiles a crate of the kind `bin`, `test`, `rlib` or `proc-macro`."""
    a, toolchain = ctx.attrs, ctx._toolchain("rust")[_RustToolchainInfo]
    crate, is_program = a.crate or ctx.label.name.replace("-", "_"), kind in ("bin", "test")
    sources = _by_name(a.srcs) | {name: source for source, name in a.mapped_srcs.items()}
    root = a.crate_root or _crate_root(sources, {"bin": ["main.rs"], "test": ["main.rs", "lib.rs"]}.get(kind, ["lib.rs"]) + [crate + ".rs"])
    if root not in sources:
        sources[root] = ctx._source(root)
    tree = ctx.actions.copied_dir("__srcs__", sources)
    named = [(None, dep) for dep in a.deps] + a.named_deps.items()
    crates = [(name or dep[_RustLibraryInfo].crate, dep[_RustLibraryInfo]) for name, dep in named if _RustLibraryInfo in dep]
    libraries = _unique([file for _, info in crates for file in info.libraries])
    link = _link_order([info for _, info in crates] + [dep[_CxxLibraryInfo] for dep in a.deps if _CxxLibraryInfo in dep])
    output = ctx.actions.declare_output(crate if is_program else "lib{}.{}".format(crate, "rlib" if kind == "rlib" else "so"))
    command = [
        ["rustc", tree.project(root), "--crate-name=" + crate, "--edition=" + (a.edition or toolchain.edition), "-o", output.as_output()],
        ["--test"] if kind == "test" else ["--crate-type=" + kind],
        ["--extern=proc_macro"] if kind == "proc-macro" else [],
        ["-Cmetadata=" + str(ctx.label), "--remap-path-prefix={}={}".format(tree._path, _directory(ctx.label.cell, ctx.label.package))],
        ['--cfg=feature="{}"'.format(feature) for feature in a.features],
        [cmd_args(info.file, format = "--extern=" + name + "={}") for name, info in crates],
        cmd_args(libraries, format = "-Ldependency={}", parent = 1),
        [] if kind == "rlib" else ["-Clinker=cc", cmd_args(link.values(), ["-lstdc++", "-lm", "-lc"] if link else [], a.linker_flags, format = "-Clink-arg={}")],
        [toolchain.flags, toolchain.binary_flags if is_program else [], toolchain.test_flags if kind == "test" else [], a.rustc_flags],
    ]
    ctx.actions.run(command, category = "rustc", env = a.env, _is_staged = True)
    return _RustLibraryInfo(crate = crate, file = output, libraries = [output] + libraries, link = link)

def _rust_library(ctx):
    info = _rustc(ctx, "proc-macro" if ctx.attrs.proc_macro else "rlib")
    return [DefaultInfo(info.file), info]

_RUST_ATTRS = dict(
    srcs = attrs.list(attrs.source(), default = []),
    mapped_srcs = attrs.dict(attrs.source(), attrs.string(), default = {}),
    crate = _OPTIONAL_STRING,
    crate_root = _OPTIONAL_STRING,
    edition = _OPTIONAL_STRING,
    features = _STRINGS,
    rustc_flags = _ARGS,
    linker_flags = _ARGS,
    link_style = _LINK_STYLE,
    env = _ENV,
    deps = _DEPS,
    named_deps = attrs.dict(attrs.string(), attrs.dep(), default = {}),
)
rust_binary = _prelude_rule(lambda ctx: _program_providers(_rustc(ctx, "bin").file), **_RUST_ATTRS)
rust_test = _prelude_rule(lambda ctx: _test_providers(ctx, "rust", _rustc(ctx, "test").file), args = _ARGS, **_RUST_ATTRS)
rust_library = _prelude_rule(_rust_library, proc_macro = attrs.bool(default = False), preferred_linkage = attrs.enum(["any", "static"], default = "any"), **_RUST_ATTRS)
