//! Adds and removes the regular expressions that extract fields.
//!
//! A saved session has only the options that a pane was opened with. Typed patterns are therefore stored in the state
//! directory, like marks, and apply to the next pane with the same logs.

use std::path::PathBuf;

use qd_kit::ActionSpec;
use qd_logs_view::{Extractor, plain};
use qd_mux::PaneSpec;

use super::{Context, Fallible, LogView, actions::Action, prompt::Input, show_error, sources};

/// The number of panes whose patterns are stored. The oldest is dropped.
const MAX_STORED_PANES: usize = 200;

/// The patterns for each [`storage_key`], oldest first.
type StoredPatterns = Vec<(String, Vec<String>)>;

pub(super) fn storage_key(spec: &PaneSpec) -> String {
    sources::locations(spec).join("\n")
}

/// Adds an extractor. It replaces one with the same fields, so that a mistake can be corrected.
fn insert(extractors: &mut Vec<Extractor>, new: Extractor) {
    extractors.retain(|old| !old.names().eq(new.names()));
    extractors.push(new);
}

fn field_list(extractors: &[Extractor]) -> String {
    Vec::from_iter(extractors.iter().flat_map(Extractor::names)).join(", ")
}

impl LogView {
    pub(super) fn extract_actions(&self) -> [ActionSpec<Action>; 2] {
        let prompt = |keys, label, input| ActionSpec::new(keys, label, Action::Prompt(input));
        [
            prompt("E", "extract fields with a regex\u{2026}", Input::Extract),
            prompt("X", "remove an extracted field\u{2026}", Input::RemoveExtractor)
                .require(!self.logs.extractors().is_empty(), "no fields are extracted (E)"),
        ]
    }

    pub(super) fn last_extracted_field(&self) -> Option<String> {
        self.logs.extractors().last()?.names().next().map(str::to_owned)
    }

    /// Applies the stored patterns and then the `extract` option, which has one per line. Fails if that is invalid.
    pub(super) fn load_extractors(&mut self, spec: &PaneSpec, cx: &mut Context) -> Fallible {
        let patterns = spec.args.get("extract").into_iter().flat_map(|text| text.lines());
        let given: Vec<_> = patterns.map(Extractor::new).collect::<Result<_, _>>()?;
        let mut extractors = Vec::new();
        let stored = self.stored_patterns().and_then(|mut stored| self.take_own(&mut stored));
        let restored = stored.map(|stored| extractors = stored);
        extractors.retain(|old| !given.iter().any(|new| old.names().eq(new.names())));
        extractors.extend(given);
        if !extractors.is_empty() {
            self.apply_extractors(extractors, cx);
        }
        show_error(restored, cx);
        Ok(())
    }

    pub(super) fn add_extractor(&mut self, pattern: &str, cx: &mut Context) -> Fallible {
        let (new, mut extractors) = (Extractor::new(pattern)?, self.logs.extractors());
        insert(&mut extractors, new.clone());
        self.apply_extractors(extractors, cx);
        show_error(self.update_stored(|stored| insert(stored, new)), cx);
        Ok(())
    }

    /// Removes the patterns that extract a field.
    pub(super) fn remove_extractor(&mut self, field: &str, cx: &mut Context) -> Fallible {
        let has_field = |extractor: &Extractor| extractor.names().any(|name| name == field);
        let (removed, kept): (Vec<_>, Vec<_>) = self.logs.extractors().into_iter().partition(has_field);
        if removed.is_empty() {
            return Err(format!("`{field}` is not extracted: expected one of {}", field_list(&kept)).into());
        }
        self.apply_extractors(kept, cx);
        show_error(self.update_stored(|stored| stored.retain(|it| !has_field(it))), cx);
        Ok(())
    }

    fn apply_extractors(&mut self, extractors: Vec<Extractor>, cx: &mut Context) {
        let fields = field_list(&extractors);
        // This waits for a running check of each file.
        let logs = self.logs.clone();
        let first_source = self.snapshot().sources.first().map(|source| source.name.clone());
        let applied = qd_os::blocking::run(first_source.unwrap_or_else(|| "logs".to_owned()), move || {
            logs.set_extractors(extractors);
            Ok(())
        });
        if let Err(error) = applied {
            return cx.error(format!("cannot apply the change to all logs: {error}"));
        }
        self.patterns.reset();
        self.histogram.iter_mut().for_each(|histogram| histogram.invalidate());
        self.invalidate();
        match self.logs.extractor_warnings().last() {
            Some(warning) => cx.error(plain(warning)),
            None if fields.is_empty() => cx.info("no fields are extracted"),
            None => cx.info(format!("extracting {fields}")),
        }
    }

    fn patterns_file(&self) -> PathBuf {
        self.state_dir.join("log-extractors.json")
    }

    fn stored_patterns(&self) -> Fallible<StoredPatterns> {
        let path = self.patterns_file();
        let file = path.clone();
        let stored = qd_os::blocking::run(&self.state_dir, move || {
            if !file.exists() {
                return Ok(Vec::new());
            }
            Ok(serde_json::from_slice(&std::fs::read(&file)?)?)
        });
        stored.map_err(|error| format!("cannot read {}: {error}", path.display()).into())
    }

    /// Removes this pane's patterns from the list, and compiles them.
    fn take_own(&self, stored: &mut StoredPatterns) -> Fallible<Vec<Extractor>> {
        let own = stored.extract_if(.., |(key, _)| *key == self.extract_key);
        own.flat_map(|(_, patterns)| patterns)
            .map(|pattern| Ok(Extractor::new(&pattern)?))
            .collect()
    }

    fn update_stored(&self, change: impl FnOnce(&mut Vec<Extractor>)) -> Fallible {
        let (path, mut stored) = (self.patterns_file(), self.stored_patterns()?);
        let mut own = self.take_own(&mut stored)?;
        change(&mut own);
        let patterns = Vec::from_iter(own.iter().map(|it| it.as_str().to_owned()));
        stored.extend((!patterns.is_empty()).then(|| (self.extract_key.clone(), patterns)));
        let bytes = serde_json::to_vec(&stored[stored.len().saturating_sub(MAX_STORED_PANES)..])?;
        super::saved_views::write_state_file(&path, bytes)
            .map_err(|error| format!("cannot write {}: {error}", path.display()).into())
    }
}
