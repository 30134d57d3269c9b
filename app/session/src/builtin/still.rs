//! A pane's screen at a past time, replayed from its recording.

use qd_core::Timestamp;
use qd_frame::Frame;
use qd_kit::Canvas;
use qd_mux::{Action, Mode};
use qd_pane::{Cursor, Focus, Pane, PaneEvent, Refused, screen::copy_rows};
use qd_recorder::{Reader, TapeEntry, Track, parse_keyframe};
use qd_terminal::{ScrollbackLimits, Vt};
use qd_tty::{InputEvent, Rect, Size};
use qd_ui::{ResolvedTheme, Role};

use crate::error::{Error, Result};

/// A recorded screen, or a message in its place. It takes no input.
pub struct RecordedScreen {
    screen: Result<Frame, String>,
    /// The row that stays visible in a smaller area.
    cursor_row: u16,
    title: String,
    status: String,
}

/// Limits a size from an untrusted file.
fn bounded(cols: u16, rows: u16) -> Size {
    Size::new(cols.clamp(1, 1000), rows.clamp(1, 500))
}

impl RecordedScreen {
    /// Creates one that shows a message.
    #[must_use]
    pub fn from_message(message: &str) -> Self {
        Self {
            screen: Err(message.to_owned()),
            cursor_row: 0,
            title: String::new(),
            status: String::new(),
        }
    }

    /// Replays a track up to a timestamp. It reads the disk, so do not call it on the session's thread.
    #[must_use]
    pub fn play(reader: &Reader, track: Track, at: Timestamp) -> Self {
        let screen = Self::try_play(reader, track, at).unwrap_or_else(|error| Self::from_message(&error.to_string()));
        Self {
            status: format!("as at {}", at.time_of_day(&qd_kit::now().zone)),
            ..screen
        }
    }

    fn try_play(reader: &Reader, track: Track, at: Timestamp) -> Result<Self> {
        let replay = reader
            .moment(track, at)
            .map_err(Error::refused)?
            .ok_or("This pane has no recording at this time.")?;
        let (cols, rows, keyframe) = parse_keyframe(&replay.picture).ok_or("The recording is damaged at this time.")?;
        let mut vt = Vt::new(bounded(cols, rows), ScrollbackLimits::default());
        vt.feed(keyframe);
        for (_, entry) in &replay.after {
            match entry {
                TapeEntry::Size { cols, rows } => vt.resize(bounded(*cols, *rows)),
                TapeEntry::Output(bytes) | TapeEntry::Picture(bytes) => vt.feed(bytes),
            }
        }
        let mut screen = Frame::new(vt.size());
        (0..vt.size().rows).for_each(|y| vt.row(y, screen.row_mut(y)));
        Ok(Self {
            screen: Ok(screen),
            cursor_row: vt.cursor_cell().1,
            title: vt.title().to_owned(),
            status: String::new(),
        })
    }

    /// Returns the pane's title at that time, which may be empty.
    #[must_use]
    pub fn title(&self) -> &str {
        &self.title
    }
}

impl Pane for RecordedScreen {
    fn kind(&self) -> &str {
        "recorded"
    }

    fn draw(&mut self, frame: &mut Frame, area: Rect, theme: &ResolvedTheme, _focus: Focus) -> Cursor {
        let area = area.intersect(frame.area());
        match &self.screen {
            Ok(screen) => copy_rows(screen, (self.cursor_row + 1).saturating_sub(area.h), frame, area),
            Err(message) => {
                let mut canvas = Canvas { frame, theme };
                canvas.clear(area);
                canvas.paragraph(area, message, Role::TextDim);
            }
        }
        None
    }

    fn resize(&mut self, _size: Size) {}

    fn input(&mut self, _event: &InputEvent) -> bool {
        false
    }

    fn act(&mut self, _action: &Action) -> Result<(), Refused> {
        self.restart()
    }

    fn status(&self) -> String {
        self.status.clone()
    }

    fn events(&mut self) -> Vec<PaneEvent> {
        Vec::new()
    }

    fn restart(&mut self) -> Result<(), Refused> {
        Err(Refused("a recorded screen is read-only".to_owned()))
    }

    fn is_dead(&self) -> bool {
        false
    }

    fn home(&self) -> Mode {
        Mode::Nav
    }

    fn screen_text(&self) -> String {
        let text = self.screen.as_ref().map_or_else(String::clone, Frame::to_text);
        text.trim_end()
            .lines()
            .flat_map(|line| [line.trim_end(), "\n"])
            .collect()
    }
}
