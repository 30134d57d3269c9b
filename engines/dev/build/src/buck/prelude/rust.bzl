# Rust. rustc reads a copy of the declared sources, so an undeclared module is an error rather than a stale result.

_RustToolchainInfo = provider(["edition", "triple", "env", "user_flags", "flags", "binary_flags", "test_flags"])

# `libraries` holds this crate's file and those of all its dependencies. `link` is that of `_CxxLibraryInfo`.
_RustLibraryInfo = provider(["crate", "file", "libraries", "link"])

def _system_rust_toolchain(ctx):
    a = ctx.attrs
    lints = [cmd_args(getattr(a, level + "_lints"), prepend = "--" + level) for level in ("allow", "warn", "deny")]
    flags = [lints, ["--target", a.rustc_target_triple] if a.rustc_target_triple else [], a.rustc_flags]
    settings = dict(edition = a.default_edition or "2021", triple = a.rustc_target_triple, user_flags = a.rustc_flags)
    settings["env"] = {"RUSTC_BOOTSTRAP": "1"} if a.nightly_features else {}
    return [_RustToolchainInfo(flags = flags, binary_flags = a.rustc_binary_flags, test_flags = a.rustc_test_flags, **settings)]

def _unused_attrs(names):
    """Returns attributes that concern only rustdoc, clippy or warnings."""
    return {name: _IGNORED for name in names.split(" ")}

system_rust_toolchain = _prelude_rule(
    _system_rust_toolchain,
    default_edition = _OPTIONAL_STRING,
    rustc_target_triple = _OPTIONAL_STRING,
    nightly_features = attrs.bool(default = True),
    **(_unused_attrs("doctests rustdoc_flags clippy_toml report_unused_deps") |
       {name: _ARGS for name in ("rustc_flags", "rustc_binary_flags", "rustc_test_flags")} |
       {name: _STRINGS for name in ("allow_lints", "warn_lints", "deny_lints")})
)

def _crate_root(sources, names):
    found = [path for path in sources if path.split("/")[-1] in names] or [path for path in sources if path.endswith(".rs")]
    found = [path for path in found if path.count("/") == min([other.count("/") for other in found])]
    if len(found) != 1:
        fail("cannot infer the crate root: set `crate_root`, or add one of {} to `srcs`".format(", ".join(names)))
    return found[0]

# Makes the paths in the variables before `--` absolute, sets those that a build script printed, and runs the rest.
_RUSTC_SCRIPT = """while [ "$1" != -- ]; do export "$1=$PWD/${!1}"; shift; done; shift
for word; do
    if [[ $word == @buck-out/*/rustc_flags && -f ${word#@}.env ]]; then
        while IFS= read -r line; do export "${line//@ROOT@/"$PWD"}"; done < "${word#@}.env"
    fi
done
exec "$@" "--remap-path-prefix=$PWD=."
"""

def _run_rustc(ctx, toolchain, command, tree):
    """Runs rustc with absolute paths in its variables, since `include!` resolves others from the source's directory."""
    env, paths = toolchain.env | ctx.attrs.env, []
    for name, value in ctx.attrs.env.items():
        files = _new_files()
        text = " ".join(_expand(value, files))
        if name in ("CARGO_MANIFEST_DIR", "OUT_DIR") and not files.inputs and text and not text.startswith("/"):
            env[name] = cmd_args(tree, "/", text, delimiter = "")
            paths.append(name)
        elif any([text.startswith(path) for path in files.inputs]):
            paths.append(name)
    if paths or any([word.startswith("@") for word in _expand(ctx.attrs.rustc_flags, _new_files())]):
        command = ["bash", "-c", _RUSTC_SCRIPT, "bash", paths, "--", command]
    ctx.actions.run(command, category = "rustc", env = env, _is_staged = True)

def _rustc(ctx, kind):
    """Compiles a crate of the kind `bin`, `test`, `rlib` or `proc-macro`."""
    a, toolchain = ctx.attrs, ctx._toolchain("rust")[_RustToolchainInfo]
    crate, is_program = a.crate or ctx.label.name.replace("-", "_"), kind in ("bin", "test")
    sources = _by_name(a.srcs) | {name: source for source, name in a.mapped_srcs.items()}
    root = a.crate_root or _crate_root(sources, {"bin": ["main.rs"], "test": ["main.rs", "lib.rs"]}.get(kind, ["lib.rs"]) + [crate + ".rs"])
    if root not in sources and not any([root.startswith(name + "/") for name in sources]):
        sources[root] = ctx._source(root)
    tree = ctx.actions.copied_dir("__srcs__", sources)
    named = [(None, dep) for dep in a.deps] + a.named_deps.items()
    crates = [(name or dep[_RustLibraryInfo].crate, dep[_RustLibraryInfo]) for name, dep in named if _RustLibraryInfo in dep]
    libraries = _unique([file for _, info in crates for file in info.libraries])
    native = [info for _, info in crates] + [dep[_CxxLibraryInfo] for dep in a.deps if _CxxLibraryInfo in dep]
    entries = _link_order(native, a.link_style or "static")
    output = ctx.actions.declare_output(crate if is_program else "lib{}.{}".format(crate, "rlib" if kind == "rlib" else "so"))
    output, search_flags = (output, []) if kind == "rlib" else _runtime_tree(ctx, output, entries)
    command = [
        ["rustc", tree.project(root), "--crate-name=" + crate, "--edition=" + (a.edition or toolchain.edition), "-o", output.as_output()],
        ["--test"] if kind == "test" else ["--crate-type=" + kind],
        ["--extern=proc_macro"] if kind == "proc-macro" else [],
        ["-Cmetadata=" + str(ctx.label), "--remap-path-prefix={}={}".format(tree._path, _directory(ctx.label.cell, ctx.label.package))],
        ['--cfg=feature="{}"'.format(feature) for feature in a.features],
        [cmd_args(info.file, format = "--extern=" + name + "={}") for name, info in crates],
        cmd_args(libraries, format = "-Ldependency={}", parent = 1),
        [] if kind == "rlib" else ["-Clinker=cc", cmd_args(_link_flags(entries), search_flags, ["-lstdc++", "-lm", "-lc"] if entries else [], a.linker_flags, format = "-Clink-arg={}")],
        [toolchain.flags, toolchain.binary_flags if is_program else [], toolchain.test_flags if kind == "test" else [], a.rustc_flags],
    ]
    _run_rustc(ctx, toolchain, command, tree)
    link = {style: _link_order(native if kind == "rlib" else [], style) for style in _LINK_STYLES}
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
    **_unused_attrs("doctests doc_deps doc_named_deps doc_env doc_linker_flags doc_link_style rustdoc_flags")
)
rust_binary = _prelude_rule(lambda ctx: _program_providers(_rustc(ctx, "bin").file), **_RUST_ATTRS)
rust_test = _prelude_rule(lambda ctx: _test_providers(ctx, "rust", _rustc(ctx, "test").file), args = _ARGS, **_RUST_ATTRS)
rust_library = _prelude_rule(_rust_library, proc_macro = attrs.bool(default = False), preferred_linkage = attrs.enum(["any", "static"], default = "any"), **_RUST_ATTRS)
