//! Connects every pane to the bus and records its screen. A terminal's output is passed on after a round's frames, so
//! that no echo waits for it. An engine's pane is drawn off screen, and its changed rows are recorded,
//! unless it stores its own [history](super::history).

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant, UNIX_EPOCH},
};

use qd_bus::{Outlet, Recording as Switch};
use qd_core::{Severity, Timestamp};
use qd_frame::{ColorDepth, Frame};
use qd_mux::{PaneId, PaneSpec};
use qd_pane::{Focus, Recording, TerminalPane};
use qd_recorder::{CaptureHint, Limits, Lines, Recorder, Settings, Track};
use qd_redact::Redactor;
use qd_terminal::Vt;
use qd_tty::Size;
use qd_ui::{Glyphs, ResolvedTheme};

use crate::{
    messages::Level,
    session::{Session, Welcome},
    slots::{Slot, guarded},
};

/// The shortest intervals between a terminal's keyframes, and between drawings of an engine's pane.
const KEYFRAME_INTERVAL: Duration = Duration::from_millis(250);
const DRAWING_INTERVAL: Duration = Duration::from_millis(500);
/// How long a hidden pane is still drawn after its last record, since its rates take a while to fall.
const HIDDEN_DRAW_PERIOD: Duration = Duration::from_secs(3);
/// The bits of a track ID that identify the pane. The others are the session's creation time in seconds.
const PANE_BITS: u32 = 24;

#[derive(Default)]
pub(super) struct RecordingState {
    path: PathBuf,
    panes: BTreeMap<PaneId, PaneTrack>,
    /// The recorder's last reported error.
    trouble: Option<String>,
    start_error: Option<String>,
    /// The recorder's counts of gaps and of lost records when the last gap was noted.
    gaps: u64,
    records_lost: u64,
    /// When storing began to fail, and why.
    outage: Option<(Timestamp, String)>,
    /// Set by the recorder's thread when its state changes.
    is_changed: Arc<AtomicBool>,
}

impl RecordingState {
    /// Returns whether a pane is left out of the recording and of saved scrollback.
    pub(super) fn is_left_out(&self, id: PaneId) -> bool {
        self.panes.get(&id).is_some_and(|tape| tape.is_left_out)
    }
}

struct PaneTrack {
    outlet: Arc<Outlet>,
    track: Track,
    /// Whether the screen is recorded at all.
    has_tape: bool,
    /// Whether nothing of the pane is stored, because the user chose so or it shows a secret.
    is_left_out: bool,
    wants: CaptureHint,
    /// The earliest time of the next keyframe or drawing.
    rest: Instant,
    /// A terminal's size and process, and its output as lines for pipes.
    shape: Option<(Size, Option<u32>)>,
    lines: Lines,
    /// An engine pane's last drawing, its generation and record count then, and until when it is drawn while hidden.
    drawn: Drawing,
    generation: u64,
    published: u64,
    lively: Instant,
}

/// The screen of an engine's pane as it is recorded.
#[derive(Default)]
struct Drawing {
    size: Size,
    title: String,
    /// The output that draws each row, with secrets masked.
    rows: Vec<Vec<u8>>,
    secrets: u64,
}

impl Drawing {
    /// Masks the whole screen. The recorder receives only the changed rows, which may lack the name of a secret.
    fn new(frame: &Frame, title: &str, known: &[String]) -> Self {
        let (size, mut screen, mut spans) = (frame.size(), Vec::new(), Vec::new());
        for y in 0..size.rows {
            let start = screen.len();
            Vt::draw_row(y, frame.row(y), &mut screen);
            spans.push(start..screen.len());
        }
        let secrets = Redactor::configured().mask_rows(&mut screen, size.cols, known);
        let rows = spans.into_iter().map(|span| screen[span].to_vec()).collect();
        Self {
            size,
            title: title.to_owned(),
            rows,
            secrets,
        }
    }
}

impl PaneTrack {
    fn keyframe(&mut self, recorder: &Recorder, at: Timestamp, keyframe: &[u8]) {
        recorder.name(self.track, self.outlet.source().as_str());
        recorder.keyframe(self.track, at, keyframe);
        self.wants = CaptureHint::Output;
    }

