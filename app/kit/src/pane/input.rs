//! Routing of keys, pastes and mouse events.

use qd_tty::{InputEvent, Key, KeyEvent, KeyKind, MouseButton, MouseKind};

use super::{
    ResourcePane,
    commands::{Command, movements},
    flat_rows, rows_of,
};
use crate::{
    ActionSpec, Choice, Column, FilterPrompt, InputError, Outcome, Prompt, Scroll, View,
    context::{DetailState, Modal},
    hooks::HookAccess,
    table::HeaderTarget,
};

const WHEEL_ROWS: i64 = 3;
const MAX_HISTORY: usize = 100;

#[derive(Clone, Copy)]
enum Typed<'a> {
    Key(&'a KeyEvent),
    Paste(&'a str),
}

fn edit(prompt: &mut Prompt, typed: Typed<'_>, complete: impl FnOnce(&str) -> Vec<Choice>) -> Outcome {
    match typed {
        Typed::Paste(text) => prompt.paste(text),
        Typed::Key(key) => match prompt.key(key) {
            Outcome::Complete => prompt.offer(complete(prompt.input.before())),
            outcome => outcome,
        },
    }
}

impl<V: View> ResourcePane<V> {
    /// Handles input, with mouse positions relative to the pane. Returns whether it was used.
    pub fn input(&mut self, event: &InputEvent) -> bool {
        if matches!(event, InputEvent::Key(key) if key.kind != KeyKind::Release) {
            self.cx.status.clear();
            self.take_palette_row();
        }
        let is_for_body = self.is_body_focused() && self.prefix.is_none() && !self.is_engine_down();
        let is_used = is_for_body && self.view.body_hooks_mut().body_input(event, &mut self.cx)
            || match event {
                InputEvent::Key(key) if key.kind != KeyKind::Release => {
                    self.dialog_input(Typed::Key(key)) || self.key(key)
                }
                InputEvent::Paste(bytes) => self.dialog_input(Typed::Paste(&String::from_utf8_lossy(bytes))),
                InputEvent::Mouse(mouse) => self.mouse(
                    mouse.kind,
                    self.area.x.saturating_add(mouse.col),
                    self.area.y.saturating_add(mouse.row),
                ),
                _ => false,
            };
        self.refresh();
        is_used
    }

    fn key(&mut self, key: &KeyEvent) -> bool {
        let prefix = self.prefix.take();
        let keys = prefix
            .iter()
            .fold(key.chord().to_string(), |second, first| format!("{first} {second}"));
        let is_bound = |spec: &ActionSpec<Command<V::Action>>| spec.bindings().any(|binding| binding == keys);
        match (&self.cx.modal, key.key) {
            (_, Key::Esc) if prefix.is_some() => return true,
            (Some(_), Key::Esc | Key::Char('q')) => return self.cx.modal.take().is_some(),
            (Some(Modal::Menu(_)), Key::Enter) => return self.run_selected_action(),
            (Some(_), _) if let Some(movement) = movements().into_iter().find(is_bound) => return self.run(movement),
            _ => {}
        }
        let commands = self.commands();
        let is_prefix = |binding: &str| binding.strip_prefix(&keys).is_some_and(|rest| rest.starts_with(' '));
        let has_longer = commands.iter().flat_map(ActionSpec::bindings).any(is_prefix);
        match commands
            .into_iter()
            .filter(is_bound)
            .min_by_key(|spec| spec.disabled.is_some())
        {
            Some(spec) => {
                // Keys also work from the menu and the help page.
                self.cx.modal.take_if(|_| spec.disabled.is_none());
                return self.run(spec);
            }
            None if has_longer => {
                self.prefix = Some(keys);
                self.list_verbs();
            }
            None if prefix.is_some() => self.cx.error(format!("{keys} is not bound; ? lists the keys")),
            None => return false,
        }
        true
    }

    /// Lists the verbs in the pane after `;`, since a narrow hint bar has room for only the first ones.
    fn list_verbs(&mut self) {
        if self.prefix.as_deref() == Some(";") {
            let verbs = self.hints().into_iter().filter(|(key, _)| key != "Esc");
            let verbs = Vec::from_iter(verbs.map(|(key, verb)| format!("{key} {verb}")));
            if !verbs.is_empty() {
                self.cx.status.show(verbs.join("  "), qd_ui::Role::HintKey);
            }
        }
    }

    fn run_selected_action(&mut self) -> bool {
        let commands = self.listed_commands();
        let Some(Modal::Menu(menu)) = &mut self.cx.modal else {
            return false;
        };
        menu.set(&commands);
        let selected = commands
            .into_iter()
            .filter(|spec| spec.is_in_menu && Some(&*spec.label) == menu.selected());
        let Some(spec) = selected.min_by_key(|spec| spec.disabled.is_some()) else {
            return false;
        };
        if spec.disabled.is_none() {
            self.cx.modal = None;
        }
        self.run(spec)
    }

    fn mouse(&mut self, kind: MouseKind, x: u16, y: u16) -> bool {
        match (kind, &mut self.cx.modal) {
            (MouseKind::WheelUp, _) => self.scroll(Scroll::Wheel(-WHEEL_ROWS)),
            (MouseKind::WheelDown, _) => self.scroll(Scroll::Wheel(WHEEL_ROWS)),
            (MouseKind::Press(MouseButton::Left), Some(Modal::Menu(menu))) => {
                return menu.click(x, y) && self.run_selected_action();
            }
            (MouseKind::Press(MouseButton::Left), None) => {
                let tab = self.cx.tab();
                let own_row = self
                    .view
                    .overview_hooks()
                    .row_at_position(x, y, &self.cx)
                    .filter(|_| self.zoom.is_none() && self.cx.panel.is_none());
                let state = &mut self.cx.tabs[tab];
                if let Some((tab, _)) = self.tab_areas.iter().find(|(_, area)| area.contains(x, y)) {
                    self.run(ActionSpec::new("", "", Command::ShowTab(*tab)));
                } else if let Some(target) = state.table.header_target(x, y) {
                    match target {
                        HeaderTarget::Column(column) => {
                            return self.run(ActionSpec::new("", "", Command::SortBy(column)));
                        }
                        HeaderTarget::Arrow(step) => state.table.scroll_columns(step, &self.view.tabs()[tab].columns),
                    }
                } else {
                    let rows = rows_of(&self.view, tab, &state.rows);
                    let is_hit = match own_row.and_then(|index| rows.row(index)) {
                        Some(row) => {
                            state.table.select(row.key.clone());
                            true
                        }
                        None => state.table.click(x, y, rows),
                    };
                    if is_hit && self.cx.is_detail_focused() {
                        self.cx.detail_state = DetailState::Open;
                    }
                }
            }
            _ => return false,
        }
        true
    }

    /// Closes a dialog as Esc would.
    pub(super) fn cancel_dialog(&mut self) {
        match self.cx.modal.take() {
            Some(Modal::Filter(filter)) => self.cx.set_filter(filter.previous),
            Some(Modal::Prompt(_, action) | Modal::Form(_, action) | Modal::Confirm(_, action)) => {
                self.view.dialog_hooks_mut().cancel(&action, &mut self.cx);
            }
            _ => {}
        }
    }

    /// Passes input to the open prompt, question or form. Returns false if there is none.
    fn dialog_input(&mut self, typed: Typed<'_>) -> bool {
        let is_dialog = |modal: &mut Modal<_>| !matches!(modal, Modal::Menu(_) | Modal::Page(_));
        let Some(mut modal) = self.cx.modal.take_if(is_dialog) else {
            return false;
        };
        let outcome = self.edit_dialog(&mut modal, typed);
        if outcome == Outcome::Cancelled {
            if matches!(modal, Modal::Confirm(..)) {
                self.cx.info("question cancelled");
            }
            self.cx.modal = Some(modal);
            self.cancel_dialog();
        } else if outcome != Outcome::Submitted || !self.submit_dialog(&mut modal) {
            self.cx.modal.get_or_insert(modal);
        }
        true
    }

    fn edit_dialog(&mut self, modal: &mut Modal<V::Action>, typed: Typed<'_>) -> Outcome {
        match (modal, typed) {
            (Modal::Filter(FilterPrompt { prompt, .. }), _) => {
                let outcome = edit(prompt, typed, |text| self.complete_filter(text));
                if outcome == Outcome::Changed {
                    prompt.error = self.set_filter(prompt.text()).err();
                }
                return outcome;
            }
            (Modal::Prompt(prompt, action), _) => {
                let outcome = match typed {
                    Typed::Key(key) if self.view.dialog_hooks_mut().prompt_key(key, action, prompt) => Outcome::Changed,
                    _ if prompt.is_path => edit(prompt, typed, |text| Choice::paths(text, &self.cx.base_dir)),
                    _ => edit(prompt, typed, |text| self.view.dialog_hooks().complete(action, text)),
                };
                if outcome == Outcome::Changed {
                    self.view
                        .dialog_hooks_mut()
                        .prompt_changed(action, prompt, &mut self.cx);
                }
                return outcome;
            }
            (Modal::TimePrompt(prompt), _) => return edit(prompt, typed, |_| Vec::new()),
            (Modal::Confirm(confirm, _), Typed::Key(key)) => return confirm.key(key),
            (Modal::Form(form, _), Typed::Key(key)) => return form.key(key),
            (Modal::Confirm(confirm, _), Typed::Paste(text)) => confirm.paste(text),
            (Modal::Form(form, _), Typed::Paste(text)) => form.paste(text),
            (Modal::Menu(_) | Modal::Page(_), _) => {}
        }
        Outcome::Pending
    }

    /// Returns whether the dialog is finished.
    fn submit_dialog(&mut self, modal: &mut Modal<V::Action>) -> bool {
        if let Modal::Prompt(_, action) | Modal::Form(_, action) = &*modal
            && let Err(error) = self.check_access(action)
        {
            self.view.dialog_hooks_mut().cancel(action, &mut self.cx);
            self.cx.error(error);
            return true;
        }
        let (result, prompt): (Result<(), InputError>, _) = match modal {
            Modal::Filter(filter) => (self.set_filter(filter.prompt.text()), &mut filter.prompt),
            Modal::TimePrompt(prompt) => (self.set_time_from(prompt.text()), prompt),
            Modal::Prompt(prompt, action) if prompt.is_path && !prompt.text().trim().is_empty() => {
                let path = self.cx.base_dir.join(qd_os::path::expand(prompt.text().trim()));
                let hooks = self.view.dialog_hooks_mut();
                (hooks.submit(action, &path.to_string_lossy(), &mut self.cx), prompt)
            }
            Modal::Prompt(prompt, action) => {
                let hooks = self.view.dialog_hooks_mut();
                (hooks.submit(action, prompt.text(), &mut self.cx), prompt)
            }
            Modal::Form(form, action) => {
                form.error = self
                    .view
                    .dialog_hooks_mut()
                    .submit_form(action, form, &mut self.cx)
                    .err();
                return form.error.is_none();
            }
            Modal::Confirm(_, action) => return self.run(ActionSpec::new("", "", Command::View(action.clone()))),
            Modal::Menu(_) | Modal::Page(_) => return true,
        };
        prompt.error = result.err();
        if prompt.error.is_none() && !prompt.is_secret && !prompt.text().trim().is_empty() {
            let history = self.cx.history.entry(prompt.label.clone()).or_default();
            history.retain(|text| text != prompt.text());
            history.push(prompt.text().to_owned());
            history.drain(..history.len().saturating_sub(MAX_HISTORY));
        }
        prompt.error.is_none()
    }

    fn complete_filter(&self, text: &str) -> Vec<Choice> {
        if self.view.filter_hooks().filter(self.cx.tab()).is_some() {
            return self.view.filter_hooks().complete_filter(text, &self.cx);
        }
        // The listed rows are already narrowed by the unfinished term.
        let (columns, rows) = (&self.tab().columns, flat_rows(&self.view, self.cx.tab()));
        FilterPrompt::complete(
            text,
            &Column::schema(columns),
            rows.iter().map(|row| row.fields(columns)),
        )
    }
}
