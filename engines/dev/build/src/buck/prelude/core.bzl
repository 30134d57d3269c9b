# The values and functions that build files use while they load. `_qd` holds the native functions of evaluate.rs.

def _type_name(name, kind, function = None):
    """Returns a value for type annotations and `isinstance`, which calls `function` if it is given."""
    call = {"_call": lambda _, args, kwargs: function(*args, **kwargs)} if function else {}
    return _qd.object("type", {"_kind": kind} | call, name)

AnalysisActions, AnalysisContext = _type_name("AnalysisActions", "actions"), _type_name("AnalysisContext", "context")
Artifact, OutputArtifact = _type_name("Artifact", "artifact"), _type_name("OutputArtifact", "output_artifact")
Attr, Select = _type_name("Attr", "attribute"), _type_name("Select", "selector")
Dependency, Provider = _type_name("Dependency", "dependency"), _type_name("Provider", "provider")
Label, TargetLabel = _type_name("Label", "label"), _type_name("TargetLabel", "label")

def isinstance(value, expected):
    if type(expected) == "provider_callable":
        return type(value) == "provider" and value._provider == expected
    if type(expected) == "type" and hasattr(expected, "_kind"):
        return type(value) == expected._kind
    if "typing.Any" in repr(expected) and expected != typing.Any:
        fail("unsupported isinstance: test for each type of the union separately")
    return _qd.is_instance(value, expected)

def _unsupported(name, reason = None):
    """Returns a placeholder for something of buck2 that qd lacks. Only the targets that use it fail.

    Its attributes, items, sums and results are the placeholder again. In a string, it leaves `_UNSUPPORTED_MARK`.
    """
    reason = reason or "unsupported function `{}`".format(name)
    return _qd.object("unsupported", {"_call": _call_unsupported, "_name": name, "_reason": reason}, "⟦" + reason + "⟧")

_UNSUPPORTED_MARK = "⟦unsupported "

def _warn_ignored(owner, settings):
    """Names the settings that are on although qd does not apply them. child.rs drops repetitions by the last words."""
    for name, value in settings.items():
        if value:
            print("`{}` of {} is unsupported and has no effect".format(name, owner))

def _check_supported(value):
    if type(value) == "unsupported":
        fail(value._reason)
    if type(value) == "string" and _UNSUPPORTED_MARK in value:
        fail("unsupported " + value.partition(_UNSUPPORTED_MARK)[2].partition("⟧")[0])

def _call_unsupported(placeholder, _args, values):
    if not _qd.is_loading() or _is_package_file():
        fail(placeholder._reason)
    targets, file, _ = _qd.file()
    if file.endswith(".bzl"):
        return placeholder
    if type(values.get("name")) == "string":
        fields = dict(_impl = None, _attrs = _COMMON_ATTRS, _reason = placeholder._reason)
        _declare(_qd.object("rule", fields, placeholder._name), [], values)
    else:
        # The call may stand for any targets. No target's name starts with a colon.
        targets.setdefault(":unsupported", "{}:{}: {}".format(file, _qd.line(), placeholder._reason))
    return placeholder

def _is_package_file():
    return _qd.file()[1].split("/")[-1] == "PACKAGE"

def _join(*parts):
    return "/".join([part for part in parts if part and part != "."])

def _checked_path(path):
    if type(path) != "string" or not path or path.startswith("/") or ".." in path.split("/"):
        fail("invalid path {}: expected a relative path without `..`".format(repr(path)))
    return _join(*path.split("/"))

def _unique(items):
    return {item: None for item in items}.keys()

def _label(cell, package, name, sub_target = None):
    suffix = "".join(["[{}]".format(part) for part in sub_target or []])
    fields = dict(cell = cell, package = package, name = name, sub_target = sub_target, path = cell + "//" + package)
    whole = lambda: _label(cell, package, name)
    fields.update(raw_target = whole, configured_target = whole)
    return _qd.object("label", fields, "{}//{}:{}{}".format(cell, package, name, suffix))

