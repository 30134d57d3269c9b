# C and C++ libraries that the project does not compile.

# Copies the library $1 into $0 as $2, and also under the soname in the file, which is the name that a program loads.
_SONAME_SCRIPT = """mkdir -p "$0" && cp -L "./$1" "$0/$2" && chmod u+w "$0/$2" || exit
soname=$(objdump -p "./$1" | sed -n 's/^ *SONAME *//p')
case $soname in "" | "$2" | */*) ;; *) cp "$0/$2" "$0/$soname" ;; esac"""

def _prebuilt_shared(ctx, archives, linkage):
    """Returns the files and the `_link_entry` of a library's shared form, if it has one."""
    a = ctx.attrs
    default = "lib{}.so".format(ctx.label.name.replace("/", "_"))
    entries = _link_order(_cxx_libraries(a.deps + a.exported_deps), "shared")
    if a.shared_lib and not a.header_only:
        soname, directory = _soname(ctx, a.shared_lib.basename), ctx.actions.declare_output("__shared__")
        ctx.actions.run(["sh", "-c", _SONAME_SCRIPT, directory.as_output(), a.shared_lib, soname], category = "copy", _is_staged = True)

        # With `-l`, a library that has no soname is recorded by its name rather than by its path.
        flags = [cmd_args(directory, format = "-L{}"), "-l:" + soname]
        return [a.shared_lib], _link_entry(flags, ({} if a.provided else {ctx.label: (soname, directory)}) | _runtime(entries))
    if archives and (linkage == "shared" or (linkage == "any" and a.static_pic_lib)):
        file, runtime = _link_shared(ctx, _soname(ctx, default), _whole_archive(archives), entries)
        return [file], _link_entry(file, runtime)
    return [], None

def _prebuilt_cxx_library(ctx):
    a = ctx.attrs
    archives = [] if a.header_only else [file for file in (a.static_pic_lib, a.static_lib) if file][:1]
    linkage = "shared" if a.shared_lib and not archives else "static" if a.force_static else a.preferred_linkage
    linkage = "shared" if a.provided and linkage == "any" else linkage
    files, shared = _prebuilt_shared(ctx, archives, linkage)
    flags = [_exported_flags(ctx), [cmd_args(directory, prepend = "-isystem", ignore_artifacts = directory.is_source) for directory in a.header_dirs]]
    forms = {name: [DefaultInfo(default_outputs = outputs)] for name, outputs in (("static", archives), ("static-pic", archives), ("shared", files))}
    headers = _source_paths(a.exported_headers, a.raw_headers, a.header_dirs)
    return [
        DefaultInfo(default_outputs = files if linkage == "shared" else archives, sub_targets = forms),
        _library_info(ctx, flags, headers, _library_link(ctx, archives, shared, linkage), a.exported_deps),
    ]

prebuilt_cxx_library = _prelude_rule(
    _prebuilt_cxx_library,
    header_dirs = _SOURCES,
    header_namespace = _OPTIONAL_STRING,
    raw_headers = _SOURCES,
    deps = _DEPS,
    **(_EXPORT_ATTRS |
       {name: _OPTIONAL_SOURCE for name in ("static_lib", "static_pic_lib", "shared_lib")} |
       {name: _FALSE for name in ("header_only", "provided", "extract_soname", "link_without_soname", "prestripped")})
)

def _system_files(paths):
    """Returns those files that exist as hidden arguments, so that a change of one makes a command run again."""
    return cmd_args(hidden = [_artifact(path, path) for path in paths if _qd.exists(path)])

def _pkg_config_flags(package):
    """Returns a package's compiler and linker flags. They depend on its libraries and on its description, which has the version."""
    query = lambda option: _qd.pkg_config([option, "--"] + package.split(), True)
    compile, link = query("--cflags"), query("--libs")
    names = [word for word in package.split() if not _qd.is_match("^[<>=!0-9]", word)]
    variable = lambda key: {name: " ".join(_qd.pkg_config(["--variable=" + key, "--", name], True)) for name in names}
    descriptions = _system_files([_join_paths(directory, name + ".pc") for name, directory in variable("pcfiledir").items()])

    # flags.rs finds the libraries in a `-L` directory, but pkg-config omits that flag for the system's directories.
    directories = [path for path in variable("libdir").values() if path] + _SYSTEM_LIBRARY_DIRECTORIES
    files = [_join_paths(directory, "lib" + word[2:] + end) for directory in _unique(directories) for word in link if word.startswith("-l") for end in (".a", ".so")]
    return [compile, descriptions], [link, _system_files(files)]

_SYSTEM_LIBRARY_DIRECTORIES = ["/usr/local/lib", "/usr/lib/{}-linux-gnu".format(_qd.arch), "/usr/lib64", "/usr/lib"]

def _pkg_config_library(ctx):
    a = ctx.attrs
    if a.fallback != None and _qd.pkg_config(["--exists", "--"] + a.package.split(), False) == None:
        compile, link = [[word for text in getattr(a.fallback, name, []) for word in text.split()] for name in ("preprocessor_flags", "linker_flags")]
    else:
        compile, link = _pkg_config_flags(a.package)
    link = {style: {ctx.label: _link_entry(link)} | _link_order(_cxx_libraries(a.deps), style) for style in _LINK_STYLES}
    return [_library_info(ctx, compile, [], link, a.deps)]

_pkgconfig_library = _prelude_rule(_pkg_config_library, package = attrs.string(), deps = _DEPS, fallback = attrs.any(default = None))

def _external_pkgconfig_library(name, package = None, visibility = ["PUBLIC"], **values):
    _pkgconfig_library(name = name, package = package or name, visibility = visibility, **values)
