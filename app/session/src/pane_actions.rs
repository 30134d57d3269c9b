//! Pane and layout actions that need I/O: editing scrollback, piping output, layout files, waiting for a pane, and
//! colours.

use std::{
    io::Write,
    path::PathBuf,
    process::{Command, Stdio},
    sync::mpsc::{TrySendError, sync_channel},
};

use qd_mux::{
    Action, Arrange, Coordinates, Effect, FocusPolicy, Format, LayoutSource, LayoutSpec, OpenRequest, PaneId, PaneOp,
    PanePosition, PaneSpec, Rgb, TabId, Target, WaitCondition,
};
use qd_proto::{ActionReply, ServerMsg};
use qd_terminal::ExitStatus;

use crate::{session::Session, slots::guarded};

/// Output chunks queued for a pipe's command. Further ones are dropped.
const PIPE_QUEUE_CHUNKS: usize = 1024;

/// A `qd action` request that waits for a pane.
#[derive(Debug)]
pub(crate) struct PendingReply {
    client: u32,
    pane: PaneId,
    until: WaitCondition,
    /// The program's last exit status.
    status: Option<u8>,
}

/// Returns an exit status as shells report it.
fn status_of(s: ExitStatus) -> u8 {
    let code = s.code.unwrap_or_else(|| 128 + s.signal.unwrap_or(0));
    u8::try_from(code & 0xff).unwrap_or(1)
}

impl Session {
    /// Runs a pane action that the model delegated.
    pub(crate) fn operate(&mut self, op: PaneOp, target: Target) -> Result<String, String> {
        match op {
            PaneOp::EditScrollback => self.edit_scrollback(target)?,
            PaneOp::SaveSession => self.archive_now()?,
            PaneOp::AreFloatingPanesVisible => {
                let tab = target.tab.or(self.model.active_tab().map(|t| t.id));
                let tab = tab.and_then(|t| self.model.tab(t)).ok_or("there is no tab")?;
                return Ok(format!("{}\n", tab.shows_floating()));
            }
            PaneOp::QueryTabNames => {
                return Ok(self.model.tabs().iter().map(|t| format!("{}\n", t.name)).collect());
            }
            PaneOp::SetDarkTheme => self.take_theme(self.config.theme_dark.clone(), "theme_dark")?,
            PaneOp::SetLightTheme => self.take_theme(self.config.theme_light.clone(), "theme_light")?,
            PaneOp::ToggleTheme => {
                if self.config.theme_light.as_ref() == Some(&self.config.theme) {
                    self.take_theme(self.config.theme_dark.clone(), "theme_dark")?;
                } else {
                    self.take_theme(self.config.theme_light.clone(), "theme_light")?;
                }
            }
            // The model handles the others.
            _ => {}
        }
        Ok(String::new())
    }

    fn take_theme(&mut self, name: Option<String>, option: &str) -> Result<(), String> {
        let name = name.ok_or_else(|| format!("{option} is not set in the configuration"))?;
        self.set_theme(&name)?;
        self.config.theme = name;
        Ok(())
    }

    /// Runs a layout action that the model delegated.
    pub(crate) fn arrange(&mut self, a: &Arrange, target: Target) -> Result<String, String> {
        match a {
            Arrange::OverrideLayout { from, surplus, scope } => {
                let layout = self.layout_from(from)?;
                let effects = self.model.override_layout(&layout, *surplus, *scope);
                self.run_effects(effects);
            }
            Arrange::NewTab { name, cwd, from } => return self.open_tabs(name.as_ref(), cwd.as_ref(), from),
            Arrange::Pipe(command) => {
                let id = target.pane.or(self.model.focused()).ok_or("there is no pane")?;
                self.pipe(id, command.clone())?;
            }
            Arrange::CurrentTab(f) => {
                let id = self.model.active_tab().map(|t| t.id).ok_or("there is no tab")?;
                return Ok(self.tab_info(id, *f));
            }
            // The model handles the others.
            _ => {}
        }
        Ok(String::new())
    }

    fn tab_info(&self, id: TabId, f: Format) -> String {
        let row = self
            .tab_rows()
            .into_iter()
            .find(|r| r["id"] == id.0)
            .unwrap_or_default();
        match f {
            Format::Json => format!("{row}\n"),
            Format::Text | Format::Wide => format!(
                "{}\nid: {}\nposition: {}\n",
                row["name"].as_str().unwrap_or_default(),
                row["id"],
                row["position"]
            ),
        }
    }

    /// Reads a layout and reports its warnings.
    fn layout_from(&mut self, from: &LayoutSource) -> Result<LayoutSpec, String> {
        let usual = || {
            self.options
                .layout
                .clone()
                .or_else(|| self.config.default_layout.clone())
        };
        let found = match from {
            LayoutSource::Usual => crate::settings::find_layout(
                self.factories.fronts(),
                usual().as_deref(),
                &self.layout_dir(),
                &self.plugin_config,
            ),
            LayoutSource::Named(name) => crate::settings::find_layout(
                self.factories.fronts(),
                Some(name),
                &self.layout_dir(),
                &self.plugin_config,
            ),
            LayoutSource::Text(text) => crate::settings::parse_layout(text, "layout", &self.plugin_config),
        };
        let (mut layout, warnings) = found?;
        self.hold_detected_tabs(&mut layout);
        self.report_warnings("the layout", warnings);
        Ok(layout)
    }

