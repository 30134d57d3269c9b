//! Plans small projects in this process. tests/real/build/build_buck.py covers the child process and real builds.

mod unsupported;

use std::fs;

use qd_build_graph::{Action, FileSet, Operation, Placement};

use crate::buck::{
    Error, Plan, Request, TargetSummary,
    child::{Job, decode},
    find_root, lower,
};

/// Creates a project from a text in which each `--- path` line starts a file.
fn project(text: &str) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for file in format!("\n--- .buckconfig\n\n--- .buckroot\n\n{text}")
        .split("\n--- ")
        .skip(1)
    {
        let (path, content) = file.split_once('\n').unwrap_or((file, ""));
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    root
}

/// Treats each argument with `=` as a configuration value, and the others as patterns.
fn request(root: &tempfile::TempDir, arguments: &str) -> Request {
    let (overrides, patterns) = arguments
        .split_whitespace()
        .map(String::from)
        .partition(|text| text.contains('='));
    Request {
        root: root.path().into(),
        patterns,
        overrides,
        ..Request::default()
    }
}

fn plan(text: &str, arguments: &str) -> Result<Plan, Error> {
    let root = project(text);
    let request = request(&root, arguments);
    let result = std::thread::scope(|scope| {
        let evaluator = std::thread::Builder::new().stack_size(crate::buck::child::STACK_SIZE);
        let job = evaluator.spawn_scoped(scope, || Job::new(&request, false).run(&|_| {}));
        job.unwrap().join().unwrap()
    });
    Ok(lower::into_plan(decode(result?)?, &request))
}

fn action<'a>(plan: &'a Plan, id: &str) -> &'a Action {
    plan.actions
        .iter()
        .find(|action| action.id == id)
        .unwrap_or_else(|| panic!("no {id} in {:#?}", plan.actions))
}

fn inputs(action: &Action) -> String {
    let FileSet::Paths(paths) = &*action.inputs[0] else {
        panic!("{action:?}")
    };
    paths.join(" ")
}