    /// Records a terminal's new output. Returns when a delayed keyframe is due.
    fn follow_terminal(&mut self, terminal: &mut TerminalPane, now: Instant) -> Option<Instant> {
        let (printed, shape) = (
            terminal.take_printed(),
            (terminal.engine().vt().size(), terminal.engine().pid()),
        );
        if printed.is_empty() && self.shape == Some(shape) && self.wants == CaptureHint::Output {
            return None;
        }
        if self.outlet.channel().is_read() {
            let outlet = &self.outlet;
            self.lines.feed(&printed, |line| {
                outlet
                    .channel()
                    .offer(outlet.record(Severity::Info).body(line).finish())
            });
        }
        let (recorder, at) = (self.outlet.recorder()?, self.outlet.bus().clock().now().wall);
        if self.shape.replace(shape) != Some(shape) && self.wants == CaptureHint::Output {
            // A resize can bring lines back from the scrollback, which the recording lacks.
            recorder.resized(self.track, at, shape.0.cols, shape.0.rows);
            self.wants = CaptureHint::Keyframe;
        }
        if !printed.is_empty()
            && let wants @ (CaptureHint::Keyframe | CaptureHint::Picture) = recorder.output(self.track, at, &printed)
        {
            self.wants = wants;
        }
        match self.wants {
            CaptureHint::Output => {}
            CaptureHint::Keyframe if terminal.engine().vt().is_within_sequence() => {}
            _ if now < self.rest => return Some(self.rest),
            _ => {
                self.keyframe(&recorder, at, &terminal.keyframe());
                self.rest = now + KEYFRAME_INTERVAL;
            }
        }
        None
    }

    fn draw(&mut self, slot: &mut Slot, size: Size, title: &str, theme: &ResolvedTheme, recorder: &Recorder) {
        let mut frame = Frame::new(size);
        let area = frame.area();
        guarded(slot, |pane| pane.draw(&mut frame, area, theme, Focus::Unfocused));
        let whole = self.wants != CaptureHint::Output || self.drawn.size != size;
        let known = guarded(slot, |pane| pane.secret_texts()).unwrap_or_default();
        let drawing = Drawing::new(&frame, title, &known);
        let mut out = if whole {
            qd_recorder::keyframe_header(size.cols, size.rows)
        } else {
            Vec::new()
        };
        for (y, row) in drawing.rows.iter().enumerate() {
            if whole || self.drawn.rows.get(y) != Some(row) {
                out.extend_from_slice(row);
            }
        }
        if !out.is_empty() || title != self.drawn.title {
            let counted = if whole { 0 } else { self.drawn.secrets };
            recorder.count_redacted(self.track, drawing.secrets.saturating_sub(counted));
            out.extend_from_slice(format!("\x1b[H\x1b]2;{}\x07", title.replace(char::is_control, "")).as_bytes());
            let at = self.outlet.bus().clock().now().wall;
            match whole {
                true => self.keyframe(recorder, at, &out),
                false => self.wants = recorder.output(self.track, at, &out),
            }
        }
        self.drawn = drawing;
    }
}

