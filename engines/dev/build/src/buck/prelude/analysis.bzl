# Finds the requested targets, resolves their attributes and runs their rules. evaluate.rs calls `_list` and `_plan`.

def _display(state, label):
    return str(label).removeprefix(state.root_cell) if label.cell == state.root_cell else str(label)

def _directory(cell, package):
    return _join(_qd.cell("", cell, True)[1], package)

def _targets(state, cell, package):
    """Returns the targets of a package by name, or None if it has no build file."""
    if (cell, package) not in state.packages:
        targets = _qd.declarations(_directory(cell, package))
        if targets and ":unsupported" in targets:
            targets = dict(targets)
            state.unsupported_calls[(cell, package)] = targets.pop(":unsupported")
        state.packages[(cell, package)] = targets
    return state.packages[(cell, package)]

def _check_complete(state, label):
    """Fails if a target that is not declared may come from a call that qd could not evaluate."""
    calls = [target for target in _targets(state, label.cell, label.package).values() if target.rule._reason and label.name.startswith(target.label.name)]
    calls = ["{path}:{line}: ".format(**target.location) + target.rule._reason for target in calls]
    cause = state.unsupported_calls.get((label.cell, label.package)) or (calls + [None])[0]
    if cause:
        fail("target `{}` not found, but this call may declare it: {}".format(_display(state, label), cause))

def _find(state, label):
    targets = _targets(state, label.cell, label.package)
    if targets == None and label.cell == "prelude":
        return _builtin_target(label.raw_target())
    if targets == None:
        fail("target `{}` not found: {}/ has no build file".format(_display(state, label), _directory(label.cell, label.package) or "."))
    if label.name not in targets:
        _check_complete(state, label)
        fail("target `{}` not found: its package has {}".format(_display(state, label), ", ".join(targets.keys()[:20]) or "no targets"))
    return targets[label.name]

def _package_patterns(state, label, key):
    """Returns the `visibility` or `within_view` of the enclosing PACKAGE files, each with the label it is relative to."""
    patterns = []
    for package, values in _package_files(label.cell, label.package):
        own = [(pattern, _label(label.cell, package, "")) for pattern in values.get(key, [])]
        patterns = own + (patterns if values.get("inherit", True) else [])
    return patterns

def _check_visibility(state, user, target):
    if user.label.path == target.label.path or target.rule._reason:
        return
    for key, owner, other in (("visibility", target, user), ("within_view", user, target)):
        own = [(pattern, owner.label) for pattern in owner.values.get(key, [])]
        patterns = own or _package_patterns(state, owner.label, key)
        if (patterns or key == "visibility") and not any([_matches(pattern, base, other.label) for pattern, base in patterns]):
            place = "{path}:{line}".format(**owner.location)
            fail("`{}` is not visible: add `{}` to `{}` at {}".format(_display(state, target.label), _display(state, other.label), key, place))

def _collection(label, providers):
    if type(providers) != "list" or any([type(item) != "provider" for item in providers]):
        fail("invalid result of the rule: expected a list of providers")
    items = {DefaultInfo: DefaultInfo()} | {item._provider: item for item in providers}
    fields = dict(label = label, providers = providers, _items = items, get = items.get)

    def sub_target(name):
        found = items[DefaultInfo].sub_targets.get(name)
        if found == None:
            fail("sub-target `{}` of `{}` not found".format(name, label))
        return _collection(_label(label.cell, label.package, label.name, (label.sub_target or []) + [name]), found)

    return _qd.object("dependency", fields | {"sub_target": sub_target}, str(label))

def _enter(state, target):
    """Makes errors refer to a target until `_leave`."""
    if target.label in state.stack:
        cycle = state.stack.keys()
        fail("dependency cycle: " + " -> ".join([_display(state, label) for label in cycle[cycle.index(target.label):] + [target.label]]))
    state.stack[target.label] = target
    _qd.enter(_display(state, target.label), target.location["path"], target.location["line"])

def _leave(state, target):
    state.stack.pop(target.label)
    if state.stack:
        _enter(state, state.stack.pop(state.stack.keys()[-1]))
    else:
        _qd.enter("", "", 0)

def _dependency(state, label, user = None):
    """Analyses a target once, and returns its providers. `user` is the target that depends on it."""
    target = _find(state, label)
    if user:
        _check_visibility(state, user, target)
    if target.label not in state.results:
        _enter(state, target)
        state.results[target.label] = _analyse(state, target)
        _leave(state, target)
    result = state.results[target.label]
    for name in label.sub_target or []:
        result = result.sub_target(name)
    return result

