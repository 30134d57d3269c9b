//! Prints the result of `check --fix` in ruff's words.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    io::{self, Write},
};

use colored::{Colorize, control::SHOULD_COLORIZE};
use ruff_db::diagnostic::{Diagnostic, DiagnosticStylesheet, DisplayDiagnosticConfig, fmt_with_hyperlink};
use ruff_linter::{
    linter::FixTable,
    message::{RenderContext, render_diagnostics},
    preview::is_human_readable_names_enabled,
    settings::types::OutputFormat::{Concise, Full, Grouped, Json},
};
use ruff_notebook::NotebookIndex;
use ruff_workspace::Settings;

use crate::options::Options;

#[derive(Default)]
pub(crate) struct Report {
    /// The findings that remain after the fixes.
    pub(crate) findings: Vec<Diagnostic>,
    /// The applied fixes, by relative path.
    pub(crate) fixes: BTreeMap<String, FixTable>,
    /// The cells of each notebook, by absolute path.
    pub(crate) notebooks: Vec<(String, NotebookIndex)>,
}

/// A row of `--statistics`.
#[derive(Default, serde::Serialize)]
struct RuleCount<'a> {
    code: Option<&'a str>,
    name: &'a str,
    count: usize,
    fixable: bool,
    fixable_count: usize,
    #[serde(skip)]
    url: Option<&'a str>,
}

/// Returns a count and its noun, such as "1 error" or "2 fixes".
pub(crate) fn counted(count: usize, noun: &str) -> String {
    let plural = if noun.ends_with('x') { "es" } else { "s" };
    format!("{count} {noun}{}", if count == 1 { "" } else { plural })
}

fn is_fixable(finding: &Diagnostic, settings: &Settings) -> bool {
    (finding.fix()).is_some_and(|fix| fix.applies(settings.unsafe_fixes.required_applicability()))
}

impl Report {
    pub(crate) fn print(&self, out: &mut dyn Write, options: Options<'_>, settings: &Settings) -> anyhow::Result<()> {
        let is_text = matches!(settings.output_format, Full | Concise | Grouped);
        if options.is_set("statistics") {
            if self.findings.is_empty() {
                return Ok(());
            }
            self.print_statistics(out, settings)?;
        } else if !options.is_set("silent") {
            if !settings.fix_only {
                self.print_findings(out, settings)?;
            }
            if is_text && settings.show_fixes && !self.fixes.is_empty() {
                self.print_fixes(out, settings)?;
            }
        }
        if is_text && !options.is_quiet() {
            self.print_totals(out, settings)?;
        }
        Ok(())
    }

    pub(crate) fn print_findings(&self, out: &mut dyn Write, settings: &Settings) -> io::Result<()> {
        let config = DisplayDiagnosticConfig::new("ruff")
            .color(SHOULD_COLORIZE.should_colorize())
            .hide_severity(true)
            .preview(settings.linter.preview.is_enabled())
            .prefer_rule_codes(settings.output_prefer_rule_codes)
            .with_fix_applicability(settings.unsafe_fixes.required_applicability());
        let notebooks = self.notebooks.iter().cloned().collect();
        let context = RenderContext::new(&notebooks);
        render_diagnostics(out, settings.output_format, &config, &context, &self.findings)
    }

    fn fix_counts(&self) -> impl Iterator<Item = usize> {
        self.fixes.values().flat_map(FixTable::counts)
    }

    fn print_fixes(&self, out: &mut dyn Write, settings: &Settings) -> io::Result<()> {
        let width = self.fix_counts().max().unwrap_or(0).to_string().len();
        let is_named = is_human_readable_names_enabled(settings.linter.preview) && !settings.output_prefer_rule_codes;
        let heading = format!("Fixed {}:", counted(self.fix_counts().sum(), "error"));
        writeln!(out, "\n{}", heading.bold().green())?;
        for (path, fixes) in &self.fixes {
            writeln!(out, "{} {}{}", "-".cyan(), path.bold(), ":".cyan())?;
            let mut rows: Vec<_> = fixes.iter().collect();
            rows.sort_by_key(|&(_, _, count)| Reverse(count));
            for (name, code, count) in rows {
                let (label, alias) = match code.map(|code| code.as_str()) {
                    Some(code) if is_named => (name.as_str(), format!(" ({code})")),
                    Some(code) => (code, format!(" ({name})")),
                    None => (name.as_str(), String::new()),
                };
                writeln!(out, "    {count:width$} × {}{alias}", label.red().bold())?;
            }
        }
        writeln!(out)
    }

