//! Headless terminals: a child process on a PTY, an emulator for its output, and scrollback.
//!
//! [`Terminal`] owns the PTY, the child and a [`Vt`]. A [`Vt`] turns bytes into cells, replies and events, and also
//! works without a process (tests, replay). Both are single-threaded and non-blocking: the caller polls
//! [`Terminal::fd`] and calls [`Terminal::read_turn`]. They never draw, sleep or read the clock. See `README.md` for
//! the design of checkpoints and the holder.

mod codec;
mod error;
mod event;
pub mod fuzz;
mod holder;
mod keys;
mod mouse;
mod program;
mod pty;
mod scrollback;
mod store;
mod vt;

pub use error::{RestoreError, SearchError, TerminalError};
pub use event::{Modes, MouseEncoding, MouseTracking, Palette, Progress, Rgb, Scheme, VtEvent};
pub use holder::{Handshake, HoldOutcome, InheritedState, InheritedTerminal, Link, LinkError, SessionFds, hold};
pub use keys::{KeyModes, ModifyOtherKeys, encode_key};
pub use mouse::encode_mouse;
pub use program::ResolvedProgram;
pub use pty::{
    ExitStatus, Focus, ReadOutcome, ReadStatus, RestoreMode, SpawnSpec, Tap, Terminal, WRITE_QUEUE_MAX, kill_orphans,
    reap_orphans,
};
pub use scrollback::{ClosedBlock, block_number, split_blocks};
pub use store::can_be_held;
pub use vt::{
    CELLS_MAX, CHECKPOINT_FORM, Case, Checkpoint, Direction, LinesCopy, Match, MatchCount, Pos, Query, QueryKind,
    RestoredVt, ScrollbackLimits, Shape, Vt, WordMatch,
};
