//! The pane's links to the session: its text for other programs, its incidents, the root view and its options.

use std::{sync::Arc, time::Duration};

use qd_core::Record;
use qd_database::monitor::View as MonitorView;
use qd_kit::{Context, Row};
use qd_pane::{
    MonitorHooks, Refused, RootViewHooks, SessionHooks, SessionLinks, capability::Lifecycle, incident::Incident,
};

use super::{
    item::{Item, cell_text},
    sessions::STATEMENT_COLUMN,
    view::{DatabaseView, SESSIONS},
};

/// Each sample has a visible pane drawn. One that has not been drawn for this long is hidden.
const HIDDEN_AFTER: Duration = Duration::from_secs(3);
/// The rows in the text that stands for a screen with literals.
const MAX_TEXT_ROWS: usize = 100;

fn text_without_literals(row: &Row<Item>) -> String {
    let statement = match &row.item {
        Item::Session(shown) => cell_text(shown.session().statement.as_str()),
        _ => row.cell_text(STATEMENT_COLUMN).to_owned(),
    };
    let cells = (0..STATEMENT_COLUMN).map(|column| row.cell_text(column));
    let cells = cells.chain([statement.as_str()]).filter(|text| !text.is_empty());
    qd_os::text::escape_line(&Vec::from_iter(cells).join("  "))
}

impl SessionHooks for DatabaseView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.monitor().root_view().lifecycle();

    /// Keeps the verdict in the frame of a folded pane current, and stops the costly readings of a hidden one.
    fn poll_events(&mut self, cx: &mut Context<Self>) {
        self.receive(cx);
        self.poll_batch(cx);
        if self.updated_at.elapsed() > HIDDEN_AFTER {
            self.source.show(MonitorView::Sessions);
        }
    }

    fn reveal(&mut self, _: &Record, cx: &mut Context<Self>) -> Result<(), Refused> {
        cx.show_tab(SESSIONS);
        self.go_to_blocker(cx);
        Ok(())
    }

    /// Replaces a screen that has literals, since its text goes to dumps, searches, plugins and copy mode.
    fn text(&self, _: bool, cx: &Context<Self>) -> Option<String> {
        self.has_drawn_literals.get().then(|| {
            let head = [
                self.verdict_text(),
                "Literals and plans are only shown on the screen.".to_owned(),
            ];
            let rows = cx.rows().iter().take(MAX_TEXT_ROWS).map(text_without_literals);
            Vec::from_iter(head.into_iter().chain(rows)).join("\n")
        })
    }
}

impl MonitorHooks for DatabaseView {
    fn problem_count(&self) -> usize {
        let faults = self.snapshot().verdict.faults.iter();
        faults.filter(|fault| fault.is_harmful()).count()
    }

    fn incidents(&self) -> Option<Arc<[Incident]>> {
        let snapshot = self.source.present().unwrap_or_default();
        Some(self.alerts.as_ref()?.update(self.source.target()?, &snapshot))
    }
}

impl RootViewHooks for DatabaseView {
    fn is_restricted(&self) -> bool {
        self.source.is_restricted()
    }
}

impl Lifecycle for DatabaseView {
    fn changed_options(&self) -> Vec<(String, String)> {
        Vec::from_iter(self.database.clone().map(|name| ("database".to_owned(), name)))
    }
}
