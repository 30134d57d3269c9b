//! Shows the selected entry's request: its entries in all open logs, with the gaps between them.

use qd_kit::ActionSpec;
use qd_logs_view::{Anchor, EntryRows, RequestIds, Screen, Snapshot, plain};

use super::{Context, Fallible, LogView, NO_LINE, actions::Action, jobs::RunningJob, view_state::ViewState};

/// The request that was shown last. It is active while its filter is.
pub(super) struct ShownRequest {
    id: String,
    filter: String,
    /// The state to which Esc returns.
    before: ViewState,
}

impl LogView {
    /// Returns the action, which takes room in the hints only while the selected entry has an ID.
    pub(super) fn request_action(&self) -> ActionSpec<Action> {
        let spec = ActionSpec::new("R", "show the entry's request in all open logs", Action::ShowRequest)
            .require(self.nav.cursor.is_some(), NO_LINE);
        // Only the drawn rows are used, so that listing the actions reads no log.
        let rows = self.row_cache.lines.iter().rev().map(|line| &line.row);
        let first = rows
            .skip_while(|row| Some(row.pos) != self.nav.cursor)
            .find(|row| !row.continues)
            .cloned();
        let has_id = first.is_some_and(|row| EntryRows::new(row).read("", RequestIds::from_entry).is_some());
        if has_id { spec.hint("request") } else { spec }
    }

    /// Starts the search for the IDs of the selected entry's request.
    pub(super) fn find_request(&mut self) -> Fallible {
        self.check_not_exporting()?;
        let row = self.selected().ok_or(NO_LINE)?;
        let request = self.read_entry(&row, RequestIds::from_entry);
        let request = request.ok_or("this entry has no request ID or trace ID; * filters by another field")?;
        self.pause();
        self.logs.index_all();
        self.job = Some(RunningJob::Request(self.logs.complete_request(request)?));
        Ok(())
    }

    /// Replaces the filters and the level, which would hide some of the request's entries.
    pub(super) fn show_request(&mut self, request: &RequestIds, cx: &mut Context) -> Fallible {
        let before = match self.active_request(&self.snapshot()) {
            Some(shown) => shown.before.clone(),
            None => self.view_state(),
        };
        let filter = request.filter();
        self.replace_filters(&filter)?;
        // The entries before the selected one get the rows above it.
        self.nav.cursor_row = usize::from(self.nav.height.saturating_sub(1));
        self.request = Some(ShownRequest {
            id: plain(&request.ids()[0]),
            filter,
            before,
        });
        cx.info(
            request
                .warning()
                .unwrap_or("one request in all open logs; Esc goes back"),
        );
        Ok(())
    }

    fn active_request(&self, snapshot: &Snapshot) -> Option<&ShownRequest> {
        let mut enabled = snapshot.filters.iter().filter(|filter| filter.enabled);
        (self.request.as_ref()).filter(|request| enabled.any(|filter| filter.text == request.filter))
    }

    /// Restores the filters from before the request, unless others were added since. Returns whether it did.
    pub(super) fn leave_request(&mut self) -> bool {
        let filter = self.filter_text();
        let is_alone =
            |request: &mut ShownRequest| filter == request.filter || filter == format!("({})", request.filter);
        let Some(request) = self.request.take_if(is_alone) else {
            return false;
        };
        self.change(|view| view.restore(request.before));
        true
    }

    /// Returns the filters for the title, with a request's ID in place of its regular expression.
    pub(super) fn filter_label(&self) -> String {
        let text = self.filter_text();
        match self.active_request(&self.snapshot()) {
            Some(request) => text.replacen(&request.filter, &format!("request {}", request.id), 1),
            None => text,
        }
    }

    /// Gives each visible entry of a request the time since the entry before it.
    pub(super) fn arrange_gaps(&mut self, screen: &Screen, snapshot: &Snapshot) {
        self.row_cache.gutter.has_gaps = self.active_request(snapshot).is_some();
        let Some(top) = screen.rows.first().filter(|_| self.row_cache.gutter.has_gaps) else {
            return;
        };
        let above = self.logs.rows(Anchor::At(top.pos), 1, 0).ok();
        let mut previous = above.and_then(|above| above.rows.first().filter(|row| row.pos != top.pos)?.time);
        for line in &mut self.row_cache.lines {
            line.content.previous_time = previous;
            previous = line.content.time.or(previous);
        }
    }
}
