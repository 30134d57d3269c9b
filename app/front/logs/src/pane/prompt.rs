//! The pane's prompts: their texts, the live preview of a filter, completion, and what submitting does.

use std::{cmp::Reverse, sync::Arc};

use qd_core::{
    TimeSpec,
    filter::{self, FieldType},
};
use qd_kit::{Choice, InputError, Prompt, format::grouped, now};
use qd_logs_view::{EntryCounts, FilterKind, Row, SharedPredicate, Snapshot, plain, schema};
use qd_tty::{Key, KeyEvent, Mods};

use super::{
    Context, Fallible, LogView,
    actions::Action,
    text::signed_nanos,
    view_state::{Search, compile_filter},
};
use crate::new_since::NewSince;

const MAX_HISTORY: usize = 100;

/// The effect of the text in the filter prompt. Ctrl-t cycles through them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FilterMode {
    Show,
    Hide,
    /// Highlights the matches and hides nothing.
    Find,
}

impl FilterMode {
    pub(super) fn kind(self) -> Option<FilterKind> {
        match self {
            Self::Show => Some(FilterKind::In),
            Self::Hide => Some(FilterKind::Out),
            Self::Find => None,
        }
    }
}

#[derive(Clone)]
pub(super) enum Input {
    Filter(FilterMode),
    Time,
    Line,
    Percent,
    /// The time from which patterns count as new or rising.
    NewSince,
    /// An offset for the clock of this source.
    Clock(u32),
    Sql,
    Export,
    Open,
    SaveView,
    Extract,
    RemoveExtractor,
    Comment(Vec<Row>),
    Tags(Vec<Row>),
}

impl Input {
    fn label_and_help(&self) -> (&'static str, &'static str) {
        match self {
            Self::Filter(FilterMode::Show) => (
                "show only: ",
                "word \"a phrase\" field:>=500 /regex/ -not a OR b vrl:.a>1 \u{b7} Tab completes \u{b7} Ctrl-t: hide, find",
            ),
            Self::Filter(FilterMode::Hide) => (
                "hide: ",
                "hides the matching lines \u{b7} Tab completes \u{b7} Ctrl-t: find, show only",
            ),
            Self::Filter(FilterMode::Find) => (
                "find: ",
                "text or /regex/ \u{b7} n N next, previous \u{b7} \\ clears \u{b7} Ctrl-t: show only, hide",
            ),
            Self::Time => ("go to time: ", "12:30, 2026-05-01 08:00 or -15m"),
            Self::NewSince => (
                "new since: ",
                "12:30, 2026-05-01 08:00, -15m or deploy; leave it empty for the default",
            ),
            Self::Line => ("go to line: ", "a line number in the selected line's source"),
            Self::Percent => ("go to %: ", "0 to 100"),
            Self::Clock(_) => ("clock offset: ", "added to the source's timestamps: 1h, -30s or +250ms"),
            Self::Sql => (
                "SQL: ",
                "the table log has line, time, level, source, body, fields, and each field by name",
            ),
            Self::Export => (
                "write to: ",
                ".jsonl: JSON lines, .csv: CSV, otherwise raw lines \u{b7} Tab completes",
            ),
            Self::Open => (
                "open: ",
                "a service, a file, a directory, container://name, kube://namespace/pod, journal://unit or ssh://host/path \u{b7} Tab completes",
            ),
            Self::SaveView => (
                "save this view as: ",
                "saves the filters, level, search, columns and layout under this name",
            ),
            Self::Extract => (
                "extract: ",
                r"a regex whose named groups become fields: after (?<wait>\S+)",
            ),
            Self::RemoveExtractor => ("stop extracting: ", "a field; its whole regex is removed"),
            Self::Comment(_) => ("comment: ", "leave it empty to remove the comment"),
            Self::Tags(_) => ("tags: ", "separated by spaces; leave it empty to remove the tags"),
        }
    }
}

#[derive(Default)]
pub(super) struct FilterInput {
    /// The ID of the engine's background count for the current text.
    preview: Option<u32>,
    warning: Option<String>,
    pub(super) error: Option<InputError>,
    /// Submitted texts of all modes, oldest first. The kit would keep a history for each mode's label.
    history: Vec<String>,
}