def _parse_pattern(text, cell, package):
    """Returns the cell, package and name of a pattern. The name is empty for a whole package, and `...` for a tree."""
    if "//" in text:
        alias, _, text = text.removeprefix("@").partition("//")
        cell, package = _qd.cell(alias, cell, True)[0], ""
    path, colon, name = text.partition(":")
    if not colon:
        name = path.rstrip("/").split("/")[-1]
        path = path.removesuffix("...") if name == "..." else path.partition("[")[0]
    return cell, _join(package, _checked_path(path) if path else ""), name

def _parse_label(text, base):
    if type(text) == "label":
        return text
    _check_supported(text)
    if type(text) != "string" or not ("//" in text or text.startswith(":")):
        fail("invalid target {}: expected `:name` or `//package:name`".format(repr(text)))
    cell, package, name = _parse_pattern(text, base.cell, base.package)
    if name in ("", "..."):
        fail("invalid target `{}`: expected one target, not a pattern".format(text))
    parts = name.replace("]", "").split("[")
    return _label(cell, package, parts[0], parts[1:] or None)

def _matches(pattern, base, label):
    if pattern == "PUBLIC":
        return True
    cell, package, name = _parse_pattern(pattern, base.cell, base.package)
    if name == "...":
        return cell == label.cell and (not package or (label.package + "/").startswith(package + "/"))
    return (cell, package) == (label.cell, label.package) and name in ("", label.name)

def provider_field(_type, default = None):
    return struct(default = default)

def _provider(fields, finish = None):
    def create(provider, args, kwargs):
        for name in kwargs:
            if name not in fields:
                fail("unknown or unsupported field `{}` of {}".format(name, provider))
        values = fields | dict(zip(fields.keys(), args)) | kwargs
        return _qd.object("provider", (finish(values) if finish else values) | {"_provider": provider})

    return _qd.object("provider_callable", {"_call": create}, "provider {}".format(_qd.unique_id()))

def provider(fields, doc = ""):
    return _provider({name: getattr(fields[name], "default", None) if type(fields) == "dict" else None for name in fields})

def _finish_default_info(values):
    output = values.pop("default_output")
    return values | {"default_outputs": list(values["default_outputs"]) + ([] if output == None else [output])}

DefaultInfo = _provider(dict(default_output = None, default_outputs = [], other_outputs = [], sub_targets = {}), _finish_default_info)
RunInfo = _provider(dict(args = []), lambda values: {"args": cmd_args(values["args"])})
ExternalRunnerTestInfo = provider(["type", "command", "env", "labels", "contacts", "use_project_relative_paths", "run_from_project_root"])
ConstraintSettingInfo = provider(["label"])
ConstraintValueInfo = provider(["setting", "label"])
ConfigurationInfo = provider(["constraints", "values"])
PlatformInfo = provider(["label", "configuration"])
ExecutionPlatformInfo = provider(["label", "configuration", "executor_config"])
ExecutionPlatformRegistrationInfo = provider(["platforms", "fallback", "exec_marker_constraint"])
TemplatePlaceholderInfo = provider(["unkeyed_variables", "keyed_variables"])

# The options that change neither a command's result nor what a server receives.
_EXECUTOR_TUNING = [
    "allow_hybrid_fallbacks_on_failure",
    "allow_limited_hybrid_fallbacks",
    "experimental_low_pass_filter",
    "priority",
    "remote_dep_file_cache_enabled",
    "remote_execution_queue_time_threshold_s",
    "remote_execution_resource_units",
    "remote_execution_use_case",
    "remote_output_paths",
    "use_bazel_protocol_remote_persistent_workers",
    "use_limited_hybrid",
    "use_persistent_workers",
]

