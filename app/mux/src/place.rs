//! Lengths, floating pane coordinates, colours and options for new panes, with the text forms that the command line and
//! layout files share.

use std::{fmt, str::FromStr};

use qd_tty::{Rect, Size};
use serde::{Deserialize, Serialize};

use crate::ids::{Direction, ParseWordError};

/// A length along one side of a tab's area.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Measure {
    /// A number of cells.
    Cells(u16),
    /// A percentage of the side, 0 to 100.
    Percent(u8),
}

impl Measure {
    /// Returns the length in cells, on a side of `total` cells.
    #[must_use]
    pub fn of(self, total: u16) -> u16 {
        match self {
            Self::Cells(n) => n.min(total),
            Self::Percent(p) => u16::try_from(u32::from(total) * u32::from(p.min(100)) / 100).unwrap_or(total),
        }
    }
}

impl fmt::Display for Measure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cells(n) => n.fmt(f),
            Self::Percent(p) => write!(f, "{p}%"),
        }
    }
}

impl FromStr for Measure {
    type Err = ParseWordError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let found = match s.strip_suffix('%') {
            Some(p) => p.trim().parse().ok().filter(|p| *p <= 100).map(Self::Percent),
            None => s.trim().parse().ok().map(Self::Cells),
        };
        found.ok_or_else(|| ParseWordError {
            value: s.to_owned(),
            what: "a length",
            expected: "a number of cells, or a percentage such as 50%".to_owned(),
        })
    }
}

/// A floating pane's position and size within its tab. The default is centred, at half the tab's size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Coordinates {
    /// Its first column.
    pub x: Option<Measure>,
    /// Its first row.
    pub y: Option<Measure>,
    /// Its width, including the frame.
    pub width: Option<Measure>,
    /// Its height, including the frame.
    pub height: Option<Measure>,
}

/// The minimum default size of a floating pane.
const MIN_DEFAULT_SIZE: (u16, u16) = (40, 10);

impl Coordinates {
    /// Converts a rectangle within `area` to coordinates in cells.
    #[must_use]
    pub const fn exactly(rect: Rect, area: Rect) -> Self {
        Self {
            x: Some(Measure::Cells(rect.x.saturating_sub(area.x))),
            y: Some(Measure::Cells(rect.y.saturating_sub(area.y))),
            width: Some(Measure::Cells(rect.w)),
            height: Some(Measure::Cells(rect.h)),
        }
    }

    /// Overrides the fields that are set in `newer`.
    #[must_use]
    pub fn with(self, newer: Self) -> Self {
        Self {
            x: newer.x.or(self.x),
            y: newer.y.or(self.y),
            width: newer.width.or(self.width),
            height: newer.height.or(self.height),
        }
    }

    /// Computes the rectangle, which is always inside `area` and empty only if `area` is. `step` cascades panes that
    /// have no explicit position.
    #[must_use]
    pub fn solve(self, area: Rect, step: u16) -> Rect {
        let length = |given: Option<Measure>, total: u16, least: u16| {
            let n = given.map_or_else(|| (total / 2).max(least), |m| m.of(total));
            n.clamp(total.min(1), total)
        };
        let w = length(self.width, area.w, MIN_DEFAULT_SIZE.0);
        let h = length(self.height, area.h, MIN_DEFAULT_SIZE.1);
        let start = |given: Option<Measure>, total: u16, len: u16, by: u16| {
            let free = total - len;
            match given {
                Some(m) => m.of(total).min(free),
                None => (free / 2).saturating_add(by).min(free),
            }
        };
        let step = step % 8;
        let x = start(self.x, area.w, w, step * 2);
        let y = start(self.y, area.h, h, step);
        Rect::new(area.x + x, area.y + y, w, h)
    }
}

/// The position of a new pane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PanePosition {
    /// Beside the focused pane. By default, splits its longer side.
    Tiled(Option<Direction>),
    /// Floating over the others.
    Floating {
        /// Position and size.
        at: Coordinates,
        /// Whether it stays visible when the floating panes are hidden.
        pinned: bool,
    },
    /// In the focused pane's place, until it closes.
    InPlace {
        /// Close the replaced pane instead of restoring it later.
        close_replaced: bool,
    },
    /// On the focused pane's stack.
    Stacked,
}

/// The smallest content area in which an engine's view is usable.
const MIN_VIEW_SIZE: Size = Size::new(60, 12);

/// Returns the side on which a pane with this content size has room for an engine's view beside itself. With `None`,
/// the view needs a tab of its own.
#[must_use]
pub fn side_for_view(size: Size) -> Option<Direction> {
    // A split adds two sides of frames.
    let half = |length: u16| length.saturating_sub(2) / 2;
    let fits = |cols, rows| cols >= MIN_VIEW_SIZE.cols && rows >= MIN_VIEW_SIZE.rows;
    if fits(half(size.cols), size.rows) {
        Some(Direction::Right)
    } else {
        fits(size.cols, half(size.rows)).then_some(Direction::Down)
    }
}

/// Whether the focus goes to a new pane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum FocusPolicy {
    /// Focus the new pane.
    #[default]
    Yes,
    /// Keep the current focus.
    No,
}

/// The event that a blocking `new-pane` waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum WaitCondition {
    /// The pane closes.
    Closed,
    /// The program exits, or the pane closes.
    Exit,
    /// The program exits with status 0, or the pane closes.
    Success,
    /// The program fails, or the pane closes.
    Failure,
}

/// A 24-bit colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rgb(pub u8, pub u8, pub u8);

impl fmt::Display for Rgb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{:02x}{:02x}{:02x}", self.0, self.1, self.2)
    }
}

impl FromStr for Rgb {
    type Err = ParseWordError;

    /// Parses `#rrggbb`, `#rgb` or X11's `rgb:rr/gg/bb`.
    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let byte = |h: &str| u8::from_str_radix(h, 16).ok();
        let hex = |h: &str| {
            let all: Vec<u8> = h.chars().filter_map(|c| c.to_digit(16)?.try_into().ok()).collect();
            match (all.as_slice(), h.len()) {
                ([r, g, b], 3) => Some(Self(r * 17, g * 17, b * 17)),
                ([a, b, c, d, e, f], 6) => Some(Self(a * 16 + b, c * 16 + d, e * 16 + f)),
                _ => None,
            }
        };
        let found = if let Some(h) = s.strip_prefix('#') {
            hex(h)
        } else if let Some(parts) = s.strip_prefix("rgb:") {
            let parts: Vec<u8> = parts.split('/').filter(|p| p.len() == 2).filter_map(byte).collect();
            match parts.as_slice() {
                [r, g, b] => Some(Self(*r, *g, *b)),
                _ => None,
            }
        } else {
            None
        };
        found.ok_or_else(|| ParseWordError {
            value: s.to_owned(),
            what: "a colour",
            expected: "a colour such as #1e1e2e".to_owned(),
        })
    }
}

/// Per-pane settings: frame, default colours and input synchronization.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct PaneStyle {
    /// Draw no frame.
    pub borderless: bool,
    /// Default foreground colour.
    pub fg: Option<Rgb>,
    /// Default background colour.
    pub bg: Option<Rgb>,
    /// Exclude the pane from synchronized input.
    pub unsynced: bool,
}
