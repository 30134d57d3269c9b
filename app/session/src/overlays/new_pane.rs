//! The "new pane" list, and the form that asks for a template's options.

use std::path::PathBuf;

use qd_frame::Frame;
use qd_kit::{Canvas, FieldKind, Form};
use qd_mux::{Action, Model, PaneSpec};
use qd_pane::{PaneKind, PaneTemplate};
use qd_tty::{KeyEvent, MouseEvent, Rect, Size};
use qd_ui::{Outcome, Overlay, PickItem, ResolvedTheme, Submit, pane_frame::PaneFrame};

use super::{item, picker};
use crate::{
    chrome::{OpenOverlay, Purpose, centered, draw_box, hints},
    panes::{Panes, size_of},
};

const MAX_FORM_COLUMNS: u16 = 90;

pub(crate) struct PaneForm {
    kind: &'static str,
    template: &'static PaneTemplate,
    dir: PathBuf,
    form: Form,
}

impl PaneForm {
    fn new(kind: &'static str, template: &'static PaneTemplate, dir: PathBuf) -> Self {
        let form = Form::new(template.description, template.fields, dir.clone());
        Self {
            kind,
            template,
            dir,
            form,
        }
    }

    pub(crate) fn set_error(&mut self, error: String) {
        self.form.error = Some(error);
    }

    /// Returns the pane that the non-empty values describe.
    pub(crate) fn spec(&self) -> PaneSpec {
        let options = self.template.fields.iter().filter_map(|field| {
            let value = self.form.value(field.name)?;
            let value = match field.kind {
                FieldKind::Path => Vec::from_iter(value.split(',').map(expand_home)).join(","),
                FieldKind::Text | FieldKind::Choice(_) => value.to_owned(),
            };
            Some((field.name.to_owned(), value))
        });
        PaneSpec {
            kind: self.kind.to_owned(),
            cwd: Some(self.dir.to_string_lossy().into_owned()),
            args: options.collect(),
            ..PaneSpec::default()
        }
    }
}

fn expand_home(path: &str) -> String {
    match path.trim_start() {
        path if path.starts_with('~') => qd_os::path::expand(path).to_string_lossy().into_owned(),
        _ => path.to_owned(),
    }
}

impl Overlay for PaneForm {
    fn key(&mut self, key: &KeyEvent) -> Outcome {
        match self.form.key(key) {
            qd_kit::Outcome::Submitted => Outcome::Submit(Submit::Confirmed),
            qd_kit::Outcome::Cancelled => Outcome::Close,
            _ => Outcome::Changed,
        }
    }

    fn mouse(&mut self, _: &MouseEvent) -> Outcome {
        Outcome::Ignored
    }

    fn paste(&mut self, text: &str) -> Outcome {
        self.form.paste(text);
        Outcome::Changed
    }

    fn draw(&mut self, area: Rect, frame: &mut Frame, theme: &ResolvedTheme) {
        let above_hints = area.h - u16::from(area.h >= 3);
        let (width, height) = (area.w.min(MAX_FORM_COLUMNS), above_hints.min(self.form.height() + 2));
        let mut popup = centered(Rect { h: above_hints, ..area }, Size::new(width, height));
        let mut canvas = Canvas { frame, theme };
        canvas.clear(popup);
        // On a small screen the fields need the border's rows.
        if height >= self.form.height() && !PaneFrame::is_compact(popup) {
            let title = format!("new pane: {}", self.template.name);
            draw_box(canvas.frame, popup, &title, "", theme);
            popup = Rect::new(popup.x + 1, popup.y + 1, width - 2, height - 2);
        }
        let cursor = self.form.draw(&mut canvas, popup);
        frame.set_cursor(cursor);
    }

    fn mode(&self) -> &'static str {
        "INPUT"
    }

    fn hints(&self) -> Vec<(String, String)> {
        hints(&Form::HINTS)
    }
}

pub(crate) fn kinds(panes: &Panes) -> OpenOverlay {
    let terminal = item(PaneSpec::TERMINAL, PaneSpec::TERMINAL, "a shell");
    let items = std::iter::once(terminal).chain(template_items(panes));
    Purpose::Kind.with(picker("new pane", items))
}

