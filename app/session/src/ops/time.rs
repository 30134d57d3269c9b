//! The time cursor. Panes that follow it move to that time in their own data. Recorded panes are *rewound*: their
//! recorded screen is shown, and keys move the cursor instead of reaching the program. That applies only to the client
//! that moved the cursor and to panes that were open then, so other clients and a newly opened editor stay live.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{Cursor, Record, Timestamp};
use qd_frame::Frame;
use qd_mux::{Action, ConsoleOp, Mode, PaneId, PaneSpec};
use qd_pane::{PaneRegistry, TimeMode};
use qd_tty::{Key, KeyEvent, MouseEvent, Rect};
use qd_ui::{Outcome, Overlay, ResolvedTheme, Role, Submit, Viewer, ViewerLine, bars::StatusItem};

use super::verbs::hints;
use crate::{
    builtin::{RecordedScreen, Timeline, TimelineRequest},
    messages::Level,
    overlays::Purpose,
    session::Session,
    slots::{Slot, guarded},
};

const MAX_JUMPS: usize = 100;
/// On narrower screens the hints matter more than the LIVE indicator.
const WIDE_COLUMNS: u16 = 120;

/// The keys of a rewound pane.
const KEYS: &[(&str, &str)] = &[
    ("\u{2190} \u{2192}", "a second"),
    ("Esc", "live"),
    ("PgUp PgDn", "a minute"),
    ("t", "time"),
    ("l", "logs"),
    ("y", "copy"),
    ("a", "actions"),
    ("?", "keys"),
];

#[derive(Default)]
pub(crate) struct TimeState {
    /// The cursor's version and timestamp when it was last handled.
    followed: (u64, Option<Timestamp>),
    /// The other end of the range, if there is one.
    anchor: Option<Timestamp>,
    /// The client that moved the cursor.
    owner: Option<u32>,
    /// The recorded screen of each rewound pane, and its timestamp.
    pub(crate) stills: BTreeMap<PaneId, (Slot, Option<Timestamp>)>,
    loading: bool,
    jumps: Vec<(PaneId, Option<Timestamp>)>,
    /// When to refresh the age in the status line.
    tick: Option<Instant>,
}

/// Returns how a pane behaves in the past.
fn time_mode(factories: &PaneRegistry, spec: &PaneSpec) -> TimeMode {
    if spec.kind == PaneSpec::TERMINAL {
        return TimeMode::Recorded;
    }
    factories
        .kind(&spec.kind)
        .map_or(TimeMode::LiveOnly, |kind| kind.time_mode_for(spec))
}

impl Session {
    pub(super) fn cursor(&self) -> Cursor {
        match (self.factories.time().get(), self.ops.time.anchor) {
            (None, _) => Cursor::Live,
            (Some(at), None) => Cursor::At(at),
            (Some(at), Some(anchor)) => Cursor::range(anchor, at),
        }
    }

    /// Returns the current time, or the end of the recording in a replay.
    pub(super) fn present(&self) -> qd_core::TimeContext {
        let end = self.options.replay.as_ref().and_then(|r| r.recording.end);
        end.map_or_else(qd_kit::now, qd_core::TimeContext::local)
    }

    pub(super) fn set_time(&mut self, text: &str) -> Result<(), String> {
        let (anchor, at) = match Cursor::parse(text, &self.present()).map_err(|e| format!("{text}: {e}"))? {
            Cursor::Live => (None, None),
            Cursor::At(at) => (None, Some(at)),
            Cursor::Range(from, to) => (Some(from), Some(to)),
        };
        self.ops.time.anchor = anchor;
        self.factories.time().set(at);
        Ok(())
    }

    /// Returns whether the current client sees a pane's recorded screen.
    pub(crate) fn is_rewound(&self, id: PaneId) -> bool {
        let own = self.ops.time.owner == self.current_client && self.model.mode() != Mode::Copy;
        self.ops.time.stills.contains_key(&id) && (own || self.options.replay.is_some())
    }

