//! Findings as input for the filter language.

use std::path::Path;

use qd_core::{
    Fields, Filter, Schema, ValueRef,
    filter::FieldType::{Bool, Keyword, Number, Text},
};

use crate::Entry;

impl Entry {
    /// Returns the fields that filters can name.
    pub fn schema() -> Schema {
        Schema::empty()
            .with("file", Keyword, "the path, relative to the directory if it is below it")
            .with("line", Number, "the line, from 1")
            .with("column", Number, "the character in the line, from 1")
            .with("cell", Number, "the notebook's cell, from 1")
            .with("severity", Keyword, "error, warning or lint")
            .with("code", Keyword, "the rule or error code")
            .with("message", Text, "the message")
            .with("tool", Keyword, "the linter, compiler or test runner, or task")
            .with("task", Keyword, "the build task")
            .with("fix", Keyword, "safe or unsafe")
            .with("stale", Bool, "whether the finding may be out of date")
            .with_values("severity", ["error", "warning", "lint"])
            .with_values(
                "tool",
                [
                    "ruff", "cc", "ld", "rustc", "tsc", "esbuild", "eslint", "go", "pytest", "task",
                ],
            )
            .with_values("fix", ["safe", "unsafe"])
    }

    /// Returns the values of the fields, with the first task and with paths relative to `base`.
    pub fn fields<'a>(&'a self, base: &'a Path) -> impl Fields + 'a {
        EntryFields(self, base, 0)
    }

    /// Returns whether the finding matches with any of its tasks.
    pub fn matches(&self, filter: &Filter, base: &Path) -> bool {
        (0..self.tasks.len().max(1)).any(|task| filter.matches(&EntryFields(self, base, task)))
    }
}

/// An entry, the base of its path, and the index of a task.
struct EntryFields<'a>(&'a Entry, &'a Path, usize);

impl Fields for EntryFields<'_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        let (found, path) = (&self.0.diagnostic, self.0.diagnostic.path.as_deref());
        Some(match name {
            "file" => {
                let name = path?.strip_prefix(self.1).ok().or(path)?.as_os_str();
                (name.to_str()).map_or(ValueRef::Blob(name.as_encoded_bytes()), ValueRef::Str)
            }
            "line" => ValueRef::Uint(found.range?.line.into()),
            "column" => ValueRef::Uint(found.range?.column?.into()),
            "cell" => ValueRef::Uint(found.cell?.into()),
            "severity" => ValueRef::Str(found.severity.as_str()),
            "code" => ValueRef::Str(found.code.as_ref()?),
            "message" => ValueRef::Str(&found.message),
            "tool" => ValueRef::Str(found.tool),
            "task" => ValueRef::Str(self.0.tasks.get(self.2)?),
            "fix" => ValueRef::Str(if found.fix.as_ref()?.is_safe { "safe" } else { "unsafe" }),
            "stale" => ValueRef::Bool(self.0.is_stale),
            _ => return None,
        })
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        let names = ["message", "file", "code", "severity", "task"];
        (names.iter()).any(|name| self.field(name).is_some_and(|value| found(&value.text())))
    }
}
