//! Tests of the store, and of the parser on the output of real compilers.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod compilers;
mod output;
mod reports;
mod store;

use std::path::Path;

use qd_compiler_messages::{Diagnostic, TaskOutput};

/// Parses the output of a failed task that ran in `root/directory`.
fn parse(root: &Path, directory: &str, output: &[u8]) -> Vec<Diagnostic> {
    let task = TaskOutput {
        task: "app#build",
        root,
        directory: Path::new(directory),
        output,
        failure: Some("exit status 1"),
    };
    task.parse()
}

/// Returns `tool location severity[code]: message`.
fn describe(found: &Diagnostic, root: &Path) -> String {
    format!("{} {} {found}", found.tool, found.location(root).unwrap_or("-".into()))
}
