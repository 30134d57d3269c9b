//! The pane's links to the session. Its screen is not recorded, so it has no secrets to report.

use std::sync::Arc;

use qd_core::{Record, Timestamp};
use qd_host_model::Finding;
use qd_pane::{MonitorHooks, Refused, RootViewHooks, SessionHooks, SessionLinks, incident::Incident};
use qd_watch_tables::Item;

use qd_tty::Size;

use super::{Context, FINDINGS, HostView};

/// The finding that a record reports.
pub(super) struct FindingRecord {
    rule: String,
    subject: String,
    time: Timestamp,
    /// The time cursor when it was requested. The request lapses when the cursor moves.
    cursor: Option<Timestamp>,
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
            let has_ended = finding.ended.is_some();
            self.revealed = None;
            self.show_ended(has_ended);
            cx.show_tab(FINDINGS);
            cx.select(key);
            cx.focus_detail();
        }
    }
}

impl SessionHooks for HostView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.monitor().root_view();

    fn resize(&mut self, size: Size) {
        self.size = size;
    }

    fn poll_events(&mut self, cx: &mut Context) {
        self.finish_calls(cx);
        self.finish_log_lookups(cx);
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
}

impl MonitorHooks for HostView {
    fn problem_count(&self) -> usize {
        let rows = self
            .state()
            .into_iter()
            .flat_map(|state| self.lists[FINDINGS].rows(state).table.rows());
        rows.filter(|row| matches!(row.item, Item::Finding(it) if qd_watch::is_problem(it)))
            .count()
    }

    fn incidents(&self) -> Option<Arc<[Incident]>> {
        self.source.incidents().filter(|_| self.reports_incidents)
    }

    fn hidden_row_count(&self, cx: &Context) -> usize {
        // A filter shows that the user is after particular findings.
        let is_overview = cx.tab() == FINDINGS && self.lists[FINDINGS].filter_text.is_empty();
        if is_overview {
            self.dashboard.hidden_services()
        } else {
            0
        }
    }
}

impl RootViewHooks for HostView {
    fn is_restricted(&self) -> bool {
        self.source.engine().is_some()
    }

    fn root_view_changed(&mut self, _: &mut Context) -> Result<(), Refused> {
        self.logs.reset();
        Ok(())
    }
}