def _check_attributes(target):
    known = target.rule._attrs
    for name, attribute in known.items():
        _check_supported(attribute)
        if name not in target.values and "default" not in attribute.options and attribute.kind != "option":
            fail("missing attribute `{}` of {}".format(name, target.rule))
    for name in target.values:
        if name not in known or known[name].kind == "default_only":
            fail("unknown or unsupported attribute `{}` of {}".format(name, target.rule))
        if known[name].options.get("doc") == _IGNORED.options["doc"]:
            _warn_ignored(target.rule, {name: target.values[name]})

def _attribute_values(state, target):
    """Resolves a target's attributes. The entries of `platform_x` whose expression matches are added to `x`."""
    known = target.rule._attrs
    values = {name: _attribute_value(state, target, name) for name in known if known[name].kind != "per_platform"}
    for name in [name for name in target.values if known[name].kind == "per_platform"]:
        base, entries = name.replace("platform_", ""), _select(state, target.label, target.values[name])
        for pattern, value in _coerce(state, target, name, attrs.list(attrs.tuple(attrs.string(), attrs.any())), entries):
            if _qd.is_match(pattern, "linux-" + _qd.arch.replace("aarch64", "arm64")):
                value = _coerce(state, target, name, known[base], value)
                values[base] = _by_name(values[base]) | _by_name(value) if "headers" in name else values[base] + value
    return values

def _analyse(state, target):
    if target.rule._reason:
        fail(target.rule._reason)
    _check_attributes(target)

    # PACKAGE files can change a configuration in unsupported ways. Loading them reports that.
    _package_patterns(state, target.label, "visibility")
    if not _is_compatible(state, target):
        fail("the target is incompatible with the platform")
    values = _attribute_values(state, target)
    actions, declared = _new_actions(_display(state, target.label), target, state.steps)
    toolchain = lambda name: _dependency(state, _toolchain_label(state, name))
    fields = dict(attrs = struct(**values), actions = actions, label = target.label, _toolchain = toolchain)
    context = _qd.object("context", fields | {"_source": partial(_source, state, target), "_resolve": partial(_coerce, state, target, "")})
    result = _collection(target.label, target.rule._impl(context))
    for path, is_produced in declared.items():
        if not is_produced:
            fail("no action produces the declared output " + path)
    return result

def _toolchain_label(state, name):
    cell = _qd.cell("toolchains", state.root_cell, False)
    is_declared = cell and name in (_targets(state, cell[0], "") or {})
    if cell and not is_declared and (cell[0], "") in state.unsupported_calls:
        _check_complete(state, _label(cell[0], "", name))
    return _label(cell[0], "", name) if is_declared else _label("prelude", "toolchains", name)

def _conditions(state, label):
    """Returns the conditions of a configuration target, and whether all of them hold."""
    info = _dependency(state, label)[ConfigurationInfo]
    wanted = [(setting, value.label) for setting, value in info.constraints.items()]
    is_met = all([state.constraints.get(setting) == value for setting, value in wanted])
    is_met = is_met and all([_qd.config(label.cell, *key.split(".", 1)) == value for key, value in info.values.items()])
    return wanted + info.values.items(), is_met

def _is_compatible(state, target):
    met = lambda name: [_conditions(state, label)[1] for label in _attribute_value(state, target, name)]
    return all(met("target_compatible_with") + met("exec_compatible_with")) and any(met("compatible_with") or [True])

def _select(state, base, value):
    if type(value) != "selector":
        return value
    if hasattr(value, "_parts"):
        left, right = [_select(state, base, part) for part in value._parts]
        if "unsupported" in (type(left), type(right)):
            return left if type(left) == "unsupported" else right
        return left | right if type(left) == "dict" else left + right
    choices = {key: _conditions(state, _parse_label(key, base)) for key in value._choices if key != "DEFAULT"}
    matches = {key: conditions for key, (conditions, is_met) in choices.items() if is_met}
    refines = lambda a, b: len(a) > len(b) and all([condition in a for condition in b])
    best = [key for key in matches if not any([refines(other, matches[key]) for other in matches.values()])] or ["DEFAULT"]
    if best[0] not in value._choices:
        fail("no condition of select matches, and there is no DEFAULT: " + ", ".join(choices.keys()))
    if any([value._choices[key] != value._choices[best[0]] for key in best[1:]]):
        fail("ambiguous select: {} all match".format(", ".join(best)))
    return _select(state, base, value._choices[best[0]])