    fn open_tabs(
        &mut self,
        name: Option<&String>,
        cwd: Option<&String>,
        from: &LayoutSource,
    ) -> Result<String, String> {
        let mut layout = self.layout_from(from)?;
        layout.set_cwd(cwd);
        if let (Some(first), Some(name)) = (layout.tabs.first_mut(), name) {
            first.name = Some(name.clone());
        }
        let effects = self.model.open(&layout);
        let made = effects.iter().filter_map(|e| match e {
            Effect::Created { tab: Some(tab), .. } => Some(format!("{tab}\n")),
            _ => None,
        });
        let output = made.collect();
        self.run_effects(effects);
        Ok(output)
    }

    fn scrollback_dir(&self) -> PathBuf {
        self.options.state_dir.join("scrollback")
    }

    /// Opens a pane's text in the user's editor, in place of the pane.
    fn edit_scrollback(&mut self, target: Target) -> Result<(), String> {
        let id = target.pane.or(self.model.focused()).ok_or("there is no pane")?;
        let s = self.slots.get_mut(&id).ok_or_else(|| format!("pane {id} not found"))?;
        let text = guarded(s, |p| p.full_text()).ok_or("the pane crashed while its text was read")?;
        let line = s.pane.terminal().map_or(1, |t| {
            let vt = t.engine().vt();
            vt.view_top_line().saturating_sub(vt.first_line()) + 1
        });
        let dir = self.scrollback_dir();
        let file = dir.join(format!("{}-{id}.txt", self.name));
        qd_os::private::create_dir_all(&dir)
            .and_then(|()| qd_os::private::write(&file, &text))
            .map_err(|e| format!("cannot write {}: {e}", file.display()))?;
        let args = [
            (PaneSpec::EDIT.to_owned(), file.to_string_lossy().into_owned()),
            (PaneSpec::LINE.to_owned(), line.to_string()),
            // The text is not redacted, and an editor may show a secret without its name.
            (PaneSpec::RECORD.to_owned(), "false".to_owned()),
        ];
        let label = self.model.pane(id).map(|p| p.label().to_owned()).unwrap_or_default();
        let opening = OpenRequest {
            spec: PaneSpec {
                name: Some(format!("text of {label}")),
                args: args.into(),
                ..PaneSpec::default()
            },
            spot: PanePosition::InPlace { close_replaced: false },
            follow: FocusPolicy::Yes,
            until: None,
        };
        let open = qd_mux::Invocation {
            action: Action::Arrange(Arrange::Open(opening)),
            target: Target {
                pane: Some(id),
                tab: None,
            },
        };
        self.perform(None, &open).map(drop)
    }

    /// Pipes a pane's output to a command, or stops with `None`. A thread feeds it, so a slow command blocks nothing.
    pub(crate) fn pipe(&mut self, id: PaneId, command: Option<String>) -> Result<(), String> {
        let s = self.slots.get_mut(&id).ok_or_else(|| format!("pane {id} not found"))?;
        let none = "only a terminal pane's output can be piped";
        let terminal = s.pane.terminal().ok_or(none)?;
        let caller = self.env.callers.for_pipe(id, s.pipe != command);
        s.pipe.clone_from(&command);
        let Some(line) = command else {
            s.pane.terminal().into_iter().for_each(|t| t.set_tap(None));
            return Ok(());
        };
        let (give, take) = sync_channel::<Vec<u8>>(PIPE_QUEUE_CHUNKS);
        let mut shell = Command::new("/bin/sh");
        if let Some(caller) = caller {
            shell.envs(caller.set.iter().cloned());
            for name in &caller.unset {
                shell.env_remove(name);
            }
        }
        let mut child = shell
            .args(["-c", &line])
            .env("QD_PANE_ID", id.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|e| format!("cannot start \u{201c}{line}\u{201d}: {e}"))?;
        let spawned = std::thread::Builder::new().name("qd-pipe".into()).spawn(move || {
            if let Some(mut stdin) = child.stdin.take() {
                while let Ok(piece) = take.recv() {
                    if stdin.write_all(&piece).is_err() {
                        break;
                    }
                }
            }
            drop(take);
            let _ = child.wait();
        });
        spawned.map_err(|e| format!("cannot start the pipe's thread: {e}"))?;
        let mut lost = 0_u64;
        terminal.set_tap(Some(Box::new(move |bytes| {
            if let Err(TrySendError::Full(piece)) = give.try_send(bytes.to_vec()) {
                if lost == 0 {
                    tracing::warn!("the command of a pane's pipe is too slow; dropping output");
                }
                lost += piece.len() as u64;
            }
        })));
        Ok(())
    }

