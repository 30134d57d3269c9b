//! Command lines and user names, both of which can block.

use std::{collections::HashMap, ffi::CStr, mem::MaybeUninit, ptr, sync::Arc, time::Instant};

use qd_host_model::{ProcessId, ProcessInfo, Sample};
use qd_inspect::{Dir, fields};

use super::{Entry, applications::Origin};
use crate::{Context, update_shared, workers::Workers};

const MAX_CACHED_USERS: usize = 8192;

/// The values that are read from a process's memory.
struct Reading {
    command: Vec<String>,
    origin: Option<Origin>,
}

pub(super) struct NameReader {
    /// Reading a command line needs the process's memory lock, which is held during a page fault on a hung mount.
    commands: Workers<ProcessId, Option<Reading>>,
    /// A lookup may go to a directory server.
    lookups: Workers<u32, Option<String>>,
    users: HashMap<u32, Option<String>>,
}

impl NameReader {
    pub(super) fn new() -> Self {
        Self {
            commands: Workers::new("qd-host-cmdline", 16).with_inline_fallback(),
            lookups: Workers::new("qd-host-users", 2).with_inline_fallback(),
            users: HashMap::new(),
        }
    }

    /// Starts to read a command line. Returns false if an earlier read has not finished.
    pub(super) fn request_command(&mut self, proc: &Arc<Dir>, entry: &Entry) -> bool {
        let proc = Arc::clone(proc);
        let (thread, wants_origin) = (entry.thread, entry.wants_origin);
        self.commands.submit(entry.process.id, move || {
            let cmdline = proc.head(format!("{thread}/cmdline"), fields::MAX_COMMAND_SIZE).ok()?;
            // It is empty during `exec` and `exit`.
            let command = Some(fields::command(&cmdline)).filter(|command| !command.is_empty())?;
            let origin = wants_origin.then(|| Origin::read(&proc, thread)).flatten();
            Some(Reading { command, origin })
        })
    }

    /// Returns a cached user name, and starts to look up one that is not cached.
    pub(super) fn user(&mut self, uid: u32) -> Option<String> {
        if !self.users.contains_key(&uid) {
            self.lookups.submit(uid, move || user_name(uid));
        }
        self.users.get(&uid)?.clone()
    }

    pub(super) fn wait(&self, deadline: Instant) {
        self.lookups.wait(Instant::now());
        self.commands.wait(deadline);
        self.lookups.wait(deadline);
    }

    /// Stores the results in `entries`, which are sorted by pid. Returns whether a command or an origin has changed.
    pub(super) fn finish(&mut self, cx: &Context, entries: &mut [Entry], sample: &mut Sample) -> bool {
        self.wait(cx.worker_deadline());
        let mut has_changed = false;
        for (id, reading) in self.commands.collect() {
            if let Ok(index) = entries.binary_search_by_key(&id, |entry| entry.process.id)
                && let Some(Reading { command, origin }) = reading
            {
                let entry = &mut entries[index];
                if origin.is_some() && origin != entry.origin {
                    entry.origin = origin;
                    has_changed = true;
                }
                // A server that shows its state in its title would otherwise cause work at rest.
                let is_young = sample.uptime.saturating_sub(id.since_boot()) < super::YOUNG_AGE;
                has_changed |= is_young && entry.process.info.command.as_ref() != Some(&command);
                edit_info(entry, |info| info.command = Some(command));
            }
        }
        for (uid, name) in self.lookups.collect() {
            for entry in entries.iter_mut().filter(|entry| entry.process.info.uid == Some(uid)) {
                edit_info(entry, |info| info.user.clone_from(&name));
            }
            if self.users.len() >= MAX_CACHED_USERS {
                self.users.clear();
            }
            self.users.insert(uid, name);
        }
        if self.commands.is_exhausted() || self.commands.lacks_threads() {
            sample
                .notices
                .push("Command lines are stale or missing because too many reads of them hang.".to_owned());
        }
        has_changed
    }
}

pub(super) fn edit_info(entry: &mut Entry, edit: impl FnOnce(&mut ProcessInfo)) {
    let mut info = (*entry.process.info).clone();
    edit(&mut info);
    let mut process = (*entry.process).clone();
    update_shared(&mut process.info, info);
    update_shared(&mut entry.process, process);
}

#[allow(unsafe_code)]
fn user_name(uid: u32) -> Option<String> {
    let mut record = MaybeUninit::<libc::passwd>::uninit();
    let mut strings = vec![0; 16 * 1024];
    let mut found = ptr::null_mut();
    // SAFETY: all pointers are valid for writes, and the length is that of `strings`.
    let status = unsafe {
        libc::getpwuid_r(
            uid,
            record.as_mut_ptr(),
            strings.as_mut_ptr(),
            strings.len(),
            &raw mut found,
        )
    };
    if status != 0 || found.is_null() {
        return None;
    }
    // SAFETY: on success `found` points to `record`, whose name is a C string in `strings`.
    let name = unsafe { CStr::from_ptr((*found).pw_name) };
    Some(name.to_string_lossy().into_owned())
}
