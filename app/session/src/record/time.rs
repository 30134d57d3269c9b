//! The time cursor. Panes that follow it move to that time in their own data. Recorded panes are *rewound*: their
//! recorded screen is shown, and keys move the cursor instead of reaching the program. That applies only to the client
//! that moved the cursor and to panes that were open then, so other clients and a newly opened editor stay live.
//!
//! A pane with a [history](qd_pane::PaneKind::history) has no recorded screen, and stays interactive in the past.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use qd_core::{Cursor, Record, TimeContext, Timestamp, Value, Wake};
use qd_mux::{Mode, Model, PaneId, PaneSpec};
use qd_pane::TimeMode;
use qd_tty::{Key, KeyEvent};
use qd_ui::{Role, Viewer, ViewerLine, bars::StatusItem};

use super::Records;
use crate::{
    builtin::{RecordedScreen, Timeline},
    chrome::{Chrome, Purpose, hints},
    clients::Clients,
    error::{Error, Result},
    panes::{Panes, Slot},
};

const MAX_JUMPS: usize = 100;
/// On narrower screens the hints matter more than the LIVE indicator.
pub(super) const WIDE_COLUMNS: u16 = 120;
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
pub(super) struct TimeState {
    /// The cursor's version and timestamp when it was last handled.
    followed: (u64, Option<Timestamp>),
    /// The other end of the range, if there is one.
    anchor: Option<Timestamp>,
    /// The client that moved the cursor.
    owner: Option<u32>,
    /// The recorded screen of each rewound pane, and its timestamp.
    stills: BTreeMap<PaneId, (Slot, Option<Timestamp>)>,
    loading: bool,
    jumps: Vec<(PaneId, Option<Timestamp>)>,
    /// When to refresh the age in the status line.
    tick: Option<Instant>,
}

impl TimeState {
    pub(super) fn forget(&mut self, id: PaneId) {
        self.stills.remove(&id);
    }
}

/// The work that a key in the past leaves to the session.
pub(crate) enum TimeKey {
    Handled,
    /// Quits the replay.
    Quit,
    Copy(String),
    Unused,
}

type Stills = Vec<(PaneId, RecordedScreen)>;
type LoadStills = Box<dyn FnOnce() -> Result<Stills> + Send>;

/// Returns how a pane behaves in the past.
fn time_mode(id: PaneId, panes: &Panes) -> Option<TimeMode> {
    let spec = panes.get(id)?.spec();
    if spec.kind == PaneSpec::TERMINAL || panes.is_choosing(id) {
        return Some(TimeMode::Recorded);
    }
    Some(
        panes
            .kind(id)
            .map_or(TimeMode::LiveOnly, |kind| kind.time_mode_for(spec)),
    )
}

impl Records {
    pub(super) fn position(&self) -> Cursor {
        match (self.cursor.get(), self.time.anchor) {
            (None, _) => Cursor::Live,
            (Some(at), None) => Cursor::At(at),
            (Some(at), Some(anchor)) => Cursor::range(anchor, at),
        }
    }

    /// Returns the current time, or the end of the recording in a replay.
    pub(super) fn present(&self) -> TimeContext {
        self.replay
            .as_ref()
            .and_then(|recording| recording.end)
            .map_or_else(qd_kit::now, TimeContext::local)
    }

    pub(crate) fn move_cursor(&self, at: Option<Timestamp>) {
        self.cursor.set(at);
    }

    pub(crate) fn set_time(&mut self, text: &str) -> Result<()> {
        let (anchor, at) = match Cursor::parse(text, &self.present()).map_err(|e| format!("{text}: {e}"))? {
            Cursor::Live => (None, None),
            Cursor::At(at) => (None, Some(at)),
            Cursor::Range(from, to) => (Some(from), Some(to)),
        };
        self.time.anchor = anchor;
        self.cursor.set(at);
        Ok(())
    }

