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
    let settings = "build.mode=a build.threads=2 own.key=b project.ignore=c buck2_re_client.max_total_batch_size=1";
    assert_eq!(
        plan(files, &format!("//:t {settings}")).unwrap().messages,
        [
            "`buck2_re_client.max_total_batch_size` in .buckconfig is unsupported and has no effect",
            "`build.threads` in .buckconfig is unsupported and has no effect",
        ]
    );
}