impl Session {
    /// Starts, stops or adjusts the recorder, by the configuration and the session's name.
    pub(crate) fn configure_recorder(&mut self) {
        let bus = Arc::clone(self.factories.bus());
        if self.options.welcome == Welcome::Yes || self.options.replay.is_some() {
            return;
        }
        let redaction = self.redaction().inspect(|rules| rules.redactor().install());
        self.ops.tapes.start_error = None;
        if let Err(e) = &redaction {
            // No recording is better than one with the secrets that the rule was written for.
            self.report(Level::Error, &format!("nothing is recorded until this is fixed: {e}"));
        }
        let Some(redaction) = redaction.ok().filter(|_| self.config.recorder.is_on()) else {
            self.stop_tapes(None);
            return bus.set_recorder(None);
        };
        let age = Duration::from_secs(3600) * self.config.recorder_hours;
        let settings = Settings {
            limits: Limits {
                bytes: self.config.recorder_bytes as u64,
                age,
            },
            redaction,
        };
        let path = qd_recorder::recording_path(&self.options.state_dir, &self.name);
        let before = std::mem::replace(&mut self.ops.tapes.path, path.clone());
        match bus.recorder() {
            Some(recorder) if before == path => return recorder.configure(settings),
            Some(recorder) => {
                recorder.close();
                qd_recorder::rename(&before, &path);
            }
            None => {
                let (state, sockets) = (self.options.state_dir.clone(), self.options.sockets.clone());
                let own = self.name.clone();
                // Listing the running sessions takes time, so skip it unless a recording has expired.
                let old = |(name, written): &(String, std::time::SystemTime)| {
                    *name != own && written.elapsed().is_ok_and(|idle| idle > age)
                };
                if qd_recorder::sessions(&state).iter().any(old) {
                    self.in_background(
                        move || {
                            sockets
                                .names()
                                .map(|running| qd_recorder::sweep(&state, age, &running))
                                .map_err(|e| e.to_string())
                        },
                        |_, _| {},
                    );
                }
            }
        }
        match Recorder::open(&path, settings) {
            Ok(recorder) => {
                let (is_changed, wake) = (Arc::clone(&self.ops.tapes.is_changed), self.reactor.waker());
                recorder.on_change(Arc::new(move || {
                    is_changed.store(true, Ordering::Release);
                    wake();
                }));
                (self.ops.tapes.gaps, self.ops.tapes.records_lost) = (0, 0);
                bus.set_recorder(Some(recorder));
            }
            Err(e) => {
                bus.set_recorder(None);
                self.ops.tapes.start_error = Some(e.to_string());
            }
        }
        self.ops
            .tapes
            .panes
            .values_mut()
            .for_each(|tape| tape.wants = CaptureHint::Picture);
    }

    /// Ends one pane's recording, or all, with a notice, so that the last screen is not mistaken for later ones.
    fn stop_tapes(&mut self, only: Option<PaneId>) {
        for (_, tape) in self
            .ops
            .tapes
            .panes
            .iter_mut()
            .filter(|(id, _)| only.is_none_or(|only| only == **id))
        {
            if let Some(recorder) = tape.outlet.recorder().filter(|_| tape.has_tape) {
                let keyframe = [
                    qd_recorder::keyframe_header(40, 1),
                    b"The recording was off at this time.".to_vec(),
                ]
                .concat();
                recorder.keyframe(tape.track, tape.outlet.bus().clock().now().wall, &keyframe);
            }
            tape.wants = CaptureHint::Picture;
        }
    }

    /// Flushes and closes the recording before this server exits.
    pub(crate) fn close_recorder(&mut self) {
        self.factories.bus().recorder().inspect(|recorder| recorder.close());
    }

    pub(super) fn recording(&self) -> Result<Recording, String> {
        if let Some(replay) = &self.options.replay {
            return Ok(replay.recording.clone());
        }
        let writer = self
            .factories
            .bus()
            .recorder()
            .ok_or("the recorder is off: recorder #true in the configuration starts it")?;
        Ok(Recording {
            path: self.ops.tapes.path.clone(),
            writer: Some(writer),
            end: None,
        })
    }