impl FilterInput {
    /// Switches the mode on Ctrl-t. Returns whether it did.
    pub(super) fn key(&self, key: &KeyEvent, mode: &mut FilterMode, prompt: &mut Prompt) -> bool {
        let chord = key.chord();
        if chord.key == Key::Up {
            prompt.history.clone_from(&self.history);
        }
        if (chord.key, chord.mods) != (Key::Char('t'), Mods::CTRL) {
            return false;
        }
        *mode = match mode {
            FilterMode::Show => FilterMode::Hide,
            FilterMode::Hide => FilterMode::Find,
            FilterMode::Find => FilterMode::Show,
        };
        Input::Filter(*mode).label_and_help().0.clone_into(&mut prompt.label);
        true
    }

    /// Returns the preview's counts and any warning, or else the syntax help.
    pub(super) fn help(&self, mode: FilterMode, snapshot: &Snapshot, entries: &EntryCounts) -> String {
        let Some(preview) = snapshot.preview.as_ref().filter(|it| Some(it.id) == self.preview) else {
            let (_, syntax) = Input::Filter(mode).label_and_help();
            return self.warning.as_deref().unwrap_or(syntax).to_owned();
        };
        let (matched, total) = (grouped(entries.preview_matched), grouped(entries.total));
        let remaining = format!(
            "{} of {} remain",
            grouped(entries.preview_passing),
            grouped(entries.passing)
        );
        let is_filtered = snapshot.level.is_some() || snapshot.filters.iter().any(|filter| filter.enabled);
        let mut text = match mode {
            FilterMode::Show if is_filtered => format!("{matched} of {total} entries match, {remaining}"),
            FilterMode::Show => format!("{matched} of {total} entries match"),
            FilterMode::Hide => format!("{matched} of {total} entries will be hidden, {remaining}"),
            FilterMode::Find => format!("{} lines match", grouped(preview.rows)),
        };
        if !preview.done {
            let percent = preview.evaluated as f64 * 100.0 / snapshot.lines.max(1) as f64;
            text += &format!(" so far \u{b7} {percent:.0}% scanned");
        }
        self.warning
            .iter()
            .fold(text, |text, warning| format!("{text} \u{b7} {warning}"))
    }

    fn remember(&mut self, text: &str) {
        self.history.retain(|earlier| earlier != text);
        self.history.push(text.to_owned());
        self.history.drain(..self.history.len().saturating_sub(MAX_HISTORY));
    }
}

impl LogView {
    pub(super) fn open_prompt(&mut self, input: Input, cx: &mut Context) {
        let mark = |rows: &[Row]| rows.first().and_then(|row| self.mark_of(row)).cloned();
        let text = match &input {
            Input::Sql => "select level, count(*) from log group by level".to_owned(),
            Input::RemoveExtractor => self.last_extracted_field().unwrap_or_default(),
            Input::Comment(rows) => mark(rows).and_then(|mark| mark.comment).unwrap_or_default(),
            Input::Tags(rows) => mark(rows).unwrap_or_default().tags.join(" "),
            _ => String::new(),
        };
        self.preview_filter(FilterMode::Show, "");
        let (label, help) = input.label_and_help();
        cx.prompt(Prompt::new(label, &text, help), Action::Prompt(input));
    }

    /// Checks the text and starts counting its matches in the background.
    pub(super) fn preview_filter(&mut self, mode: FilterMode, text: &str) {
        let input = &mut self.filter_input;
        (input.warning, input.error) = (None, None);
        let predicate = match mode {
            _ if text.trim().is_empty() => None,
            FilterMode::Find => Search::parse(text.trim())
                .ok()
                .map(|search| Arc::new(search.pattern) as SharedPredicate),
            _ => match compile_filter(text) {
                Ok((predicate, warnings)) => {
                    input.warning = warnings.first().map(|warning| plain(&warning.to_string()));
                    Some(predicate)
                }
                Err(mut diagnostics) => {
                    diagnostics.sort_by_key(|diagnostic| Reverse(diagnostic.level));
                    input.error = Some(diagnostics.into());
                    None
                }
            },
        };
        let kind = mode.kind().unwrap_or(FilterKind::In);
        input.preview = predicate.map(|predicate| self.logs.preview(kind, text.trim(), predicate));
        if input.preview.is_none() {
            self.logs.end_preview();
        }
    }

