//! Events that the emulator reports to the session, and the modes a program has set.

use std::path::PathBuf;

use qd_tty::CursorShape;

/// A 24-bit colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
pub struct Rgb {
    /// Red.
    pub r: u8,
    /// Green.
    pub g: u8,
    /// Blue.
    pub b: u8,
}

impl Rgb {
    /// Creates a colour from its components.
    #[must_use]
    pub const fn new(r: u8, g: u8, b: u8) -> Self {
        Self { r, g, b }
    }
}

/// The dark or light colour scheme (mode 2031, `CSI ? 996 n`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Scheme {
    /// Light text on a dark background.
    #[default]
    Dark,
    /// Dark text on a light background.
    Light,
}

/// The colours reported in response to queries (OSC 4, 10, 11, 12).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Palette {
    /// The default foreground.
    pub foreground: Rgb,
    /// The default background.
    pub background: Rgb,
    /// The cursor.
    pub cursor: Rgb,
    /// The sixteen ANSI colours; 16 to 255 are the usual cube and greys.
    pub ansi: [Rgb; 16],
    /// Dark or light.
    pub scheme: Scheme,
}

impl Default for Palette {
    fn default() -> Self {
        const fn c(v: u32) -> Rgb {
            Rgb::new((v >> 16) as u8, (v >> 8) as u8, v as u8)
        }
        Self {
            foreground: c(0xe5e5e5),
            background: c(0x000000),
            cursor: c(0xe5e5e5),
            ansi: [
                c(0x000000),
                c(0xcd0000),
                c(0x00cd00),
                c(0xcdcd00),
                c(0x0000ee),
                c(0xcd00cd),
                c(0x00cdcd),
                c(0xe5e5e5),
                c(0x7f7f7f),
                c(0xff0000),
                c(0x00ff00),
                c(0xffff00),
                c(0x5c5cff),
                c(0xff00ff),
                c(0x00ffff),
                c(0xffffff),
            ],
            scheme: Scheme::Dark,
        }
    }
}

/// Progress of a long job (OSC 9;4).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// Removes the progress indicator.
    Clear,
    /// Percent complete.
    Percent(u8),
    /// Failed, with the percentage if known.
    Error(Option<u8>),
    /// Under way, no percentage known.
    Indeterminate,
    /// Paused, with the percentage if known.
    Paused(Option<u8>),
}

/// A request or notification from the program that the session must handle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VtEvent {
    /// The window title (OSC 0, 2); empty when reset. Control characters are stripped, at most 256 characters.
    Title(String),
    /// The bell rang (several rings between two calls are one event).
    Bell,
    /// A clipboard write (OSC 52).
    Clipboard(Vec<u8>),
    /// A clipboard read (OSC 52 `?`). Reply with [`crate::Vt::answer_clipboard`], or ignore it.
    ClipboardQuery,
    /// The shell's directory (OSC 7, or OSC 9;9).
    Cwd(PathBuf),
    /// A notification (OSC 9, 99, 777).
    Notify {
        /// Its title; may be empty.
        title: String,
        /// Its text.
        body: String,
    },
    /// A prompt begins (OSC 133;A).
    PromptStart,
    /// The prompt ended and command input starts (OSC 133;B).
    InputStart,
    /// The command runs (OSC 133;C).
    CommandStart,
    /// The command finished (OSC 133;D).
    CommandEnd {
        /// The exit status, if the shell reported it.
        exit: Option<i32>,
    },
    /// Progress of a long job (OSC 9;4).
    Progress(Progress),
    /// The program changed the cursor's shape (DECSCUSR).
    CursorShape(CursorShape),
    /// The alternate screen was entered or left; see [`Modes::alt_screen`].
    ScreenSwitched,
}

/// The mouse events that the program has enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MouseTracking {
    /// Mouse tracking is off.
    #[default]
    Nothing,
    /// Presses only (X10, mode 9).
    Press,
    /// Presses and releases (mode 1000).
    Click,
    /// Also motion with a button held (mode 1002).
    Drag,
    /// All motion (mode 1003).
    Motion,
}

/// The encoding of mouse reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MouseEncoding {
    /// Three bytes (up to column and row 223).
    #[default]
    X10,
    /// UTF-8 coordinates (mode 1005).
    Utf8,
    /// SGR (mode 1006).
    Sgr,
    /// Decimal (mode 1015).
    Urxvt,
}

/// The modes a session cares about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Modes {
    /// The alternate screen is shown.
    pub alt_screen: bool,
    /// Cursor keys send `ESC O`.
    pub app_cursor: bool,
    /// The keypad sends its application codes.
    pub app_keypad: bool,
    /// Pastes are bracketed (2004).
    pub bracketed_paste: bool,
    /// Focus changes are reported (1004).
    pub focus_events: bool,
    /// The wheel sends arrows on the alternate screen (1007).
    pub alternate_scroll: bool,
    /// Changes between dark and light are reported (2031).
    pub scheme_events: bool,
    /// Reverse video of the whole screen (DECSCNM).
    pub reverse_screen: bool,
    /// The mouse tracking mode.
    pub mouse: MouseTracking,
    /// The encoding of mouse reports.
    pub mouse_encoding: MouseEncoding,
}
