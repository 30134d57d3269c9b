//! The page of the latest deadlock. The monitor reads it as a view, so that it also works in the root view.

use qd_database::{error::Reading, monitor::View as MonitorView};
use qd_kit::{Context, line};
use qd_os::text::escape_line;
use qd_ui::Role;

use super::view::DatabaseView;
use crate::cli::deadlock_lines;

impl DatabaseView {
    pub(super) fn request_deadlock(&mut self, cx: &mut Context<Self>) {
        self.awaits_deadlock = true;
        self.source.show(MonitorView::Deadlock);
        cx.info("reading the latest deadlock");
    }

    /// Shows the requested page once its reading has arrived, unless that would replace a question.
    pub(super) fn poll_deadlock(&mut self, cx: &mut Context<Self>) {
        self.awaits_deadlock &= !self.source.is_past();
        if !self.awaits_deadlock || cx.has_dialog() {
            return;
        }
        let lines = match (&self.snapshot().deadlock, self.source.target()) {
            (Reading::Read(_, report), Some(target)) => {
                let texts = deadlock_lines(report, target).into_iter();
                texts.map(|text| line(text, Role::Text)).collect()
            }
            (Reading::Failed(error), _) => {
                vec![line(escape_line(&format!("cannot read it: {error}")), Role::TextError)]
            }
            _ => return,
        };
        self.awaits_deadlock = false;
        cx.clear_message();
        cx.show_page("latest deadlock", lines);
    }
}
