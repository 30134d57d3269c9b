//! Formats files in place.

use std::{
    io::{self, Write},
    panic::AssertUnwindSafe,
};

use anyhow::{anyhow, bail};
use ruff::ExitStatus;
use ruff_db::panic::catch_unwind;
use ruff_diagnostics::SourceMap;
use ruff_linter::{logging::DisplayParseError, source_kind::SourceKind};
use ruff_markdown::{MarkdownResult, format_code_blocks};
use ruff_python_formatter::{FormatModuleError, format_module_source, format_range};
use ruff_source_file::{LineIndex, OneIndexed, PositionEncoding, SourceLocation};
use ruff_text_size::{TextLen, TextRange, TextSize};

use crate::{
    cache::Cache,
    options::{LOG_FLAGS, Options, SETTING_FLAGS},
    replace::SourceWriter,
    report::counted,
    setup::set_up_ruff,
    sources::{Project, Source, failure},
};

enum Outcome {
    Changed,
    Unchanged,
    /// TOML, or a notebook in another language.
    Skipped,
}

pub(crate) fn run(options: Options<'_>) -> anyhow::Result<ExitStatus> {
    let project = load_project(options)?;
    let Some(sources) = project.sources(|_| true)? else {
        return Ok(ExitStatus::Success);
    };
    let (range, count) = (
        options.values("range").next(),
        sources.files.len() + sources.errors.len(),
    );
    if range.is_some() && count > 1 {
        bail!(
            "The `--range` option is only supported when formatting a single file but the specified paths resolve to \
             {count} files."
        );
    }
    let writer = SourceWriter::new(&[])?;
    let cache = Cache::open("qd-format", &sources, !options.is_set("no_cache") && range.is_none());
    let process = |source: &Source<'_>| {
        catch_unwind(AssertUnwindSafe(|| format_file(source, range, &cache, &writer)))
            .unwrap_or_else(|panic| bail!(failure("format", Some(source.path), panic)))
            .map_err(|error| (Some(source.path.to_owned()), error.to_string()))
    };
    let (mut changed, mut unchanged, mut errors) = (0, 0, Vec::new());
    for result in sources.map(|settings| &settings.formatter.exclude, process) {
        match result {
            Ok(Outcome::Changed) => changed += 1,
            Ok(Outcome::Unchanged) => unchanged += 1,
            Ok(Outcome::Skipped) => {}
            Err(error) => errors.push(error),
        }
    }
    cache.save()?;
    for (path, message) in &sources.errors {
        errors.push((path.clone(), failure("format", path.as_deref(), message)));
    }
    errors.sort();
    errors.iter().for_each(|(_, message)| log::error!("{message}"));
    let totals: Vec<_> = [(changed, "reformatted"), (unchanged, "left unchanged")]
        .into_iter()
        .filter(|&(count, _)| count > 0)
        .map(|(count, state)| format!("{} {state}", counted(count, "file")))
        .collect();
    if !totals.is_empty() && !options.is_quiet() && project.config.settings.output_format.is_human_readable() {
        writeln!(io::stdout(), "{}", totals.join(", "))?;
    }
    Ok(if !errors.is_empty() {
        ExitStatus::Error
    } else if changed > 0 && options.is_set("exit_non_zero_on_format") {
        ExitStatus::Failure
    } else {
        ExitStatus::Success
    })
}

