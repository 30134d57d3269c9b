//! Text that takes the place of the table: a workload's revisions, a drain, the notes of a question, or a decoded Secret.
//!
//! Unlike a page of the kit, a sheet stays visible under a prompt or a question, and knows whether it has the focus.

use qd_kit::{Canvas, Detail, DetailView, Focus, Line, line, text_table::TableLayout};
use qd_kube::{ObjectRef, Revision, SecretEntry, format_age};
use qd_tty::Rect;
use qd_ui::Role;

pub(super) const SECRET_PLACEHOLDER: &str = "A Secret's values are only shown while this pane has the focus.";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SheetKind {
    Revisions,
    DrainPlan,
    Drain,
    Secret,
    Notes,
}

pub(super) struct Sheet {
    pub(super) kind: SheetKind,
    pub(super) object: ObjectRef,
    pub(super) view: DetailView,
}

impl Sheet {
    pub(super) fn new(kind: SheetKind, object: ObjectRef, lines: Vec<Line>) -> Sheet {
        let mut sheet = Sheet {
            kind,
            object,
            view: DetailView::default(),
        };
        sheet.view.is_wrapped = true;
        sheet.set_lines(lines);
        sheet
    }

    pub(super) fn set_lines(&mut self, lines: Vec<Line>) {
        let subject = match self.kind {
            SheetKind::Revisions => "revisions",
            SheetKind::DrainPlan | SheetKind::Drain => "drain",
            SheetKind::Secret => "unrecorded values",
            SheetKind::Notes => return self.view.set(Detail::new("consequences", lines)),
        };
        self.view
            .set(Detail::new(format!("{subject} of {}", self.object.label()), lines));
    }

    /// Draws it. The recorder draws panes without the focus, so it never receives a Secret's values.
    pub(super) fn draw(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus) {
        if self.kind == SheetKind::Secret && focus != Focus::Focused {
            canvas.paragraph(qd_kit::indent(area, 1), SECRET_PLACEHOLDER, Role::TextDim);
        } else {
            self.view.draw(canvas, area, focus);
        }
    }
}

/// Aligns rows of cells. Each row has one role.
pub(super) fn aligned(rows: &[(Vec<String>, Role)]) -> Vec<Line> {
    const MAX_CELL_WIDTH: usize = 48;
    let layout = TableLayout::fitted(rows.iter().map(|(cells, _)| cells), MAX_CELL_WIDTH);
    rows.iter()
        .map(|(cells, role)| line(layout.line(cells), *role))
        .collect()
}

/// Lists revisions, newest first.
pub(super) fn revision_lines(revisions: &[Revision]) -> Vec<Line> {
    if revisions.is_empty() {
        return vec![line("the cluster has no revisions of it", Role::TextDim)];
    }
    let header = ["revision", "age", "images", "change cause"].map(str::to_owned);
    let mut rows = vec![(header.to_vec(), Role::TextDim)];
    for revision in revisions.iter().rev() {
        let (mark, role) = if revision.is_current {
            (" (current)", Role::TextOk)
        } else {
            ("", Role::Text)
        };
        let age = revision.created.map(|time| format_age(qd_kit::now().at.since(time)));
        let cells = vec![
            format!("{}{mark}", revision.number),
            age.unwrap_or_default(),
            revision.images.join(", "),
            // A restart inherits the cause of the revision before it.
            if revision.is_restart {
                "(restart)"
            } else {
                &revision.cause
            }
            .to_owned(),
        ];
        rows.push((cells, role));
    }
    aligned(&rows)
}

/// Lists each key above its value. Binary values stay in base64.
pub(super) fn secret_lines(entries: &[SecretEntry]) -> Vec<Line> {
    let mut lines = Vec::from_iter(entries.is_empty().then(|| line("it has no keys", Role::TextDim)));
    for entry in entries {
        let (text, remark) = match std::str::from_utf8(&entry.value) {
            Ok(text) if text.ends_with('\n') => (text.to_owned(), ", ends with a newline"),
            Ok(text) if text.trim() != text => (text.to_owned(), ", starts or ends with a blank"),
            Ok(text) => (text.to_owned(), ""),
            Err(_) => (entry.to_base64(), ", binary, shown in base64"),
        };
        let size = qd_kit::format::plural(entry.value.len() as u64, "byte");
        lines.push(vec![
            (entry.key.clone(), Role::TextInfo),
            (format!("  {size}{remark}"), Role::TextDim),
        ]);
        lines.extend(text.split_terminator('\n').map(|part| line(part, Role::Text)));
        lines.push(Vec::new());
    }
    lines
}