    /// Moves the cursor by seconds. Past the present, it becomes live.
    pub(super) fn step_time(&self, seconds: i64) {
        let (time, present) = (&self.cursor, self.present().at);
        let to = Timestamp(time.get().unwrap_or(present).0.saturating_add(seconds * 1_000_000_000));
        time.set(Some(to).filter(|to| *to <= present));
    }

    /// Starts a range at the cursor, or clears the current one.
    pub(crate) fn toggle_range(&mut self) {
        self.time.anchor = self.cursor.get().filter(|_| self.time.anchor.is_none());
    }

    /// Returns whether the current client sees a pane's recorded screen.
    pub(crate) fn is_rewound(&self, id: PaneId, client: Option<u32>, model: &Model) -> bool {
        let is_copying = model.mode() == Mode::Copy && model.focused() == Some(id);
        let own = self.time.owner == client && model.mode() != Mode::Copy;
        self.time.stills.contains_key(&id) && (own || self.replay.is_some() && !is_copying)
    }

    /// Returns the recorded screen of a rewound pane.
    pub(crate) fn still(&mut self, id: PaneId) -> Option<&mut Slot> {
        self.time.stills.get_mut(&id).map(|(slot, _)| slot)
    }

    /// Handles a change of the cursor, which any pane may have moved. Returns whether there was one.
    pub(crate) fn notice_time(&mut self, client: Option<u32>, model: &Model, panes: &Panes) -> bool {
        if self.replay.is_some() && self.cursor.get().is_none() {
            self.cursor.set(Some(self.present().at));
        }
        let cursor = self.cursor.versioned();
        if std::mem::replace(&mut self.time.followed, cursor) == cursor {
            return false;
        }
        self.time.owner = client;
        if cursor.1.is_none() {
            (self.time.stills, self.time.anchor, self.time.tick) = Default::default();
            return true;
        }
        let is_recording = self.bus.recorder().is_some();
        for (id, slot) in panes
            .iter()
            .filter(|(id, _)| !model.is_bar(*id) && !panes.has_history(*id))
        {
            if self.replay.is_some()
                || is_recording && time_mode(id, panes) == Some(TimeMode::Recorded) && !self.is_left_out(id)
            {
                let blank = || Slot::new(Box::new(RecordedScreen::from_message("")), slot.spec().clone());
                self.time.stills.entry(id).or_insert_with(|| (blank(), None));
            }
        }
        true
    }

    /// Returns to live if the client that moved the cursor has left.
    pub(crate) fn release_cursor(&mut self, clients: &Clients) {
        if self.time.owner.take_if(|owner| clients.get(*owner).is_none()).is_some() && self.cursor.get().is_some() {
            self.cursor.set(None);
        }
    }

    /// Returns background work that loads the recorded screens of visible panes, for [`Records::show_stills`].
    pub(crate) fn load_stills(&mut self, is_shown: impl Fn(PaneId) -> bool) -> Option<(Timestamp, LoadStills)> {
        let at = self.time.followed.1?;
        let stale = self
            .time
            .stills
            .iter()
            .filter(|(id, (_, of))| *of != Some(at) && is_shown(**id));
        let wanted = Vec::from_iter(stale.filter_map(|(id, _)| Some((*id, self.track(*id)?))));
        if wanted.is_empty() || std::mem::replace(&mut self.time.loading, true) {
            return None;
        }
        let recording = self.recording();
        let play = move || {
            let reader = recording?.open()?;
            Ok(wanted
                .into_iter()
                .map(|(id, track)| (id, RecordedScreen::play(&reader, track, at)))
                .collect())
        };
        Some((at, Box::new(play)))
    }

    pub(crate) fn show_stills(&mut self, at: Timestamp, played: Result<Stills>, model: &mut Model) {
        self.time.loading = false;
        let stills = &mut self.time.stills;
        let failed = |error: Error| {
            stills
                .keys()
                .map(|id| (*id, RecordedScreen::from_message(&error.to_string())))
                .collect()
        };
        for (id, still) in played.unwrap_or_else(failed) {
            if self.replay.is_some() && !still.title().is_empty() {
                model.set_title(id, still.title().to_owned());
            }
            if let Some((slot, of)) = stills.get_mut(&id) {
                (*slot, *of) = (Slot::new(Box::new(still), slot.spec().clone()), Some(at));
            }
        }
    }

