# The symbols that files can load from buck2's prelude besides the globals, and the globals that qd lacks.

def _join_paths(path, *others):
    for other in others:
        path = other if other.startswith("/") else path + ("/" if path and not path.endswith("/") else "") + other
    return path

def _normalize_path(path):
    parts = []
    for part in [part for part in path.split("/") if part not in ("", ".")]:
        if part == ".." and parts and parts[-1] != "..":
            parts.pop()
        elif part != ".." or not path.startswith("/"):
            parts.append(part)
    return ("/" if path.startswith("/") else "") + "/".join(parts) or "."

def _relativize_path(path, start):
    path, start = _normalize_path(path), _normalize_path(start)
    if start != "." and not (path + "/").startswith(start.rstrip("/") + "/"):
        fail("path `{}` is not below `{}`".format(path, start))
    return path if start == "." else path[len(start):].lstrip("/")

def _split_extension(path):
    stem, dot, extension = path.rpartition("/")[2].rpartition(".")
    return (path.removesuffix(dot + extension), dot + extension) if stem else (path, "")

_PATHS = struct(
    basename = lambda path: path.rpartition("/")[2],
    dirname = lambda path: path.rpartition("/")[0].rstrip("/") or ("/" if path.startswith("/") else ""),
    is_absolute = lambda path: path.startswith("/"),
    join = _join_paths,
    normalize = _normalize_path,
    relativize = _relativize_path,
    replace_extension = lambda path, extension: _split_extension(path)[0] + extension,
    split_extension = _split_extension,
    starts_with = _unsupported("paths.starts_with"),
    strip_suffix = _unsupported("paths.strip_suffix"),
)

def _expect(condition, message = "condition not expected", *values):
    if not condition:
        fail(message.format(*values))

def _is_type(name, value):
    _check_supported(value)
    return type(value) == name

_LOADABLE = dict(
    DEFAULT_REINDEER_PLATFORMS = _REINDEER_PLATFORMS,
    apply_platform_attrs = _apply_platform_attrs,
    buildscript_run = _buildscript_run,
    cargo = _CARGO,
    execution_platform = _EXECUTION_PLATFORM,
    expect = _expect,
    external_pkgconfig_library = _external_pkgconfig_library,
    flatten = lambda lists: [item for items in lists for item in items],
    get_reindeer_platforms = _reindeer_platforms,
    is_select = partial(_is_type, "selector"),
    paths = _PATHS,
    selects = struct(apply = select_map, apply_n = _unsupported("selects.apply_n"), is_select = partial(_is_type, "selector")),
    set_cfg_modifiers = _set_cfg_modifiers,
    set_reindeer_platforms = _set_reindeer_platforms,
    value_or = lambda value, default: default if value == None else value,
    **{"is_" + name: partial(_is_type, name) for name in ("bool", "dict", "list", "string", "struct", "tuple")}
)

def _loaded_symbol(request):
    """Returns a symbol of the prelude or of an external cell, or a placeholder for it. load.rs calls this."""
    (name, module), (place, is_prelude) = request
    if is_prelude and name in _LOADABLE:
        return _LOADABLE[name]
    cause = "qd has only a part of buck2's prelude" if is_prelude else "check the external cell out as an ordinary cell"
    return _unsupported(name, "unsupported `{}` from {}, loaded at {}: {}".format(name, module, place, cause))

_UNSUPPORTED_RULES = """android_aar android_binary android_build_config android_bundle android_library android_manifest
android_prebuilt_aar android_resource apple_binary apple_bundle apple_library apple_resource apple_test configuration_alias
configured_alias constraint csharp_library cxx_genrule cxx_precompiled_header cxx_python_extension cxx_toolchain erlang_app
erlang_escript erlang_release erlang_test go_binary go_exported_library go_library go_test haskell_binary haskell_library
haskell_prebuilt_library java_binary java_library java_test js_bundle js_library keystore kotlin_library kotlin_test
lua_binary lua_library ocaml_binary ocaml_library prebuilt_cxx_library_group prebuilt_jar prebuilt_ocaml_library
prebuilt_python_library python_bootstrap_binary python_bootstrap_library python_test remote_file versioned_alias
windows_resource worker_tool zip_file"""

_UNSUPPORTED_BUILTINS = """ArtifactValue InstallInfo LocalResourceInfo TransitiveSet ValidationInfo ValidationSpec WorkerInfo
WorkerRunInfo anon_rule bxl dynamic_actions dynattrs plugins regex transition transitive_set"""

_UNSUPPORTED_GLOBALS = (
    {name: _unsupported(name, "unsupported rule `{}`".format(name)) for name in _UNSUPPORTED_RULES.split()} |
    {name: _unsupported(name, "unsupported built-in `{}`".format(name)) for name in _UNSUPPORTED_BUILTINS.split()}
)
