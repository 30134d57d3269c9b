//! Former names and interfaces of exported items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use qd_core::Wake;
use qd_frame::{Frame, Style};
use qd_pane::DEFAULT_TIME_CURSOR;
use qd_tty::Rect;

use crate::{Factories, PaneContext, TestKinds};

#[deprecated(note = "renamed to `PaneContext`")]
pub type Surroundings = PaneContext;

impl Factories {
    /// Creates a registry whose panes follow the cursor of [`moment`].
    #[deprecated(note = "use `Factories::with_time_cursor`")]
    #[must_use]
    pub fn new(wake: Wake, tests: TestKinds, context: PaneContext) -> Self {
        Self::with_time_cursor(wake, tests, context, DEFAULT_TIME_CURSOR.clone())
    }
}

/// A time cursor for the whole process.
pub mod moment {
    use qd_core::Timestamp;
    pub use qd_kit::now;

    /// Returns the cursor's version and timestamp.
    #[deprecated(note = "use `TimeCursor::versioned`")]
    pub fn shared() -> (u64, Option<Timestamp>) {
        super::DEFAULT_TIME_CURSOR.versioned()
    }

    /// Moves the cursor and returns its new version.
    #[deprecated(note = "use `TimeCursor::set`")]
    pub fn set(to: Option<Timestamp>) -> u64 {
        super::DEFAULT_TIME_CURSOR.set(to)
    }
}

/// Draws wrapped text and returns the number of rows used.
#[deprecated(note = "use `qd_kit::Canvas::paragraph`")]
pub fn put_wrapped(frame: &mut Frame, area: Rect, text: &str, style: Style) -> u16 {
    let rows = text
        .lines()
        .flat_map(|line| qd_ui::wrap(line, area.w.into()).into_iter().map(|row| &line[row]));
    (area.y..area.bottom()).zip(rows).fold(0, |count, (y, row)| {
        frame.put_str(area.x, y, area.w, row, style);
        count + 1
    })
}

#[deprecated(note = "renamed to `ProcessOwner`")]
pub type Keeper = crate::ProcessOwner;
#[deprecated(note = "renamed to `RecordedScreen`")]
pub type Still = crate::RecordedScreen;

#[deprecated(note = "renamed to `copied_message`")]
#[must_use]
pub fn copied_words(text: &str) -> String {
    crate::copied_message(text)
}