#[test]
fn serde_json_has_no_feature_that_changes_other_crates() {
    let value: serde_json::Value = serde_json::from_str(r#"{"b": 1.50, "a": 0}"#).unwrap();
    assert_eq!(
        value["b"].to_string(),
        "1.5",
        "a dependency turned on arbitrary_precision"
    );
    assert_eq!(
        value.to_string(),
        r#"{"a":0,"b":1.5}"#,
        "a dependency turned on preserve_order"
    );
}

#[test]
fn the_root_is_the_outermost_configuration_below_a_marker() {
    let root = project("--- a/.buckconfig\n\n--- b/.buckconfig\n\n--- b/.buckroot\n");
    assert_eq!(find_root(&root.path().join("a")).unwrap(), root.path());
    assert_eq!(find_root(&root.path().join("b/c")).unwrap(), root.path().join("b"));
}

#[test]
fn patterns_select_targets() {
    let root = project(
        "--- .buckconfig\n[cells]\nmain = .\nother = x\n[cell_aliases]\nsame = other\n[project]\nignore = skipped\n\
         --- a/BUCK\nfilegroup(name = 'a')\nfilegroup(name = 'b')\n--- a/c/BUCK\nfilegroup(name = 'c')\n\
         --- skipped/BUCK\n(\n--- x/.buckconfig\n[buildfile]\nname = TARGETS\n--- x/TARGETS\nfilegroup(name = 'x')",
    );
    for (directory, pattern, expected) in [
        ("", "", "//a:a //a:b //a/c:c"),
        ("", "//a:b //a a/c", "//a:b //a:a //a/c:c"),
        ("", "a:b main//a/c/...", "//a:b //a/c:c"),
        ("", "//a:", "//a:a //a:b"),
        ("a", ":b c:", "//a:b //a/c:c"),
        ("a/c", "...", "//a/c:c"),
        ("", "same//...", "other//:x"),
        ("x", "//:x main//a", "other//:x //a:a"),
    ] {
        let request = Request {
            directory: directory.into(),
            ..request(&root, pattern)
        };
        let targets: Vec<TargetSummary> = decode(Job::new(&request, true).run(&|_| {}).unwrap()).unwrap();
        assert!(targets.iter().all(|target| target.rule == "filegroup"));
        assert_eq!(
            targets
                .iter()
                .map(|target| &*target.label)
                .collect::<Vec<_>>()
                .join(" "),
            expected
        );
    }
}

#[test]
fn expressions_have_the_right_values() {
    let files = r#"--- .buckconfig
[s]
a = one \
  two
b = $(config s.c)!
<file:more/config>
<?file:absent>
--- more/config
c = included
d = shared
--- .buckconfig.local
[s]
d = local
--- defs.bzl
Info = provider(fields = {"x": provider_field(str | None, default = "default")})
def _old(ctx: "context") -> ["provider"]:
    pass
def _impl(ctx: AnalysisContext) -> list[Provider]:
    return [DefaultInfo(ctx.actions.write("out", ctx.attrs.value))]
show = rule(impl = _impl, attrs = {"value": attrs.any()})
--- a.toml
[package]
version = "1.2"
--- a.json
{"a": ["x"]}
--- PACKAGE
write_package_value("a.b", "inherited")
--- a.c
--- d/b.c
--- .hidden.c
--- sub/BUCK
constraint_setting(name = "mode")
constraint_value(name = "fast", constraint_setting = ":mode")
config_setting(name = "on", values = {"s.e": "1"})
config_setting(name = "on_linux", values = {"s.e": "1"}, constraint_values = ["config//os:linux"])
platform(name = "platform", constraint_values = [":fast"])
--- sub/c.c
"#;
    let detector = "parser.target_platform_detector_spec=target://...->//sub:platform";
    for (expression, arguments, expected) in [
        (
            "[read_config('s', key, '-') for key in 'abcde'.elems()]",
            "",
            "one two|included!|included|local|-",
        ),
        ("read_config('s', 'b')", "s.c=flag", "flag!"),
        ("glob(['**/*.c'])", "", "a.c|d/b.c"),
        (
            "native.glob(['**/*.c', '.*.c'], exclude = ['d/**'])",
            "",
            ".hidden.c|a.c",
        ),
        (
            "['a'] + select({'config//os:macos': ['m'], 'config//os:linux': ['l']}) + ['z']",
            "",
            "a|l|z",
        ),
        ("select({'//sub:on': 'on', 'DEFAULT': 'off'})", "", "off"),
        (
            "select({'//sub:on': 'on', '//sub:on_linux': 'refined'})",
            "s.e=1",
            "refined",
        ),
        ("select({'//sub:fast': 'fast', 'DEFAULT': 'slow'})", detector, "fast"),
        (
            "cmd_args('a b', ['c'], format = '-{}', quote = 'shell', prepend = 'x').add('d')",
            "",
            "x|'-a b'|x|-c|x|-d",
        ),
        (
            "cmd_args(cmd_args('a', 'b', delimiter = ','), 'c', hidden = 'd')",
            "",
            "a,b|c",
        ),
        (
            "[Info().x, str(isinstance(Info(), Info)), str(isinstance('', Artifact))]",
            "",
            "default|True|False",
        ),
        (
            "[toml['package']['version'], json['a'][0], read_package_value('a.b')]",
            "",
            "1.2|x|inherited",
        ),
        (
            "select_map(['a'] + select({'DEFAULT': ['b']}), lambda words: [words[0].upper()])",
            "",
            "A|B",
        ),
        (
            "[paths.join('a', '/b', 'c'), paths.normalize('a/../../b/.'), paths.relativize('a/b', 'a'), paths.dirname('/a')]",
            "",
            "/b/c|../b|b|/",
        ),
        (
            "str(host_info().os.is_linux and not host_info().os.is_windows)",
            "",
            "True",
        ),
    ] {
        let loads =
            "load(':a.toml', toml = 'value')\nload(':a.json', json = 'value')\nload('@prelude//:paths.bzl', 'paths')";
        let text = format!(
            "{files}--- BUCK\n{loads}\nload(':defs.bzl', 'show', 'Info')\nshow(name = 't', value = {expression})"
        );
        let plan = plan(&text, &format!(":t {arguments}")).unwrap_or_else(|error| panic!("{expression}: {error}"));
        let Operation::Write { content, .. } = &plan.actions[0].operation else {
            panic!("{plan:?}")
        };
        assert_eq!(String::from_utf8_lossy(content).replace('\n', "|"), expected);
    }
}

#[test]
fn errors_name_the_file_and_line() {
    let rule = "load(':r.bzl', 'r')\nr(name = 't')\n--- r.bzl\nr = rule(impl = lambda ctx: f(ctx), attrs = {})\ndef f(ctx):\n  ";
    for (text, expected) in [
        ("\nfilegroup(name = 't'))", "BUCK:2: Parse error"),
        (
            "\njava_thing(name = 't')",
            "BUCK:2: unknown rule or variable `java_thing`",
        ),
        (
            "\ngo_binary(name = 't', x = 1)",
            "BUCK:2: //:t: unsupported rule `go_binary`",
        ),
        (
            "\ncxx_binary(name = 't', sources = [])",
            "BUCK:2: //:t: unknown or unsupported attribute `sources` of cxx_binary",
        ),
        (
            "cxx_binary(name = 't', link_style = 'dynamic')",
            "BUCK:1: //:t: invalid or unsupported value \"dynamic\"",
        ),
        (
            "cxx_binary(name = 't', srcs = 'a.c')",
            "BUCK:1: //:t: invalid or unsupported value \"a.c\" in `srcs`",
        ),
        (
            "\ncxx_binary(name = 't', srcs = ['a.c'])",
            "BUCK:2: //:t: source file `a.c` not found",
        ),
        ("alias(name = 't')", "BUCK:1: //:t: missing attribute `actual` of alias"),
        (
            "filegroup(name = 't')\nfilegroup(name = 't')",
            "BUCK:2: target `t` is already declared on line 1",
        ),
        (
            "alias(name = 't', actual = ':u')",
            "BUCK:1: //:t: target `//:u` not found: its package has t",
        ),
        ("alias(name = 't', actual = 'x//:u')", "BUCK:1: //:t: unknown cell `x`"),
        (
            "alias(name = 't', actual = ':u')\nalias(name = 'u', actual = ':t')",
            "BUCK:2: //:u: dependency cycle: //:t -> //:u -> //:t",
        ),
        (
            "alias(name = 't', actual = '//a:a')\n--- a/BUCK\nfilegroup(name = 'a', visibility = ['//b/...'])",
            "BUCK:1: //:t: `//a:a` is not visible",
        ),
        (
            "alias(name = 't', actual = '//a:a')\n--- a/BUCK\n\n\n1 + ''",
            "a/BUCK:3: Operation `+` not supported",
        ),
        (
            "load(':a.bzl', 'a')\n--- a.bzl\nload(':b.bzl', 'b')\n--- b.bzl\n\nload(':a.bzl', 'a')",
            "b.bzl:2: load cycle: a.bzl -> b.bzl -> a.bzl",
        ),
        ("\nload(':a.bzl', 'a')", "BUCK:2: cannot load a.bzl"),
        (
            "\nload(':a.bzl', 'absent')\n--- a.bzl\n",
            "BUCK:2: Module has no symbol `absent`",
        ),
        (
            "genrule(name = 't', out = 'o', cmd = 'echo $(date)')",
            "BUCK:1: //:t: unsupported macro `$(date)`",
        ),
        (
            "filegroup(name = 't', srcs = select({'config//os:macos': []}))",
            "BUCK:1: //:t: no condition of select",
        ),
        (
            "filegroup(name = 't', target_compatible_with = ['config//os:macos'])",
            "BUCK:1: //:t: the target is incompatible",
        ),
        (
            "filegroup(name = 't')\n--- PACKAGE\nset_cfg_modifiers([])",
            "PACKAGE:1: unknown rule",
        ),
        ("glob(['../*'])", "BUCK:1: invalid glob `../*`"),
        ("def f(): f()\nf()", "BUCK:1: Starlark call stack overflow"),
        ("\n--- .buckconfig\n[a]\nb", ".buckconfig:2: invalid line"),
        (
            "\n--- .buckconfig\n<file:.buckconfig>",
            ".buckconfig:1: cannot include .buckconfig: cycle",
        ),
        (&format!("{rule}fail('no')"), "r.bzl:3: //:t: no (from BUCK:2)"),
        (
            &format!("{rule}return [DefaultInfo(ctx.actions.declare_output('o'))]"),
            "BUCK:2: //:t: no action produces",
        ),
        (
            &format!("{rule}ctx.actions.write('../o', '')"),
            "r.bzl:3: //:t: invalid path",
        ),
        (
            &format!("{rule}[ctx.actions.write(o, '') for o in ('o', 'o/p')]"),
            "r.bzl:3: //:t: output `o/p` conflicts",
        ),
        (
            &format!("{rule}return [DefaultInfo(ctx.actions.download_file('o', 'url'))]"),
            "BUCK:2: //:t (download o): unsupported",
        ),
    ] {
        let error = plan(&format!("--- BUCK\n{text}"), ":t").unwrap_err().to_string();
        assert!(error.starts_with(expected), "{text}\n{error}");
    }
}

fn arguments(action: &Action) -> &[String] {
    let Operation::Run(command) = &action.operation else {
        panic!("{action:?}")
    };
    &command.arguments
}

/// Returns the first directory of forwarding headers that a compiler searches.
fn header_tree(action: &Action) -> &str {
    let mut directories = arguments(action).iter().filter_map(|text| text.strip_prefix("-I"));
    directories.find(|path| path.starts_with("buck-out/")).unwrap()
}

#[test]
fn the_forwarding_header_of_a_removed_header_is_out_of_reach() {
    let tree = |files: &str| {
        let text = "--- BUCK\ncxx_binary(name = 'a', srcs = ['a.c'], headers = glob(['*.h']), header_namespace = 'n')";
        let plan = plan(&format!("{text}\n--- a.c\n--- a.h\n{files}"), ":a").unwrap();
        header_tree(action(&plan, "//:a (compile a.c)")).to_owned()
    };
    assert_eq!(tree(""), tree("--- other.txt\n"));
    assert_ne!(tree(""), tree("--- b.h\n"));
}

#[test]
fn system_libraries_follow_the_archive_that_needs_them() {
    let text = r#"--- BUCK
cxx_binary(name = "app", srcs = ["a.c"], deps = [":a", ":b"])
cxx_library(name = "a", srcs = ["a.c"], exported_linker_flags = ["-lz"])
cxx_library(name = "b", srcs = ["a.c"], deps = [":a"], exported_linker_flags = ["-before"], exported_post_linker_flags = ["-after"])
--- a.c
"#;
    let plan = plan(text, ":app").unwrap();
    let names = arguments(action(&plan, "//:app (link)"))
        .iter()
        .filter_map(|text| text.rsplit('/').next());
    assert_eq!(
        Vec::from_iter(names)[3..],
        ["a.c.o", "-before", "libb.a", "-after", "liba.a", "-lz"]
    );
}

#[test]
fn modifiers_and_platform_attributes_select_flags() {
    let text = r#"--- PACKAGE
load("@prelude//cfg/modifier:cfg_constructor.bzl", "cfg_constructor_pre_constraint_analysis")
load("@prelude//cfg/modifier:set_cfg_modifiers.bzl", "set_cfg_modifiers")
native.set_cfg_constructor(stage0 = cfg_constructor_pre_constraint_analysis)
set_cfg_modifiers(["//:a"])
--- BUCK
constraint_setting(name = "mode")
[constraint_value(name = name, constraint_setting = ":mode") for name in ("a", "b")]
[cxx_binary(
    name = name,
    srcs = ["a.c"],
    modifiers = modifiers,
    compiler_flags = select({":a": ["-DA"], ":b": ["-DB"]}),
    platform_compiler_flags = [("^linux", ["-DLINUX"]), ("^macos", ["-DMACOS"])],
    lang_compiler_flags = {"c": ["-DC"], "cxx": ["-DCXX"]},
) for name, modifiers in [("inherits", []), ("overrides", [":b"])]]
--- a.c
"#;
    for (name, first) in [("inherits", "-DA"), ("overrides", "-DB")] {
        let plan = plan(text, &format!(":{name}")).unwrap();
        let words = arguments(action(&plan, &format!("//:{name} (compile a.c)"))).iter();
        assert_eq!(
            Vec::from_iter(words.filter(|word| word.starts_with("-D"))),
            [first, "-DLINUX", "-DC"]
        );
    }
    let error = plan(text, ":inherits :overrides").unwrap_err();
    assert!(error.message.starts_with("unsupported mix"), "{error}");
}

#[test]
fn a_source_depends_on_the_headers_that_it_includes() {
    let text = r#"--- PACKAGE
package(visibility = ["PUBLIC"])
--- app/BUCK
cxx_binary(name = "app", srcs = glob(["src/*.cpp"]), deps = ["//lib:lib"], compiler_flags = ["-include", "app/first.h"])
--- app/first.h
--- app/src/main.cpp
  #  include /* undeclared */ "util.h"
#include <short/lib.h>
--- app/src/computed.cpp
#include NAME
--- app/src/util.h
#include "../table.txt"
--- app/table.txt
--- app/src/unused.h
--- lib/BUCK
cxx_library(name = "lib", srcs = ["lib.c"], exported_headers = ["lib.h"], header_namespace = "short")
--- lib/lib.c
--- lib/lib.h
"#;
    let plan = plan(text, "//app").unwrap();
    let main = action(&plan, "//app:app (compile src/main.cpp)");
    let directory = "buck-out/v2/gen/root/lib/__lib__/";
    let tree = header_tree(main).strip_prefix(directory).unwrap();
    let forwarding = format!("{directory}{tree}/short/lib.h");
    assert_eq!(
        inputs(main),
        format!("app/first.h app/src/main.cpp app/src/util.h app/table.txt {forwarding} lib/lib.h")
    );
    assert_eq!(
        (main.inputs.len(), &main.dependencies[..]),
        (2, &[format!("//lib:lib (write {tree}/short/lib.h)")][..])
    );
    assert!(main.settings.keys().any(|name| name.starts_with("program ")));
    assert!(matches!(
        *action(&plan, "//app:app (compile src/computed.cpp)").inputs[1],
        FileSet::Globs { .. }
    ));
    assert!(
        action(&plan, "//app:app (link)")
            .dependencies
            .contains(&"//lib:lib (archive)".into())
    );
    assert_eq!(
        plan.targets[0].run.as_ref().unwrap().arguments,
        ["buck-out/v2/gen/root/app/__app__/app"]
    );
    assert!(plan.watched_files.contains("lib/BUCK") && plan.watched_directories.contains("app/src"));
}

/// Returns whether one of an action's lists of paths has this one.
fn has_input(action: &Action, path: &str) -> bool {
    let has = |set: &FileSet| matches!(set, FileSet::Paths(paths) if paths.iter().any(|it| it == path));
    action.inputs.iter().any(|set| has(set))
}

#[test]
fn declared_headers_are_inputs_although_nothing_includes_them() {
    let text = r#"--- BUCK
cxx_binary(name = "app", srcs = ["a.c", "src.h", ":made"], headers = {"x.h": "own.h"}, raw_headers = ["raw.h"], deps = [":lib"])
cxx_library(name = "lib", srcs = ["a.c"], headers = ["private.h"], exported_headers = ["lib.h"], exported_deps = [":base"])
cxx_library(name = "base", raw_headers = ["base.h"])
genrule(name = "made", out = "made.h", cmd = "touch $OUT")
"#;
    let names = ["src.h", "own.h", "raw.h", "private.h", "lib.h", "base.h"];
    let plan = plan(&format!("{text}--- a.c\n--- {}", names.join("\n--- ")), ":app").unwrap();
    let found = |id| Vec::from_iter(names.into_iter().filter(|name| has_input(action(&plan, id), name)));
    assert_eq!(
        found("//:app (compile a.c)"),
        ["src.h", "own.h", "raw.h", "lib.h", "base.h"]
    );
    assert_eq!(found("//:lib (compile a.c)"), ["private.h", "lib.h", "base.h"]);
    assert!(has_input(
        action(&plan, "//:app (compile a.c)"),
        "buck-out/v2/gen/root/__made__/out/made.h"
    ));
}

#[test]
fn files_that_flags_name_are_inputs() {
    let files = "--- a.c\n#include <x.h>\n--- main.rs\n--- d/x.h\n--- d/y.h\n--- e f/x.h\n--- d/libz.a\n--- d/map\n\
                 --- outer\n@inner @outer\n--- inner\n-I 'e f'";
    let compile = ("cxx_binary", "a.c", "compiler_flags", "compile a.c");
    let link = ("cxx_binary", "a.c", "linker_flags", "link");
    let rustc = ("rust_binary", "main.rs", "rustc_flags", "rustc");
    for ((rule, source, attribute, step), flags, path, is_input) in [
        (compile, "-O2", "d/x.h", false),
        (compile, "-Wp,-I,d", "d/x.h", true),
        (compile, "--include-directory=d", "d/x.h", true),
        (compile, "--include=d/y.h", "d/y.h", true),
        (compile, "-Xclang -include -Xclang d/y.h", "d/y.h", true),
        (compile, "@outer", "inner", true),
        (compile, "@outer", "e f/x.h", true),
        (link, "-Wl,--version-script=d/map", "d/map", true),
        (link, "-T d/map", "d/map", true),
        (link, "-Wl,-Map=d/map", "d/map", false),
        (link, "d/libz.a", "d/libz.a", true),
        (link, "-Ld -lz", "d/libz.a", true),
        (rustc, "-L native=d -l static=z", "d/libz.a", true),
        (rustc, "-Clink-arg=-Wl,-T,d/map", "d/map", true),
    ] {
        let target = format!("{rule}(name = 't', srcs = ['{source}'], {attribute} = '{flags}'.split())");
        let plan = plan(&format!("--- BUCK\n{target}\n{files}"), ":t").unwrap();
        assert_eq!(
            has_input(action(&plan, &format!("//:t ({step})")), path),
            is_input,
            "{flags}"
        );
    }
}

#[test]
fn planning_runs_only_installed_compilers_and_not_in_the_project() {
    let outer = project("--- bin/x\n--- other/x\n--- project/bin/x\n");
    let (top, root) = (outer.path(), outer.path().join("project"));
    let script = |path: &str, text: &str| {
        fs::write(top.join(path), format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(top.join(path), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    };
    let marker = top.join("ran");
    let mark = format!("echo > {}", marker.display());
    // Like rustup, these prefer the toolchain that the working directory selects.
    script("bin/rustc", "[ -e rust-toolchain.toml ] && exec bin/real; echo 1.0");
    script("bin/rustup", "[ -e rust-toolchain.toml ] && echo \"$PWD/bin/real\"");
    fs::write(root.join("rust-toolchain.toml"), "").unwrap();
    for path in ["project/bin/real", "project/bin/gcc", "other/cc"] {
        script(path, &mark);
    }
    std::os::unix::fs::symlink(top.join("other/cc"), root.join("bin/clang")).unwrap();
    let path = format!("{0}/project/bin:../other:{0}/bin", top.display());
    let request = Request {
        root,
        env: [("PATH".into(), path.into())].into(),
        ..Request::default()
    };
    let identify = |name: &str| crate::buck::tools::identify(&Job::new(&request, false), name);
    for name in [
        "rustc",
        "gcc",
        "clang",
        "cc",
        "../other/cc",
        top.join("other/cc").to_str().unwrap(),
    ] {
        assert_ne!(identify(name), "not found");
        assert!(!marker.exists(), "{name}");
    }
    let before = identify("rustc");
    script("project/bin/real", "echo 2.0");
    assert_ne!(identify("rustc"), before);
}

#[test]
fn the_execution_platform_and_placement_are_exposed() {
    let text = r#"--- BUCK
def _platforms(ctx):
    config = CommandExecutorConfig(local_enabled = False, remote_enabled = True, remote_execution_properties = {"os": "linux"})
    return [DefaultInfo(), ExecutionPlatformRegistrationInfo(platforms = [ExecutionPlatformInfo(executor_config = config)])]
rule(impl = _platforms, attrs = {})(name = "platforms")
genrule(name = "here", out = "o", cmd = "true", remote = False)
genrule(name = "anywhere", out = "o", cmd = "true $(location :here)")
"#;
    let plan = plan(
        text,
        ":anywhere build.execution_platforms=//:platforms buck2_re_client.tls=false",
    )
    .unwrap();
    assert_eq!(
        plan.actions.iter().map(|action| action.placement).collect::<Vec<_>>(),
        [Placement::Any, Placement::Local]
    );
    let platform = plan.execution_platform.unwrap();
    assert!(!platform.local_enabled && platform.remote_enabled && platform.properties["os"] == "linux");
    assert_eq!(plan.remote_client["tls"], "false");
}
