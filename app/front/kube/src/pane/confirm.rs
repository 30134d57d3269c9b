//! Questions with notes about their consequences. The kit cuts a long question, so such notes go to a sheet.

use qd_kit::{Confirm, format::plural, line};
use qd_kube::ObjectRef;
use qd_os::text::escape_line;
use qd_ui::Role;

use super::{Context, KubeView, actions::Action, sheet::SheetKind};

/// The rows that the kit gives to a question.
const MAX_QUESTION_ROWS: usize = 4;

pub(super) struct Confirmation {
    pub(super) question: String,
    pub(super) notes: Vec<String>,
    /// The text that the user must type instead of `y`.
    pub(super) typed: Option<String>,
}

impl KubeView {
    pub(super) fn confirm(&mut self, object: ObjectRef, confirmation: Confirmation, action: Action, cx: &mut Context) {
        let Confirmation { question, notes, typed } = confirmation;
        let mut text = escape_line(format!("{question} {}", notes.join(" ")).trim_end());
        let rows = qd_ui::wrap(&text, self.width.saturating_sub(1).max(1).into()).len();
        if rows > MAX_QUESTION_ROWS && !notes.is_empty() {
            let lines = notes.iter().map(|note| line(escape_line(note), Role::TextWarn));
            self.open_sheet(SheetKind::Notes, object, lines.collect(), cx);
            text = escape_line(&format!("{question} See {} above.", plural(notes.len() as u64, "note")));
        }
        let mut confirm = Confirm::new(text);
        if let Some(typed) = typed {
            confirm = confirm.by_name(&typed);
        }
        cx.confirm(confirm, action);
    }

    /// Closes the notes of a question that has ended, and stops waiting for its plan.
    pub(super) fn end_question(&mut self, cx: &Context) {
        self.unplanned.clear();
        if self.sheet.as_ref().is_some_and(|sheet| sheet.kind == SheetKind::Notes) {
            self.close_sheet(cx);
        }
    }
}
