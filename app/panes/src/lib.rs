//! One module a pane kind: what a pane shows and what it answers. A pane is a screen with no logic of its own: the work
//! is done by an engine, and the place on the screen, the keymap and the modes belong to the multiplexer.

#![cfg_attr(
    not(all(
        feature = "kv",
        feature = "logs",
        feature = "proxy",
        feature = "search",
        feature = "vm",
        target_arch = "x86_64"
    )),
    allow(
        dead_code,
        unused_imports,
        reason = "shared helpers are unused when the panes that call them are left out"
    )
)]

mod access;
mod copy;
mod editor;
mod engine;
#[cfg(feature = "kv")]
mod kv;
#[cfg(feature = "logs")]
mod logs;
pub mod moment;
mod paths;
#[cfg(feature = "logs")]
mod pipeline;
#[cfg(feature = "proxy")]
mod proxy;
mod scratch;
mod screen;
#[cfg(feature = "search")]
mod search;
mod sheet;
mod state;
mod still;
mod terminal;
mod timeline;
#[cfg(all(
    test,
    feature = "kv",
    feature = "logs",
    feature = "proxy",
    feature = "search",
    feature = "vm",
    target_arch = "x86_64"
))]
mod verbs;
#[cfg(all(feature = "vm", target_arch = "x86_64"))]
mod vm;

use std::{
    os::fd::BorrowedFd,
    path::PathBuf,
    time::{Duration, Instant},
};

use qd_core::{Record, Timestamp};
use qd_frame::Frame;
use qd_mux::{Action, Mode, PaneId};
#[cfg(feature = "search")]
use qd_search_live::Source;
use qd_tty::{CursorShape, InputEvent, Rect, Size};
use qd_ui::Look;

pub use copy::copied_words;
pub use editor::editor_at;
pub use engine::{Console, Factories, IdlePane, Page, Surroundings, TestKinds, panic_message, put_wrapped};
#[cfg(feature = "logs")]
pub use logs::log_options;
pub use screen::Screen;
#[cfg(feature = "search")]
pub use search::SearchPane;
pub use still::Still;
pub use terminal::{CopyOnSelect, Keeper, SearchDirection, TerminalOptions, TerminalPane, process_cwd};
pub use timeline::{Recording, Request as TimelineRequest, Timeline};

/// The engines that this build leaves out, by the names of their cargo features.
#[must_use]
pub fn missing_engines() -> Vec<&'static str> {
    let engines = [
        ("kv", cfg!(feature = "kv")),
        ("logs", cfg!(feature = "logs")),
        ("proxy", cfg!(feature = "proxy")),
        ("search", cfg!(feature = "search")),
        ("vm", cfg!(all(feature = "vm", target_arch = "x86_64"))),
    ];
    engines
        .into_iter()
        .filter(|(_, is_built)| !is_built)
        .map(|(name, _)| name)
        .collect()
}

/// Returns the engine that runs panes of `kind`. Most kinds are named after their engine.
#[must_use]
pub fn engine_of(kind: &str) -> &str {
    if kind == "pipeline" { "logs" } else { kind }
}

/// Returns why a pane kind or command cannot be used, if this build leaves its engine out.
#[must_use]
pub fn missing_engine_error(kind: &str) -> Option<String> {
    let engine = missing_engines()
        .into_iter()
        .find(|engine| *engine == engine_of(kind))?;
    Some(if engine == "vm" && !cfg!(target_arch = "x86_64") {
        format!(
            "microVMs are unsupported on {}: they need x86-64",
            std::env::consts::ARCH
        )
    } else {
        format!("this build of qd has no {engine} engine: build it with `--features {engine}`")
    })
}