    /// Handles a change of the cursor, which any pane may have moved.
    pub(crate) fn notice_time(&mut self) {
        if self.options.replay.is_some() && self.factories.time().get().is_none() {
            self.factories.time().set(Some(self.present().at));
        }
        let (time, cursor) = (&mut self.ops.time, self.factories.time().versioned());
        if std::mem::replace(&mut time.followed, cursor) == cursor {
            return;
        }
        time.owner = self.current_client;
        if cursor.1.is_none() {
            (time.stills, time.anchor, time.tick) = Default::default();
        } else {
            let recorded = self.factories.bus().recorder().is_some();
            let rewinds = |id: PaneId, s: &Slot| {
                recorded && time_mode(&self.factories, &s.spec) == TimeMode::Recorded && !self.ops.tapes.is_left_out(id)
            };
            for (id, slot) in self
                .slots
                .iter()
                .filter(|(id, _)| !self.model.is_bar(**id))
                .filter(|(id, s)| {
                    !self.factories.fronts().has_history(&s.spec.kind)
                        && (self.options.replay.is_some() || rewinds(**id, s))
                })
            {
                time.stills.entry(*id).or_insert_with(|| {
                    (
                        Slot::new(Box::new(RecordedScreen::from_message("")), slot.spec.clone()),
                        None,
                    )
                });
            }
        }
        self.touch_all();
    }

    /// Loads the recorded screens of visible panes. Returns the next deadline.
    pub(super) fn follow_time(&mut self, now: Instant) -> Option<Instant> {
        if self
            .ops
            .time
            .owner
            .take_if(|owner| !self.clients.contains_key(owner))
            .is_some()
            && self.factories.time().get().is_some()
        {
            self.factories.time().set(None);
        }
        self.notice_time();
        let at = self.ops.time.followed.1?;
        let stale = self
            .ops
            .time
            .stills
            .iter()
            .filter(|(id, (_, of))| *of != Some(at) && self.is_shown(self.model.pane_tab(**id)));
        let wanted: Vec<_> = stale.filter_map(|(id, _)| Some((*id, self.track(*id)?))).collect();
        if !wanted.is_empty() && !std::mem::replace(&mut self.ops.time.loading, true) {
            let recording = self.recording();
            let play = move || {
                let reader = recording?.open()?;
                Ok(wanted
                    .into_iter()
                    .map(|(id, track)| (id, RecordedScreen::play(&reader, track, at)))
                    .collect())
            };
            self.in_background(play, move |session, played| session.show_stills(at, played));
        }
        if self.options.replay.is_none() && self.ops.time.tick.is_none_or(|tick| now >= tick) {
            self.ops.time.tick = Some(now + Duration::from_secs(1));
            self.touch_chrome();
        }
        self.ops.time.tick
    }

    fn show_stills(&mut self, at: Timestamp, played: Result<Vec<(PaneId, RecordedScreen)>, String>) {
        self.ops.time.loading = false;
        let stills = &mut self.ops.time.stills;
        for (id, still) in played.unwrap_or_else(|why| {
            stills
                .keys()
                .map(|id| (*id, RecordedScreen::from_message(&why)))
                .collect()
        }) {
            if self.options.replay.is_some() && !still.title().is_empty() {
                self.model.set_title(id, still.title().to_owned());
            }
            if let Some((slot, of)) = stills.get_mut(&id) {
                (slot.pane, *of) = (Box::new(still), Some(at));
            }
        }
        self.touch_all();
    }

