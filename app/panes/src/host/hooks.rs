//! The pane's links to the timeline and the recorder.

use std::{collections::HashMap, sync::Arc};

use qd_core::{Record, Timestamp};
use qd_host_model::{Finding, ProcessId, ProcessInfo};
use qd_host_tables::Item;
use qd_redact::Redactor;
use qd_tty::Size;

use super::{Context, FINDINGS, HostView};
use crate::{Refused, resource::SessionHooks};

/// The finding that a record reports.
pub(super) struct FindingRecord {
    rule: String,
    subject: String,
    time: Timestamp,
    /// The time cursor when it was requested. The request lapses when the cursor moves.
    cursor: Option<Timestamp>,
}

/// The secrets in the command lines that were last on the screen.
#[derive(Default)]
pub(super) struct SecretCache(HashMap<ProcessId, (Arc<ProcessInfo>, Vec<String>)>);

/// Returns the secret parts of a command's arguments. A cut or wrapped line may lack the option that marks them.
fn secrets(arguments: &[String]) -> Vec<String> {
    let redacted = Redactor::configured().arguments(arguments);
    let secret = |(argument, redacted): (&String, &String)| {
        let (before, _) = redacted.split_once(qd_redact::MARKER)?;
        let (_, after) = redacted.rsplit_once(qd_redact::MARKER)?;
        let secret = argument.strip_prefix(before)?.strip_suffix(after)?;
        (argument != redacted).then(|| qd_os::text::escape_line(secret))
    };
    arguments.iter().zip(&redacted).filter_map(secret).collect()
}

impl HostView {
    /// Opens the requested finding once the snapshot has it.
    pub(super) fn select_revealed(&mut self, cx: &mut Context) {
        self.revealed.take_if(|record| record.cursor != self.at);
        let Some((record, state)) = self.revealed.as_ref().zip(self.state()) else {
            return;
        };
        let is_reported = |finding: &&Arc<Finding>| {
            finding.rule == record.rule && finding.subject == record.subject && finding.since <= record.time
        };
        let found = state.findings.iter().filter(is_reported);
        if let Some(finding) = found.max_by_key(|finding| finding.since) {
            let key = Item::Finding(Arc::clone(finding)).key();
            self.revealed = None;
            cx.show_tab(FINDINGS);
            cx.select(key);
            cx.focus_detail();
        }
    }
}

impl SessionHooks for HostView {
    fn resize(&mut self, size: Size) {
        self.size = size;
    }

    fn poll_events(&mut self, cx: &mut Context) {
        self.finish_calls(cx);
    }

    fn reveal(&mut self, record: &Record, cx: &mut Context) -> Result<(), Refused> {
        let (Some(rule), Some(subject)) = (record.get("rule"), record.get("subject")) else {
            return Ok(());
        };
        self.revealed = Some(FindingRecord {
            rule: rule.to_string(),
            subject: subject.to_string(),
            time: record.wall(),
            cursor: self.at,
        });
        cx.show_tab(FINDINGS);
        let list = self.change_list(FINDINGS, cx);
        (list.filter_text, list.query.filter) = Default::default();
        self.select_revealed(cx);
        Ok(())
    }

    fn secret_texts(&self, cx: &Context) -> Vec<String> {
        let Some(state) = self.state() else { return Vec::new() };
        let rows = self.lists[cx.main_tab()].rows(state);
        let (requested, overview) = (rows.requested.borrow(), self.overview.borrow());
        let listed = requested.iter().filter_map(|index| Some(rows.table.row(*index)?.item));
        let (mut cache, mut current) = (self.secrets.borrow_mut(), HashMap::new());
        for item in listed.chain(&overview.processes).chain(cx.selected()) {
            let Some(process) = super::links::process_of(item, state) else {
                continue;
            };
            let known = cache.0.remove(&process.id);
            current.entry(process.id).or_insert_with(|| {
                known.filter(|(info, _)| *info == process.info).unwrap_or_else(|| {
                    let arguments = process.info.command.as_deref().unwrap_or_default();
                    (Arc::clone(&process.info), secrets(arguments))
                })
            });
        }
        cache.0 = current;
        cache.0.values().flat_map(|(_, texts)| texts).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_secret_part_of_an_argument_is_reported() {
        let arguments = ["app", "--password=hunter2 two", "--token", "abcdef123456", "--port=80"];
        assert_eq!(
            super::secrets(&arguments.map(str::to_owned)),
            ["hunter2 two", "abcdef123456"]
        );
    }
}