    /// Applies a pane's colours.
    pub(crate) fn recolored(&mut self, id: PaneId) {
        let Some(look) = self.model.pane(id).map(|p| p.spec.look) else {
            return;
        };
        let color = |c: Option<Rgb>| c.map(|Rgb(r, g, b)| qd_terminal::Rgb::new(r, g, b));
        if let Some(s) = self.slots.get_mut(&id) {
            s.generation += 1;
            if let Some(t) = s.pane.terminal() {
                t.set_colors(color(look.fg), color(look.bg));
            }
        }
    }

    /// Returns the panes that receive a pane's input: itself and, in a synchronized tab, the other running terminals.
    pub(crate) fn input_targets(&mut self, id: PaneId) -> Vec<PaneId> {
        let apart = |s: &Session, p: PaneId| s.model.pane(p).is_none_or(|p| p.spec.look.unsynced);
        let tab = self.model.pane_tab(id).and_then(|t| self.model.tab(t));
        let Some(tab) = tab.filter(|t| t.synced && !apart(self, id)) else {
            return vec![id];
        };
        let mut all = tab.panes();
        all.retain(|p| *p == id || !apart(self, *p));
        all.retain(|p| {
            let slot = self.slots.get_mut(p);
            *p == id || slot.is_some_and(|s| !s.pane.is_dead() && s.crashed.is_none() && s.pane.terminal().is_some())
        });
        all
    }

    /// Delays a request's reply until the pane that it opened meets the condition.
    pub(crate) fn wait_for(&mut self, client: u32, pane: PaneId, until: WaitCondition) {
        self.waiting.push(PendingReply {
            client,
            pane,
            until,
            status: None,
        });
    }

    /// Replies to the requests that waited for this exit.
    pub(crate) fn program_ended(&mut self, id: PaneId, status: Option<ExitStatus>) {
        let Some(status) = status.map(status_of) else { return };
        let mut over = Vec::new();
        for w in self.waiting.iter_mut().filter(|w| w.pane == id) {
            w.status = Some(status);
            let done = match w.until {
                WaitCondition::Closed => false,
                WaitCondition::Exit => true,
                WaitCondition::Success => status == 0,
                WaitCondition::Failure => status != 0,
            };
            if done {
                over.push(w.client);
            }
        }
        self.answer_waiting(|w| w.pane == id && over.contains(&w.client));
    }

    /// Replies to the requests that waited for a closed pane, and removes its scrollback file.
    pub(crate) fn pane_closed(&mut self, id: PaneId) {
        self.answer_waiting(|w| w.pane == id);
        let file = self.slots.get(&id).and_then(|s| s.spec.args.get(PaneSpec::EDIT));
        if let Some(file) = file.map(PathBuf::from).filter(|f| f.starts_with(self.scrollback_dir())) {
            let _ = std::fs::remove_file(file);
        }
    }

    /// Replies to the requests that waited for a program that could not be started.
    pub(crate) fn fail_waiting(&mut self, id: PaneId, status: u8, error: &str) {
        for w in Vec::from_iter(self.waiting.extract_if(.., |w| w.pane == id)) {
            let (output, error) = (format!("{id}\n"), error.to_owned());
            self.answer(w.client, &ServerMsg::Action(ActionReply { status, output, error }));
            self.after_client(w.client, false);
        }
    }

    fn answer_waiting(&mut self, over: impl Fn(&PendingReply) -> bool) {
        let (done, rest) = std::mem::take(&mut self.waiting).into_iter().partition(over);
        self.waiting = rest;
        for w in done {
            let status = match (w.status, w.until) {
                (Some(status), _) => status,
                (None, WaitCondition::Closed) => 0,
                (None, _) => 1,
            };
            let closed = w.status.is_none() && w.until != WaitCondition::Closed;
            let reply = ActionReply {
                status,
                output: format!("{}\n", w.pane),
                error: if closed {
                    "the pane was closed before its program exited".to_owned()
                } else {
                    String::new()
                },
            };
            self.answer(w.client, &ServerMsg::Action(reply));
            self.after_client(w.client, false);
        }
    }

    /// Turns `toggle-floating-panes` in a tab without any into opening one, so that it inherits the directory.
    pub(crate) fn as_opening(&self, action: &mut Action, target: Target) {
        let tab = target.tab.or(self.model.active_tab().map(|t| t.id));
        let none = tab.and_then(|t| self.model.tab(t)).is_some_and(|t| t.floating() == 0);
        if *action == Action::Op(PaneOp::ToggleFloatingPanes) && none {
            *action = Action::Arrange(Arrange::Open(OpenRequest {
                spec: PaneSpec::default(),
                spot: PanePosition::Floating {
                    at: Coordinates::default(),
                    pinned: false,
                },
                follow: FocusPolicy::Yes,
                until: None,
            }));
        }
    }
}