    /// Returns the lowest track ID of this session.
    pub(super) fn first_track(&self) -> Track {
        Track((self.created.duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs()) << PANE_BITS).cast_signed())
    }

    pub(super) fn track(&self, id: PaneId) -> Option<Track> {
        self.ops.tapes.panes.get(&id).map(|tape| tape.track)
    }

    /// Returns a pane's source name in records, pipes and filters.
    pub(super) fn source_of(&self, id: PaneId) -> &str {
        self.ops.names.get(&id.0).map_or("", String::as_str)
    }

    /// Connects a pane to the bus under its name or kind. Its ID is appended if that is taken or is `terminal`.
    pub(crate) fn connect(&mut self, id: PaneId, spec: &PaneSpec) -> Arc<Outlet> {
        let replayed = self.options.replay.as_ref().and_then(|_| super::replay::origin(spec));
        let base = spec.name.as_ref().unwrap_or(&spec.kind);
        let taken = [PaneSpec::TERMINAL, qd_bus::SESSION].contains(&base.as_str())
            || self.ops.names.values().any(|name| name == base);
        let own = Track(self.first_track().0 + i64::from(id.0 % (1 << PANE_BITS)));
        let (name, track) =
            replayed.unwrap_or_else(|| (if taken { format!("{base}-{id}") } else { base.clone() }, own));
        let outlet = self.factories.bus().outlet(self.ops.names.entry(id.0).or_insert(name));
        // This is decided again after a rerun, a restore and an upgrade.
        let is_left_out =
            spec.args.get(PaneSpec::RECORD).is_some_and(|value| value == "false") || self.shows_secret(spec);
        if is_left_out {
            outlet.set_recording(Switch::Off);
        }
        let now = Instant::now();
        let tape = PaneTrack {
            outlet: Arc::clone(&outlet),
            track,
            has_tape: !self.factories.fronts().has_history(&spec.kind),
            is_left_out,
            wants: CaptureHint::Picture,
            rest: now,
            shape: None,
            lines: Lines::default(),
            drawn: Drawing::default(),
            generation: 0,
            published: 0,
            lively: now + HIDDEN_DRAW_PERIOD,
        };
        self.ops.tapes.panes.insert(id, tape);
        outlet
    }

    /// Records a closing pane's last output and disconnects it from the bus.
    pub(crate) fn disconnect(&mut self, id: PaneId) {
        self.ops.names.remove(&id.0);
        self.ops.time.stills.remove(&id);
        let Some(mut tape) = self.ops.tapes.panes.remove(&id) else {
            return;
        };
        if let Some(terminal) = self.slots.get_mut(&id).and_then(|s| s.pane.terminal()) {
            tape.follow_terminal(terminal, tape.rest);
        }
        let bus = self.factories.bus();
        bus.remove_inlet(tape.outlet.source().as_str());
        bus.recorder().inspect(|recorder| recorder.end(tape.track));
    }

    pub(super) fn toggle_recording(&mut self, id: PaneId) {
        self.stop_tapes(Some(id));
        let (Some(slot), Some(tape)) = (self.slots.get_mut(&id), self.ops.tapes.panes.get_mut(&id)) else {
            return;
        };
        tape.is_left_out = !tape.is_left_out;
        if tape.is_left_out {
            slot.spec.args.insert(PaneSpec::RECORD.to_owned(), "false".to_owned());
            tape.outlet.set_recording(Switch::Off);
        } else {
            slot.spec.args.remove(PaneSpec::RECORD);
            tape.outlet.set_recording(Switch::On);
        }
        let look = self.model.pane(id).map_or(slot.spec.look, |p| p.spec.look);
        self.model.describe(
            id,
            PaneSpec {
                look,
                ..slot.spec.clone()
            },
        );
    }

    /// Publishes the exit of a command or program as a record of its pane.
    pub(crate) fn record_end(&mut self, id: PaneId, exit: Option<i32>, lasted: Option<Duration>) {
        let (Some(slot), Some(tape)) = (self.slots.get_mut(&id), self.ops.tapes.panes.get(&id)) else {
            return;
        };
        let typed = lasted.and_then(|_| Some(slot.pane.terminal()?.engine().vt().commands().last()?.to_owned()));
        // A shell or editor that exits successfully and closes its pane is not worth a record.
        if lasted.is_none() && exit == Some(0) && slot.spec.on_exit == qd_mux::OnExit::Close {
            return;
        }
        let what = typed.unwrap_or_else(|| slot.spec.fallback_title());
        let record = tape.outlet.record(if exit.is_some_and(|code| code != 0) {
            Severity::Warn
        } else {
            Severity::Info
        });
        let how = exit.map_or_else(|| "ended".to_owned(), |code| format!("exit {code}"));
        let record = record
            .field("event", "command-ended")
            .field("exit", exit)
            .field("duration", lasted);
        tape.outlet.publish([record.body(format!("{what} ({how})")).finish()]);
    }

    /// Records a keyframe of every pane.
    pub(super) fn record_now(&mut self) {
        let now = Instant::now();
        self.ops
            .tapes
            .panes
            .values_mut()
            .for_each(|tape| (tape.wants, tape.rest) = (CaptureHint::Picture, now));
        self.record_due();
    }

    /// Records what the panes showed in this round. Returns the time until more is due.
    pub(crate) fn record_due(&mut self) -> Option<Duration> {
        let now = Instant::now();
        let (mut next, mut stale): (Option<Instant>, Vec<PaneId>) = (None, Vec::new());
        if self.ops.tapes.is_changed.swap(false, Ordering::AcqRel) {
            self.report_recorder_error();
            // This round's frames are already drawn.
            next = Some(now);
        }
        for (id, tape) in self.ops.tapes.panes.iter_mut().filter(|(_, tape)| tape.has_tape) {
            let Some(slot) = self.slots.get_mut(id).filter(|slot| !slot.is_lazy()) else {
                continue;
            };
            let published = tape.outlet.published();
            let again = match slot.pane.terminal() {
                Some(terminal) => tape.follow_terminal(terminal, now),
                None if (tape.generation, tape.published) == (slot.generation, published)
                    && tape.wants != CaptureHint::Picture =>
                {
                    None
                }
                None if slot.crashed.is_some() || tape.outlet.recorder().is_none() => None,
                None if now < tape.rest => Some(tape.rest),
                None => {
                    if std::mem::replace(&mut tape.published, published) != published
                        || tape.wants == CaptureHint::Picture
                    {
                        tape.lively = now + HIDDEN_DRAW_PERIOD;
                    }
                    (tape.generation, tape.rest) = (slot.generation, now + DRAWING_INTERVAL);
                    stale.push(*id);
                    None
                }
            };
            next = next.into_iter().chain(again).min();
        }
        if !stale.is_empty() {
            self.draw_aside(&stale, now);
        }
        next.map(|at| at.saturating_duration_since(now))
    }

    fn draw_aside(&mut self, panes: &[PaneId], now: Instant) {
        let Some(recorder) = self.factories.bus().recorder() else {
            return;
        };
        let theme = ResolvedTheme::new(&self.theme, ColorDepth::True, Glyphs::Unicode);
        self.for_each_tab(|session, tab| {
            let seen = session.is_shown(Some(tab));
            for p in session
                .model
                .placements_of(tab)
                .iter()
                .filter(|p| panes.contains(&p.pane))
            {
                let title = session.model.pane(p.pane).map_or("", |info| info.label());
                if let (Some(slot), Some(tape)) =
                    (session.slots.get_mut(&p.pane), session.ops.tapes.panes.get_mut(&p.pane))
                    && (seen || now < tape.lively)
                    && (p.content.cols >= 18 || slot.spec.kind == PaneSpec::PLUGIN)
                    && p.content.rows >= 3
                {
                    tape.draw(slot, p.content, title, &theme, &recorder);
                }
            }
        });
    }

    /// Returns why the recorder cannot store, or `None` while it works or is turned off.
    pub(crate) fn recorder_problem(&self) -> Option<String> {
        self.ops.tapes.trouble.clone()
    }

    /// Reports when the recorder stops storing, and notes the gap in the recording when it resumes.
    pub(super) fn report_recorder_error(&mut self) {
        if self.ops.tapes.start_error.is_some() {
            self.configure_recorder();
        }
        let bus = self.factories.bus();
        let (gaps, stats) = bus
            .recorder()
            .map(|recorder| (recorder.gaps(), recorder.stats()))
            .unwrap_or_default();
        let (now, tapes) = (bus.clock().now().wall, &mut self.ops.tapes);
        let trouble = stats.trouble.or_else(|| tapes.start_error.clone());
        if trouble.is_none() && gaps > std::mem::replace(&mut tapes.gaps, gaps) {
            let lost = stats
                .records_lost
                .saturating_sub(std::mem::replace(&mut tapes.records_lost, stats.records_lost));
            let text = match tapes.outage.take() {
                Some((since, cause)) => format!("recording resumed after a gap since {since}: {cause}"),
                None => "recording resumed after a gap: its file was removed or could not be written".to_owned(),
            };
            tapes
                .panes
                .values_mut()
                .for_each(|tape| tape.wants = CaptureHint::Picture);
            let record = self
                .ops
                .outlet
                .record(Severity::Warn)
                .field("event", "recording-gap")
                .field("lost", lost);
            self.ops.outlet.publish([record.body(text).finish()]);
        }
        let before = std::mem::replace(&mut tapes.trouble, trouble.clone());
        if before != trouble {
            self.touch_chrome();
        }
        if before.is_none()
            && let Some(why) = trouble
        {
            self.ops.tapes.outage = Some((now, why));
        }
    }
}
