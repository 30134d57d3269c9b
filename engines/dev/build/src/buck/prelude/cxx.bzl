# C and C++. Declared headers are inputs, and includes.rs finds the others.

_CxxToolchainInfo = provider(["c", "cxx", "linker", "post_link_flags", "archiver", "link_style"])

# `compile` maps labels to flags. `headers` holds the paths of the exported headers that are source files.
# `link` maps each of `_LINK_STYLES` to a map from labels to `_link_entry`, with each library before those that it needs.
_CxxLibraryInfo = provider(["compile", "link", "headers"])

# All code is position independent, so `static_pic` is the same as `static`.
_LINK_STYLES = ["static", "shared"]
_LINK_STYLE = attrs.option(attrs.enum(["static", "static_pic", "shared"]))

def _system_cxx_toolchain(ctx):
    a = ctx.attrs
    is_clang = a.compiler_type == "clang" if a.compiler_type else _qd.has_program("clang++")
    cxx = a.cxx_compiler or ("clang++" if is_clang else "g++")
    c = a.compiler or ("clang" if is_clang else "gcc")
    tools = dict(c = [c, a.c_flags], cxx = [cxx, a.cxx_flags], linker = [a.linker or cxx, a.link_flags], archiver = a.archiver or "ar")
    return [_CxxToolchainInfo(post_link_flags = a.post_link_flags, link_style = a.link_style or "static", **tools)]

system_cxx_toolchain = _prelude_rule(
    _system_cxx_toolchain,
    compiler_type = attrs.option(attrs.enum(["clang", "gcc"])),
    link_style = _LINK_STYLE,
    **({name: _OPTIONAL_STRING for name in ("compiler", "cxx_compiler", "linker", "archiver", "cpp_dep_tracking_mode")} |
       {name: _ARGS for name in ("c_flags", "cxx_flags", "link_flags", "post_link_flags")})
)

def _cxx_libraries(deps):
    for dep in deps:
        if _RustLibraryInfo in dep:
            fail("unsupported dependency of C++ on the Rust library `{}`".format(dep.label))
    return [dep[_CxxLibraryInfo] for dep in deps if _CxxLibraryInfo in dep]

def _link_entry(flags, runtime = {}):
    """Returns a library's part of a link. `runtime` maps labels to the soname and the file of each shared library."""
    return struct(flags = flags, runtime = runtime)

def _link_order(libraries, style):
    """Merges the link entries of libraries. The last occurrence of each one counts."""
    result = {}
    for library in reversed(libraries):
        result.update(reversed(library.link[style.removesuffix("_pic")].items()))
    return dict(reversed(result.items()))

def _link_flags(entries):
    return [entry.flags for entry in entries.values()]

def _runtime(entries):
    return {label: library for entry in entries.values() for label, library in entry.runtime.items()}

_GATHER_SCRIPT = 'mkdir -p "$0"; for path; do if [ -d "$path" ]; then cp "$path"/* "$0"; else cp "$path" "$0"; fi || exit; done'

def _runtime_tree(ctx, program, entries):
    """Copies a program's shared libraries beside it. Returns the program with them, and the flags that find them."""
    owners = {}
    for label, (soname, _) in _runtime(entries).items():
        if owners.setdefault(soname, label) != label:
            fail("`{}` and `{}` have the same soname `{}`".format(owners[soname], label, soname))
    if not owners:
        return program, []
    tree = ctx.actions.declare_output(program.short_path + ".libs")
    files = [file for _, file in _runtime(entries).values()]
    ctx.actions.run(["sh", "-c", _GATHER_SCRIPT, tree.as_output(), files], category = "copy", identifier = "shared libraries", _is_staged = True)

    # Unlike DT_RUNPATH, DT_RPATH also applies to the dependencies of the libraries.
    flags = cmd_args("--disable-new-dtags", "-rpath", "$ORIGIN/" + tree.basename, "-rpath-link", tree, prepend = "-Xlinker")
    return program.with_associated_artifacts([tree]), flags

def _soname(ctx, default):
    """Returns the `soname` attribute, in which `$(ext)` stands for `so` and `$(ext 1)` for `so.1`."""
    name, macro, rest = (ctx.attrs.soname or default).partition("$(ext")
    version, _, rest = rest.partition(")")
    name += ".".join(["so"] + version.split()) + rest if macro else ""
    if "/" in name:
        fail("invalid soname `{}`: expected a file name".format(name))
    return name

def _link_shared(ctx, soname, arguments, entries):
    """Links a shared library, and returns it with its `runtime`."""
    toolchain, file = ctx._toolchain("cxx")[_CxxToolchainInfo], ctx.actions.declare_output("__shared__", soname)
    flags = [_link_flags(entries), ctx.attrs.exported_linker_flags, ctx.attrs.exported_post_linker_flags, toolchain.post_link_flags]
    ctx.actions.run([toolchain.linker, "-shared", "-Xlinker", "-soname=" + soname, "-o", file.as_output(), arguments, flags], category = "link")
    return file, {ctx.label: (soname, file)} | _runtime(entries)

