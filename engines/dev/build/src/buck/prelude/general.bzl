# The rules that belong to no language.

_SOURCES = attrs.list(attrs.source(), default = [])
_OPTIONAL_SOURCE = attrs.option(attrs.source())
_FALSE = attrs.bool(default = False)

def _prelude_rule(impl, **attributes):
    tuning = {name: attrs.any(default = None) for name in ("allow_cache_upload", "has_content_based_path")}
    return rule(impl, dict(labels = _STRINGS, contacts = _STRINGS, licenses = _SOURCES, **(tuning | attributes)))

_NAMED_SOURCES = attrs.named_set(attrs.source(), default = [])

def _by_name(sources):
    return sources if type(sources) == "dict" else {source.short_path: source for source in sources}

# Runs $1 in the directory srcs below $0, which holds copies of the sources. Only the directory out remains.
_GENRULE_SCRIPT = 'command=$1; shift; rm -rf "$0/srcs" "$0/tmp"; mkdir -p "$0/srcs" "$0/tmp"; ' + _COPY_SCRIPT + """
mkdir -p "$@"; (cd "$0/srcs" && exec bash -e -c "$command"); status=$?; rm -rf "$0/srcs" "$0/tmp"; exit $status"""

def _genrule(ctx):
    a, directory = ctx.attrs, ctx.actions._directory
    if (a.bash or a.cmd) == None or (a.out == None) == (a.outs == None):
        fail("invalid genrule: expected `cmd` or `bash`, and either `out` or `outs`")
    is_directory = a.out in (None, ".")
    out = ctx.actions.declare_output("out") if is_directory else ctx.actions.declare_output("out", a.out)
    project = partial(out.project, hide_prefix = True)
    named = {name: map(project, paths) for name, paths in (a.outs or {}).items()}
    defaults = map(project, a.default_outs) or [out]
    sources, inside = _by_name(a.srcs), partial(cmd_args, relative_to = _artifact(directory + "/srcs", "srcs"))
    env = dict(OUT = inside(out.as_output()), SRCDIR = ".", SRCS = " ".join(["./" + name for name in sources]), TMP = "../tmp")
    pairs = [(source, _join(directory, "srcs", _checked_path(name))) for name, source in sources.items()]
    parents = [file._path.rpartition("/")[0] for files in named.values() + [defaults] for file in files] + [directory + "/out"]
    ctx.actions.run(
        ["sh", "-c", _GENRULE_SCRIPT, directory, inside(a.bash or a.cmd), pairs, "--", _unique(parents)],
        category = "genrule",
        env = env | {name: inside(value) for name, value in a.env.items()},
        local_only = a.remote == False or a.cacheable == False,
        allow_cache_upload = a.cacheable,
        _is_staged = True,
    )
    describe = lambda files, **more: [DefaultInfo(default_outputs = files, **more)] + ([RunInfo(args = files)] if a.executable else [])
    return describe(defaults, sub_targets = {name: describe(files) for name, files in named.items()})

genrule = _prelude_rule(
    _genrule,
    srcs = _NAMED_SOURCES,
    out = _OPTIONAL_STRING,
    outs = attrs.option(attrs.dict(attrs.string(), _STRINGS)),
    default_outs = _STRINGS,
    cmd = attrs.option(attrs.arg()),
    bash = attrs.option(attrs.arg()),
    cmd_exe = attrs.any(default = None),
    type = _OPTIONAL_STRING,
    env = _ENV,
    executable = attrs.bool(default = False),
    remote = attrs.option(attrs.bool()),
    cacheable = attrs.option(attrs.bool()),
)

def _export_file(ctx):
    source = ctx.attrs.src or ctx._source(ctx.label.name)
    return [DefaultInfo(source if ctx.attrs.mode == "reference" else ctx.actions.copy_file(ctx.attrs.out or ctx.label.name, source))]

export_file = _prelude_rule(_export_file, src = attrs.option(attrs.source()), out = _OPTIONAL_STRING, mode = attrs.enum(["copy", "reference"], default = "copy"))
filegroup = _prelude_rule(
    lambda ctx: [DefaultInfo(ctx.actions.copied_dir(ctx.attrs.out or ctx.label.name, _by_name(ctx.attrs.srcs)))],
    srcs = _NAMED_SOURCES,
    out = _OPTIONAL_STRING,
    copy = attrs.bool(default = True),
)
alias = _prelude_rule(lambda ctx: ctx.attrs.actual.providers, actual = attrs.dep())
toolchain_alias = alias
test_suite = _prelude_rule(lambda _: [])

def _test_providers(ctx, kind, program):
    command = [program] + ctx.attrs.args
    return [DefaultInfo(program), RunInfo(args = command), ExternalRunnerTestInfo(type = kind, command = command, env = ctx.attrs.env)]

def system_demo_toolchains():
    system_cxx_toolchain(name = "cxx", visibility = ["PUBLIC"])
    system_rust_toolchain(name = "rust", visibility = ["PUBLIC"])

# These toolchains have no settings that the supported rules use.
system_genrule_toolchain = _prelude_rule(lambda _: [])
system_python_bootstrap_toolchain = _prelude_rule(lambda _: [], interpreter = _OPTIONAL_STRING)
noop_test_toolchain = _prelude_rule(lambda _: [])
remote_test_execution_toolchain = _prelude_rule(lambda _: [])
