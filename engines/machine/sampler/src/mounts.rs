//! Watches the sampler's own mount table.

use std::os::fd::OwnedFd;

use qd_inspect::mounts::{Mount, parse};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::Context;

/// The least ticks between reads of an unchanged table, and the average number of mounts that are read per tick. The
/// kernel signals no change when a file system makes itself read-only.
const REREAD_PERIOD: usize = 5;
const MOUNTS_PER_TICK: usize = 20;

/// The mounts of the sampler's own namespace.
#[derive(Default)]
pub(crate) struct MountTable {
    mounts: Vec<Mount>,
    /// An open mountinfo, on which the kernel signals changes.
    watch: Option<OwnedFd>,
    generation: u64,
}

impl MountTable {
    /// Reads the table if it may have changed, and returns whether it did.
    pub(crate) fn refresh(&mut self, cx: &Context) -> bool {
        if let Some(watch) = &self.watch {
            let is_due = cx.is_turn(REREAD_PERIOD.max(self.mounts.len() / MOUNTS_PER_TICK) as u64, 0);
            if poll(&mut [PollFd::new(watch, PollFlags::PRI)], Some(&Timespec::default())) == Ok(0) && !is_due {
                return false;
            }
        } else if cx.is_native {
            self.watch = cx.proc.file("self/mountinfo").ok();
        }
        let Ok(text) = cx.proc.bytes("self/mountinfo") else {
            self.watch = None;
            return false;
        };
        let mounts = parse(&text);
        let has_changed = mounts != self.mounts;
        self.mounts = mounts;
        self.generation += u64::from(has_changed);
        has_changed
    }

    pub(crate) fn mounts(&self) -> &[Mount] {
        &self.mounts
    }

    /// Returns a number that increases with each change.
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns whether procfs has the option `hidepid` and hides processes from this user.
    pub(crate) fn hides_processes(&self, cx: &Context) -> bool {
        self.mounts.iter().any(Mount::hides_processes) && cx.proc.file("1/stat").is_err()
    }
}
