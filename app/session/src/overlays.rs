//! Fills overlays (command line, help, messages, pickers, prompts) from the session's state, and acts on their results.

use std::time::UNIX_EPOCH;

use qd_mux::{Action, Invocation, Mode, PaneId, SessionOp};
use qd_pane::SearchDirection;
use qd_tty::Chord;
use qd_ui::{Completion, Multi, Outcome, Overlay, PickItem, Picker, Prompt, Role, Submit, Viewer, ViewerLine};

use crate::{
    messages::Level,
    new_pane::PaneForm,
    session::{RunState, Session, Welcome},
};

#[derive(Debug, Clone)]
pub(crate) enum Purpose {
    Palette,
    CommandLine,
    /// Has no result.
    View,
    Pane,
    Tab,
    Session,
    NewSession,
    RenameSession(String),
    /// Ends a running session or deletes a saved one.
    EndSession(String),
    Theme,
    Leader,
    Kind,
    PaneForm,
    RenamePane(PaneId),
    RenameTab,
    Search(PaneId, SearchDirection),
    /// Runs these actions on confirmation.
    Confirm(Vec<Invocation>),
    /// Pastes this on confirmation.
    Paste(PaneId, Vec<u8>),
    /// Searches everything.
    Everything,
    /// Supplies a command's missing argument.
    Argument(&'static str),
    /// Supplies the text of this action.
    Console(fn(String) -> qd_mux::ConsoleOp),
    /// Runs the chosen command. One that starts with `:` is put on the command line instead.
    Offer,
    /// Grants or denies the permissions that plugins wait for.
    Permissions(qd_plugin::PermissionRequest),
}

pub(crate) struct OpenOverlay {
    pub(crate) overlay: Box<dyn Overlay>,
    pub(crate) purpose: Purpose,
}

impl Session {
    pub(crate) fn open_overlay(&mut self, overlay: Box<dyn Overlay>, purpose: Purpose) {
        // A script or plugin must not put an overlay over the password prompt, where it would receive the password.
        let prompt = self.overlays.iter().position(crate::root::is_password_prompt);
        let position = prompt.unwrap_or(self.overlays.len());
        self.overlays.insert(position, OpenOverlay { overlay, purpose });
        self.touch_chrome();
    }

    pub(crate) fn overlay_outcome(&mut self, client: u32, outcome: Outcome) {
        match outcome {
            Outcome::Ignored => {}
            Outcome::Changed => {
                self.preview_theme();
                self.poll_search();
                self.poll_timeline(client);
                self.touch_chrome();
            }
            Outcome::Close => {
                if let Some(o) = self.overlays.pop()
                    && matches!(o.purpose, Purpose::Theme)
                {
                    let name = self.config.theme.clone();
                    let _ = self.set_theme(&name);
                }
                if self.overlays.is_empty() && self.options.welcome == Welcome::Yes {
                    self.state = RunState::Ending("no session was chosen".to_owned());
                }
                self.touch_all();
            }
            Outcome::Submit(Submit::Copy(text)) => self.copy_out(&text),
            Outcome::Submit(_) if self.top_overlay::<PaneForm>().is_some() => self.submit_pane_form(),
            Outcome::Submit(submit) => {
                if let Some(o) = self.overlays.pop() {
                    self.touch_all();
                    self.submitted(client, o.purpose, submit);
                }
            }
        }
    }