def CommandExecutorConfig(local_enabled, remote_enabled, remote_execution_properties = None, remote_cache_enabled = None, allow_cache_uploads = False, max_cache_upload_mebibytes = None, **tuning):
    for option, value in tuning.items():
        if value and option not in _EXECUTOR_TUNING:
            fail("unsupported option `{}` of CommandExecutorConfig".format(option))
    _warn_ignored("CommandExecutorConfig", tuning)
    cache = dict(remote_cache_enabled = bool(remote_cache_enabled), allow_cache_uploads = allow_cache_uploads)
    cache.update(remote_cache_disabled = remote_cache_enabled == False, max_cache_upload_mebibytes = max_cache_upload_mebibytes)
    return dict(local_enabled = local_enabled, remote_enabled = remote_enabled, properties = remote_execution_properties or {}, **cache)

def select(choices):
    return _qd.object("selector", {"_choices": dict(choices)})

def select_map(value, function):
    if type(value) != "selector":
        return function(value)
    if hasattr(value, "_parts"):
        return _qd.object("selector", {"_parts": [select_map(part, function) for part in value._parts]})
    return select({key: select_map(choice, function) for key, choice in value._choices.items()})

def select_test(value, function):
    if type(value) != "selector":
        return function(value)
    return any([select_test(part, function) for part in (value._parts if hasattr(value, "_parts") else value._choices.values())])

def dedupe(items):
    return _unique(items)

def _attribute(kind, *inner, **options):
    unknown = [name for name in options if name not in ("default", "doc", "providers", "sorted", "allow_directory", "variants")]
    if unknown:
        return _unsupported(kind, "unsupported option `{}` of attrs.{}".format(unknown[0], kind))
    return _qd.object("attribute", dict(kind = kind, inner = inner, options = options))

attrs = struct(
    enum = lambda variants, **options: _attribute("enum", variants = variants, **options),
    dict = lambda key, value, **options: _attribute("dict", key, value, **options),
    option = lambda inner, **options: _attribute("option", inner, **options),
    list = lambda inner, **options: _attribute("list", inner, **options),
    set = lambda inner, **options: _attribute("list", inner, **options),
    default_only = lambda inner, doc = "": _attribute("default_only", inner, default = inner.options.get("default")),
    named_set = lambda value_type, sorted = False, **options: attrs.one_of(attrs.dict(attrs.string(), value_type), attrs.list(value_type), **options),
    **({kind: partial(_attribute, kind) for kind in "any arg bool dep exec_dep int label one_of source string toolchain_dep tuple".split(" ")} |
       {kind: _unsupported("attrs." + kind) for kind in "configured_dep plugin_dep query regex split_transition_dep transition_dep versioned".split(" ")})
)

# An attribute that is accepted with a warning. It is recognised by its `doc`.
_IGNORED = attrs.any(default = None, doc = "ignored by qd")
_STRINGS = attrs.list(attrs.string(), default = [])
_OPTIONAL_STRING = attrs.option(attrs.string(), default = None)
_ARGS = attrs.list(attrs.arg(), default = [])
_ENV = attrs.dict(attrs.string(), attrs.arg(), default = {})
_DEPS = attrs.list(attrs.dep(), default = [])
_LABELS = attrs.list(attrs.label(), default = [])
_COMMON_ATTRS = dict(
    name = attrs.string(),
    visibility = _STRINGS,
    within_view = _STRINGS,
    tests = _LABELS,
    modifiers = attrs.any(default = []),
    metadata = attrs.any(default = {}),
    default_target_platform = attrs.option(attrs.label(), default = None),
    compatible_with = _LABELS,
    exec_compatible_with = _LABELS,
    target_compatible_with = _LABELS,
)

