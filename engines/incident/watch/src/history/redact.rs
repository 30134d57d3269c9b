//! Redacts the text in samples and findings.
//!
//! Everything that a user or a program can name passes the rules, since a custom rule can match anything.

use std::{borrow::Cow, collections::HashMap, net::SocketAddr, sync::Arc};

use qd_host_model::{
    Cgroup, Culprit, DeletedFile, Disk, Filesystem, Finding, Interface, Machine, OomKill, Process, ProcessExit,
    ProcessId, ProcessInfo, Sample, Socket, Unit,
};
use qd_redact::{MARKER, Redactor};

/// A value whose text can hold secrets.
pub(super) trait Redact {
    fn redact(&mut self, rules: &Redactor);
}

impl Redact for String {
    fn redact(&mut self, rules: &Redactor) {
        if let Cow::Owned(text) = rules.text(self) {
            *self = text;
        }
    }
}

impl Redact for Arc<str> {
    fn redact(&mut self, rules: &Redactor) {
        if let Cow::Owned(text) = rules.text(self) {
            *self = text.into();
        }
    }
}

impl<T: Redact + Clone> Redact for Arc<T> {
    fn redact(&mut self, rules: &Redactor) {
        Arc::make_mut(self).redact(rules);
    }
}

impl<T: Redact> Redact for Option<T> {
    fn redact(&mut self, rules: &Redactor) {
        self.iter_mut().for_each(|value| value.redact(rules));
    }
}

impl<T: Redact> Redact for Vec<T> {
    fn redact(&mut self, rules: &Redactor) {
        self.iter_mut().for_each(|value| value.redact(rules));
    }
}

/// A process with its application.
impl Redact for (ProcessId, Arc<str>) {
    fn redact(&mut self, rules: &Redactor) {
        self.1.redact(rules);
    }
}

/// A writer of a file system, with its path.
impl Redact for (ProcessId, String, u64) {
    fn redact(&mut self, rules: &Redactor) {
        self.1.redact(rules);
    }
}

macro_rules! redact_fields {
    ($($name:ty: $($field:ident),+;)+) => {$(
        impl Redact for $name {
            fn redact(&mut self, rules: &Redactor) {
                $(self.$field.redact(rules);)+
            }
        }
    )+};
}

redact_fields! {
    Sample: machine, processes, exits, oom_kills, disks, filesystems, deleted_files, interfaces, sockets, cgroups, units,
        notices;
    Machine: hostname;
    Process: info, wait_channel;
    ProcessExit: name, process;
    OomKill: name, cgroup, process;
    Disk: name;
    Filesystem: mount_point, source, writers;
    DeletedFile: path;
    Interface: name;
    Cgroup: path;
    Unit: name, cgroup, description;
    Finding: subject, summary, evidence, advice, culprit, cgroup, unit;
    Culprit: name, process;
}

/// A few command lines of the size that Linux allows would exceed the size limit of a frame.
const MAX_STORED_COMMAND_BYTES: usize = 128 << 10;

impl Redact for ProcessInfo {
    fn redact(&mut self, rules: &Redactor) {
        if let Some(command) = &mut self.command {
            *command = rules.arguments(command);
            // The cut follows redaction, which might not recognize half of a secret.
            let text = command.join("\0");
            if text.len() > MAX_STORED_COMMAND_BYTES {
                let kept = &text[..text.floor_char_boundary(MAX_STORED_COMMAND_BYTES - '…'.len_utf8())];
                *command = format!("{kept}…").split('\0').map(str::to_owned).collect();
            }
        }
        self.name.redact(rules);
        self.user.redact(rules);
        self.cgroup.redact(rules);
        self.other_cgroups.redact(rules);
        self.unit.redact(rules);
        self.application.redact(rules);
    }
}

impl Redact for Socket {
    /// An address that a custom rule matches becomes unknown.
    fn redact(&mut self, rules: &Redactor) {
        self.path.redact(rules);
        if rules.has_custom_rules() {
            let is_secret = |address: &mut SocketAddr| !rules.find(address.to_string().as_bytes()).is_empty();
            self.local.take_if(is_secret);
            self.peer.take_if(is_secret);
        }
    }
}

/// Restores what lookups by name need after redaction: cgroups are sorted, and no name occurs twice.
///
/// Items whose names became equal are left out, since their rates would be computed from each other's counters.
pub(super) fn restore_keys(sample: &mut Sample) {
    let count = drop_ambiguous(&mut sample.cgroups, |cgroup| &cgroup.path)
        + drop_ambiguous(&mut sample.disks, |disk| &disk.name)
        + drop_ambiguous(&mut sample.interfaces, |interface| &interface.name);
    if count > 0 {
        sample.notices.push(format!(
            "{count} cgroups, disks or interfaces are hidden, because their redacted names are equal."
        ));
    }
    sample.cgroups.sort_by(|a, b| a.path.cmp(&b.path));
}

/// Returns the number of removed items.
fn drop_ambiguous<T>(items: &mut Vec<T>, name: impl Fn(&T) -> &str) -> usize {
    let mut counts = HashMap::<String, usize>::new();
    for redacted in items.iter().map(&name).filter(|name| name.contains(MARKER)) {
        *counts.entry(redacted.to_owned()).or_default() += 1;
    }
    let before = items.len();
    items.retain(|item| counts.get(name(item)).is_none_or(|count| *count == 1));
    before - items.len()
}
