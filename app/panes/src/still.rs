//! A pane's screen as it was at a moment, played back from its tape.

use qd_core::Timestamp;
use qd_frame::Frame;
use qd_mux::{Action, Mode};
use qd_recorder::{Piece, Reader, Track, picture_size};
use qd_terminal::{ScrollbackLimits, Vt};
use qd_tty::{Attrs, Cell, InputEvent, Rect, Size};
use qd_ui::{Look, Role};

use crate::{Cursor, Focus, Pane, PaneEvent, Refused, put_wrapped};

/// A recorded screen, or the sentence that stands for one. It takes no input.
pub struct Still {
    screen: Result<Frame, String>,
    /// The row that is kept in sight where there is not room for all.
    cursor_row: u16,
    title: String,
    status: String,
}

/// A size of a file that anybody may have made.
fn bounded(cols: u16, rows: u16) -> Size {
    Size::new(cols.clamp(1, 1000), rows.clamp(1, 500))
}

impl Still {
    /// One that only says something.
    #[must_use]
    pub fn saying(words: &str) -> Self {
        Self {
            screen: Err(words.to_owned()),
            cursor_row: 0,
            title: String::new(),
            status: String::new(),
        }
    }

    /// Plays a tape up to a moment. It reads the disk, so it is not for the session's thread.
    #[must_use]
    pub fn play(reader: &Reader, track: Track, at: Timestamp) -> Self {
        let still = Self::try_play(reader, track, at).unwrap_or_else(|why| Self::saying(&why));
        Self {
            status: format!("as at {}", at.time_of_day(&crate::moment::now().zone)),
            ..still
        }
    }

    fn try_play(reader: &Reader, track: Track, at: Timestamp) -> Result<Self, String> {
        let moment = reader
            .moment(track, at)
            .map_err(|e| e.to_string())?
            .ok_or("Nothing of this pane is recorded at this time.")?;
        let (cols, rows, picture) = picture_size(&moment.picture).ok_or("The recording of this moment is damaged.")?;
        let mut vt = Vt::new(bounded(cols, rows), ScrollbackLimits::default());
        vt.feed(picture);
        for (_, piece) in &moment.after {
            match piece {
                Piece::Size { cols, rows } => vt.resize(bounded(*cols, *rows)),
                Piece::Output(bytes) | Piece::Picture(bytes) => vt.feed(bytes),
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

    /// What the pane called itself then; may be empty.
    #[must_use]
    pub fn title(&self) -> &str {
        &self.title
    }
}

impl Pane for Still {
    fn kind(&self) -> &str {
        "recorded"
    }

    fn draw(&mut self, frame: &mut Frame, area: Rect, look: &Look, _focus: Focus) -> Cursor {
        let area = area.intersect(frame.area());
        frame.fill(area, Cell::BLANK);
        match &self.screen {
            _ if area.is_empty() => {}
            Err(words) => drop(put_wrapped(frame, area, words, look.style(Role::TextDim))),
            Ok(screen) => {
                let (top, width) = (
                    (self.cursor_row + 1).saturating_sub(area.h),
                    usize::from(area.w.min(screen.size().cols)),
                );
                for (y, from) in (area.y..area.bottom()).zip(top..screen.size().rows) {
                    let row = &mut frame.row_mut(y)[usize::from(area.x)..][..width];
                    row.copy_from_slice(&screen.row(from)[..width]);
                    if let Some(cut) = row.last_mut().filter(|c| c.attrs.contains(Attrs::WIDE)) {
                        *cut = Cell::BLANK;
                    }
                }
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
        Err(Refused("this is a recorded screen".to_owned()))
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
