//! ESLint's default format and that of `next lint`: a path, and then a row for each finding.

use std::sync::LazyLock;

use regex::Regex;

use crate::{
    Diagnostic, Range, Severity,
    parse::shorten,
    source::{ColumnUnit, Sources},
};

static ROW: LazyLock<Option<Regex>> = LazyLock::new(|| {
    Regex::new(r"^ *([0-9]+):([0-9]+) +(?:error|warning|Error:|Warning:) +(.*?)(?:  +([\w@/-]+))?$").ok()
});

pub(super) fn scan(text: &str, sources: &mut Sources<'_>) -> Vec<Diagnostic> {
    let (mut findings, mut file) = (Vec::new(), None);
    for line in text.lines() {
        sources.follow_make(line);
        if ["/", "./", "../"].iter().any(|prefix| line.starts_with(prefix)) {
            file = Some(line);
        }
        let Some((file, row)) = file.and_then(|file| Some((file, ROW.as_ref()?.captures(line)?))) else {
            continue;
        };
        let number = |group: usize| row[group].parse().ok().filter(|number| *number > 0);
        let mut found = Diagnostic {
            tool: "eslint",
            range: number(1).map(|line| Range {
                line,
                column: number(2),
                end: None,
            }),
            severity: if row[3].starts_with("Parsing error") {
                Severity::Error
            } else {
                Severity::Lint
            },
            code: row.get(4).map(|rule| rule.as_str().to_owned()),
            message: shorten(&row[3]),
            ..Diagnostic::default()
        };
        sources.locate(&mut found, file, &|_| ColumnUnit::Utf16);
        findings.push(found);
    }
    findings
}
