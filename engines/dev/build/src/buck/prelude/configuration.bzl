# Constraints, platforms and modifiers, and the targets of the prelude cell.

def _constraint(setting, label):
    return ConfigurationInfo(constraints = {setting: ConstraintValueInfo(setting = ConstraintSettingInfo(label = setting), label = label)}, values = {})

def _merged(configurations, values = {}):
    return ConfigurationInfo(constraints = {key: value for info in configurations for key, value in info.constraints.items()}, values = values)

def _setting_providers(label, values):
    return [DefaultInfo(sub_targets = {name: [info] for name, info in values.items()}), ConstraintSettingInfo(label = label)]

def _platform(ctx):
    inherited = [dep[PlatformInfo].configuration for dep in ctx.attrs.deps]
    return [PlatformInfo(label = str(ctx.label), configuration = _merged(inherited + [dep[ConfigurationInfo] for dep in ctx.attrs.constraint_values]))]

constraint_setting = _prelude_rule(lambda ctx: [ConstraintSettingInfo(label = ctx.label)])
constraint_value = _prelude_rule(lambda ctx: [_constraint(ctx.attrs.constraint_setting[ConstraintSettingInfo].label, ctx.label)], constraint_setting = attrs.dep())
config_setting = _prelude_rule(
    lambda ctx: [_merged([dep[ConfigurationInfo] for dep in ctx.attrs.constraint_values], ctx.attrs.values)],
    constraint_values = _DEPS,
    values = attrs.dict(attrs.string(), attrs.string(), default = {}),
)
platform = _prelude_rule(_platform, constraint_values = _DEPS, deps = _DEPS)

_PRELUDE_CONSTRAINTS = {
    "os": "android freebsd fuchsia ios iphoneos linux macos netbsd none openbsd unknown wasi watchos windows".split(" "),
    "cpu": "arm32 arm64 riscv64 wasm32 x86_32 x86_64".split(" "),
    "abi": "gnu msvc musl".split(" "),
}

def _prelude_constraint(setting, name):
    return _constraint(_label("prelude", setting + "/constraints", setting), _label("prelude", setting + "/constraints", name))

_HOST_CONSTRAINTS = _merged([_prelude_constraint("os", "linux"), _prelude_constraint("cpu", _qd.arch.replace("aarch64", "arm64"))]).constraints

host_configuration = struct(os = "prelude//os:linux", cpu = "prelude//cpu:" + _qd.arch.replace("aarch64", "arm64"))

def _host_platform(ctx):
    configuration = ConfigurationInfo(constraints = _HOST_CONSTRAINTS, values = {})
    return [PlatformInfo(label = str(ctx.label), configuration = configuration), ExecutionPlatformRegistrationInfo(platforms = [])]

def _execution_platform(ctx):
    configuration = _merged([ctx.attrs.cpu_configuration[ConfigurationInfo], ctx.attrs.os_configuration[ConfigurationInfo]])
    info = ExecutionPlatformInfo(label = ctx.label, configuration = configuration, executor_config = CommandExecutorConfig(True, False))
    return [info, PlatformInfo(label = str(ctx.label), configuration = configuration), ExecutionPlatformRegistrationInfo(platforms = [info])]

_EXECUTION_PLATFORM = _prelude_rule(_execution_platform, cpu_configuration = attrs.dep(), os_configuration = attrs.dep(), use_windows_path_separators = _IGNORED)

def set_cfg_constructor(stage0, **_options):
    if getattr(stage0, "_name", None) != "cfg_constructor_pre_constraint_analysis":
        fail("unsupported configuration constructor: only the prelude's is supported")
    _package_declarations("set_cfg_constructor")["has_constructor"] = True

def _set_cfg_modifiers(cfg_modifiers = None):
    _package_declarations("set_cfg_modifiers")["modifiers"] = cfg_modifiers or []

def _builtin_target(label):
    setting = label.package.removesuffix("/constraints")
    found = {
        ":none": rule(lambda _: [_constraint(label, label)], {}),
        "platforms:default": rule(_host_platform, {}),
        "toolchains:cxx": system_cxx_toolchain,
        "toolchains:python": system_python_toolchain,
        "toolchains:rust": system_rust_toolchain,
    }.get(label.package + ":" + label.name)
    if label.name == setting and setting in _PRELUDE_CONSTRAINTS:
        found = rule(lambda ctx: _setting_providers(ctx.label, {name: _prelude_constraint(setting, name) for name in _PRELUDE_CONSTRAINTS[setting]}), {})
    if label.name in _PRELUDE_CONSTRAINTS.get(setting, []):
        found = rule(lambda _: [_prelude_constraint(setting, label.name)], {})
    if not found:
        fail("unsupported target `{}`: qd supports only a part of buck2's prelude".format(label))
    return struct(rule = found, values = dict(name = label.name, visibility = ["PUBLIC"]), label = label, location = {"path": ".buckconfig", "line": 1})
