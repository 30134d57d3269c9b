//! The prompt for a plugin's permissions. One is open at a time, for the client that typed last.

use std::time::{Duration, Instant};

use qd_frame::Frame;
use qd_mux::{Model, PaneId};
use qd_plugin_protocol::session::{PermissionRequest, PluginHandle};
use qd_tty::{Key, KeyEvent, MouseEvent, Rect};
use qd_ui::{Confirm, ConfirmKind, Outcome, Overlay, ResolvedTheme, Submit};

use super::{Plugins, running};
use crate::{
    chrome::{Chrome, Level, Purpose},
    panes::Panes,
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

fn pending(panes: &Panes) -> impl Iterator<Item = (PaneId, PermissionRequest)> {
    running(panes).filter_map(|(pane, plugin)| Some((pane, plugin.permission_request()?)))
}

impl Plugins {
    /// Returns a denied request that only bars repeat. The engine applies an answer to all instances, so a bar is only
    /// denied again if nothing else asks the same.
    pub(crate) fn repeated_request(&self, model: &Model, panes: &Panes) -> Option<PermissionRequest> {
        let is_only_from_bars =
            |request: &PermissionRequest| pending(panes).all(|(pane, other)| other != *request || model.is_bar(pane));
        pending(panes)
            .map(|(_, request)| request)
            .find(|request| self.denied.contains(request) && is_only_from_bars(request))
    }

    /// Opens the next prompt if `has_user`, and closes one that no plugin waits for any more, as for the `answered`
    /// request. Returns the time until one can open.
    pub(crate) fn prompt_due(
        &self,
        answered: Option<&PermissionRequest>,
        has_user: bool,
        panes: &mut Panes,
        chrome: &mut Chrome,
    ) -> Option<Duration> {
        let pending = Vec::from_iter(
            pending(panes)
                .map(|(_, request)| request)
                .filter(|request| Some(request) != answered),
        );
        let (mut is_open, mut is_stale) = (false, false);
        chrome.retain_overlays(|open| {
            let Purpose::Permissions(shown) = &open.purpose else {
                return true;
            };
            let is_pending = pending.contains(shown);
            (is_open, is_stale) = (is_open || is_pending, is_stale || !is_pending);
            is_pending
        });
        if is_stale {
            panes.touch_all();
            chrome.touch();
        }
        let request = pending
            .into_iter()
            .next()
            .filter(|_| has_user && !is_open && !chrome.has_overlay())?;
        let wait = self.last_key.and_then(|key| TYPING_PAUSE.checked_sub(key.elapsed()));
        if wait.is_none() {
            chrome.open(Purpose::Permissions(request.clone()).with(PermissionPrompt::new(&request)));
        }
        wait
    }

    /// Answers every plugin that waits with this request. Returns the bars that may no longer be shown.
    pub(crate) fn answer(
        &mut self,
        request: &PermissionRequest,
        is_granted: bool,
        model: &Model,
        panes: &Panes,
    ) -> Vec<PaneId> {
        let is_waiting = |plugin: &dyn PluginHandle| plugin.permission_request().as_ref() == Some(request);
        let mut bars = Vec::new();
        for (pane, plugin) in Vec::from_iter(running(panes).filter(|(_, plugin)| is_waiting(*plugin))) {
            if is_waiting(plugin) {
                plugin.answer_permissions(is_granted);
            }
            if !is_granted && model.is_bar(pane) {
                self.bars.insert(pane, false);
                bars.push(pane);
            }
        }
        bars
    }

    pub(crate) fn remember_denial(&mut self, request: &PermissionRequest, chrome: &mut Chrome) {
        if !self.denied.contains(request) {
            self.denied.push(request.clone());
            chrome.report(Level::Info, "permissions denied: start-or-reload-plugin asks again");
        }
    }
}