    fn submitted(&mut self, client: u32, purpose: Purpose, submit: Submit) {
        match (purpose, submit) {
            (Purpose::Palette, Submit::Pick { ids, .. }) => {
                ids.iter().for_each(|id| self.run_palette_entry(client, id));
            }
            (Purpose::Console(op), Submit::Text(text)) => self.run_actions(client, &[op(text).into()]),
            (Purpose::Offer, Submit::Pick { ids, .. }) => match ids.concat().strip_prefix(':') {
                Some(begun) => self.begin_command(begun),
                None => self.run_line(client, &ids.concat()),
            },
            (Purpose::CommandLine, Submit::Text(text)) => self.run_line(client, &text),
            (Purpose::Argument(name), Submit::Text(text)) => self.run_line(client, &format!("{name} {text}")),
            (Purpose::Pane, Submit::Pick { ids, .. }) => {
                if let Some(id) = ids.first().and_then(|s| s.parse().ok()) {
                    self.run_actions(client, &[Action::FocusPane(PaneId(id))]);
                }
            }
            (Purpose::Tab, Submit::Pick { ids, .. }) => {
                if let Some(n) = ids.first().and_then(|s| s.parse().ok()) {
                    self.run_actions(client, &[Action::GoToTab(n)]);
                }
            }
            (Purpose::Session, Submit::Pick { ids, verb }) => {
                if let Some(id) = ids.first() {
                    self.session_chosen(client, id, verb);
                }
            }
            (Purpose::NewSession, Submit::Text(name)) => {
                self.run_actions(client, &[SessionOp::Switch(name).into()]);
            }
            (Purpose::RenameSession(old), Submit::Text(name)) => self.rename_any(&old, &name),
            (Purpose::EndSession(id), Submit::Confirmed) => self.end_session(&id),
            (Purpose::Theme, Submit::Pick { ids, .. }) => {
                if let Some(name) = ids.first() {
                    self.run_actions(client, &[Action::SetTheme(name.clone())]);
                }
            }
            (Purpose::Leader, Submit::Pick { ids, .. }) => {
                if let Some(chord) = ids.first() {
                    self.choose_leader(chord);
                }
            }
            (Purpose::Kind, Submit::Pick { ids, .. }) => {
                ids.iter().for_each(|id| self.choose_template(client, id));
            }
            (Purpose::RenamePane(id), Submit::Text(name)) => {
                let target = qd_mux::Target {
                    pane: Some(id),
                    tab: None,
                };
                self.run_invocation(
                    client,
                    &Invocation {
                        action: Action::RenamePane(name),
                        target,
                    },
                );
            }
            (Purpose::RenameTab, Submit::Text(name)) => self.run_actions(client, &[Action::RenameTab(name)]),
            (Purpose::Search(id, dir), Submit::Text(text)) => self.search_pane(id, &text, dir),
            (Purpose::Confirm(list), Submit::Confirmed) => {
                for i in list {
                    self.run_confirmed(client, &i);
                }
            }
            (Purpose::Permissions(request), answer) => {
                self.answer_permissions(&request, matches!(answer, Submit::Confirmed))
            }
            (Purpose::Paste(id, data), Submit::Confirmed) => self.paste_into(id, data),
            _ => {}
        }
    }

    fn search_pane(&mut self, id: PaneId, text: &str, dir: SearchDirection) {
        let found = self
            .slots
            .get_mut(&id)
            .and_then(|s| {
                s.generation += 1;
                s.pane.screen()
            })
            .map(|t| t.search(text, dir));
        if self.model.mode() != Mode::Copy && self.model.focused() == Some(id) {
            self.model.set_mode(Mode::Copy);
        }
        if let Some(Err(e)) = found {
            self.toast(Level::Warn, &e.to_string());
        }
        self.touch_chrome();
    }

    pub(crate) fn keys_text(&self, name: &str) -> String {
        let leader = self.keymap.leader();
        let show = |(mode, chord): &(Mode, Chord)| match (mode, leader) {
            (Mode::Raw, _) => chord.to_string(),
            (m, _) => {
                let route = self.keymap.route(*m).unwrap_or_default();
                route
                    .iter()
                    .chain([chord])
                    .map(ToString::to_string)
                    .collect::<Vec<_>>()
                    .join(" ")
            }
        };
        self.keymap
            .chords_for_name(name)
            .iter()
            .map(show)
            .min_by_key(String::len)
            .unwrap_or_default()
    }

    pub(crate) fn open_command_line(&mut self) {
        let complete = |text: &str| -> Vec<Completion> {
            let word = text.trim_start();
            if word.contains(' ') {
                return Vec::new();
            }
            qd_mux::registry()
                .iter()
                .filter(|c| c.name.starts_with(word))
                .map(|c| Completion {
                    replace: 0..text.len(),
                    text: c.name.to_owned(),
                    doc: c.doc.to_owned(),
                })
                .collect()
        };
        let p = Prompt::new(":", "")
            .with_history(self.command_history.clone())
            .with_completer(Box::new(complete))
            .with_enter("run");
        self.open_overlay(Box::new(p), Purpose::CommandLine);
    }

