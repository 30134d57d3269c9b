//! Real compilers' errors must land on the character that they are about.

use std::{fs, path::Path, process::Command};

use qd_compiler_messages::{Diagnostic, Entry, Severity, Store, TaskOutput};
use qd_core::{Filter, TimeContext, Timestamp};
use qd_test_support::{external_files, has_version, installed};

use crate::{describe, parse};

pub(crate) fn project(files: &[(&str, &[u8])]) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = root.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    root
}

fn run(directory: &Path, command: &str) -> Vec<u8> {
    let mut shell = Command::new("sh");
    let output = shell.args(["-c", &format!("{command} 2>&1")]).current_dir(directory);
    output.env("LC_ALL", "C.UTF-8").output().unwrap().stdout
}

/// Returns the word that starts at each error's position.
fn words(findings: &[Diagnostic]) -> Vec<String> {
    let word = |found: &Diagnostic| {
        let bytes = fs::read(found.path.as_ref()?).unwrap();
        let (text, range) = (String::from_utf8_lossy(&bytes), found.range?);
        let line = text
            .trim_start_matches('\u{feff}')
            .lines()
            .nth(range.line as usize - 1)?;
        let rest = line.chars().skip(range.column? as usize - 1);
        Some(rest.take_while(|c| c.is_alphanumeric()).collect())
    };
    let errors = findings.iter().filter(|found| found.severity == Severity::Error);
    errors
        .map(|found| word(found).unwrap_or(found.message.clone()))
        .collect()
}

#[test]
fn c_columns_are_characters() {
    let text = "\u{feff}int a(void) { return first; }\r\n\
                int b(void) {\tconst char *s = \"😀é日本\"; return second; }\n\
                \t\tint c(void) { return third; }\n\
                int d(void) { /* e\u{301} | ^ */ return fourth; }\n";
    let latin1 = b"int e(void) { /* \xe9 */\treturn fifth; }\n";
    let root = project(&[("my app/a b.c", &[text.as_bytes(), latin1].concat())]);
    for command in [
        "gcc",
        "gcc -fdiagnostics-color=always -fdiagnostics-urls=always",
        "gcc -fno-diagnostics-show-caret",
        "gcc -fdiagnostics-column-unit=byte",
        "clang",
        "clang -fcolor-diagnostics",
        "clang -fno-caret-diagnostics",
    ] {
        if installed(command.split(' ').next().unwrap()) {
            let output = run(&root.path().join("my app"), &format!("{command} -fsyntax-only 'a b.c'"));
            let found = words(&parse(root.path(), "my app", &output));
            assert_eq!(found, ["first", "second", "third", "fourth", "fifth"], "{command}");
        }
    }
}

#[test]
fn a_header_is_listed_once_with_its_include_chain_and_notes() {
    let source = b"#include \"../lib/outer.h\"\n";
    let root = project(&[
        ("a/main.c", source),
        ("b/main.c", source),
        ("lib/outer.h", b"#include \"inner.h\"\n"),
        ("lib/inner.h", b"int f(int);\nint g(void) { int unused; return f(); }\n"),
    ]);
    for compiler in ["gcc", "clang"].into_iter().filter(|name| installed(name)) {
        let store = Store::default();
        for task in ["a", "b"] {
            let command = format!("{compiler} -Werror=unused-variable -fsyntax-only main.c");
            store.report_task(&TaskOutput {
                task,
                root: root.path(),
                directory: Path::new(task),
                output: &run(&root.path().join(task), &command),
                failure: Some("exit status 1"),
            });
        }
        let entries = store.snapshot().entries();
        assert!(
            entries.iter().all(|entry| entry.tasks.join(",") == "a,b"),
            "{entries:#?}"
        );
        let found = &entries.last().unwrap().diagnostic;
        assert!(describe(found, root.path()).starts_with("cc lib/inner.h:2:"));
        let notes = String::from_iter(entries.iter().flat_map(|entry| entry.diagnostic.notes.clone()));
        for part in ["from main.c:1", "outer.h:1", "declared here"] {
            assert!(notes.contains(part), "{compiler}: {notes}");
        }
        let now = TimeContext::local(Timestamp(0));
        for (text, expected) in [
            ("task:b file:lib/* line:2", true),
            ("task:c", false),
            ("fix:safe", false),
        ] {
            let filter = Filter::new(text, &Entry::schema(), &now).unwrap();
            assert_eq!(entries[0].matches(&filter, root.path()), expected, "{text}");
        }
        if compiler == "gcc" {
            assert_eq!(entries[0].diagnostic.code.as_deref(), Some("-Wunused-variable"));
        }
    }
}