    pub(super) fn submit_input(&mut self, input: &Input, text: &str, cx: &mut Context) -> Fallible {
        let time = || TimeSpec::parse(text, &now()).map(|spec| spec.start(now().at));
        match input {
            Input::Comment(rows) => self.set_comment(rows, text, cx)?,
            Input::Tags(rows) => self.set_tags(rows, text, cx)?,
            Input::NewSince if text.is_empty() => self.patterns.set_since(NewSince::Recent),
            Input::NewSince if NewSince::is_deployment_word(text) => self.patterns.set_since(NewSince::Deployment),
            Input::NewSince => self.patterns.set_since(NewSince::Time(time()?)),
            _ if text.is_empty() => {}
            Input::Filter(mode) => {
                let result = match mode.kind() {
                    Some(kind) => self.commit_filter(kind, text).map(|()| cx.warn_of_filter_order(text)),
                    None => self.start_search(text, cx),
                };
                self.logs.end_preview();
                result?;
                self.filter_input.remember(text);
            }
            Input::Time => self.go_to_time(time()?)?,
            Input::Line => {
                let invalid = |_| format!("invalid line number `{text}`");
                let number = text.replace(',', "").parse().map_err(invalid)?;
                self.go_to_line(self.nav.cursor.map_or(0, |pos| pos.source), number)?;
            }
            Input::Percent => {
                let Ok(percent @ 0.0..=100.0) = text.trim_end_matches('%').trim().parse::<f64>() else {
                    return Err(format!("invalid percentage `{text}`: expected 0-100").into());
                };
                let reason = if self.snapshot().indexed {
                    "no lines are shown"
                } else {
                    "the logs are not indexed yet: try again"
                };
                self.visit(self.logs.at_share(percent / 100.0)?.ok_or(reason)?);
            }
            Input::Clock(source) => {
                self.logs.adjust_clock(*source, signed_nanos(text)?)?;
                self.invalidate();
                cx.info("clock adjusted");
            }
            Input::Sql => self.start_sql(text)?,
            Input::Export => self.start_export(self.resolve(text), cx)?,
            Input::Open => self.add_source(text, cx)?,
            Input::Extract => self.add_extractor(text, cx)?,
            Input::RemoveExtractor => self.remove_extractor(text, cx)?,
            Input::SaveView => self.save_view(text, cx)?,
        }
        Ok(())
    }

    /// Adds a filter, reusing what the preview has already evaluated.
    fn commit_filter(&mut self, kind: FilterKind, text: &str) -> Fallible {
        let before = self.view_state();
        if let Some(id) = self.filter_input.preview.take()
            && self.logs.take_preview(id)?
        {
            self.record_change(before);
            return Ok(());
        }
        self.add_filter(kind, text)
    }

    /// Completes a filter with the fields of the nearby lines, or with their values, the most frequent first.
    pub(super) fn complete_fields(&self, text: &str) -> Vec<Choice> {
        if qd_logs_condition::program(text).is_some() {
            return Vec::new();
        }
        let (rows, mut fields) = (self.sample(), schema());
        for field in self.sampled_fields(&rows) {
            if fields.get(&field.name).is_none() {
                fields = fields.with(plain(&field.name), field.kind.unwrap_or(FieldType::Any), "");
            }
        }
        let values = |field: &str, _: &str| {
            if field == "source" {
                return Vec::from_iter(self.snapshot().sources.iter().map(|source| plain(&source.name)));
            }
            let mut counts = std::collections::BTreeMap::<String, usize>::new();
            self.each_entry_in(&rows, &mut |_, entry| {
                let value = entry.value(field).map(|value| plain(&value.text()));
                let value = value.or_else(|| (field == "format").then(|| entry.format().to_owned()));
                if let Some(value) = value.filter(|value| !value.is_empty()) {
                    *counts.entry(value).or_default() += 1;
                }
            });
            let mut counts = Vec::from_iter(counts);
            counts.sort_by_key(|(_, count)| Reverse(*count));
            counts.into_iter().map(|(value, _)| value).collect()
        };
        let completions = filter::complete(text, text.len(), &fields, &values);
        completions.into_iter().map(Choice::from).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_is_bounded_and_has_no_duplicates() {
        let mut input = FilterInput::default();
        ["a", "b", "a"].into_iter().for_each(|text| input.remember(text));
        assert_eq!(input.history, ["b", "a"]);
        (0..2 * MAX_HISTORY).for_each(|n| input.remember(&n.to_string()));
        assert_eq!(input.history.len(), MAX_HISTORY);
    }

    #[test]
    fn paths_are_completed() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("logs")).unwrap();
        std::fs::write(dir.path().join("log.txt"), "").unwrap();
        std::fs::write(dir.path().join(".lo"), "").unwrap();
        let complete = |text| Vec::from_iter(Choice::paths(text, dir.path()).into_iter().map(|choice| choice.text));
        assert_eq!(complete("lo"), ["log.txt", "logs/"]);
        assert_eq!(complete(".l"), [".lo"]);
        assert!(complete("logs/").is_empty() && complete("nowhere/x").is_empty());
    }
}
