//! Handles the events of panes: titles, bells, exits, the clipboard and requests to the session.

use qd_mux::PaneId;
use qd_pane::{PaneEvent, SearchDirection};
use serde_json::json;

use crate::{messages::Level, session::Session};

impl Session {
    pub(crate) fn on_pane_event(&mut self, id: PaneId, e: PaneEvent) {
        match e {
            PaneEvent::Title(t) => {
                let title = self.label_sample(id, t);
                self.model.set_title(id, title);
                self.emit_pane("pane-title", id, json!({}));
                self.touch_chrome();
            }
            PaneEvent::Bell => {
                self.emit_pane("bell", id, json!({}));
                for c in self.clients.values_mut().filter(|c| c.is_attached()) {
                    c.push_extra(b"\x07");
                }
                if self.model.focused() != Some(id)
                    && let Some(s) = self.slots.get_mut(&id)
                {
                    s.bell = true;
                    self.touch_chrome();
                }
            }
            PaneEvent::Clipboard(data) => self.copy_out(&String::from_utf8_lossy(&data)),
            PaneEvent::ClipboardQuery => {
                if self.config.osc52_read.is_on() {
                    let text = self.buffers.newest().to_owned();
                    if let Some(t) = self.slots.get_mut(&id).and_then(|s| s.pane.screen()) {
                        t.answer_clipboard(text.as_bytes());
                    }
                }
            }
            PaneEvent::Copied(text) => self.copied(&text),
            PaneEvent::CopiedMore(text) => {
                let text = format!("{}{text}", self.buffers.newest());
                self.copied(&text);
            }
            PaneEvent::OpenUrl(url) => self.open_url(&url),
            PaneEvent::Notify { title, body } => {
                self.emit_pane("notification", id, json!({ "heading": title, "text": body }));
                self.notify(&title, &body);
            }
            PaneEvent::Cwd(path) => self.emit_pane("pane-cwd", id, json!({ "cwd": path })),
            PaneEvent::CommandStarted => self.emit_pane("command-started", id, json!({})),
            PaneEvent::CommandEnded { exit, lasted } => {
                self.record_end(id, exit, lasted);
                let seconds = lasted.map(|d| d.as_secs_f64());
                self.emit_pane("command-ended", id, json!({ "exit": exit, "seconds": seconds }));
            }
            PaneEvent::Exited(how) => {
                self.emit_pane("pane-exited", id, json!({ "status": how }));
                self.model.set_pane_state(id, qd_mux::PaneState::Exited);
                self.touch_chrome();
            }
            PaneEvent::Do(action) => self.perform_for_pane(id, *action),
            PaneEvent::Go { pane, part, line } => self.go_to(pane, part, line),
            PaneEvent::Recorded { session, at } => {
                if let Err(why) = self.open_recorded(&session, at) {
                    self.report(Level::Warn, &why);
                }
            }
            PaneEvent::ToShell(text) => self.send_to_shell(&text),
            PaneEvent::SearchPrompt { back } => {
                let dir = if back {
                    SearchDirection::Older
                } else {
                    SearchDirection::Newer
                };
                self.open_search_prompt(id, dir);
            }
        }
    }

    /// Handles the events of engine panes and marks them for redrawing.
    pub(crate) fn poll_engines(&mut self) {
        let mut polled = Vec::new();
        for (id, s) in &mut self.slots {
            if s.pane.fd().is_none() && !s.pane.is_dead() {
                s.generation += 1;
                polled.push(*id);
            }
        }
        polled.into_iter().for_each(|id| self.after_pane(id));
        self.poll_search();
    }

    /// Copies the text and leaves copy mode.
    fn copied(&mut self, text: &str) {
        self.copy_out(text);
        if self.model.mode() == qd_mux::Mode::Copy {
            self.model.set_mode(self.model.base_mode());
        }
    }

    /// Opens a URL with the configured command or the desktop's. Without either, copies it.
    fn open_url(&mut self, url: &str) {
        let display = ["WAYLAND_DISPLAY", "DISPLAY"].iter().any(|v| self.env.has(v));
        let command = self
            .config
            .open_command
            .clone()
            .or_else(|| display.then(|| "xdg-open".to_owned()));
        match command {
            // The opener would read it as an option.
            Some(_) if url.starts_with(['-', '+']) => self.copy_out(url),
            Some(command) => {
                crate::shell_command::run(
                    &format!("{command} \"$1\""),
                    &[url],
                    &self.env.client_vars(),
                    Vec::new(),
                );
                self.toast(Level::Info, &format!("opening {url}"));
            }
            None => {
                self.copy_out(url);
                self.toast(
                    Level::Info,
                    "copied: there is no browser on this machine (set open_command)",
                );
            }
        }
    }

    /// Copies text to the clipboard, with OSC 52 on every interactive client and with `copy_command`.
    pub(crate) fn copy_out(&mut self, text: &str) {
        use base64::Engine as _;
        // Pasted into a shell, this sequence would end the bracketed paste and run the rest.
        let text = &text.replace("\x1b[201~", "\\x1b[201~");
        self.buffers.push(text);
        let code = base64::engine::general_purpose::STANDARD.encode(text.as_bytes());
        for c in self.clients.values_mut().filter(|c| c.is_interactive()) {
            c.push_extra(format!("\x1b]52;c;{code}\x07").as_bytes());
        }
        if let Some(command) = &self.config.copy_command {
            crate::shell_command::run(command, &[], &self.env.client_vars(), text.as_bytes().to_vec());
        }
        self.notify_plugins(&qd_plugin::Notification::Copied);
        let words = qd_pane::copied_message(text);
        self.toast(Level::Info, &words);
    }
}