def _whole_archive(archives):
    return ["-Wl,--whole-archive", archives, "-Wl,--no-whole-archive"]

def _library_link(ctx, archives, shared, linkage):
    """Returns a library's `link`. `shared` is the `_link_entry` of its shared form, if it has one."""
    a, link = ctx.attrs, {}
    for style in _LINK_STYLES:
        is_shared = shared and (style if linkage == "any" else linkage) == "shared"
        own = shared.flags if is_shared else _whole_archive(archives) if a.link_whole else archives

        # GNU ld ignores a `-l` that precedes its users, so the flags follow the archive unless they are meant to enclose it.
        flags = [a.exported_linker_flags, own, a.exported_post_linker_flags] if a.exported_post_linker_flags else [own, a.exported_linker_flags]
        deps = a.exported_deps if is_shared else a.deps + a.exported_deps
        link[style] = {ctx.label: _link_entry(flags, shared.runtime if is_shared else {})} | _link_order(_cxx_libraries(deps), style)
    return link

def _library_info(ctx, flags, headers, link, exported_deps):
    libraries = _cxx_libraries(exported_deps)
    compile = {ctx.label: flags} | {label: flags for library in libraries for label, flags in library.compile.items()}
    return _CxxLibraryInfo(compile = compile, link = link, headers = _unique(headers + [path for library in libraries for path in library.headers]))

def _header_flags(ctx, headers, tree):
    """Returns flags that make each header available as `namespace/name`."""
    root = _directory(ctx.label.cell, "")
    namespace = ctx.label.package if ctx.attrs.header_namespace == None else ctx.attrs.header_namespace
    flags = []

    # Each set of headers has its own directory, so that no compiler finds the forwarding header of an earlier build.
    paths = sorted([(name, header._path) for name, header in _by_name(headers).items()])
    tree += "-%x" % (hash(repr((namespace, paths))) & 0x7fffffff)
    for name, header in _by_name(headers).items():
        name = _join(namespace, name)
        if header._path != _join(root, name):
            # A forwarding header, unlike a copy, keeps `#pragma once` and the paths in error messages working.
            file = ctx.actions.declare_output(tree, name)
            ctx.actions.write(file, cmd_args(header, format = '#include "{}"\n', relative_to = (file, 1)))
            flags = ["-I" + _join(ctx.actions._directory, tree)]
    return [flags, cmd_args(hidden = _unscanned(_by_name(headers).values()))]

def _unscanned(headers):
    """Returns the headers that are generated or have an unusual name. Each command lists them itself."""
    return [header for header in headers if not header.is_source or header.extension not in (".h", ".hh", ".hpp", ".hxx")]

def _source_paths(*groups):
    return [header._path for group in groups for header in (group.values() if type(group) == "dict" else group) if header.is_source]

def _include_flags(ctx, flag, directories):
    package = _directory(ctx.label.cell, ctx.label.package)
    return [(flag, path if path.startswith("/") else _join(package, path) or ".") for path in directories]

def _compile(ctx, toolchain, exported, libraries, exported_headers = []):
    a, objects = ctx.attrs, []
    inherited = {label: flags for library in libraries for label, flags in library.compile.items()}
    roots = _unique(["-I" + (_directory(label.cell, "") or ".") for label in [ctx.label] + inherited.keys()])
    own = [_header_flags(ctx, a.headers, "private-headers"), _include_flags(ctx, "-I", a.include_directories), a.preprocessor_flags]
    files = _new_files()
    listed = [entry[0] if type(entry) == "tuple" else entry for entry in a.srcs]
    listed = a.raw_headers + [file for file in listed if file.extension in (".h", ".hh", ".hpp", ".hxx")]
    headers = _source_paths(a.headers, exported_headers, listed) + [path for library in libraries for path in library.headers]
    headers = ctx.actions._header_list(_unique(headers))
    shared = _expand([own, exported, inherited.values(), roots, a.compiler_flags, cmd_args(hidden = _unscanned(listed))], files)
    shared = cmd_args(shared, hidden = [_artifact(path, path) for path in files.inputs])
    for entry in a.srcs:
        source, flags = entry if type(entry) == "tuple" else (entry, [])
        if source.extension in (".h", ".hh", ".hpp", ".hxx"):
            continue
        if source.extension not in (".c", ".s", ".S", ".cc", ".cpp", ".cxx", ".c++", ".C"):
            fail("unsupported source `{}`: expected C, C++ or assembly".format(source.short_path))
        name = source.short_path if source.is_source else _join(source.owner.package, source.owner.name, source.short_path)
        objects.append(ctx.actions.declare_output("__objects__", name + ".o"))
        language = {".c": "c", ".s": "assembler", ".S": "assembler_with_cpp"}.get(source.extension, "cxx")
        compiler = toolchain.cxx if language == "cxx" else toolchain.c
        flags = [[group.get(language, []), group.get(language + "_cpp_output", [])] for group in (a.lang_preprocessor_flags, a.lang_compiler_flags)] + [flags]
        ctx.actions.run([compiler, "-fPIC", shared, flags, "-c", source, "-o", objects[-1].as_output()], category = "compile", identifier = name, _headers = headers)
    return objects