def _attribute_value(state, target, name):
    attribute = target.rule._attrs[name]
    return _coerce(state, target, name, attribute, target.values.get(name, attribute.options.get("default")))

_VALUE_TYPES = {"bool": ["bool"], "int": ["int"], "dict": ["dict"], "list": ["list", "tuple"], "tuple": ["list", "tuple"]}

def _accepts(attribute, value):
    _check_supported(attribute)
    if attribute.kind in ("option", "one_of", "default_only"):
        return (attribute.kind == "option" and value == None) or any([_accepts(inner, value) for inner in attribute.inner])
    if attribute.kind == "enum":
        return value in attribute.options["variants"]
    is_accepted = attribute.kind == "any" or type(value) in _VALUE_TYPES.get(attribute.kind, ["string"])
    if is_accepted and attribute.kind.endswith("dep"):
        return ":" in value or "//" in value
    return is_accepted and (attribute.kind != "tuple" or len(value) == len(attribute.inner))

def _coerce(state, target, name, attribute, value):
    value, kind, inner = _select(state, target.label, value), attribute.kind, attribute.inner
    _check_supported(value)
    if not _accepts(attribute, value):
        described = inner[0] if kind == "option" else attribute
        expected = " or ".join(map(repr, described.options.get("variants", []))) or "attrs." + described.kind
        fail("invalid or unsupported value {} in `{}`: expected {}".format(repr(value), name, expected))
    coerce = partial(_coerce, state, target, name)
    if kind in ("option", "one_of", "default_only"):
        return None if value == None else coerce([choice for choice in inner if _accepts(choice, value)][0], value)
    if kind == "list":
        return [coerce(inner[0], item) for item in (sorted(value) if attribute.options.get("sorted") else value)]
    if kind == "tuple":
        return tuple([coerce(choice, item) for choice, item in zip(inner, value)])
    if kind == "dict":
        return {coerce(inner[0], key): coerce(inner[1], value[key]) for key in (sorted(value) if attribute.options.get("sorted") else value)}
    if kind == "label":
        return _parse_label(value, target.label)
    if kind.endswith("dep"):
        dependency = _dependency(state, _parse_label(value, target.label), target)
        _required = [dependency[provider] for provider in attribute.options.get("providers", [])]
        return dependency
    return _source(state, target, value) if kind == "source" else _macros(state, target, value) if kind == "arg" else value

def _source(state, target, text):
    if text.startswith(":") or ("//" in text and ":" in text):
        outputs = _dependency(state, _parse_label(text, target.label), target)[DefaultInfo].default_outputs
        if len(outputs) != 1:
            fail("invalid source `{}`: expected one default output, found {}".format(text, len(outputs)))
        return outputs[0]
    path = _join(_directory(target.label.cell, target.label.package), _checked_path(text))
    if not path or not _qd.exists(path):
        fail("source file `{}` not found".format(path or text))
    return _artifact(path, _checked_path(text))

def _macros(state, target, text):
    """Expands `$(location …)`, `$(exe …)`, `$(exe_target …)` and `$(source …)`. A backslash escapes a macro."""
    chunks = text.split("$(")
    parts = [chunks[0]]
    for chunk in chunks[1:]:
        if parts[-1].endswith("\\"):
            parts[-1] = parts[-1][:-1] + "$(" + chunk
            continue
        macro, end, rest = chunk.partition(")")
        words = macro.split()
        if not end or len(words) != 2 or words[0] not in ("location", "exe", "exe_target", "source"):
            fail("unsupported macro `$({})`: write `\\$(` for the shell's command substitution".format(macro))
        if words[0] == "source":
            parts += [_source(state, target, words[1]), rest]
            continue
        dependency = _dependency(state, _parse_label(words[1], target.label), target)
        info = dependency[DefaultInfo]
        value = cmd_args(info.default_outputs, hidden = info.other_outputs) if words[0] == "location" else dependency[RunInfo]
        parts += [cmd_args(value, delimiter = " "), rest]
    return cmd_args(parts, delimiter = "")

def _start(request):
    """Returns the state, and each label that the patterns match with whether it was named on its own."""
    (patterns, _), (cell, directory), root_cell = request
    state = struct(root_cell = root_cell, packages = {}, unsupported_calls = {}, results = {}, stack = {}, steps = {}, constraints = {})
    labels = {}
    for text in patterns or [root_cell + "//..."]:
        found, package, name = _parse_pattern(text, cell, directory)
        if name not in ("", "..."):
            labels[_parse_label("{}//{}:{}".format("" if found == cell else found, package, name), _label(cell, "", ""))] = True
            continue
        for package in _qd.packages(_directory(found, package)) if name else [package]:
            if _targets(state, found, package) == None:
                fail("package `{}` not found: it has no build file".format(text))
            if (found, package) in state.unsupported_calls:
                print("targets may be missing: " + state.unsupported_calls[(found, package)])
            for target in _targets(state, found, package).values():
                labels.setdefault(target.label, False)
    return state, labels

