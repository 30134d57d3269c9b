//! The prompt for a plugin's permissions. One is open at a time, for the client that typed last.

use std::time::{Duration, Instant};

use qd_frame::Frame;
use qd_mux::PaneId;
use qd_plugin::PermissionRequest;
use qd_tty::{Key, KeyEvent, MouseEvent, Rect};
use qd_ui::{Confirm, ConfirmKind, Outcome, Overlay, ResolvedTheme, Submit};

use crate::{
    messages::Level,
    overlays::{OpenOverlay, Purpose},
    session::Session,
};

/// The pause in typing before the prompt opens, and again before it accepts an answer.
const TYPING_PAUSE: Duration = Duration::from_millis(600);
/// More permissions than this are listed by name only, so that all fit on a small screen.
const MAX_DESCRIBED: usize = 8;

/// A confirmation that ignores keys which were meant for something else.
struct PermissionPrompt {
    confirm: Confirm,
    /// The time of the first draw, or of the last ignored key.
    quiet_since: Option<Instant>,
}

impl PermissionPrompt {
    fn new(request: &PermissionRequest) -> Self {
        let path = request.path.to_string_lossy().replace(char::is_control, "\u{fffd}");
        let permissions = request.permissions.iter();
        let detail = if permissions.len() > MAX_DESCRIBED {
            Vec::from_iter(permissions.map(|permission| permission.name())).join(", ")
        } else {
            Vec::from_iter(permissions.map(|permission| format!("- {}", permission.description()))).join("\n")
        };
        let question = format!("Grant these permissions to the plugin {path}?");
        Self {
            confirm: Confirm::new(question, detail, ConfirmKind::YesNo),
            quiet_since: None,
        }
    }

    fn is_armed(&self) -> bool {
        self.quiet_since.is_some_and(|since| since.elapsed() >= TYPING_PAUSE)
    }
}

/// Turns closing the prompt into an answer, since the plugin waits for one.
fn as_answer(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Close => Outcome::Submit(Submit::Text(String::new())),
        other => other,
    }
}

impl Overlay for PermissionPrompt {
    fn key(&mut self, event: &KeyEvent) -> Outcome {
        let is_answer = matches!(
            event.key,
            Key::Char('y' | 'Y' | 'n' | 'N') | Key::Enter | Key::Esc | Key::Left | Key::Right
        );
        if is_answer && self.is_armed() {
            return as_answer(self.confirm.key(event));
        }
        self.quiet_since = self.quiet_since.map(|_| Instant::now());
        Outcome::Ignored
    }

    fn mouse(&mut self, event: &MouseEvent) -> Outcome {
        if self.is_armed() {
            as_answer(self.confirm.mouse(event))
        } else {
            Outcome::Ignored
        }
    }

    fn paste(&mut self, _: &str) -> Outcome {
        Outcome::Ignored
    }

    fn draw(&mut self, area: Rect, frame: &mut Frame, theme: &ResolvedTheme) {
        self.quiet_since.get_or_insert_with(Instant::now);
        self.confirm.draw(area, frame, theme);
    }

    fn mode(&self) -> &'static str {
        self.confirm.mode()
    }

    fn hints(&self) -> Vec<(String, String)> {
        self.confirm.hints()
    }
}

impl Session {
    /// Opens the next prompt, and closes one that no plugin waits for. Returns the time until one can open.
    pub(super) fn prompt_due(&mut self) -> Option<Duration> {
        let mut pending = Vec::from_iter(
            self.plugins()
                .filter_map(|(pane, plugin)| Some((pane, plugin.permission_request()?))),
        );
        // The engine applies an answer to all instances, so a bar is only denied here if nothing else asks the same.
        let is_repeated = |request: &PermissionRequest| {
            self.plugins.denied.contains(request)
                && pending
                    .iter()
                    .all(|(pane, other)| other != request || self.model.is_bar(*pane))
        };
        if let Some(request) = pending
            .iter()
            .map(|(_, request)| request)
            .find(|request| is_repeated(request))
            .cloned()
        {
            self.answer_permissions(&request, false);
            pending.retain(|(_, other)| *other != request);
        }
        let (mut is_open, mut is_stale) = (false, false);
        let parked = self
            .clients
            .values_mut()
            .filter_map(|client| Some(&mut client.parked_view.as_mut()?.overlays));
        for overlays in parked.chain([&mut self.overlays]) {
            overlays.retain(|OpenOverlay { purpose, .. }| {
                let Purpose::Permissions(shown) = purpose else {
                    return true;
                };
                let is_pending = pending.iter().any(|(_, request)| request == shown);
                (is_open, is_stale) = (is_open || is_pending, is_stale || !is_pending);
                is_pending
            });
        }
        if is_stale {
            self.touch_all();
        }
        let (_, request) = pending.into_iter().next()?;
        if is_open || !self.overlays.is_empty() || self.last_typist.is_none() {
            return None;
        }
        let wait = self
            .plugins
            .last_key
            .and_then(|key| TYPING_PAUSE.checked_sub(key.elapsed()));
        if wait.is_none() {
            self.open_overlay(Box::new(PermissionPrompt::new(&request)), Purpose::Permissions(request));
        }
        wait
    }

    /// Answers every plugin that waits with this request.
    pub(crate) fn answer_permissions(&mut self, request: &PermissionRequest, is_granted: bool) {
        let waiting = self
            .plugins()
            .filter(|(_, plugin)| plugin.permission_request().as_ref() == Some(request));
        let waiting: Vec<PaneId> = waiting.map(|(pane, _)| pane).collect();
        for pane in waiting {
            if let Some(plugin) = self
                .plugin(pane)
                .filter(|plugin| plugin.permission_request().as_ref() == Some(request))
            {
                plugin.answer_permissions(is_granted);
            }
            if !is_granted && self.model.is_bar(pane) {
                self.plugins.bars.insert(pane, false);
                self.update_bar(pane);
            }
        }
        if !is_granted && !self.plugins.denied.contains(request) {
            self.plugins.denied.push(request.clone());
            self.report(Level::Info, "permissions denied: start-or-reload-plugin asks again");
        }
    }
}
