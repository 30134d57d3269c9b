# Artifacts, command lines and `ctx.actions`. Each action becomes a `Step` of lower.rs.

def _artifact(path, short_path, owner = None, associated = []):
    """Returns a source, or an output of the target `owner`. A command that uses it also needs `associated`."""
    basename = short_path.split("/")[-1]
    stem, dot, extension = basename.rpartition(".")
    fields = dict(_path = path, _associated = associated, short_path = short_path, basename = basename, owner = owner)
    fields.update(extension = dot + extension if stem else "", is_source = owner == None)
    artifact = _qd.object("artifact", fields, path)
    fields.update(
        as_output = lambda: _qd.object("output_artifact", {"_path": path, "as_input": lambda: artifact}, path),
        project = lambda inner, hide_prefix = False: _artifact(_join(path, _checked_path(inner)), _join("" if hide_prefix else short_path, inner), owner, associated),
        with_associated_artifacts = lambda others: _artifact(path, short_path, owner, associated + list(others)),
        without_associated_artifacts = lambda: _artifact(path, short_path, owner),
    )
    return artifact

_ARGUMENT_OPTIONS = "hidden delimiter format prepend quote ignore_artifacts relative_to parent absolute_prefix absolute_suffix".split(" ")

def _cmd_args(*items, **options):
    for name, value in options.items():
        if name not in _ARGUMENT_OPTIONS or (name == "quote" and value not in ("shell", None)):
            fail("unsupported option `{}` of cmd_args".format(name))
    items, options = _snapshot(list(items)), _snapshot(options)
    fields = dict(_arguments = items, _options = options)
    result = _qd.object("cmd_args", fields)
    fields.update(add = lambda *more: items.extend(_snapshot(list(more))) or result, copy = lambda: _cmd_args(*items, **options))
    return result

cmd_args = _type_name("cmd_args", "cmd_args", _cmd_args)

def _quote(text):
    is_plain = text and all([c.isalnum() or c in "_-+=./,:@" for c in text.elems()])
    return text if is_plain else "'" + text.replace("'", "'\\''") + "'"

def _format_path(path, scopes):
    """Applies the path options of the enclosing command lines, innermost first."""
    parts = path.split("/")
    bases = [scope["relative_to"] for scope in scopes if scope.get("relative_to")]
    if bases:
        base, levels = bases[0] if type(bases[0]) == "tuple" else (bases[0], 0)
        base = base._path.split("/")[:-levels or None]
        shared = ([index for index, (a, b) in enumerate(zip(base, parts)) if a != b] or [min(len(base), len(parts))])[0]
        parts = [".."] * (len(base) - shared) + parts[shared:]
    for scope in scopes:
        parts = parts[:-scope.get("parent", 0) or None]
    path = "/".join(parts) or "."
    for scope in scopes:
        path = (scope.get("absolute_prefix") or "") + path + (scope.get("absolute_suffix") or "")
    return path

def _expand(value, files, scopes = []):
    """Returns the arguments of a value, and adds its artifacts to `files.inputs` and `files.outputs`."""
    kind = type(value)
    if kind in ("string", "unsupported"):
        _check_supported(value)
        return [value]
    if kind in ("list", "tuple"):
        return [argument for item in value for argument in _expand(item, files, scopes)]
    if kind in ("artifact", "output_artifact"):
        (files.inputs if kind == "artifact" else files.outputs)[value._path] = None
        _expand(getattr(value, "_associated", []), files)
        return [_format_path(value._path, scopes) if scopes else value._path]
    if kind == "label":
        return [str(value)]
    if isinstance(value, RunInfo):
        return _expand(value.args, files, scopes)
    if kind != "cmd_args":
        fail("invalid argument {}: expected a string, artifact, cmd_args or RunInfo, not {}".format(repr(value), kind))
    options = value._options
    files = _new_files() if options.get("ignore_artifacts") else files
    _expand(options.get("hidden") or [], files)
    arguments = _expand(value._arguments, files, [options] + scopes)
    if options.get("format") != None:
        arguments = [options["format"].replace("{}", argument) for argument in arguments]
    if options.get("quote"):
        arguments = map(_quote, arguments)
    if options.get("prepend") != None:
        arguments = [part for argument in arguments for part in (options["prepend"], argument)]
    return arguments if options.get("delimiter") == None else [options["delimiter"].join(arguments)]

def _new_files():
    return struct(inputs = {}, outputs = {})

def _command(arguments, env, files):
    env = {name: " ".join(_expand(value, files)) for name, value in (env or {}).items()}
    result = dict(arguments = _expand(arguments, files), env = env)
    if not result["arguments"]:
        fail("invalid command: it has no arguments")
    if result["arguments"][0] in files.inputs and "/" not in result["arguments"][0]:
        result["arguments"][0] = "./" + result["arguments"][0]
    return result

def _json_value(value, files):
    if type(value) in ("list", "tuple"):
        return [_json_value(item, files) for item in value]
    if type(value) == "dict":
        return {str(key): _json_value(item, files) for key, item in value.items()}
    if type(value) in ("struct", "record", "provider"):
        return {key: _json_value(getattr(value, key), files) for key in dir(value) if key != "_provider"}
    if type(value) == "cmd_args" and value._options.get("delimiter") == None:
        return _expand(value, files)
    return _expand(value, files)[0] if type(value) in ("artifact", "output_artifact", "label", "cmd_args") else value

