//! Adds the comments of `--add-noqa` and `--add-ignore`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use ruff::ExitStatus;
use ruff_diagnostics::Edit;
use ruff_linter::{
    Locator, SuppressionKind,
    directives::{Flags, extract_directives},
    generate_suppression_edits,
    linter::{check_path, parse_unchecked_source},
    preview::is_human_readable_names_enabled,
    settings::flags::Noqa,
    source_kind::SourceKind,
    suppression::Suppressions,
};
use ruff_python_ast::{PySourceType, SourceType};
use ruff_python_codegen::Stylist;
use ruff_python_index::Indexer;
use ruff_source_file::LineRanges;
use ruff_text_size::Ranged;

use crate::{
    replace::SourceWriter,
    report::counted,
    sources::{Project, Source},
};

/// The comment for one line. ruff's library returns a separate edit for each finding.
struct Comment {
    /// The edit for the first finding, which includes the rules of an existing comment.
    edit: Edit,
    /// The rules of all findings.
    rules: BTreeSet<String>,
}

pub(crate) fn run(project: &Project<'_>, kind: SuppressionKind, reason: &str) -> anyhow::Result<ExitStatus> {
    let (flag, noun) = match kind {
        SuppressionKind::Noqa => ("--add-noqa", "noqa directive"),
        SuppressionKind::Ignore => ("--add-ignore", "ignore comment"),
    };
    if project.config.settings.fix || project.config.settings.fix_only {
        ruff_linter::warn_user!("--fix is incompatible with {flag}.");
    }
    if reason.contains(['\n', '\r']) {
        anyhow::bail!("{flag} <reason> cannot contain newline characters");
    }
    let writer = SourceWriter::new(&[])?;
    let process = |source: &Source<'_>| {
        let (path, name) = (source.path, source.path.display());
        let old = SourceKind::from_path(path, SourceType::from(path))
            .inspect_err(|error| log::error!("Failed to extract source from {name}: {error}"))
            .ok()??;
        let comments = find_comments(source, &old, kind);
        insert(old.source_code(), &comments, kind, reason)
            .context("unsupported comment")
            .and_then(|new| Ok(writer.write(path, new.as_bytes())?))
            .inspect_err(|error| log::error!("Failed to add suppression to {name}: {error}"))
            .ok()?;
        Some(comments.len())
    };
    let is_wanted = |kind| matches!(kind, SourceType::Python(PySourceType::Python | PySourceType::Stub));
    if let Some(sources) = project.sources(is_wanted)? {
        let counts = sources.map(|settings| &settings.linter.exclude, process);
        let count = counts.into_iter().flatten().sum();
        if count > 0 && !project.options.is_quiet() {
            eprintln!("Added {}.", counted(count, noun));
        }
    }
    Ok(ExitStatus::Success)
}

/// Returns the comments that a file needs, in the order of their lines.
fn find_comments(source: &Source<'_>, code: &SourceKind, kind: SuppressionKind) -> Vec<Comment> {
    let (path, settings, text) = (source.path, &source.settings.linter, code.source_code());
    let version = settings.resolve_target_version(path);
    let parsed = parse_unchecked_source(code, code.py_source_type(), version.parser_version());
    let (tokens, locator) = (parsed.tokens(), Locator::new(text));
    let (stylist, indexer) = (Stylist::from_tokens(tokens, text), Indexer::from_tokens(tokens, text));
    let directives = extract_directives(tokens, Flags::from_settings(settings), &locator, &indexer);
    let existing = Suppressions::from_tokens(text, tokens, &indexer, settings);
    let findings = check_path(
        path,
        source.package,
        &locator,
        &stylist,
        &indexer,
        &directives,
        settings,
        Noqa::Disabled,
        code,
        code.py_source_type(),
        &parsed,
        version,
        &existing,
    );
    let edits = generate_suppression_edits(
        path,
        &findings,
        &locator,
        indexer.comment_ranges(),
        &settings.external,
        &directives.noqa_line_for,
        stylist.line_ending(),
        &existing,
        kind,
        settings.preview,
    );
    let is_named = matches!(kind, SuppressionKind::Ignore) && is_human_readable_names_enabled(settings.preview);
    let mut lines = BTreeMap::new();
    for (finding, edit) in findings.iter().zip(edits) {
        if let Some((code, edit)) = finding.secondary_code().zip(edit) {
            let (line, rules) = (text.line_start(edit.start()), BTreeSet::new());
            let comment = lines.entry(line).or_insert(Comment { edit, rules });
            let rule = if is_named { finding.name() } else { code.as_str() };
            comment.rules.insert(rule.to_owned());
        }
    }
    lines.into_values().collect()
}

/// Returns the text with the comments, or `None` if an edit does not have the expected form.
fn insert(old: &str, comments: &[Comment], kind: SuppressionKind, reason: &str) -> Option<String> {
    let (open, close) = match kind {
        SuppressionKind::Noqa => ("noqa: ", ""),
        SuppressionKind::Ignore => ("[", "]"),
    };
    let space = if reason.is_empty() { "" } else { " " };
    let (mut new, mut offset) = (String::new(), 0);
    for Comment { edit, rules } in comments {
        let (start, rest) = edit.content()?.split_once(open)?;
        let (list, newline) = rest.split_at(rest.trim_end().len());
        let listed: Vec<_> = list.strip_suffix(close)?.split(", ").collect();
        let added = rules.iter().map(String::as_str).filter(|rule| !listed.contains(rule));
        let mut all: Vec<_> = added.chain(listed.iter().copied()).collect();
        all.sort_unstable();
        let before = old.get(offset..edit.start().to_usize())?;
        new.extend([before, start, open, &all.join(", "), close, space, reason, newline]);
        offset = edit.end().to_usize();
    }
    Some(new + old.get(offset..)?)
}
