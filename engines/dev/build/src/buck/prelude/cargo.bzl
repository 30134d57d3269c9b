# The macros that Reindeer's build files use for crates from Cargo.

_REINDEER_PLATFORMS = select({
    "DEFAULT": None,
    "prelude//os:linux": select({"DEFAULT": None} | {"prelude//cpu:" + cpu: "linux-" + cpu for cpu in ("arm64", "riscv64", "x86_64")}),
    "prelude//os:none": select({"DEFAULT": None, "prelude//cpu:wasm32": "wasm32"}),
    "prelude//os:wasi": select({"DEFAULT": None, "prelude//cpu:wasm32": "wasi"}),
})

def _set_reindeer_platforms(platforms):
    write_package_value("rust.reindeer_platforms", platforms, overwrite = True)

def _reindeer_platforms():
    return read_package_value("rust.reindeer_platforms") or _REINDEER_PLATFORMS

def _apply_platform_attrs(by_platform, common):
    """Adds to each attribute its value for the platform that the build selects."""
    values = dict(common)
    for name, example in {name: value for group in by_platform.values() for name, value in group.items()}.items():
        empty = {"list": [], "dict": {}}.get(type(example))
        chosen = select_map(_reindeer_platforms(), partial(_platform_value, by_platform, name, common.get(name) if empty == None else empty))
        values[name] = values[name] + chosen if name in values and empty != None else chosen
    return values

def _platform_value(by_platform, name, default, platform):
    return by_platform.get(platform, {}).get(name, default)

def _third_party_crate(rule, platform = {}, dlopen_enable = None, linkable_alias = None, **values):
    _warn_ignored("a crate", dict(dlopen_enable = dlopen_enable, linkable_alias = linkable_alias))
    values = _apply_platform_attrs(platform, values)
    rule(**(values | {"rustc_flags": ["--cap-lints=allow"] + values.get("rustc_flags", [])}))

_CARGO = struct(rust_binary = partial(_third_party_crate, rust_binary), rust_library = partial(_third_party_crate, rust_library))

# Runs a build script in a copy of its crate, with Cargo's variables, and turns its instructions into files for
# `_RUSTC_SCRIPT`. `passed` lists the optional instructions that become flags.
_BUILDSCRIPT = r"""set -eo pipefail
root=$PWD crate=$1 cwd=$2 out=$3 flags=$4 variables=$5 passed=$6 target=$7
export RUSTC=$8 CC=$9 CXX=${10} AR=${11}; shift 11
mkdir -p "$out" "$cwd"; cp -R "./$crate/." "$cwd"; rm -f "$cwd/rust-toolchain" "$cwd/rust-toolchain.toml"; : > "$flags"; : > "$variables"
export HOST=${HOST:-$("$RUSTC" -vV | sed -n 's/^host: //p')} OUT_DIR=$root/$out CARGO_MANIFEST_DIR=$root/$cwd
export TARGET=${TARGET:-${target:-$HOST}}
while IFS== read -r key value; do
    name=CARGO_CFG_${key^^}; export "$name=${!name:+${!name},}$value"
done < <("$RUSTC" --print cfg --target "$TARGET" | tr -d '"')
(cd "$cwd" && exec "$root/$1" "${@:2}") | while IFS= read -r line || [ -n "$line" ]; do
    value=${line#*=}
    case ${line/#cargo::/cargo:} in
        cargo:rustc-cfg=*) printf '%s\n' "--cfg=$value" >> "$flags" ;;
        cargo:rustc-env=*) printf '%s\n' "${value//"$root"/@ROOT@}" >> "$variables" ;;
        cargo:rustc-link-lib=*) [[ $passed != *lib* ]] || printf '%s\n' "-l$value" >> "$flags" ;;
        cargo:rustc-link-search=*) [[ $passed != *search* ]] || printf '%s\n' "-L${value/"$root/"/}" >> "$flags" ;;
        cargo:error=*) printf '%s\n' "$value" >&2; exit 1 ;;
        cargo:rerun-if-* | cargo:rustc-check-cfg=*) ;;
        *) printf '%s\n' "$line" ;;
    esac
done"""

