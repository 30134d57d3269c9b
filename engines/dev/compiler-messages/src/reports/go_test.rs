//! The failed tests of `go test`, with or without `-v`, and the panics of Go programs.

use std::collections::BTreeMap;

use super::{Place, failure};
use crate::{Diagnostic, source::Sources};

#[derive(Default)]
struct Test<'a> {
    has_failed: bool,
    /// The place of the last message. `t.Log` and `t.Error` print alike, and an error usually comes last.
    place: Option<Place<'a>>,
    /// The lines of that message.
    lines: Vec<&'a str>,
}

pub(super) fn scan(text: &str, sources: &mut Sources<'_>) -> Vec<Diagnostic> {
    let (mut findings, mut tests) = (Vec::new(), BTreeMap::<&str, Test<'_>>::new());
    let (mut current, mut panic) = (None, None);
    for line in text.lines() {
        sources.follow_make(line);
        let content = line.trim_start();
        let mut words = content.split_whitespace();
        match (words.next(), words.next(), words.next()) {
            (Some("==="), Some("RUN" | "CONT" | "NAME"), name) => current = name,
            (Some("---"), Some(result @ ("FAIL:" | "PASS:" | "SKIP:")), Some(name)) => {
                tests.entry(name).or_default().has_failed |= result == "FAIL:";
                current = Some(name);
            }
            (Some("FAIL" | "ok"), Some(package), _) if content == line => {
                findings.extend(failed_tests(&std::mem::take(&mut tests), package, sources));
                (current, panic) = (None, None);
            }
            _ if line.starts_with("panic: ") || line.starts_with("fatal error: ") => {
                (current, panic) = (None, Some(line));
            }
            _ if content == line => {}
            _ => match (panic, Place::split(content, ".go")) {
                (Some(message), Some((place, _))) if line.starts_with('\t') && sources.is_own(place.file) => {
                    findings.push(failure("go", message, &[], Some(place), sources));
                    panic = None;
                }
                (_, place) => {
                    let Some(test) = current.map(|name| tests.entry(name).or_default()) else {
                        continue;
                    };
                    match place.filter(|(place, _)| !place.file.contains(char::is_whitespace)) {
                        // testify continues its message with tabs, and lists its callers there.
                        Some((place, message)) if !line.contains('\t') || test.place.is_none() => {
                            (test.place, test.lines) = (Some(place), vec![message]);
                        }
                        _ => test.lines.push(content),
                    }
                }
            },
        }
    }
    findings.extend(failed_tests(&tests, "", sources));
    findings
}

/// Returns a finding for each failed test that printed a message and has no failed subtest.
fn failed_tests(tests: &BTreeMap<&str, Test<'_>>, package: &str, sources: &mut Sources<'_>) -> Vec<Diagnostic> {
    let mut findings = Vec::new();
    for (name, test) in tests.iter().filter(|(_, test)| test.has_failed) {
        let prefix = format!("{name}/");
        let mut later = tests.range(*name..).take_while(|(other, _)| other.starts_with(name));
        let has_failed_subtest = later.any(|(other, test)| test.has_failed && other.starts_with(&prefix));
        let Some(place) = test.place.filter(|_| !has_failed_subtest) else {
            continue;
        };
        // Only the file's name is printed. Its directory is some end of the package's import path.
        let path = format!("{package}/{}", place.file);
        let mut ends = path.match_indices('/').map(|(index, _)| &path[index + 1..]);
        let file = ends.find(|end| sources.is_own(end)).unwrap_or(place.file);
        let (first, notes) = test.lines.split_first().unwrap_or((&"", &[]));
        let testify = notes.iter().find_map(|note| note.strip_prefix("Error:"));
        let message = testify.filter(|_| first.is_empty()).unwrap_or(first).trim();
        let place = Some(Place { file, ..place });
        findings.push(failure("go", &format!("{name}: {message}"), notes, place, sources));
    }
    findings
}
