//! Applies the linter's fixes.

use std::{borrow::Cow, fs, panic::AssertUnwindSafe, path::Path};

use ruff_db::{diagnostic::Diagnostic, panic::catch_unwind};
use ruff_linter::{
    IOError, Violation,
    fs::relativize_path,
    linter::{FixTable, FixerResult, ParseSource, lint_fix, lint_only},
    message::create_panic_diagnostic,
    registry::Rule,
    source_kind::{SourceError, SourceKind},
    toml::lint_fix_toml,
};
use ruff_notebook::{NotebookError, NotebookIndex};
use ruff_python_ast::{
    SourceType,
    TomlSourceType::{Pyproject, Ruff},
};
use ruff_source_file::SourceFileBuilder;
use ruff_text_size::TextRange;

use crate::{
    cache::Cache,
    replace::SourceWriter,
    report::Report,
    sources::{Project, Source, Sources, failure},
};

#[derive(Default)]
struct FileReport {
    findings: Vec<Diagnostic>,
    fixes: FixTable,
    notebook: Option<NotebookIndex>,
}

enum FixError {
    Read(SourceError),
    Write(SourceError),
}

pub(crate) fn run(project: &Project<'_>, writer: &SourceWriter) -> anyhow::Result<Report> {
    let mut report = Report::default();
    let is_wanted = |kind| matches!(kind, SourceType::Python(_) | SourceType::Toml(Pyproject | Ruff));
    let Some(sources) = project.sources(is_wanted)? else {
        return Ok(report);
    };
    let is_cached = !project.options.is_set("no_cache") && !project.options.is_set("ignore_noqa");
    let cache = Cache::open("qd-fix", &sources, is_cached);
    let process = |source: &Source<'_>| {
        let (path, stamp) = (source.path, cache.stamp(source));
        if cache.is_clean(source, stamp) {
            return None;
        }
        log::debug!("Checking: {}", path.display());
        let result = catch_unwind(AssertUnwindSafe(|| fix_file(project, source, writer)));
        if matches!(&result, Ok(Ok(file)) if file.findings.is_empty() && file.fixes.is_empty()) {
            cache.set_clean(source, stamp);
        }
        Some((path.to_owned(), result))
    };
    for (path, result) in sources
        .map(|settings| &settings.linter.exclude, process)
        .into_iter()
        .flatten()
    {
        match result {
            Ok(Ok(file)) => {
                report.findings.extend(file.findings);
                (report.notebooks).extend(file.notebook.map(|index| (path.to_string_lossy().into(), index)));
                for (code, name, count) in file.fixes.iter() {
                    let fixes = report.fixes.entry(relativize_path(&path)).or_default();
                    *fixes.entry(code).or_default(name) += count;
                }
            }
            Ok(Err(error)) => report.findings.extend(error.into_finding(&sources, &path)),
            Err(panic) => report.findings.push(create_panic_diagnostic(&panic, Some(&path))),
        }
    }
    for (path, message) in &sources.errors {
        report
            .findings
            .extend(io_finding(&sources, path.as_deref(), message.clone()));
    }
    report.findings.sort_by(Diagnostic::ruff_start_ordering);
    cache.save()?;
    Ok(report)
}

fn fix_file(project: &Project<'_>, source: &Source<'_>, writer: &SourceWriter) -> Result<FileReport, FixError> {
    let (path, package, settings) = (source.path, source.package, &source.settings.linter);
    let unsafe_fixes = project.config.settings.unsafe_fixes;
    let has_toml_rules = || settings.rules.iter_enabled().any(|rule| rule.lint_source().is_toml());
    let mut report = FileReport::default();
    match settings.extension.get_source_type(path) {
        SourceType::Python(kind) => {
            let Some(old) = SourceKind::from_path(path, SourceType::Python(kind)).map_err(FixError::Read)? else {
                return Ok(report);
            };
            let noqa = (!project.options.is_set("ignore_noqa")).into();
            // The linter gives up, with a message, if a fix causes a syntax error.
            let new =
                lint_fix(path, package, noqa, unsafe_fixes, settings, &old, kind).unwrap_or_else(|_| FixerResult {
                    result: lint_only(path, package, settings, noqa, &old, kind, ParseSource::None),
                    transformed: Cow::Borrowed(&old),
                    fixed: FixTable::default(),
                });
            if !new.fixed.is_empty() {
                writer.write_source(path, &new.transformed).map_err(FixError::Write)?;
            }
            report.notebook = new.transformed.as_ipy_notebook().map(|cells| cells.index().clone());
            (report.findings, report.fixes) = (new.result.diagnostics, new.fixed);
        }
        SourceType::Toml(kind @ (Pyproject | Ruff)) if has_toml_rules() => {
            let old = fs::read_to_string(path).map_err(|error| FixError::Read(error.into()))?;
            let new = lint_fix_toml(path, &old, settings, kind, unsafe_fixes);
            if !new.fixed.is_empty() {
                (writer.write(path, new.transformed.as_bytes())).map_err(|error| FixError::Write(error.into()))?;
            }
            (report.findings, report.fixes) = (new.diagnostics, new.fixed);
        }
        _ => {}
    }
    Ok(report)
}

impl FixError {
    fn into_finding(self, sources: &Sources<'_>, path: &Path) -> Option<Diagnostic> {
        use NotebookError::{Io, Json};
        match self {
            Self::Read(SourceError::Notebook(error)) if !matches!(error, Io(_) | Json(_)) => {
                let file = SourceFileBuilder::new(path.to_string_lossy(), "").finish();
                Some(Diagnostic::invalid_syntax(file, error, TextRange::default()))
            }
            Self::Read(error) => io_finding(sources, Some(path), error.to_string()),
            Self::Write(error) => io_finding(sources, Some(path), format!("{error}\n  Cause: {error}")),
        }
    }
}

/// Returns an E902 finding, or logs a warning if that rule is disabled.
fn io_finding(sources: &Sources<'_>, path: Option<&Path>, message: String) -> Option<Diagnostic> {
    let Some(path) = path.filter(|path| sources.resolver.resolve(path).linter.rules.enabled(Rule::IOError)) else {
        log::warn!("{}", failure("lint", path, message));
        return None;
    };
    let file = SourceFileBuilder::new(path.to_string_lossy(), "").finish();
    Some(IOError { message }.into_diagnostic(TextRange::default(), &file))
}