    pub(crate) fn open_help(&mut self) {
        let mut lines = Vec::new();
        let mut push = |text: String, role: Role| lines.push(ViewerLine::new(text, role));
        if let Some(leader) = self.keymap.leader() {
            push(
                format!("Every key goes to the pane except {leader}, which opens the menu."),
                Role::Text,
            );
            push(
                format!("{leader} twice sends {leader} itself. / filters this page, q closes it."),
                Role::Text,
            );
            push(String::new(), Role::Text);
        }
        for mode in Mode::ALL {
            let bindings: Vec<_> = self.keymap.bindings(mode).collect();
            if bindings.is_empty() {
                continue;
            }
            let route: Vec<String> = self
                .keymap
                .route(mode)
                .unwrap_or_default()
                .iter()
                .map(ToString::to_string)
                .collect();
            let way = if route.is_empty() {
                String::new()
            } else {
                format!("  ({})", route.join(" "))
            };
            push(
                format!("{}{way}", qd_ui::bars::mode_label(mode.word())),
                Role::PaneTitle,
            );
            for (chord, b) in bindings {
                let names: Vec<String> = b.actions.iter().map(|a| a.words().join(" ")).collect();
                // A menu's label is more useful than the description of `switch-mode`.
                let doc = match b.actions.first() {
                    Some(Action::SwitchMode(_)) if !b.label.is_empty() => b.label.as_str(),
                    Some(a) => qd_mux::command(a.name()).map_or("", |c| c.doc),
                    None => "",
                };
                let what = if doc.is_empty() {
                    names.join("; ")
                } else {
                    format!("{doc}  [{}]", names.join("; "))
                };
                push(format!("  {:<14} {what}", chord.to_string()), Role::Text);
            }
            push(String::new(), Role::Text);
        }
        self.open_overlay(Box::new(Viewer::new("keys", lines)), Purpose::View);
    }

    pub(crate) fn open_messages(&mut self) {
        let mut lines = Vec::new();
        for m in self.messages.iter() {
            let secs = m.at.duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs());
            let role = match m.level {
                Level::Info => Role::Text,
                Level::Warn => Role::TextWarn,
                Level::Error => Role::TextError,
            };
            let stamp = crate::messages::clock_text(secs);
            for (i, part) in m.text.lines().enumerate() {
                let head = if i == 0 { stamp.as_str() } else { "        " };
                lines.push(ViewerLine::new(format!("{head}  {part}"), role));
            }
        }
        if self.messages.dropped() > 0 {
            lines.insert(
                0,
                ViewerLine::new(
                    format!("({} older messages were dropped)", self.messages.dropped()),
                    Role::TextDim,
                ),
            );
        }
        self.messages.mark_seen();
        self.toasts.clear();
        self.open_overlay(Box::new(Viewer::new("messages", lines).at_end()), Purpose::View);
    }

    pub(crate) fn open_pane_picker(&mut self) {
        let mut items = Vec::new();
        for (i, tab) in self.model.tabs().iter().enumerate() {
            for p in self
                .model
                .placements_of(tab.id)
                .into_iter()
                .filter(|p| !self.model.is_bar(p.pane))
            {
                let Some(info) = self.model.pane(p.pane) else { continue };
                let preview = self.slots.get(&p.pane).map(|s| s.pane.screen_text());
                items.push(PickItem {
                    id: p.pane.to_string(),
                    label: info.label().to_owned(),
                    detail: format!("pane {}", p.pane),
                    group: format!("{} {}", i + 1, tab.name),
                    keys: String::new(),
                    disabled: None,
                    preview,
                    score: 0,
                });
            }
        }
        self.open_overlay(Box::new(Picker::new("panes", items, Multi::No)), Purpose::Pane);
    }

