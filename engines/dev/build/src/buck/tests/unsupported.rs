//! Parts of buck2 that we lack fail the targets that need them, and no others.

use super::plan;

const FILES: &str = r#"--- .buckconfig
[cells]
toolchains = toolchains
other = other
[external_cells]
other = git
--- a.c
--- defs.bzl
Set = transitive_set(args_projections = {})
def _impl(ctx):
    return [DefaultInfo()]
transitioned = rule(impl = _impl, attrs = {}, cfg = transition(impl = _impl))
queried = rule(impl = _impl, attrs = {"deps": attrs.query()})
--- toolchains/BUCK
load("@prelude//toolchains:go.bzl", "system_go_toolchain")
system_go_toolchain(name = "go")
system_cxx_toolchain(name = "cxx", visibility = ["PUBLIC"])
system_rust_toolchain(name = "rust", future = True, visibility = ["PUBLIC"])
--- BUCK
load("@prelude//x:y.bzl", "thing")
load("@other//:z.bzl", "external")
load(":defs.bzl", "queried", "transitioned")
cxx_binary(name = "good", srcs = ["a.c"])
"#;

#[test]
fn only_the_target_that_needs_it_fails() {
    let thing = "BUCK:5: //:t: unsupported `thing` from @prelude//x:y.bzl, loaded at BUCK:1";
    for (text, expected) in [
        ("thing(name = 't')", thing),
        ("thing.member(name = 't')", thing),
        ("cxx_binary(name = 't', compiler_flags = ['-O'] + thing.flags())", thing),
        ("cxx_binary(name = 't', deps = [thing['a']])", thing),
        ("genrule(name = 't', out = 'o', cmd = 'echo {}'.format(thing))", thing),
        (
            "external(name = 't')",
            "BUCK:5: //:t: unsupported `external` from @other//:z.bzl",
        ),
        (
            "java_library(name = 't')",
            "BUCK:5: //:t: unsupported rule `java_library`",
        ),
        (
            "transitioned(name = 't')",
            "BUCK:5: //:t: unsupported argument of rule: cfg",
        ),
        (
            "queried(name = 't', deps = '')",
            "BUCK:5: //:t: unsupported function `attrs.query`",
        ),
        (
            "cxx_library(name = 't', future = 1)",
            "BUCK:5: //:t: unknown or unsupported attribute `future`",
        ),
        (
            "rust_binary(name = 't')",
            "toolchains/BUCK:4: toolchains//:rust: unknown or unsupported attribute",
        ),
        (
            "thing()",
            "target `//:t` not found, but this call may declare it: BUCK:5: unsupported `thing`",
        ),
        (
            "http_archive(name = 't', urls = ['https://example.com/a'])",
            "BUCK:5: //:t (download __archive__): unsupported download without a checksum",
        ),
    ] {
        let files = format!("{FILES}{text}");
        let good = plan(&files, ":good").unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(good.actions.len(), 2, "{text}");
        let error = plan(&files, ":t").unwrap_err().to_string();
        assert!(error.starts_with(expected), "{text}\n{error}");
    }
}

#[test]
fn a_use_with_unknown_effects_fails_every_target() {
    for text in [
        "flags = ['-a'] if thing.is_on() else []",
        "flags = ['-a'] if thing == 'a' else []",
        "flags = [flag for flag in thing]",
        "--- PACKAGE\nload('@prelude//x:y.bzl', 'thing')\nthing()",
        "--- toolchains/BUCK\nload('@prelude//x:y.bzl', 'thing')\nthing()",
    ] {
        let error = plan(&format!("{FILES}{text}"), ":good").unwrap_err();
        assert!(
            error.location.is_some() && error.message.contains("unsupported `thing`"),
            "{text}\n{error}"
        );
    }
}

#[test]
fn settings_of_buck2_that_nothing_reads_are_named() {
    let files = "--- BUCK\ngenrule(name = 't', out = 'o', cmd = read_config('build', 'mode'))";
    let settings =
        "build.mode=a build.lazy_cycle_detector=true own.key=b project.ignore=c buck2_re_client.max_total_batch_size=1";
    assert_eq!(
        plan(files, &format!("//:t {settings}")).unwrap().messages,
        [
            "`buck2_re_client.max_total_batch_size` in .buckconfig is unsupported and has no effect",
            "`build.lazy_cycle_detector` in .buckconfig is unsupported and has no effect",
        ]
    );
}

#[test]
fn settings_that_restrict_or_select_are_applied_or_refused() {
    let files = "--- BUCK
genrule(name = 'shared', out = 'o', cmd = 'true')
genrule(name = 'private', out = 'o', cmd = 'true', allow_cache_upload = False)
genrule(name = 'uncached', out = 'o', cmd = 'true', cacheable = False)
options = {read_config('test', 'option', ''): 1}
def _platforms(ctx):
    config = CommandExecutorConfig(local_enabled = True, remote_enabled = True, remote_cache_enabled = False, **options)
    return [DefaultInfo(), ExecutionPlatformRegistrationInfo(platforms = [ExecutionPlatformInfo(executor_config = config)])]
rule(impl = _platforms, attrs = {})(name = 'platforms')";
    for (target, expected) in [("shared", None), ("private", Some(0)), ("uncached", Some(0))] {
        let arguments = format!("app alias.app=next alias.next=//:{target} build.threads=2");
        let plan = plan(files, &arguments).unwrap();
        assert_eq!(plan.targets[0].label, format!("//:{target}"));
        assert_eq!((plan.actions[0].max_upload_size, plan.threads), (expected, Some(2)));
    }
    let with_option = |name: &str| {
        plan(
            files,
            &format!(":shared build.execution_platforms=//:platforms test.option={name}"),
        )
    };
    let platform = with_option("max_cache_upload_mebibytes")
        .unwrap()
        .execution_platform
        .unwrap();
    assert!(platform.remote_cache_disabled && platform.max_cache_upload_mebibytes == Some(1));
    let error = with_option("remote_execution_dynamic_image").unwrap_err();
    assert!(error.message.contains("unsupported option"), "{error}");
    let error = plan(files, ":shared buildfile.includes=//:macros.bzl").unwrap_err();
    assert!(error.message.contains("`buildfile.includes`"), "{error}");
}
