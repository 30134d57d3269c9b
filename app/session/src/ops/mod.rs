//! Features that span panes: [`recording`], the [`time`] cursor, pipes and alerts ([`rules`]), shared filters and
//! [`verbs`], [`export`] and [`replay`]. All I/O on the recording runs on other threads ([`Session::in_background`]).

mod board;
mod export;
mod history;
mod past;
mod recording;
mod replay;
mod rules;
mod secret_panes;
mod secrets;
mod time;
mod tour;
mod verbs;

use std::{
    collections::BTreeMap,
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

use qd_bus::{Bus, Outlet};
use qd_core::Severity;
use qd_mux::{ConsoleOp, PaneId};
use qd_proto::{ActionReply, ServerMsg};
use qd_ui::Prompt;

use crate::{messages::Level, overlays::Purpose, session::Session};
pub(crate) use board::Board;
pub(crate) use past::past_sessions;
pub use replay::Replay;
pub(crate) use replay::disarm;

/// Runs on the session's thread when background work has finished.
type Completion = Box<dyn FnOnce(&mut Session) + Send>;
/// The part of an action that runs in the background. Returns its output or error.
type BackgroundTask = Box<dyn FnOnce() -> Result<String, String> + Send>;

pub(crate) struct Ops {
    /// Publishes the session's own records.
    outlet: Arc<Outlet>,
    /// Each pane's source name in records, pipes and filters. Survives a server restart.
    pub(crate) names: BTreeMap<u32, String>,
    tapes: recording::RecordingState,
    rules: rules::RuleState,
    pub(crate) time: time::TimeState,
    pub(crate) tour: Option<tour::Tour>,
    /// The background part of the last action.
    slow: Option<BackgroundTask>,
    finished: (mpsc::Sender<Completion>, mpsc::Receiver<Completion>),
}

impl Ops {
    pub(crate) fn new(bus: &Arc<Bus>) -> Self {
        Self {
            outlet: bus.outlet(qd_bus::SESSION),
            names: BTreeMap::new(),
            tapes: recording::RecordingState::default(),
            rules: rules::RuleState::default(),
            time: time::TimeState::default(),
            tour: None,
            slow: None,
            finished: mpsc::channel(),
        }
    }
}

impl Session {
    /// Runs `work` on a new thread, then `then` with its result on the session's thread.
    pub(crate) fn in_background<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> Result<T, String> + Send + 'static,
        then: impl FnOnce(&mut Self, Result<T, String>) + Copy + Send + 'static,
    ) {
        let (finished, wake) = (self.ops.finished.0.clone(), self.reactor.waker());
        let spawned = std::thread::Builder::new().name("qd-background".into()).spawn(move || {
            let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work))
                .unwrap_or_else(|p| Err(qd_pane::panic_message(&*p)));
            let _ = finished.send(Box::new(move |session| then(session, done)));
            wake();
        });
        if let Err(e) = spawned {
            then(self, Err(format!("cannot start a background thread: {e}")));
        }
    }

    /// Starts the last action's background part, if any. The result goes to the `waiting` client, or else to a toast.
    pub(crate) fn finish_action(&mut self, waiting: Option<u32>) -> bool {
        let Some(slow) = self.ops.slow.take() else { return false };
        self.in_background(slow, move |session, done| match (waiting, done) {
            (Some(client), done) => {
                let reply = ActionReply {
                    status: u8::from(done.is_err()),
                    output: done.clone().unwrap_or_default(),
                    error: done.err().unwrap_or_default(),
                };
                session.answer(client, &ServerMsg::Action(reply));
                session.after_client(client, false);
            }
            (None, Ok(message)) => session.report(Level::Info, &message),
            (None, Err(why)) => session.report(Level::Error, &why),
        });
        true
    }

    /// Runs the work that precedes a round's frames. Returns the time until more is due.
    pub(crate) fn ops_due(&mut self) -> Option<Duration> {
        let now = Instant::now();
        while let Ok(finish) = self.ops.finished.1.try_recv() {
            finish(self);
        }
        let due = [self.follow_time(now), self.evaluate_rules(now), self.tour_due(now)];
        due.into_iter()
            .flatten()
            .min()
            .map(|at| at.saturating_duration_since(now))
    }

    /// Publishes a record from the session itself.
    pub(crate) fn announce(&self, event: &str, text: &str) {
        let outlet = &self.ops.outlet;
        outlet.publish([outlet.record(Severity::Info).field("event", event).body(text).finish()]);
    }

    pub(crate) fn begin_command(&mut self, line: &str) {
        self.open_overlay(Box::new(Prompt::new(":", line).with_enter("run")), Purpose::CommandLine);
    }

    /// Prompts for an action's argument, which is taken literally.
    fn ask_text(&mut self, label: &str, op: fn(String) -> ConsoleOp) {
        self.open_overlay(
            Box::new(Prompt::new(label, "").with_enter("done")),
            Purpose::Console(op),
        );
    }

    pub(crate) fn console_op(&mut self, op: &ConsoleOp, pane: PaneId) -> Result<String, String> {
        match op {
            ConsoleOp::Timeline(filter) => self.open_timeline(filter, |_| {})?,
            ConsoleOp::Around => self.show_around(self.slots.get(&pane).and_then(|s| s.pane.selected_time()))?,
            ConsoleOp::GoToAlert => self.show_around(Some(self.alert_time()?))?,
            ConsoleOp::Time(text) => self.set_time(text)?,
            ConsoleOp::TimeMenu => self.open_overlay(Box::new(time::TimeMenu), Purpose::Offer),
            ConsoleOp::TimePrompt => self.ask_text("time (12:03:41, 5m, A..B, live): ", ConsoleOp::Time),
            ConsoleOp::Back => self.go_back()?,
            ConsoleOp::NotePrompt => self.ask_text("note: ", ConsoleOp::Note),
            ConsoleOp::Note(text) if text.trim().is_empty() || text.len() > 64 << 10 => {
                return Err("invalid note: expected 1 to 65,536 bytes".to_owned());
            }
            ConsoleOp::Note(text) => {
                let recorder = self.recording()?.writer.ok_or(replay::READ_ONLY)?;
                self.announce("note", text);
                self.ops.slow = Some(Box::new(move || recorder.flush().map(|()| "noted\n".to_owned())));
            }
            ConsoleOp::Export { path, from, to } => self.export(pane, path, from.as_deref(), to.as_deref())?,
            ConsoleOp::ToggleRecording => self.toggle_recording(pane),
            ConsoleOp::Add(rule) => self.add_rule(rule.clone(), pane)?,
            ConsoleOp::RemovePipe(number) => self.remove_pipe(number)?,
            ConsoleOp::RemoveAlert(name) => self.remove_alert(name)?,
            ConsoleOp::Pipes => self.open_board(),
            ConsoleOp::PipePicker => self.open_pipe_picker(pane),
            ConsoleOp::Status => return Ok(format!("{}\n", self.console_status())),
            ConsoleOp::Filter(text) => self.filter_pane(pane, text)?,
            ConsoleOp::SaveView(name) => self.save_view(pane, name)?,
            ConsoleOp::ViewPicker => self.open_view_picker(),
            ConsoleOp::TourNext => self.tour_next(),
            ConsoleOp::TourSkip => self.ops.tour = None,
        }
        self.touch_chrome();
        Ok(String::new())
    }

    pub(crate) fn top_overlay<T: 'static>(&mut self) -> Option<&mut T> {
        let any: &mut dyn std::any::Any = &mut *self.overlays.last_mut()?.overlay;
        any.downcast_mut()
    }
}
