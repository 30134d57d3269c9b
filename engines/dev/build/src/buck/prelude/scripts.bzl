# Shell and Python programs, and commands with fixed arguments.

# Runs a command from any directory. `@BASE@` in its words stands for the script's own directory.
_LAUNCHER = """base=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
for variable in "${variables[@]}"; do export "${variable//@BASE@/"$base"}"; done
exec "${command[@]//@BASE@/"$base"}" "$@"
"""

def _launcher(ctx, name, command, env = {}, resources = []):
    """Returns the providers of a script that runs a command."""
    script = ctx.actions.declare_output(name)
    words = partial(cmd_args, quote = "shell", relative_to = (script, 1), absolute_prefix = "@BASE@/")
    variables = [cmd_args(key, "=", cmd_args(value, delimiter = " "), delimiter = "") for key, value in env.items()]
    lines = ["#!/usr/bin/env bash", "variables=(", words(variables), ")", "command=(", words(command, hidden = resources), ")", _LAUNCHER]
    return _program_providers(ctx.actions.write(script, lines, is_executable = True, with_inputs = True))

def _program_providers(program):
    return [DefaultInfo(program), RunInfo(args = program)]

def _sh_binary(ctx):
    a = ctx.attrs
    main = a.main.short_path + (".sh" if a.append_script_extension and a.main.extension != ".sh" else "")
    files = {file.short_path if file.is_source else _join(file.owner.package, file.owner.name): file for file in a.resources}
    tree = ctx.actions.copied_dir("__resources__", files | {main: a.main})
    env = dict(BUCK_PROJECT_ROOT = tree, BUCK_DEFAULT_RUNTIME_RESOURCES = tree, BUCK_SH_BINARY_VERSION_UNSTABLE = "2")
    return _launcher(ctx, ctx.label.name, tree.project(main), env)

sh_binary = _prelude_rule(_sh_binary, main = attrs.source(), resources = _SOURCES, append_script_extension = attrs.bool(default = True), copy_resources = _IGNORED)

_PROGRAM = attrs.option(attrs.one_of(attrs.dep(), attrs.source()))

def _outputs(dep):
    return cmd_args(dep[DefaultInfo].default_outputs, hidden = dep[DefaultInfo].other_outputs)

def _program_arguments(program):
    if type(program) != "dependency":
        return [] if program == None else program
    return program[RunInfo] if RunInfo in program else _outputs(program)

def _sh_test(ctx):
    a = ctx.attrs
    command = [cmd_args(_program_arguments(a.test), hidden = [a.resources, map(_outputs, a.deps)])] + a.args
    return [RunInfo(args = command), ExternalRunnerTestInfo(type = a.type or "custom", command = command, env = a.env)]

sh_test = _prelude_rule(_sh_test, test = _PROGRAM, args = _ARGS, env = _ENV, resources = _SOURCES, deps = _DEPS, type = _OPTIONAL_STRING)

def _command_alias(ctx):
    a = ctx.attrs
    program = ctx._resolve(_PROGRAM, a.platform_exe["linux"]) if "linux" in a.platform_exe else a.exe
    if program == None and not a.args:
        fail("invalid command_alias: expected `exe` or `args`")
    return _launcher(ctx, a.executable_name or ctx.label.name, [_program_arguments(program), a.args], a.env, a.resources)

command_alias = _prelude_rule(
    _command_alias,
    exe = _PROGRAM,
    platform_exe = attrs.dict(attrs.string(), attrs.string(), default = {}),
    args = _ARGS,
    env = _ENV,
    resources = _SOURCES,
    executable_name = _OPTIONAL_STRING,
    run_using_single_arg = _IGNORED,
)

_PythonToolchainInfo = provider(["interpreter"])

# `files` maps paths below the module root to the files of a library and of its dependencies.
_PythonLibraryInfo = provider(["files"])

system_python_toolchain = _prelude_rule(lambda ctx: [_PythonToolchainInfo(interpreter = ctx.attrs.interpreter)], interpreter = attrs.string(default = "python3"))

def _module_path(ctx, name):
    return _join(ctx.label.package if ctx.attrs.base_module == None else ctx.attrs.base_module.replace(".", "/"), name)

def _python_files(ctx, own):
    files = {}
    for dep in ctx.attrs.deps:
        if _PythonLibraryInfo not in dep:
            fail("unsupported dependency `{}`: expected a python_library".format(dep.label))
        files.update(dep[_PythonLibraryInfo].files)
    return files | {_module_path(ctx, name): file for name, file in own.items()}

# This is `python -m` without the current directory in the path. After `runpy.run_module`, open files are not flushed.
_RUN_MODULE = "import runpy, sys; sys.path[0] = sys.argv.pop(1); runpy._run_module_as_main(sys.argv.pop(1))"

def _python_binary(ctx):
    a = ctx.attrs
    if (a.main == None) == (a.main_module == None):
        fail("invalid python_binary: expected either `main` or `main_module`")
    module = a.main_module or _module_path(ctx, a.main.short_path).removesuffix(".py").replace("/", ".")
    tree = ctx.actions.copied_dir("__modules__", _python_files(ctx, _by_name([a.main] if a.main else [])))
    return _launcher(ctx, ctx.label.name, [ctx._toolchain("python")[_PythonToolchainInfo].interpreter, "-B", "-c", _RUN_MODULE, tree, module])

python_binary = _prelude_rule(_python_binary, main = _OPTIONAL_SOURCE, main_module = _OPTIONAL_STRING, base_module = _OPTIONAL_STRING, deps = _DEPS)
python_library = _prelude_rule(
    lambda ctx: [_PythonLibraryInfo(files = _python_files(ctx, _by_name(ctx.attrs.srcs) | _by_name(ctx.attrs.resources)))],
    srcs = _NAMED_SOURCES,
    resources = _NAMED_SOURCES,
    base_module = _OPTIONAL_STRING,
    deps = _DEPS,
)
