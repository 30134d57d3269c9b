//! The name of the program that runs in a shell, for the pane's frame.
//!
//! Starting or ending a program comes with output: the echo of Enter, or the next prompt. So the name is checked with
//! the timer that output starts anyway ([`super::settle`]), and never while a key is echoed or the terminal rests.

use std::time::{Duration, Instant};

use super::Slot;
use crate::process::job;

/// The shortest time between checks of a terminal that keeps printing.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct ForegroundProgram {
    name: Option<String>,
    checked: Option<Instant>,
}

impl Slot {
    /// Returns the title for the frame: `label`, and the program that runs in the shell.
    pub(crate) fn frame_title(&self, label: &str) -> String {
        match self.foreground.name.as_deref() {
            Some(name) if self.is_alive() && name != label => format!("{label} \u{25b8} {name}"),
            _ => label.to_owned(),
        }
    }

    /// Returns whether a terminal that is not idle yet should be checked.
    pub(super) fn is_foreground_stale(&self, now: Instant) -> bool {
        self.foreground.checked.is_none_or(|at| now >= at + CHECK_INTERVAL)
    }

    /// Reads the name of a shell's foreground job, and marks the pane for redrawing if that has changed.
    pub(super) fn check_foreground(&mut self, now: Instant) {
        if !self.is_shell() {
            return;
        }
        let name = self.terminal().and_then(|pane| {
            let (shell, group) = (pane.engine().pid()?, pane.engine().foreground_group()?);
            (group != shell).then(|| job::group_name(group, shell))?
        });
        self.generation += u64::from(name != self.foreground.name);
        self.foreground = ForegroundProgram {
            name,
            checked: Some(now),
        };
    }
}