/// What a pane asks of the session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PaneEvent {
    /// The title changed.
    Title(String),
    /// The bell rang.
    Bell,
    /// A program put text on the clipboard (OSC 52).
    Clipboard(Vec<u8>),
    /// A program asks what is on the clipboard (OSC 52).
    ClipboardQuery,
    /// A program wants to notify the person.
    Notify {
        /// The heading; may be empty.
        title: String,
        /// The text.
        body: String,
    },
    /// The working directory changed.
    Cwd(PathBuf),
    /// A shell began to run a command (OSC 133).
    CommandStarted,
    /// It ended.
    CommandEnded {
        /// Its exit status, where the shell told.
        exit: Option<i32>,
        /// How long it took, where its beginning was seen.
        lasted: Option<Duration>,
    },
    /// The pane's process or engine ended; in words.
    Exited(String),
    /// Copy mode ended by itself (a yank), with what was copied.
    Copied(String),
    /// The same, and it is to be added to what was copied before.
    CopiedMore(String),
    /// A URL is to be opened.
    OpenUrl(String),
    /// Something is to be done as if a person had asked for it: a pane opened with an editor or a shell.
    Do(Box<Action>),
    /// A line of another pane is to be seen.
    Go {
        /// The pane.
        pane: PaneId,
        /// Which of the things it shows, as its source names them.
        part: u32,
        /// The line's number there.
        line: u64,
    },
    /// A moment of a session's recording is to be seen.
    Recorded {
        /// The session.
        session: String,
        /// The moment.
        at: Timestamp,
    },
    /// Text for a shell, before whose prompt it is put as if it was pasted; Enter is the person's.
    ToShell(String),
    /// Copy mode asks for a search text.
    SearchPrompt {
        /// Whether the search runs towards older lines.
        back: bool,
    },
}

impl From<qd_mux::ConsoleOp> for PaneEvent {
    fn from(op: qd_mux::ConsoleOp) -> Self {
        Self::Do(Box::new(op.into()))
    }
}

/// Makes the bytes of a file, on whatever thread.
pub type Export = Box<dyn FnOnce() -> Result<Vec<u8>, String> + Send>;

/// Why a pane refuses an action, in one sentence.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refused(pub String);

/// Whether the pane has the session's focus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Focus {
    /// It has.
    Focused,
    /// It has not.
    Unfocused,
}

/// Where the cursor stands on the screen, and its shape.
pub type Cursor = Option<(u16, u16, CursorShape)>;

/// What every pane does. Every call may be wrapped in `catch_unwind` by the session: a panic is that pane's crash only.
pub trait Pane {
    /// The pane's kind, as layouts name it.
    fn kind(&self) -> &str;

    /// Returns the client address of the KV store that this pane runs, or why the store is not serving.
    fn store_address(&self) -> Option<Result<String, String>> {
        None
    }

    /// Draws into `area` of `frame`; says where the cursor stands, when the pane is focused.
    fn draw(&mut self, frame: &mut Frame, area: Rect, look: &Look, focus: Focus) -> Cursor;

    /// The pane's inside has this size now.
    fn resize(&mut self, size: Size);

    /// Input for the pane; mouse places are relative to its inside. Answers whether it was used.
    fn input(&mut self, event: &InputEvent) -> bool;

    /// An action that is the pane's business (scroll, copy, clear, write, …).
    ///
    /// # Errors
    /// One sentence, when it cannot be done here.
    fn act(&mut self, action: &Action) -> Result<(), Refused>;

    /// Brings a line into view and puts the cursor there. `part` says of which of the things that it shows, as its
    /// [`Pane::source`] does; without it, of the one that is selected.
    ///
    /// # Errors
    /// One sentence, when there is no such line.
    fn go_to(&mut self, _part: Option<u32>, _line: u64) -> Result<(), Refused> {
        Err(Refused("this pane has no lines to go to".to_owned()))
    }

    /// What of it can be searched, as it is now. The ids of its haystacks begin with the pane's number and that of the part,
    /// four bytes each.
    #[cfg(feature = "search")]
    fn source(&mut self, _id: PaneId, _title: &str) -> Option<std::sync::Arc<dyn Source>> {
        None
    }