#[test]
fn linker_errors_are_listed_once() {
    let root = project(&[("main.c", b"int absent(void);\nint main(void) { return absent(); }\n")]);
    for compiler in ["gcc", "clang"].into_iter().filter(|name| installed(name)) {
        for (flags, expected) in [
            ("", "ld main.c error: undefined reference to `absent'"),
            ("-g", "ld main.c:2 error: undefined reference to `absent'"),
            ("-labsent", "ld - error: cannot find -labsent"),
        ] {
            let output = run(root.path(), &format!("{compiler} main.c {flags}"));
            let findings = parse(root.path(), "", &output);
            assert_eq!(findings.len(), 1, "{findings:#?}");
            assert!(
                describe(&findings[0], root.path()).starts_with(expected),
                "{findings:#?}"
            );
        }
    }
}

#[test]
fn rust_paths_may_be_relative_to_the_workspace() {
    if !installed("rustc") {
        return;
    }
    let text = "fn main() {\n\tlet text = \"😀é\"; let _n: u32 = text;\n    takes(1);\n}\nfn takes() {}\n";
    let root = project(&[("crates/app/main.rs", text.as_bytes())]);
    for flags in ["--error-format=short", "--color=always", ""] {
        let output = run(
            root.path(),
            &format!("rustc --emit=metadata {flags} crates/app/main.rs"),
        );
        let findings = parse(root.path(), "crates/app", &output);
        assert_eq!(words(&findings), ["text", "takes"], "{flags}");
        assert!(describe(&findings[0], root.path()).starts_with("rustc crates/app/main.rs:2:33 error[E0308]: "));
        if flags.is_empty() {
            assert_eq!(findings[0].notes[0], "expected `u32`, found `&str`");
            assert!(findings[1].notes.contains(&"note: function defined here".to_owned()));
        }
    }
}

#[test]
fn typescript_counts_utf16() {
    let Some(modules) = external_files("QD_NODE_MODULES", "npm's packages") else {
        return;
    };
    let tsc = modules.join("typescript/bin/tsc");
    if !has_version(&tsc, "--version", "5") {
        return;
    }
    let text = "const s = \"😀😀\";\tconst wrong: number = s;\nconst z = {a: {b: ''}}; const deep: {a: {b: 1}} = z;\n";
    let root = project(&[("web/(page)/a.ts", text.as_bytes())]);
    for flags in ["", "--pretty"] {
        let command = format!(
            "node '{}' --noEmit --lib es5 --skipLibCheck {flags} '(page)/a.ts'",
            tsc.display()
        );
        let findings = parse(root.path(), "web", &run(&root.path().join("web"), &command));
        assert_eq!(words(&findings), ["wrong", "deep"], "{flags}");
        assert_eq!((findings[0].tool, findings[0].code.as_deref()), ("tsc", Some("TS2322")));
        assert_eq!(
            (findings[0].notes.len(), findings[1].notes.len()),
            (0, 2),
            "{findings:#?}"
        );
    }
}

#[test]
fn ruff_in_a_task_has_lint_findings_and_syntax_errors() {
    if !has_version("ruff", "--version", "0.17") {
        return;
    }
    let root = project(&[("a.py", "x = '😀'; y = absent\n".as_bytes()), ("b.py", b"x = = 1\n")]);
    for format in ["full", "concise"] {
        let command = format!("ruff check -n --isolated --select F --output-format {format}");
        let findings = parse(root.path(), "", &run(root.path(), &command));
        let expected = [
            "ruff a.py:1:14 lint[F821]: Undefined name `absent`",
            "ruff b.py:1:5 error[invalid-syntax]: Expected an expression",
        ];
        assert_eq!(
            Vec::from_iter(findings.iter().map(|found| describe(found, root.path()))),
            expected
        );
    }
}