# Options of `actions.run` that only tune scheduling and caching.
_TUNING_OPTIONS = "prefer_local prefer_remote low_pass_filter weight weight_percentage allow_dep_file_cache_upload allow_offline_output_cache force_full_hybrid_if_capable".split(" ")

# Copies pairs of source and destination. It ends at the argument `--`.
_COPY_SCRIPT = 'while [ "$1" != -- ]; do mkdir -p "${2%/*}" && cp -RLT "./$1" "$2" || exit; shift 2; done; shift'

def _new_actions(name, target, steps):
    """Returns `ctx.actions` for a target, and the map from its declared outputs to whether an action produces them."""
    label = target.label
    directory = _join("buck-out/v2/gen", label.cell, label.package, "__{}__".format(label.name))
    declared, parents = {}, {}

    def declare_output(prefix, filename = None, dir = False, has_content_based_path = False):
        short_path = _checked_path(filename or prefix)
        path = _join(directory, _checked_path(prefix) if filename else "", short_path)
        ancestors = [path.rsplit("/", count)[0] for count in range(1, path.count("/") - directory.count("/") + 1)]
        if not short_path or path in declared or path in parents or any([parent in declared for parent in ancestors]):
            fail("output `{}` conflicts with another output".format(short_path))
        declared[path] = False
        parents.update({parent: None for parent in ancestors})
        return _artifact(path, short_path, label)

    def output(value):
        return declare_output(value) if type(value) == "string" else getattr(value, "as_input", lambda: value)()

    def add(category, identifier, outputs, **step):
        id = "{} ({})".format(name, category + (" " + identifier if identifier else ""))
        if id in steps or not outputs:
            fail("invalid action `{}`: it needs an output and a unique category and identifier".format(category))
        for path in outputs:
            if declared.get(path) != False:
                fail("invalid output {}: another action or target produces it".format(path))
            declared[path] = True
        steps[id] = dict(id = id, location = target.location, outputs = outputs, **step)

    def run(arguments, category, identifier = None, env = None, local_only = False, allow_cache_upload = None, _is_staged = False, _is_download = False, _headers = None, **options):
        for option, value in options.items():
            if value and option not in _TUNING_OPTIONS:
                fail("unsupported option `{}` of actions.run".format(option))
        _warn_ignored("actions.run", options)
        files = _new_files()
        command = _command(arguments, env, files)

        # A `select` in the target's attribute counts as False.
        command["forbids_upload"] = allow_cache_upload == False or target.values.get("allow_cache_upload") not in (None, True)
        add(category, identifier, files.outputs.keys(), inputs = files.inputs.keys(), is_local = bool(local_only or _is_download), is_staged = _is_staged or _is_download, is_download = _is_download, headers = _headers, **command)

    def header_list(paths):
        """Registers source files that several commands have as inputs, and returns the value for their `_headers`."""
        if not paths:
            return None
        id = name + " headers"
        steps[id] = dict(id = id, inputs = paths)
        return id

    def write_text(path, text, files, with_inputs, is_executable = False):
        file = output(path)
        add("write", file._path.removeprefix(directory + "/"), [file._path], content = text, is_executable = bool(is_executable), is_local = True)
        return file.with_associated_artifacts([_artifact(input, input) for input in files.inputs if with_inputs])

    def write(path, content, is_executable = False, allow_args = False, with_inputs = False, has_content_based_path = False):
        files = _new_files()
        file = write_text(path, "\n".join(_expand(content, files)), files, with_inputs, is_executable)
        return (file, []) if allow_args else file

    def write_json(path, content, with_inputs = False, has_content_based_path = False):
        files = _new_files()
        return write_text(path, json.encode(_json_value(content, files)), files, with_inputs)

    def copy_file(path, src, has_content_based_path = False):
        file = output(path)
        run(["cp", "-RLT", "--", src, file.as_output()], "copy", file._path.removeprefix(directory + "/"), _is_staged = True)
        return file

    def copied_dir(path, srcs, has_content_based_path = False):
        tree = output(path)
        pairs = [(src, _join(tree._path, _checked_path(name))) for name, src in srcs.items()]
        script = 'mkdir -p "$0"; ' + _COPY_SCRIPT
        run(["sh", "-c", script, tree.as_output(), pairs, "--"], "copy", tree._path.removeprefix(directory + "/"), _is_staged = True)
        return tree

    def download_file(path, url, sha1 = None, sha256 = None, is_executable = False, **options):
        _warn_ignored("actions.download_file", options)
        file = output(path)
        if sha1 or sha256:
            run(_download_command(file, url, sha1, sha256, is_executable), "download", file.short_path, _is_download = True)
        else:
            add("download", file.short_path, [file._path], unsupported = "unsupported download without a checksum: set `sha256`")
        return file

    methods = {method: _unsupported("actions." + method) for method in "anon_target anon_targets artifact_tag cas_artifact dynamic_output dynamic_output_new tset".split(" ")}
    methods.update(declare_output = declare_output, run = run, write = write, write_json = write_json, download_file = download_file)
    methods.update(copy_file = copy_file, copy_dir = copy_file, symlink_file = copy_file, copied_dir = copied_dir, symlinked_dir = copied_dir)
    return _qd.object("actions", methods | {"_directory": directory, "_header_list": header_list}), declared
