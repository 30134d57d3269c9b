//! The "new pane" list, and the form that asks for a template's options.

use std::path::PathBuf;

use qd_frame::Frame;
use qd_kit::{Canvas, FieldKind, Form};
use qd_mux::{Action, Effect, PaneSpec, PaneState};
use qd_pane::PaneTemplate;
use qd_tty::{KeyEvent, MouseEvent, Rect};
use qd_ui::{
    Multi, Outcome, Overlay, PickItem, Picker, ResolvedTheme, Submit,
    pane_frame::{FrameState, PaneFrame},
};

use crate::{deferred::PathProblem, messages::Level, overlays::Purpose, session::Session};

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

    /// Returns the pane that the non-empty values describe.
    fn spec(&self) -> PaneSpec {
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
        let mut popup = Rect::new(
            area.x + (area.w - width) / 2,
            area.y + (above_hints - height) / 2,
            width,
            height,
        );
        let mut canvas = Canvas { frame, theme };
        canvas.clear(popup);
        // On a small screen the fields need the border's rows.
        if height >= self.form.height() && !PaneFrame::is_compact(popup) {
            let title = format!("new pane: {}", self.template.name);
            let border = PaneFrame {
                title: &title,
                right: "",
                state: FrameState::Focused,
                scroll: None,
                ticks: &[],
            };
            border.draw(canvas.frame, popup, theme);
            popup = Rect::new(popup.x + 1, popup.y + 1, width - 2, height - 2);
        }
        let cursor = self.form.draw(&mut canvas, popup);
        frame.set_cursor(cursor);
    }

    fn mode(&self) -> &'static str {
        "INPUT"
    }

    fn hints(&self) -> Vec<(String, String)> {
        Form::HINTS
            .map(|(key, label)| (key.to_owned(), label.to_owned()))
            .into()
    }
}

fn item(id: String, label: &str, description: &str) -> PickItem {
    PickItem {
        id,
        label: label.to_owned(),
        detail: description.to_owned(),
        ..PickItem::default()
    }
}

impl Session {
    pub(crate) fn open_kind_picker(&mut self) {
        let terminal = item(PaneSpec::TERMINAL.to_owned(), PaneSpec::TERMINAL, "a shell");
        let items = std::iter::once(terminal).chain(self.template_items()).collect();
        self.open_overlay(Box::new(Picker::new("new pane", items, Multi::No)), Purpose::Kind);
    }

    /// Returns a row for each template, and for each kind without one. IDs are `KIND TEMPLATE` or `KIND`.
    pub(crate) fn template_items(&self) -> impl Iterator<Item = PickItem> + use<> {
        self.factories.pane_kinds().flat_map(|kind| {
            let plain = || item(kind.name.to_owned(), kind.name, kind.description);
            let templates = kind.templates.iter().map(move |template| {
                item(
                    format!("{} {}", kind.name, template.name),
                    template.name,
                    template.description,
                )
            });
            templates.chain(kind.templates.is_empty().then(plain))
        })
    }

    /// Opens the form of a row of [`Session::template_items`], or its pane if it has no fields.
    pub(crate) fn choose_template(&mut self, client: u32, id: &str) {
        let (kind_name, template_name) = id.split_once(' ').unwrap_or((id, ""));
        let mut spec = PaneSpec {
            kind: kind_name.to_owned(),
            ..PaneSpec::default()
        };
        let Some(kind) = self.factories.kind(kind_name).filter(|_| self.options.replay.is_none()) else {
            return self.run_actions(client, &[Action::NewPane { spec, direction: None }]);
        };
        let dir = self.focused_dir();
        let template = kind.templates.iter().find(|template| template.name == template_name);
        if let Some(template) = template.filter(|template| !template.fields.is_empty()) {
            return self.open_overlay(Box::new(PaneForm::new(kind.name, template, dir)), Purpose::PaneForm);
        }
        spec.cwd = Some(dir.to_string_lossy().into_owned());
        if let Err(error) = self.add_pane(spec) {
            self.report(Level::Error, &error);
        }
    }

    /// Opens the pane that the form describes. If that fails, the form stays open and shows the error.
    pub(crate) fn submit_pane_form(&mut self) {
        let Some(spec) = self.top_overlay::<PaneForm>().map(|popup| popup.spec()) else {
            return;
        };
        let Some(form) = self.overlays.pop() else { return };
        if let Err(error) = self.add_pane(spec) {
            self.messages.push_unlogged(Level::Warn, &error);
            self.overlays.push(form);
            if let Some(popup) = self.top_overlay::<PaneForm>() {
                popup.form.error = Some(error);
            }
        }
        self.touch_chrome();
    }

    /// Adds a pane only if it can be opened. Otherwise the layout is unchanged, and no program sees a resize.
    fn add_pane(&mut self, mut spec: PaneSpec) -> Result<(), String> {
        let is_taken = |name: &str| {
            self.slots
                .values()
                .any(|slot| slot.spec.name.as_ref().unwrap_or(&slot.spec.kind) == name)
        };
        if self
            .factories
            .kind(&spec.kind)
            .is_some_and(|kind| kind.needs_unique_name)
            && is_taken(&spec.kind)
        {
            spec.name = (2..)
                .map(|number| format!("{}-{number}", spec.kind))
                .find(|name| !is_taken(name));
        }
        self.check_paths(&spec).map_err(PathProblem::into_message)?;
        let before = self.model.clone();
        let action = self.place_view(spec);
        let mut other_effects = Vec::new();
        for effect in self.model.apply(&action.into()).map_err(|e| e.to_string())? {
            let Effect::Spawn { pane: id, spec } = effect else {
                other_effects.push(effect);
                continue;
            };
            match self.open_pane(id, &spec) {
                Ok(pane) => {
                    let fields = crate::events::opened_fields(&spec);
                    self.install(id, spec, pane, PaneState::Running);
                    self.emit_pane("pane-opened", id, fields);
                }
                Err(error) => {
                    self.disconnect(id);
                    self.model = before;
                    return Err(error);
                }
            }
        }
        self.run_effects(other_effects);
        Ok(())
    }

    /// Returns the action that opens a view beside the focused pane, or in a new tab if it would be too small there.
    fn place_view(&self, spec: PaneSpec) -> Action {
        let is_floating = self.model.active_tab().is_none_or(qd_mux::Tab::shows_floating);
        let focused = self.model.focused().filter(|_| !is_floating);
        let direction = match focused.map(|pane| qd_mux::side_for_view(self.size_of(pane))) {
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

    /// Returns the focused pane's working directory, or else the session's.
    pub(crate) fn focused_dir(&self) -> PathBuf {
        let focused = self.model.focused().and_then(|id| self.slots.get(&id));
        focused
            .and_then(|slot| slot.pane.pid().and_then(qd_pane::process_cwd))
            .or_else(|| {
                crate::env::with_expanded_paths(self, &focused?.spec)
                    .cwd
                    .map(PathBuf::from)
            })
            .or_else(|| self.options.cwd.clone())
            .or_else(|| std::env::current_dir().ok())
            .unwrap_or_else(|| PathBuf::from("/"))
    }
}

#[cfg(test)]
mod tests {
    use qd_kit::Field;
    use qd_tty::Size;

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