    /// Refreshes the cursor's age in the status line once a second. Returns the next deadline.
    pub(crate) fn tick(&mut self, now: Instant, chrome: &mut Chrome) -> Option<Instant> {
        self.time.followed.1?;
        if self.replay.is_none() && self.time.tick.is_none_or(|tick| now >= tick) {
            self.time.tick = Some(now + Duration::from_secs(1));
            chrome.touch();
        }
        self.time.tick
    }

    /// Returns the frame's note about time and recording.
    pub(crate) fn time_mark(&self, id: PaneId, client: Option<u32>, model: &Model, panes: &Panes) -> &'static str {
        let follows = || self.is_rewound(id, client, model) || time_mode(id, panes) == Some(TimeMode::Follows);
        match self.time.followed.1 {
            _ if self.is_left_out(id) => "screen not recorded",
            Some(_) if self.replay.is_none() && self.time.owner == client && !follows() => "live only",
            _ => "",
        }
    }

    /// Returns the status items for alerts and the cursor.
    pub(crate) fn time_status(&self, cols: u16, panes: &Panes) -> Vec<StatusItem> {
        let alerts = match self.firing().as_slice() {
            [] => None,
            // A name would push the cursor off the line.
            [_] if cols < WIDE_COLUMNS && self.position() != Cursor::Live => Some("! 1 alert".to_owned()),
            [one] => Some(format!("! {one:.20}")),
            all => Some(format!("! {} alerts", all.len())),
        };
        let cursor = match self.position() {
            Cursor::Live => (cols >= WIDE_COLUMNS && panes.has_engine_pane()).then(|| "\u{25cf} LIVE".to_owned()),
            cursor => {
                let mark = if self.replay.is_some() { "replay" } else { "\u{23f8}" };
                let now = self.present();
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
    pub(crate) fn rewound_hints(&self, client: Option<u32>, model: &Model) -> Option<Vec<(String, String)>> {
        model.focused().filter(|id| {
            matches!(model.mode(), Mode::Raw | Mode::Nav | Mode::Lock) && self.is_rewound(*id, client, model)
        })?;
        let mut keys = KEYS.to_vec();
        if self.replay.is_some() {
            keys[1] = ("q", "quit");
        }
        Some(hints(&keys))
    }

    /// Returns the hints for [`Records::history_key`] while the focused pane shows the past.
    pub(crate) fn history_hints(&self, model: &Model, panes: &Panes) -> Vec<(String, String)> {
        let has_history = model.focused().is_some_and(|id| panes.has_history(id));
        if !has_history || self.cursor.get().is_none() || panes.is_prompting(model) {
            return Vec::new();
        }
        let leave = if self.replay.is_some() {
            ("q", "quit")
        } else {
            ("t l", "live")
        };
        hints(&[("< >", "a second"), leave, ("{ }", "a minute")])
    }

    /// Handles a key in a rewound pane.
    pub(crate) fn rewound_key(
        &self,
        id: PaneId,
        key: &KeyEvent,
        client: Option<u32>,
        model: &Model,
        chrome: &mut Chrome,
    ) -> TimeKey {
        match key.key {
            Key::Left | Key::Up | Key::Char('k') => self.step_time(-1),
            Key::Right | Key::Down | Key::Char('j') => self.step_time(1),
            Key::PageUp => self.step_time(-60),
            Key::PageDown => self.step_time(60),
            Key::Char('q') if self.replay.is_some() => return TimeKey::Quit,
            Key::Esc | Key::End | Key::Char('G' | 'f' | 'q') => self.step_time(i32::MAX.into()),
            Key::Char('y') => {
                let text = self.time.stills.get(&id).map(|(slot, _)| slot.pane().screen_text());
                return TimeKey::Copy(text.unwrap_or_default());
            }
            Key::Char('?') => {
                let keys = self.rewound_hints(client, model).unwrap_or_default();
                let lines = keys
                    .iter()
                    .map(|(key, label)| ViewerLine::new(format!("{key:<12}{label}"), Role::Text));
                chrome.open(Purpose::View.with(Viewer::new("keys of a recorded screen", lines.collect())));
            }
            _ => return TimeKey::Unused,
        }
        TimeKey::Handled
    }

    /// Handles a key that a pane with a history did not use.
    pub(crate) fn history_key(&self, key: &KeyEvent) -> TimeKey {
        match key.chord().to_string().as_str() {
            "<" => self.step_time(-1),
            ">" => self.step_time(1),
            "{" => self.step_time(-60),
            "}" => self.step_time(60),
            "q" if self.replay.is_some() => return TimeKey::Quit,
            _ => return TimeKey::Unused,
        }
        TimeKey::Handled
    }

    /// Moves the cursor to where the last jump started, and returns the pane to focus.
    pub(crate) fn go_back(&mut self, panes: &Panes) -> Result<PaneId> {
        self.time.jumps.retain(|(pane, _)| panes.contains(*pane));
        let (pane, at) = self.time.jumps.pop().ok_or("there is no jump to go back from")?;
        self.cursor.set(at);
        Ok(pane)
    }

    /// Opens the timeline, replacing an open one. It calls `redraw` when it has news.
    pub(crate) fn open_timeline(
        &mut self,
        filter: &str,
        redraw: Wake,
        model: &Model,
        chrome: &mut Chrome,
        prepare: impl FnOnce(&mut Timeline),
    ) -> Result<()> {
        let mut timeline = Timeline::open(self.recording()?, self.cursor.clone(), redraw)?;
        timeline.set_filter(filter).map_err(|e| e.render(filter))?;
        if chrome.top_as::<Timeline>().is_some() {
            chrome.pop();
        } else {
            let jumps = &mut self.time.jumps;
            jumps.extend(model.focused().map(|pane| (pane, self.cursor.get())));
            jumps.dedup();
            jumps.drain(..jumps.len().saturating_sub(MAX_JUMPS));
        }
        prepare(&mut timeline);
        chrome.clear_toasts();
        chrome.open(Purpose::View.with(timeline));
        Ok(())
    }

    /// Returns the preparation of a timeline that shows each pane's records around a timestamp, or else around the cursor.
    pub(crate) fn around(
        &self,
        at: Option<Timestamp>,
        model: &Model,
        panes: &Panes,
    ) -> impl FnOnce(&mut Timeline) + use<> {
        // Makes `go-back` return to the row that the jump started from.
        let focused = panes.focused(model);
        if at.is_some() && focused.and_then(|slot| slot.pane().row_list().selected_time()) == at {
            self.cursor.set(at);
        }
        let cursor = self.cursor.clone();
        move |timeline| {
            cursor.set(at.or(cursor.get()));
            timeline.show_around();
        }
    }

    /// Moves the cursor to a record. Returns the pane that can show it, unless it is the session's own.
    pub(crate) fn go_to_record(&self, record: &Record, panes: &Panes) -> Result<Option<PaneId>> {
        self.cursor.set(Some(record.wall()));
        let source = record.source().as_str();
        // Any pane with a history can show a finding.
        let is_finding = matches!(record.get("event"), Some(Value::Str(event)) if event.starts_with("finding-"));
        let other = || {
            panes
                .iter()
                .map(|(id, _)| id)
                .find(|id| is_finding && panes.has_history(*id))
        };
        let Some(id) = self.find_source(source).or_else(other) else {
            return if source == qd_bus::SESSION {
                Ok(None)
            } else {
                Err(format!("the pane {source} is closed").into())
            };
        };
        // A screen is recorded after the record that changed it.
        if self.replay.is_some() && !panes.has_history(id) || time_mode(id, panes) == Some(TimeMode::Recorded) {
            self.cursor.set(Some(
                record.wall().after(Duration::from_millis(600)).min(self.present().at),
            ));
        }
        Ok(Some(id))
    }
}