    pub(crate) fn open_tab_picker(&mut self) {
        let items = self
            .model
            .tabs()
            .iter()
            .enumerate()
            .map(|(i, t)| {
                let panes = t.panes().len();
                PickItem {
                    id: (i + 1).to_string(),
                    label: t.name.clone(),
                    detail: format!("tab {} \u{b7} {panes} pane{}", i + 1, if panes == 1 { "" } else { "s" }),
                    ..PickItem::default()
                }
            })
            .collect();
        self.open_overlay(Box::new(Picker::new("tabs", items, Multi::No)), Purpose::Tab);
    }

    pub(crate) fn open_theme_picker(&mut self) {
        let items = crate::themes::theme_names(&self.config)
            .into_iter()
            .map(|n| PickItem {
                detail: if n == self.theme.name() {
                    "in use".to_owned()
                } else {
                    String::new()
                },
                id: n.clone(),
                label: n,
                ..PickItem::default()
            })
            .collect();
        self.config.theme = self.theme.name().to_owned();
        let picker = Picker::new("themes", items, Multi::No).with_current(&self.config.theme);
        self.open_overlay(Box::new(picker), Purpose::Theme);
    }

    fn preview_theme(&mut self) {
        let name = match self.overlays.last() {
            Some(OpenOverlay {
                overlay,
                purpose: Purpose::Theme,
            }) => overlay.current().map(str::to_owned),
            _ => None,
        };
        if let Some(name) = name
            && name != self.theme.name()
        {
            let _ = self.set_theme(&name);
        }
    }

    /// Lists suitable leader keys, with the bindings that each one shadows.
    pub(crate) fn open_leader_picker(&mut self) {
        let now = self.keymap.leader().map(|c| c.to_string()).unwrap_or_default();
        let choices = [
            ("Ctrl-Space", "shadows emacs' set-mark (also Ctrl-@)"),
            ("Ctrl-g", "shadows readline's and emacs' abort"),
            (
                "Ctrl-b",
                "shadows readline's one character back, vim's page up; tmux' prefix",
            ),
            ("Ctrl-a", "shadows readline's start of line; screen's prefix"),
            ("F12", "shadows no shell key, but is hard to reach"),
        ];
        let items = choices
            .iter()
            .map(|(key, shadows)| PickItem {
                id: (*key).to_owned(),
                label: (*key).to_owned(),
                detail: (*shadows).to_owned(),
                group: if *key == now {
                    "in use".to_owned()
                } else {
                    String::new()
                },
                ..PickItem::default()
            })
            .collect();
        let picker = Picker::new("the key that opens the menu", items, Multi::No).with_current(&now);
        self.open_overlay(Box::new(picker), Purpose::Leader);
    }

    pub(crate) fn open_rename_pane(&mut self) {
        let Some(id) = self.model.focused() else { return };
        let old = self.model.pane(id).and_then(|p| p.name.clone()).unwrap_or_default();
        let p = Prompt::new("pane name: ", &old).with_enter("rename");
        self.open_overlay(Box::new(p), Purpose::RenamePane(id));
    }

    pub(crate) fn open_rename_tab(&mut self) {
        let old = self.model.active_tab().map(|t| t.name.clone()).unwrap_or_default();
        let p = Prompt::new("tab name: ", &old).with_enter("rename");
        self.open_overlay(Box::new(p), Purpose::RenameTab);
    }

    pub(crate) fn open_search_prompt(&mut self, id: PaneId, dir: SearchDirection) {
        let label = if dir == SearchDirection::Older {
            "search back: "
        } else {
            "search: "
        };
        let p = Prompt::new(label, "").with_enter("search");
        self.open_overlay(Box::new(p), Purpose::Search(id, dir));
    }

    pub(crate) fn open_argument_prompt(&mut self, command: &'static qd_mux::Command) {
        let label = command
            .args
            .first()
            .map_or_else(|| command.name.to_owned(), |a| format!("{} {}: ", command.name, a.name));
        let p = Prompt::new(label, "").with_enter("run");
        self.open_overlay(Box::new(p), Purpose::Argument(command.name));
    }
}