    /// Selects and opens what one of its records is about: the request, the line, the key. The time cursor is there already.
    ///
    /// # Errors
    /// One sentence, when the pane no longer has it.
    fn reveal(&mut self, _record: &Record) -> Result<(), Refused> {
        Ok(())
    }

    /// When what is selected happened.
    fn selected_time(&self) -> Option<Timestamp> {
        None
    }

    /// Its filter in the shared language, empty while it has none; `None` for a pane without rows to filter.
    fn current_filter(&self) -> Option<String> {
        None
    }

    /// Takes a filter in the place of [`Pane::current_filter`].
    ///
    /// # Errors
    /// What is wrong with it.
    fn apply_filter(&mut self, _text: &str) -> Result<(), Refused> {
        Err(Refused("this pane has no rows to filter".to_owned()))
    }

    /// Returns texts on its screen that the recorder must mask but could not recognise as secrets.
    fn secret_texts(&self) -> Vec<String> {
        Vec::new()
    }

    /// Its flows between two moments as a HAR file, where it has flows.
    fn har(&self, _from: Timestamp, _to: Timestamp) -> Option<Export> {
        None
    }

    /// Text for the right end of the frame's top edge: scroll place, exit status and what to press.
    fn status(&self) -> String;

    /// What is to be said to the session since the last call.
    fn events(&mut self) -> Vec<PaneEvent>;

    /// Starts the pane's process or engine again.
    ///
    /// # Errors
    /// One sentence, when it cannot be started.
    fn restart(&mut self) -> Result<(), Refused>;

    /// Returns what an upgrade of the server would lose in this pane. The upgrade is then refused unless it is forced.
    fn upgrade_blocker(&self) -> Option<String> {
        None
    }

    /// Leaves its state in a scope of [`qd_os::handover`] for the next server, after requests have drained. Returns what
    /// was lost.
    fn suspend(&mut self, _scope: &str) -> Vec<String> {
        Vec::new()
    }

    /// Returns what it could not take over from the previous server.
    fn upgrade_losses(&self) -> &[String] {
        &[]
    }

    /// Whether its process or engine has ended.
    fn is_dead(&self) -> bool;

    /// The visible text, one line a row.
    fn screen_text(&self) -> String;

    /// The whole text, with scrollback.
    fn full_text(&self) -> String {
        self.screen_text()
    }

    /// The mode that the keys are in while the pane has the focus: [`Mode::Nav`] for views of our own.
    fn home(&self) -> Mode {
        Mode::Raw
    }

    /// Whether a prompt of the pane's own takes what is typed now.
    fn prompts(&self) -> bool {
        false
    }

    /// Keys for the hint bar with what they do, the most useful first; for views of our own.
    fn hints(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    /// When it is to be drawn again though nothing wakes the session: what it shows was left behind on purpose, or changes
    /// with the clock. Asked after every drawing, while the pane is seen.
    fn due(&self) -> Option<Instant> {
        None
    }

    /// The terminal inside, where the pane is one.
    fn terminal(&mut self) -> Option<&mut TerminalPane> {
        None
    }

    /// The program's screen inside, where the pane has one: a terminal, or the console of a machine.
    fn screen(&mut self) -> Option<&mut dyn Screen> {
        None
    }

    /// The descriptor to watch for output, where there is one.
    fn fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    /// The process, where there is one.
    fn pid(&self) -> Option<u32> {
        None
    }

    /// Whether something is selected in it.
    fn has_selection(&self) -> bool {
        false
    }

    /// Whether it is scrolled away from its newest line.
    fn is_scrolled(&self) -> bool {
        false
    }

    /// Where the view stands in its history.
    fn scroll(&self) -> Option<qd_ui::pane_frame::Scroll> {
        None
    }
}

/// The beginning of the id of what can be searched in a pane.
pub(crate) fn part_id(pane: PaneId, part: u32) -> Vec<u8> {
    [pane.0.to_be_bytes(), part.to_be_bytes()].concat()
}