def _buildscript_env(ctx, cwd, rust, cxx):
    a, flags = ctx.attrs, _expand(rust.user_flags, _new_files())
    release, _, prerelease = a.version.partition("+")[0].partition("-")
    env = {"CARGO_PKG_VERSION_" + name: part for name, part in zip(["MAJOR", "MINOR", "PATCH"], release.split("."))}
    env.update(CARGO = "/bin/false", CARGO_PKG_NAME = a.package_name, CARGO_PKG_VERSION = a.version, CARGO_PKG_VERSION_PRE = prerelease)
    env.update(CARGO_ENCODED_RUSTFLAGS = "\x1f".join(flags), DEBUG = "false", PROFILE = "debug", NUM_JOBS = "1")
    env.update(OPT_LEVEL = (["0"] + [flag.removeprefix("-Copt-level=") for flag in flags if flag.startswith("-Copt-level=")])[-1])
    env.update({"CARGO_FEATURE_" + feature.upper().replace("-", "_"): "1" for feature in a.features})
    return {name: cmd_args(value, relative_to = cwd) for name, value in (env | dict(CFLAGS = cxx.c[1], CXXFLAGS = cxx.cxx[1]) | a.env).items()}

def _run_buildscript(ctx):
    a, rust, cxx = ctx.attrs, ctx._toolchain("rust")[_RustToolchainInfo], ctx._toolchain("cxx")[_CxxToolchainInfo]
    cwd, out, flags, variables = map(ctx.actions.declare_output, ["cwd", "OUT_DIR", "rustc_flags", "rustc_flags.env"])
    crate = a.manifest_dir or ctx.actions.copied_dir("__srcs__", a.files)
    passed = ("lib " if a.rustc_link_lib else "") + ("search" if a.rustc_link_search else "")
    outputs = [file.as_output() for file in (cwd, out, flags, variables)]
    command = ["bash", "-c", _BUILDSCRIPT, "bash", crate, outputs, passed, rust.triple or "", "rustc", cxx.c[0], cxx.cxx[0], cxx.archiver, a.buildscript[RunInfo]]
    ctx.actions.run(command, category = "buildscript", env = _buildscript_env(ctx, cwd, rust, cxx), _is_staged = True)

    # Generated code and printed paths may refer to any of the outputs.
    parts = dict(out_dir = out.with_associated_artifacts([cwd]), rustc_flags = flags.with_associated_artifacts([variables, out, cwd]))
    return [DefaultInfo(sub_targets = {name: [DefaultInfo(file)] for name, file in parts.items()})]

_cargo_buildscript = _prelude_rule(
    _run_buildscript,
    buildscript = attrs.dep(providers = [RunInfo]),
    package_name = attrs.string(),
    version = attrs.string(),
    manifest_dir = _OPTIONAL_SOURCE,
    files = _NAMED_SOURCES,
    features = _STRINGS,
    env = _ENV,
    rustc_link_lib = _FALSE,
    rustc_link_search = _FALSE,
)

def _buildscript_run(buildscript_rule, package_name, version, platform = {}, local_manifest_dir = None, manifest_dir = None, buildscript_compatible_with = None, **values):
    _warn_ignored("buildscript_run", dict(buildscript_compatible_with = buildscript_compatible_with))
    crate, files = "{}-{}".format(package_name, version), {}
    if not manifest_dir and not local_manifest_dir and rule_exists(crate + ".crate"):
        manifest_dir = ":{}.crate".format(crate)
    if not manifest_dir:
        prefix = (local_manifest_dir or "vendor/" + crate) + "/"
        files = {path.removeprefix(prefix): path for path in glob([prefix + "**"])}
    values = _apply_platform_attrs(platform, values)
    _cargo_buildscript(buildscript = buildscript_rule, package_name = package_name, version = version, manifest_dir = manifest_dir, files = files, **values)