    /// Returns the frame's note about time and recording.
    pub(crate) fn time_mark(&self, id: PaneId) -> &'static str {
        let Some(slot) = self.slots.get(&id) else { return "" };
        let follows = self.is_rewound(id) || time_mode(&self.factories, &slot.spec) == TimeMode::Follows;
        match self.ops.time.followed.1 {
            _ if self.ops.tapes.is_left_out(id) => "not recorded",
            Some(_) if !follows && self.ops.time.owner == self.current_client => "live only",
            _ => "",
        }
    }

    /// Returns the status items for alerts and the cursor.
    pub(crate) fn time_status(&self, cols: u16) -> Vec<StatusItem> {
        let alerts = match self.firing().as_slice() {
            [] => None,
            // Beside the cursor a name would push the whole item off the line.
            all if cols < WIDE_COLUMNS && self.cursor() != Cursor::Live => Some(format!("!{}", all.len())),
            [one] => Some(format!("! {one:.20}")),
            all => Some(format!("! {} alerts", all.len())),
        };
        let cursor = match self.cursor() {
            Cursor::Live => (cols >= WIDE_COLUMNS && self.slots.values().any(|s| s.spec.kind != PaneSpec::TERMINAL))
                .then(|| "\u{25cf} LIVE".to_owned()),
            cursor => {
                let (now, mark) = (
                    self.present(),
                    if self.options.replay.is_some() {
                        "replay"
                    } else {
                        "\u{23f8}"
                    },
                );
                Some(format!("{mark} {}", cursor.describe(now.at, &now.zone)))
            }
        };
        let items = [(alerts, Role::TabBell), (cursor, Role::BarText)];
        items
            .into_iter()
            .filter_map(|(text, role)| Some(StatusItem { text: text?, role }))
            .collect()
    }

    /// Returns the hints if the focused pane is rewound.
    pub(crate) fn rewound_hints(&self) -> Option<Vec<(String, String)>> {
        self.model
            .focused()
            .filter(|id| matches!(self.model.mode(), Mode::Raw | Mode::Nav | Mode::Lock) && self.is_rewound(*id))?;
        let mut keys = KEYS.to_vec();
        if self.options.replay.is_some() {
            keys[1] = ("q", "quit");
        }
        Some(hints(&keys))
    }

    pub(crate) fn rewound_key(&mut self, client: u32, id: PaneId, k: &KeyEvent) {
        let seconds = match k.key {
            Key::Left | Key::Up | Key::Char('k') => -1,
            Key::Right | Key::Down | Key::Char('j') => 1,
            Key::PageUp => -60,
            Key::PageDown => 60,
            Key::Char('q') if self.options.replay.is_some() => return self.detach_client(client, "detached"),
            Key::Esc | Key::End | Key::Char('G' | 'f' | 'q') => i64::from(i32::MAX),
            Key::Char('y') => {
                let text = self.ops.time.stills.get(&id).map(|(slot, _)| slot.pane.screen_text());
                return self.copy_out(&text.unwrap_or_default());
            }
            Key::Char('?') => {
                let keys = self.rewound_hints().unwrap_or_default();
                let lines = keys
                    .iter()
                    .map(|(key, what)| ViewerLine::new(format!("{key:<12}{what}"), Role::Text));
                return self.open_overlay(
                    Box::new(Viewer::new("keys of a recorded screen", lines.collect())),
                    Purpose::View,
                );
            }
            _ => return self.shared_verb(client, id, k),
        };
        self.step_time(seconds);
    }

    /// Moves the cursor by seconds. Past the present, it becomes live.
    pub(super) fn step_time(&mut self, seconds: i64) {
        let (time, present) = (self.factories.time(), self.present().at);
        let to = Timestamp(time.get().unwrap_or(present).0.saturating_add(seconds * 1_000_000_000));
        time.set(Some(to).filter(|to| *to <= present));
    }

    fn remember_place(&mut self) {
        let jumps = &mut self.ops.time.jumps;
        jumps.extend(self.model.focused().map(|pane| (pane, self.factories.time().get())));
        jumps.dedup();
        jumps.drain(..jumps.len().saturating_sub(MAX_JUMPS));
    }

    pub(super) fn go_back(&mut self) -> Result<(), String> {
        self.ops.time.jumps.retain(|(pane, _)| self.slots.contains_key(pane));
        let (pane, at) = self.ops.time.jumps.pop().ok_or("there is no jump to go back from")?;
        self.factories.time().set(at);
        self.perform(None, &Action::FocusPane(pane).into()).map(drop)
    }

    /// Opens the timeline, replacing an open one.
    pub(super) fn open_timeline(&mut self, filter: &str, prepare: impl FnOnce(&mut Timeline)) -> Result<(), String> {
        let (finished, wake) = (self.ops.finished.0.clone(), self.reactor.waker());
        let redraw = Arc::new(move || {
            let _ = finished.send(Box::new(Self::touch_chrome));
            wake();
        });
        let timeline = Timeline::open(self.recording()?, redraw).map_err(|e| e.to_string())?;
        let mut timeline = timeline.with_time_cursor(self.factories.time().clone());
        timeline.set_filter(filter).map_err(|e| e.render(filter))?;
        match self.top_overlay::<Timeline>() {
            Some(_) => drop(self.overlays.pop()),
            None => self.remember_place(),
        }
        prepare(&mut timeline);
        self.toasts.clear();
        self.open_overlay(Box::new(timeline), Purpose::View);
        Ok(())
    }

    /// Shows each pane's records around a timestamp, or else around the cursor.
    pub(crate) fn show_around(&mut self, at: Option<Timestamp>) -> Result<(), String> {
        let from_row = at.is_some()
            && self
                .model
                .focused()
                .and_then(|id| self.slots.get(&id)?.pane.selected_time())
                == at;
        // Makes `go-back` return to the row that the jump started from.
        if from_row {
            self.factories.time().set(at);
        }
        let cursor = self.factories.time().clone();
        self.open_timeline("", |timeline| {
            cursor.set(at.or(cursor.get()));
            timeline.show_around();
        })
    }

    pub(crate) fn poll_timeline(&mut self, client: u32) {
        for request in self.top_overlay().map(Timeline::requests).unwrap_or_default() {
            match request {
                TimelineRequest::Reveal(record) => {
                    if let Err(why) = self.reveal(&record) {
                        self.toast(Level::Warn, &why);
                    }
                }
                TimelineRequest::Range => {
                    self.ops.time.anchor = self.factories.time().get().filter(|_| self.ops.time.anchor.is_none())
                }
                TimelineRequest::Export => self.begin_command("export incident.qdb"),
                TimelineRequest::SaveView => self.ask_text("save the filter as: ", ConsoleOp::SaveView),
                TimelineRequest::Do(op) => self.run_actions(client, &[op.into()]),
            }
        }
    }

    fn reveal(&mut self, record: &Record) -> Result<(), String> {
        self.overlays.pop();
        self.factories.time().set(Some(record.wall()));
        let source = record.source().as_str();
        let Some(id) = self
            .ops
            .names
            .iter()
            .find(|(_, name)| *name == source)
            .map(|(id, _)| PaneId(*id))
            .or_else(|| self.finding_pane(record))
        else {
            return if source == qd_bus::SESSION {
                Ok(())
            } else {
                Err(format!("the pane {source} is closed"))
            };
        };
        // A screen is recorded after the record that changed it.
        if self.options.replay.is_some() && !self.has_history(id)
            || self
                .slots
                .get(&id)
                .is_some_and(|s| time_mode(&self.factories, &s.spec) == TimeMode::Recorded)
        {
            self.factories.time().set(Some(
                record.wall().after(Duration::from_millis(600)).min(self.present().at),
            ));
        }
        self.perform(None, &Action::FocusPane(id).into())?;
        let shown = self
            .slots
            .get_mut(&id)
            .and_then(|s| guarded(s, |pane| pane.reveal(record)));
        self.after_pane(id);
        shown.unwrap_or(Ok(())).map_err(|e| e.to_string())
    }
}

/// The time menu for panes without their own. It draws nothing but its hints.
pub(super) struct TimeMenu;

const MENU: [(&str, &str, &str); 5] = [
    ("t", "timeline", "timeline"),
    ("c", "pause here", "time now"),
    (":", "a time", "time-prompt"),
    ("l", "live", "time live"),
    ("b", "back", "go-back"),
];

impl Overlay for TimeMenu {
    fn key(&mut self, e: &KeyEvent) -> Outcome {
        let chosen = MENU.iter().find(|(key, ..)| *key == e.chord().to_string());
        chosen.map_or(Outcome::Close, |(.., line)| {
            Outcome::Submit(Submit::Pick {
                ids: vec![(*line).to_owned()],
                verb: None,
            })
        })
    }

    fn mouse(&mut self, _: &MouseEvent) -> Outcome {
        Outcome::Ignored
    }

    fn paste(&mut self, _: &str) -> Outcome {
        Outcome::Close
    }

    fn draw(&mut self, _: Rect, _: &mut Frame, _: &ResolvedTheme) {}

    fn mode(&self) -> &'static str {
        "NAV"
    }

    fn hints(&self) -> Vec<(String, String)> {
        hints(&MENU.map(|(key, label, _)| (key, label)))
    }
}