def _declare(rule, args, values):
    targets, file, (cell, package) = _qd.file()
    name = values.get("name")
    if file.endswith(".bzl"):
        fail("cannot declare a target while a .bzl file loads: call `{}` from a build file or a macro".format(rule))
    if args or type(name) != "string" or name == "..." or any([part in name for part in (":", "[", " ", "\n")]):
        fail("invalid call of {}: expected named arguments, and a `name` without spaces, `:` or `[`".format(rule))
    if _checked_path(name) in targets:
        fail("target `{}` is already declared on line {}".format(name, targets[name].location["line"]))
    values = {key: _snapshot(value) for key, value in values.items() if value != None}
    location = {"path": file, "line": _qd.line()}
    targets[name] = struct(rule = rule, values = values, label = _label(cell, package, name), location = location)

def _snapshot(value):
    """Copies a value, since a macro may change its lists after the call."""
    if type(value) == "dict":
        return {key: _snapshot(item) for key, item in value.items()}
    return [_snapshot(item) for item in value] if type(value) == "list" else value

def rule(impl, attrs, doc = "", is_toolchain_rule = False, is_configuration_rule = False, **others):
    others = [name for name, value in others.items() if type(value) == "unsupported" or value]
    reasons = ["unsupported argument of rule: " + ", ".join(others)] if others else []
    reasons += [value._reason for value in (impl, attrs) if type(value) == "unsupported"]
    fields = dict(_call = _declare, _impl = impl, _attrs = _COMMON_ATTRS | ({} if reasons else attrs), _reason = (reasons + [None])[0])
    return _qd.object("rule", fields, "rule {}".format(_qd.unique_id()))

def glob(include, exclude = []):
    return _qd.glob(include, exclude)

def _package_declarations(function):
    if not _is_package_file():
        fail("`{}` is available only in PACKAGE files".format(function))
    return _qd.file()[0]

def _package_files(cell, package):
    """Returns the directory and the declarations of each PACKAGE file at or above a package, outermost first."""
    parts = package.split("/") if package else []
    found = [(path, _qd.declarations(_directory(cell, path), "PACKAGE")) for path in ["/".join(parts[:count]) for count in range(len(parts) + 1)]]
    return [entry for entry in found if entry[1] != None]

def package(visibility = [], within_view = [], inherit = False):
    _package_declarations("package").update(visibility = visibility, within_view = within_view, inherit = inherit)

def write_package_value(key, value, overwrite = False):
    values = _package_declarations("write_package_value").setdefault("values", {})
    if key in values or (not overwrite and read_parent_package_value(key) != None):
        fail("package value `{}` is already set".format(key))
    values[key] = value

def _inherited_value(cell, package, key):
    return ([None] + [file["values"][key] for _, file in _package_files(cell, package) if key in file.get("values", {})])[-1]

def read_parent_package_value(key):
    cell, package = _qd.file()[2]
    return _inherited_value(cell, package.rpartition("/")[0], key) if package else None

def read_package_value(key):
    declarations, _, (cell, package) = _qd.file()
    if _is_package_file():
        return declarations.get("values", {}).get(key, read_parent_package_value(key))
    return _inherited_value(cell, package, key)

def oncall(_name):
    pass

def package_name():
    return _qd.file()[2][1]

def get_cell_name():
    return _qd.file()[2][0]

get_base_path = package_name
repository_name = lambda: "@" + get_cell_name()
rule_exists = lambda name: name in _qd.file()[0]
warning = print

def _read_config(cell, section, key, default):
    value = _qd.config(cell, section, key)
    return default if value == None else value

read_config = lambda section, key, default = None: _read_config(get_cell_name(), section, key, default)
read_root_config = lambda section, key, default = None: _read_config("", section, key, default)

def host_info():
    flags = lambda names, current: struct(**{"is_" + name: name == current for name in names.split(" ")})
    return struct(
        os = flags("linux macos windows freebsd unknown", "linux"),
        arch = flags("x86_64 aarch64 arm armeb i386 mips mips64 mipsel mipsel64 powerpc ppc64 riscv64 unknown", _qd.arch),
    )