/// Loads the project after a `format --check` that excludes every file. That logs ruff's warnings about lint rules that
/// conflict with the formatter, which its libraries do not export.
fn load_project(options: Options<'_>) -> anyhow::Result<Project<'_>> {
    let start = ["format", "--check", "--no-cache", "--config=format.exclude=['*']"];
    let mut line = options.command_line(&start, &[LOG_FLAGS, SETTING_FLAGS, "range"]);
    // Named files are excluded only by force. With one more file, ruff does not then warn that it found none.
    let has_files = options.paths().iter().any(|path| path.is_file());
    let needs_force = has_files && !options.is_set("force_exclude") && !options.0.contains_id("range");
    if needs_force {
        line.extend(["--force-exclude".into(), "/dev/null".into()]);
    }
    line.push("--".into());
    line.extend(options.paths().into_iter().map(Into::into));
    set_up_ruff(line)?;
    let mut project = Project::load(options)?;
    project.warns_if_empty = needs_force;
    Ok(project)
}

fn format_file(
    source: &Source<'_>,
    range: Option<&str>,
    cache: &Cache<'_>,
    writer: &SourceWriter,
) -> anyhow::Result<Outcome> {
    let (path, stamp) = (source.path, cache.stamp(source));
    if cache.is_clean(source, stamp) {
        return Ok(Outcome::Unchanged);
    }
    let old = SourceKind::from_path(path, source.settings.formatter.extension.get_source_type(path));
    let Some(old) = old.map_err(|error| anyhow!(failure("read", Some(path), error)))? else {
        return Ok(Outcome::Skipped);
    };
    let new = format_code(source, &old, range)?;
    if new.source_code() == old.source_code() {
        cache.set_clean(source, stamp);
        return Ok(Outcome::Unchanged);
    }
    (writer.write_source(path, &new)).map_err(|error| anyhow!(failure("write", Some(path), error)))?;
    cache.set_clean(source, cache.stamp(source));
    Ok(Outcome::Changed)
}

fn format_code(source: &Source<'_>, old: &SourceKind, range: Option<&str>) -> anyhow::Result<SourceKind> {
    let (path, settings, text) = (Some(source.path), &source.settings.formatter, old.source_code());
    let options = || settings.to_format_options(old.py_source_type(), text, path);
    let describe = |error, offset: TextSize| match error {
        FormatModuleError::ParseError(mut error) => {
            error.location += offset;
            DisplayParseError::from_source_kind(error, path.map(Into::into), old).into()
        }
        error => anyhow!(failure("format", path, error)),
    };
    let module = |span: TextRange| format_module_source(&text[span], options()).map_err(|e| describe(e, span.start()));
    let mut new = old.clone();
    match (&mut new, range) {
        (SourceKind::Python { code, .. }, None) => *code = module(TextRange::up_to(text.text_len()))?.into_code(),
        (SourceKind::Python { code, .. }, Some(range)) => {
            let part = format_range(text, byte_range(text, range), options()).map_err(|e| describe(e, 0.into()))?;
            code.replace_range(part.source_range().to_std_range(), part.as_code());
        }
        (_, Some(_)) => bail!(failure(
            "format",
            path,
            "Range formatting is only supported for Python files."
        )),
        (SourceKind::Markdown(document), None) => {
            if let MarkdownResult::Formatted(formatted) = format_code_blocks(text, path, settings) {
                *document = formatted;
            }
        }
        (SourceKind::IpyNotebook(notebook), None) => {
            let (mut code, mut cell_ends) = (String::new(), SourceMap::default());
            let mut end = TextSize::default();
            for cell in notebook.cell_offsets().ranges() {
                code.push_str(module(cell)?.as_code());
                end = cell.end();
                cell_ends.push_marker(end, code.text_len());
            }
            code.push_str(&text[end.to_usize()..]);
            if code != text {
                notebook.update(&cell_ends, code);
            }
        }
    }
    Ok(new)
}

/// Converts `[LINE[:COLUMN]][-[LINE[:COLUMN]]]`, which clap has validated.
fn byte_range(text: &str, range: &str) -> TextRange {
    let index = LineIndex::from_source_text(text);
    let offset = |position: &str, default| {
        let (line, column) = position.split_once(':').unwrap_or((position, "1"));
        let [line, character_offset] =
            [line, column].map(|n| n.parse().ok().and_then(OneIndexed::new).unwrap_or(default));
        index.offset(SourceLocation { line, character_offset }, text, PositionEncoding::Utf32)
    };
    let (start, end) = range.split_once('-').unwrap_or((range, ""));
    TextRange::new(offset(start, OneIndexed::MIN), offset(end, OneIndexed::MAX))
}
