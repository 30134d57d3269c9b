//! One pane's track in the recording. A terminal's output is passed on after a round's frames, so that no echo waits for
//! it. An engine's pane is drawn off screen, and its changed rows are recorded.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_bus::Outlet;
use qd_core::{Severity, Timestamp};
use qd_frame::Frame;
use qd_kit::Canvas;
use qd_pane::{Focus, TerminalPane};
use qd_recorder::{CaptureHint, Lines, Recorder, Track};
use qd_redact::Redactor;
use qd_terminal::Vt;
use qd_tty::{Rect, Size};
use qd_ui::{ResolvedTheme, Role};

use crate::panes::Slot;

/// The shortest intervals between a terminal's keyframes, and between drawings of an engine's pane.
const KEYFRAME_INTERVAL: Duration = Duration::from_millis(250);
const DRAWING_INTERVAL: Duration = Duration::from_millis(500);
/// How long a hidden pane is still drawn after its last record, since its rates take a while to fall.
const HIDDEN_DRAW_PERIOD: Duration = Duration::from_secs(3);
/// The notices for an area that is left out of the recording, longest first.
const OMISSION_NOTICES: [&str; 3] = ["(values are not recorded)", "(not recorded)", "*"];

pub(super) struct PaneTrack {
    pub(super) outlet: Arc<Outlet>,
    pub(super) track: Track,
    /// Whether the screen is recorded at all.
    pub(super) has_screen: bool,
    /// Whether nothing of the pane is stored, because the user chose so or it shows a secret.
    pub(super) is_left_out: bool,
    pub(super) wants: CaptureHint,
    /// The earliest time of the next keyframe or drawing.
    pub(super) rest: Instant,
    /// A terminal's size and process, and its output as lines for pipes.
    shape: Option<(Size, Option<u32>)>,
    lines: Lines,
    /// An engine pane's last drawing, its generation and record count then, and until when it is drawn while hidden.
    drawn: Drawing,
    generation: u64,
    published: u64,
    pub(super) lively: Instant,
}

/// Stands for the generation of a screen that was not recorded. No pane has it, so the screen is drawn again.
const SKIPPED_GENERATION: u64 = u64::MAX;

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
        let secrets = Redactor::configured()
            .with_known_values()
            .mask_rows(&mut screen, size.cols, known);
        let rows = spans.into_iter().map(|span| screen[span].to_vec()).collect();
        Self {
            size,
            title: title.to_owned(),
            rows,
            secrets,
        }
    }
}

/// Replaces an area's contents with a notice.
fn leave_out(canvas: &mut Canvas<'_>, area: Rect) {
    canvas.clear(area);
    let fits = |notice: &&str| notice.len() <= usize::from(area.w);
    canvas.text(
        area,
        OMISSION_NOTICES.into_iter().find(fits).unwrap_or_default(),
        Role::TextDim,
    );
}

impl PaneTrack {
    pub(super) fn new(outlet: Arc<Outlet>, track: Track, has_screen: bool) -> Self {
        let now = Instant::now();
        Self {
            outlet,
            track,
            has_screen,
            is_left_out: false,
            wants: CaptureHint::Picture,
            rest: now,
            shape: None,
            lines: Lines::default(),
            drawn: Drawing::default(),
            generation: 0,
            published: 0,
            lively: now + HIDDEN_DRAW_PERIOD,
        }
    }

    pub(super) fn set_left_out(&mut self, is_left_out: bool) {
        self.is_left_out = is_left_out;
        self.outlet.set_recording(if is_left_out {
            qd_bus::Recording::Off
        } else {
            qd_bus::Recording::On
        });
    }

    /// Stops with a notice, so that the last screen is not mistaken for later ones.
    pub(super) fn stop(&mut self) {
        if let Some(recorder) = self.outlet.recorder().filter(|_| self.has_screen) {
            let mut keyframe = qd_recorder::keyframe_header(40, 1);
            keyframe.extend_from_slice(b"The recording was off at this time.");
            recorder.keyframe(self.track, self.outlet.bus().clock().now().wall, &keyframe);
        }
        self.wants = CaptureHint::Picture;
    }

    /// Returns when an engine's pane is to be drawn, if it has changed. A time that is not after `now` starts the next
    /// interval.
    pub(super) fn follow_engine(&mut self, generation: u64, now: Instant) -> Option<Instant> {
        let published = self.outlet.published();
        let has_news = self.published != published || self.wants == CaptureHint::Picture;
        if !has_news && self.generation == generation || self.outlet.recorder().is_none() {
            return None;
        }
        if now < self.rest {
            return Some(self.rest);
        }
        if has_news {
            self.lively = now + HIDDEN_DRAW_PERIOD;
        }
        (self.generation, self.published, self.rest) = (generation, published, now + DRAWING_INTERVAL);
        Some(now)
    }

    /// Returns when to try again, if the last screen could not be recorded.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        (self.generation == SKIPPED_GENERATION).then_some(self.rest)
    }

    fn keyframe(&mut self, recorder: &Recorder, at: Timestamp, keyframe: &[u8]) {
        recorder.name(self.track, self.outlet.source().as_str());
        recorder.keyframe(self.track, at, keyframe);
        self.wants = CaptureHint::Output;
    }

    /// Records a terminal's new output. Returns when a delayed keyframe is due.
    pub(super) fn follow_terminal(&mut self, terminal: &mut TerminalPane, now: Instant) -> Option<Instant> {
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

    pub(super) fn draw(
        &mut self,
        slot: &mut Slot,
        size: Size,
        title: &str,
        shows_root_logs: bool,
        theme: &ResolvedTheme,
        recorder: &Recorder,
    ) {
        let mut frame = Frame::new(size);
        let area = frame.area();
        slot.guarded(|pane| pane.draw(&mut frame, area, theme, Focus::Unfocused));
        // A pane that has crashed cannot name its areas.
        let unrecorded = slot
            .guarded(|pane| pane.recordable().unrecorded_areas())
            .unwrap_or_else(|| vec![area]);
        let mut canvas = Canvas {
            frame: &mut frame,
            theme,
        };
        unrecorded.iter().for_each(|area| leave_out(&mut canvas, *area));
        // A narrow column has no space for the notice.
        let suffix = if unrecorded.is_empty() { "" } else { OMISSION_NOTICES[0] };
        let title = format!("{title} {suffix}");
        let title = title.trim_end();
        let whole = self.wants != CaptureHint::Output || self.drawn.size != size;
        let mut known = slot
            .guarded(|pane| pane.recordable().secret_texts())
            .unwrap_or_default();
        if shows_root_logs {
            let text = frame.to_text();
            let Ok(spans) = qd_root::secrets::find_quickly(text.as_bytes()) else {
                // Only the helper knows what is secret here.
                self.generation = SKIPPED_GENERATION;
                return;
            };
            known.extend(qd_redact::texts_at(&text, spans));
        }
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