def _list(request):
    state, labels = _start(request)
    describe = lambda target: dict(rule = str(target.rule), location = target.location)
    return [dict(label = _display(state, label), **describe(_find(state, label))) for label in labels]

def _target_platform(state, target):
    root = _label(state.root_cell, "", "")
    if "default_target_platform" in target.values:
        return _parse_label(target.values["default_target_platform"], target.label)
    for entry in read_root_config("parser", "target_platform_detector_spec", "").split():
        pattern, _, platform = entry.removeprefix("target:").partition("->")
        if _matches(pattern, root, target.label):
            return _parse_label(platform, root)
    return _label("prelude", "platforms", "default")

def _modifiers(state, target):
    """Returns the labels of the constraints that PACKAGE files and then the target add to its platform."""
    label = target.label
    lists = [(_label(label.cell, package, ""), file.get("modifiers", [])) for package, file in _package_files(label.cell, label.package)]
    entries = [(base, modifier) for base, modifiers in lists + [(label, target.values.get("modifiers", []))] for modifier in modifiers]
    if entries and not any([file.get("has_constructor") for _, file in _package_files(state.root_cell, "")]):
        fail("unsupported modifiers: the root's PACKAGE file does not call set_cfg_constructor")
    return tuple([_parse_label(modifier, base) for base, modifier in entries])

def _configure(state, labels):
    """Sets the constraints of the build, on which the requested targets must agree."""
    configurations = {}
    for target in [_find(state, label) for label in labels]:
        _enter(state, target)
        configurations.setdefault((_target_platform(state, target), _modifiers(state, target)), target.label)
        _leave(state, target)
    found = []
    for (platform, modifiers), label in configurations.items():
        infos = [_dependency(state, platform)[PlatformInfo].configuration] + [_dependency(state, modifier)[ConfigurationInfo] for modifier in modifiers]

        # The system's compilers build for the host, so its constraints apply unless the platform sets them.
        found.append({setting: value.label for setting, value in (_HOST_CONSTRAINTS | _merged(infos).constraints).items()})
        if found[-1] != found[0]:
            fail("unsupported mix of target platforms: build {} and {} separately".format(_display(state, configurations.values()[0]), _display(state, label)))
    state.constraints.update(found[0] if found else {})

def _describe(state, label):
    result, files = _dependency(state, label), _new_files()
    target = _find(state, label)
    _enter(state, target)
    run, test = result.get(RunInfo), result.get(ExternalRunnerTestInfo)
    _expand(result[DefaultInfo].other_outputs, files)
    described = dict(label = _display(state, label), location = target.location, outputs = _expand(result[DefaultInfo].default_outputs, files))
    described["run"] = _command(run, {}, files) if run and _expand(run, files) else None
    described["test"] = _command(test.command or [], test.env, files) if test else None
    _leave(state, target)
    return described | {"needs": files.inputs.keys()}

def _tests(state, target, seen):
    """Returns the labels in a target's `tests`, and those of the test suites among them."""
    for label in _attribute_value(state, target, "tests"):
        if label not in seen:
            seen[label] = None
            if _find(state, label).rule == test_suite:
                _tests(state, _find(state, label), seen)
    return seen.keys()

def _plan(request):
    (_, includes_tests), _, _ = request
    state, labels = _start(request)
    _configure(state, labels)
    requested = []
    for label, is_named in labels.items():
        target = _find(state, label)
        _enter(state, target)
        if is_named or _is_compatible(state, target):
            requested += [label] + (_tests(state, target, {}) if includes_tests else [])
        else:
            print("skipped {}: it is incompatible with the platform".format(_display(state, label)))
        _leave(state, target)
    result = {"targets": [_describe(state, label) for label in _unique(requested)]}
    registry = read_root_config("build", "execution_platforms")
    if registry:
        registry = _dependency(state, _parse_label(registry, _label(state.root_cell, "", "")))[ExecutionPlatformRegistrationInfo]
        result["execution_platform"] = registry.platforms[0].executor_config if registry.platforms else None
    return result | {"steps": state.steps.values()}