def _exported_flags(ctx):
    a = ctx.attrs
    return [
        _header_flags(ctx, a.exported_headers, "headers"),
        _include_flags(ctx, "-I", a.public_include_directories),
        _include_flags(ctx, "-isystem", a.public_system_include_directories),
        a.exported_preprocessor_flags,
        cmd_args(hidden = _unscanned(a.raw_headers)),
    ]

def _cxx_library(ctx):
    a, toolchain, exported = ctx.attrs, ctx._toolchain("cxx")[_CxxToolchainInfo], _exported_flags(ctx)
    libraries = _cxx_libraries(a.deps + a.exported_deps)
    objects, archives = _compile(ctx, toolchain, exported, libraries, a.exported_headers), []
    if objects:
        archives.append(ctx.actions.declare_output("lib{}.a".format(ctx.label.name.replace("/", "_"))))
        ctx.actions.run([toolchain.archiver, "qcsD", archives[0].as_output(), objects], category = "archive")
    linkage, files, shared = "static" if a.force_static else a.preferred_linkage, [], None
    if objects and linkage != "static":
        soname = _soname(ctx, "lib{}_{}.so".format(ctx.label.package, ctx.label.name).replace("/", "_"))
        file, runtime = _link_shared(ctx, soname, [objects, a.linker_flags, a.post_linker_flags], _link_order(libraries, a.link_style or "shared"))
        files, shared = [file], _link_entry(file, runtime)
    forms = {name: [DefaultInfo(default_outputs = archives)] for name in ("static", "static-pic")}
    forms.update({} if linkage == "static" else {"shared": [DefaultInfo(default_outputs = files)]})
    exported_deps = a.exported_deps + (a.deps if a.reexport_all_header_dependencies else [])
    return [
        DefaultInfo(default_outputs = files if linkage == "shared" else archives, sub_targets = forms),
        _library_info(ctx, exported, _source_paths(a.exported_headers, a.raw_headers), _library_link(ctx, archives, shared, linkage), exported_deps),
    ]

def _cxx_program(ctx):
    a, toolchain, libraries = ctx.attrs, ctx._toolchain("cxx")[_CxxToolchainInfo], _cxx_libraries(ctx.attrs.deps)
    objects, entries = _compile(ctx, toolchain, [], libraries), _link_order(libraries, a.link_style or toolchain.link_style)
    program, search_flags = _runtime_tree(ctx, ctx.actions.declare_output(a.executable_name or ctx.label.name), entries)
    flags = [_link_flags(entries), search_flags, a.linker_flags, a.post_linker_flags, toolchain.post_link_flags]
    ctx.actions.run([toolchain.linker, "-o", program.as_output(), objects, flags], category = "link")
    return program

def _per_platform(names):
    return {name: _attribute("per_platform", default = []) for name in names.split(" ")}

_LANGUAGE_FLAGS = attrs.dict(attrs.string(), _ARGS, default = {})
_CXX_ATTRS = dict(
    srcs = attrs.list(attrs.one_of(attrs.source(), attrs.tuple(attrs.source(), _ARGS)), default = []),
    headers = _NAMED_SOURCES,
    raw_headers = _SOURCES,
    header_namespace = _OPTIONAL_STRING,
    include_directories = _STRINGS,
    preprocessor_flags = _ARGS,
    compiler_flags = _ARGS,
    lang_preprocessor_flags = _LANGUAGE_FLAGS,
    lang_compiler_flags = _LANGUAGE_FLAGS,
    linker_flags = _ARGS,
    post_linker_flags = _ARGS,
    link_style = _LINK_STYLE,
    deps = _DEPS,
    **_per_platform("platform_srcs platform_headers platform_preprocessor_flags platform_compiler_flags platform_linker_flags platform_deps")
)
_EXPORT_ATTRS = dict(
    exported_headers = _NAMED_SOURCES,
    exported_deps = _DEPS,
    exported_preprocessor_flags = _ARGS,
    exported_linker_flags = _ARGS,
    exported_post_linker_flags = _ARGS,
    public_include_directories = _STRINGS,
    public_system_include_directories = _STRINGS,
    link_whole = _FALSE,
    force_static = _FALSE,
    preferred_linkage = attrs.enum(["any", "static", "shared"], default = "any"),
    soname = _OPTIONAL_STRING,
    **_per_platform("exported_platform_headers exported_platform_preprocessor_flags exported_platform_linker_flags exported_post_platform_linker_flags exported_platform_deps")
)
cxx_binary = _prelude_rule(lambda ctx: _program_providers(_cxx_program(ctx)), executable_name = _OPTIONAL_STRING, **_CXX_ATTRS)
cxx_test = _prelude_rule(
    lambda ctx: _test_providers(ctx, "cxx", _cxx_program(ctx)),
    executable_name = _OPTIONAL_STRING,
    args = _ARGS,
    env = _ENV,
    framework = _IGNORED,
    **_CXX_ATTRS
)
cxx_library = _prelude_rule(_cxx_library, reexport_all_header_dependencies = _FALSE, **(_CXX_ATTRS | _EXPORT_ATTRS))