/// Returns a row for each template, and for each kind without one. IDs are `KIND TEMPLATE` or `KIND`.
pub(super) fn template_items(panes: &Panes) -> impl Iterator<Item = PickItem> + use<> {
    panes.registry().pane_kinds().flat_map(|kind| {
        let plain = || item(kind.name, kind.name, kind.description);
        let templates = kind.templates.iter().map(move |template| {
            let id = format!("{} {}", kind.name, template.name);
            item(id, template.name, template.description)
        });
        templates.chain(kind.templates.is_empty().then(plain))
    })
}

/// Returns the form of a template, unless it has no fields.
pub(crate) fn form(kind: &PaneKind, template: &str, dir: PathBuf) -> Option<OpenOverlay> {
    let mut templates = kind.templates.iter();
    let template = templates.find(|own| own.name == template && !own.fields.is_empty())?;
    Some(Purpose::PaneForm.with(PaneForm::new(kind.name, template, dir)))
}

/// Numbers a pane whose kind needs a name of its own, if another pane has that kind's name.
pub(crate) fn make_name_unique(spec: &mut PaneSpec, panes: &Panes) {
    let specs = || panes.iter().map(|(_, slot)| slot.spec());
    let is_taken = |name: &str| specs().any(|other| other.name.as_ref().unwrap_or(&other.kind) == name);
    let kind = panes.registry().kind(&spec.kind);
    if kind.is_some_and(|kind| kind.needs_unique_name) && is_taken(&spec.kind) {
        let mut names = (2..).map(|number| format!("{}-{number}", spec.kind));
        spec.name = names.find(|name| !is_taken(name));
    }
}

/// Returns the action that opens a view beside the focused pane, or in a new tab if it would be too small there.
pub(crate) fn place_view(spec: PaneSpec, model: &Model) -> Action {
    let is_floating = model.active_tab().is_none_or(qd_mux::Tab::shows_floating);
    let focused = model.focused().filter(|_| !is_floating);
    let direction = match focused.map(|pane| qd_mux::side_for_view(size_of(pane, model))) {
        Some(None) => {
            return Action::NewTab {
                name: Some(spec.name.clone().unwrap_or_else(|| spec.kind.clone())),
                cwd: None,
                spec: Some(spec),
            };
        }
        // Without a direction, a wide pane is split to the right and the tab keeps its arrangement.
        side => side.flatten().filter(|side| *side == qd_mux::Direction::Down),
    };
    Action::NewPane { spec, direction }
}

#[cfg(test)]
mod tests {
    use qd_kit::Field;

    use super::*;

    const TEMPLATE: PaneTemplate = PaneTemplate {
        name: "logs",
        description: "follow files",
        fields: &[
            Field::new("path", FieldKind::Path, "files"),
            Field::new("filter", FieldKind::Text, "a filter"),
        ],
    };

    #[test]
    fn values_become_options_verbatim() {
        let mut popup = PaneForm::new("logs", &TEMPLATE, "/srv".into());
        popup.paste("--a \"b\".log");
        let spec = popup.spec();
        assert_eq!(
            Vec::from_iter(spec.args),
            [("path".to_owned(), "--a \"b\".log".to_owned())]
        );
        assert_eq!((spec.kind.as_str(), spec.cwd.as_deref()), ("logs", Some("/srv")));
    }

    #[test]
    fn the_form_draws_at_any_size() {
        let theme = qd_ui::Theme::builtin("nord").unwrap();
        let theme = ResolvedTheme::new(&theme, qd_frame::ColorDepth::True, qd_ui::Glyphs::Unicode);
        for (cols, rows) in (1..30).flat_map(|cols| (1..14).map(move |rows| (cols, rows))) {
            let mut frame = Frame::new(Size::new(cols, rows));
            PaneForm::new("logs", &TEMPLATE, "/".into()).draw(frame.area(), &mut frame, &theme);
        }
    }
}
