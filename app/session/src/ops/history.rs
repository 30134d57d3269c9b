//! Panes that are rebuilt from their own history ([`qd_pane::PaneKind::history`]). They have no recorded screen, and stay
//! interactive in the past and in a replay.

use std::{
    sync::mpsc,
    time::{Duration, Instant},
};

use qd_core::{Record, Value};
use qd_frame::{ColorDepth, Frame};
use qd_mux::PaneId;
use qd_pane::Focus;
use qd_tty::KeyEvent;
use qd_ui::{Glyphs, ResolvedTheme};

use crate::session::Session;

/// How long `dump-screen` waits for a past state, and the pause between its checks.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);
const LOAD_POLL: Duration = Duration::from_millis(10);

impl Session {
    pub(crate) fn has_history(&self, id: PaneId) -> bool {
        self.slots
            .get(&id)
            .is_some_and(|slot| self.factories.fronts().has_history(&slot.spec.kind))
    }

    /// Moves the time cursor, or quits a replay, on a key that the pane did not use. Returns whether it did.
    pub(super) fn history_key(&mut self, client: u32, key: &KeyEvent) -> bool {
        match key.chord().to_string().as_str() {
            "<" => self.step_time(-1),
            ">" => self.step_time(1),
            "{" => self.step_time(-60),
            "}" => self.step_time(60),
            "q" if self.options.replay.is_some() => self.detach_client(client, "detached"),
            _ => return false,
        }
        true
    }

    /// Returns the hints for [`Session::history_key`] while the focused pane shows the past.
    pub(crate) fn history_hints(&self) -> Vec<(String, String)> {
        let pane = self.model.focused().filter(|id| self.has_history(*id));
        if pane.is_none() || self.factories.time().get().is_none() || self.is_pane_prompting() {
            return Vec::new();
        }
        let leave = match self.options.replay {
            Some(_) => ("q", "quit"),
            None => ("t l", "live"),
        };
        super::verbs::hints(&[("< >", "a second"), leave, ("{ }", "a minute")])
    }

    /// Returns a pane that can show the record of a finding, for when the one that published it is closed.
    pub(super) fn finding_pane(&self, record: &Record) -> Option<PaneId> {
        let is_finding = matches!(record.get("event"), Some(Value::Str(event)) if event.starts_with("finding-"));
        self.slots
            .keys()
            .copied()
            .find(|id| is_finding && self.has_history(*id))
    }

    /// Draws a pane off screen and returns its text, or `None` while its state at the time cursor is loading.
    fn rebuilt_text(&mut self, id: PaneId) -> Result<Option<String>, String> {
        let theme = ResolvedTheme::new(&self.theme, ColorDepth::True, Glyphs::Unicode);
        let mut frame = Frame::new(self.size_of(id));
        let area = frame.area();
        let mut draw = |session: &mut Self| {
            session.update_pane(id, |pane| {
                pane.draw(&mut frame, area, &theme, Focus::Unfocused);
                pane.screen_text()
            })
        };
        // The first draw makes a hidden pane follow the cursor. Only one that starts after the load shows its result.
        draw(self)?;
        if self.factories.is_loading_history() {
            return Ok(None);
        }
        draw(self).map(Some)
    }

    /// Runs `dump-screen`, also for a pane that no client shows.
    pub(crate) fn dump_rebuilt(&mut self, id: PaneId, path: Option<String>) {
        let (session, wake) = (self.ops.finished.0.clone(), self.reactor.waker());
        self.ops.slow = Some(Box::new(move || {
            let deadline = Instant::now() + LOAD_TIMEOUT;
            while Instant::now() < deadline {
                let (reply, text) = mpsc::channel();
                let _a_failure_drops_the_reply =
                    session.send(Box::new(move |session| drop(reply.send(session.rebuilt_text(id)))));
                wake();
                match text.recv().map_err(|_| "the session has ended")?? {
                    Some(text) => return super::replay::deliver_dump(text, path),
                    None => std::thread::sleep(LOAD_POLL),
                }
            }
            Err("loading the pane's history timed out".to_owned())
        }));
    }
}