    fn print_totals(&self, out: &mut dyn Write, settings: &Settings) -> io::Result<()> {
        let (fixed, remaining) = (self.fix_counts().sum(), self.findings.len());
        let (fixable, others): (Vec<_>, Vec<_>) = self.findings.iter().partition(|found| is_fixable(found, settings));
        let unapplied = others.into_iter().filter_map(Diagnostic::fix);
        let hidden = unapplied.filter(|fix| fix.applicability().is_unsafe()).count();
        if settings.fix_only {
            let hint = |noun| format!("({} available with `--unsafe-fixes`)", counted(hidden, noun));
            return match (fixed, hidden) {
                (0, 0) => Ok(()),
                (0, _) => writeln!(out, "No errors fixed {}.", hint("fix")),
                (_, 0) => writeln!(out, "Fixed {}.", counted(fixed, "error")),
                _ => writeln!(out, "Fixed {} {}.", counted(fixed, "error"), hint("additional fix")),
            };
        }
        let total = counted(fixed + remaining, "error");
        match (fixed, remaining) {
            (0, 0) => writeln!(out, "{}", "All checks passed!".green().bold())?,
            (0, _) => writeln!(out, "Found {total}.")?,
            _ => writeln!(out, "Found {total} ({fixed} fixed, {remaining} remaining).")?,
        }
        let hint = (hidden > 0 && settings.unsafe_fixes.is_hint()).then(|| counted(hidden, "unsafe fix"));
        let hint = hint.map(|fixes| format!("{fixes} available with `--fix --unsafe-fixes`"));
        match (fixable.len(), hint) {
            (0, None) => Ok(()),
            (0, Some(hint)) => writeln!(out, "{hint}."),
            (count, None) => writeln!(out, "[{}] {count} fixable with `--fix`.", "*".cyan()),
            (count, Some(hint)) => writeln!(out, "[{}] {count} fixable with `--fix` ({hint}).", "*".cyan()),
        }
    }

    fn print_statistics(&self, out: &mut dyn Write, settings: &Settings) -> anyhow::Result<()> {
        let mut rules = BTreeMap::<_, RuleCount<'_>>::new();
        for finding in self.findings.iter().rev() {
            let code = finding.secondary_code().map(|code| code.as_str());
            let row = rules.entry(finding.name()).or_default();
            (row.code, row.name, row.url) = (code, finding.name(), finding.documentation_url());
            row.count += 1;
            row.fixable_count += usize::from(is_fixable(finding, settings));
            row.fixable = row.fixable_count == row.count;
        }
        let code_width = rules
            .values()
            .filter_map(|row| row.code)
            .map(str::len)
            .max()
            .unwrap_or(0);
        let mut rows: Vec<_> = rules.into_values().collect();
        rows.sort_by_key(|row| Reverse(row.count));
        let styles = match settings.output_format {
            Full | Concise if SHOULD_COLORIZE.should_colorize() => DiagnosticStylesheet::styled(),
            Full | Concise => DiagnosticStylesheet::plain(),
            Json => return Ok(writeln!(out, "{}", serde_json::to_string_pretty(&rows)?)?),
            other => anyhow::bail!("Unsupported serialization format for statistics: {other:?}"),
        };
        let width = rows.first().map_or(0, |row| row.count.to_string().len());
        let has_marks = rows.iter().any(|row| row.fixable_count > 0);
        for row in rows {
            let mark = match row.fixable_count {
                0 => (if has_marks { "[ ] " } else { "" }).to_owned(),
                _ => format!("[{}] ", if row.fixable { "*" } else { "-" }.cyan()),
            };
            let (count, code) = (row.count.to_string().bold(), row.code.unwrap_or(""));
            let link = fmt_with_hyperlink(code.red().bold(), row.url, &styles);
            let padding = " ".repeat(code_width - code.len());
            writeln!(out, "{count:>width$}\t{link}{padding}\t{mark}{}", row.name)?;
        }
        Ok(())
    }
}
