//! Recognises stops, starts, deployments and commands by their meaning in the catalogue.

use qd_catalog::Tag;
use qd_core::Severity;
use qd_host_model::evidence::ErrorClass;
use qd_watch_evidence::LogEntry;

/// The meaning of a line. If several apply, the first counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum EventKind {
    /// A command that sudo or cron ran.
    Command,
    OomKill,
    Reboot,
    Crash,
    /// A slow statement, a wait for a lock, or a pause.
    Delay,
    Error,
    Stop,
    Reload,
    Deployment,
    Start,
    Warning,
    Other,
}

const KINDS: [(Tag, EventKind); 10] = [
    (Tag::Command, EventKind::Command),
    (Tag::OomKill, EventKind::OomKill),
    (Tag::Reboot, EventKind::Reboot),
    (Tag::Crash, EventKind::Crash),
    (Tag::Delay, EventKind::Delay),
    (Tag::Fault, EventKind::Error),
    (Tag::Stop, EventKind::Stop),
    (Tag::Reload, EventKind::Reload),
    (Tag::Deployment, EventKind::Deployment),
    (Tag::Start, EventKind::Start),
];

impl EventKind {
    pub(super) fn from_entry(entry: &LogEntry) -> Self {
        let meaning = entry.meaning();
        let stated = KINDS
            .into_iter()
            .filter(|(tag, _)| meaning.has(*tag))
            .map(|(_, kind)| kind);
        // PostgreSQL logs some failures at its level for information.
        let is_exhausted = matches!(entry.message.class, ErrorClass::NoSpace | ErrorClass::Descriptors);
        let own = if entry.is_error || is_exhausted {
            Self::Error
        } else if entry.duration.is_some_and(|it| it.as_secs() >= 1) {
            Self::Delay
        } else if entry.level >= Some(Severity::Warn) && !meaning.has(Tag::Routine) {
            Self::Warning
        } else {
            Self::Other
        };
        if entry.message.is_client_fault {
            return own;
        }
        match stated.fold(own, Self::min) {
            Self::Crash if meaning.has(Tag::Terminated) => Self::Stop,
            Self::Deployment if own == Self::Warning => own,
            kind => kind,
        }
    }

    /// Returns whether a service ends with it.
    pub(super) fn is_exit(self) -> bool {
        matches!(self, Self::OomKill | Self::Reboot | Self::Crash | Self::Stop)
    }
}

/// Returns the command in a line of sudo or cron.
pub(super) fn command(line: &str) -> &str {
    let scheduled = || Some(line.split_once("CMD (")?.1.trim_end_matches(')').trim());
    (line.split_once("COMMAND=").map(|it| it.1))
        .or_else(scheduled)
        .unwrap_or(line)
}

/// Returns the file name of a command's program.
pub(super) fn program(command: &str) -> &str {
    let path = command.split(' ').next().unwrap_or_default();
    path.rsplit('/').next().unwrap_or_default()
}

/// Returns the name of the service or process that a line of a supervisor or the kernel is about.
pub(super) fn subject(kind: EventKind, text: &str) -> Option<&str> {
    let after = |marker| super::history::words(text.split_once(marker)?.1).next();
    let unit = || super::history::words(text).take(6).find(|it| it.ends_with(".service"));
    match kind {
        EventKind::OomKill => unit().or_else(|| after(" (")),
        EventKind::Crash if text.contains("]: segfault at") => text
            .split_once("]: segfault at")?
            .0
            .rsplit_once('[')?
            .0
            .rsplit(' ')
            .next(),
        EventKind::Crash | EventKind::Stop | EventKind::Start | EventKind::Reload => {
            let mut supervised = ["exited: ", "stopped: ", "spawned: "].into_iter();
            unit().or_else(|| after(supervised.find(|it| text.starts_with(it))?))
        }
        EventKind::Other | EventKind::Deployment if text.contains(".service") => unit(),
        _ => None,
    }
}

/// Returns the effect of a command such as `systemctl stop nginx`, and the name of its service.
pub(super) fn commanded(command: &str) -> Option<(EventKind, &str)> {
    let arguments = Vec::from_iter(command.split(' ').skip(1).filter(|it| !it.starts_with('-')));
    match (program(command), &arguments[..]) {
        ("systemctl" | "supervisorctl" | "docker" | "podman", [verb, name]) | ("service", [name, verb]) => {
            match *verb {
                "stop" | "kill" => Some((EventKind::Stop, name)),
                "start" | "restart" => Some((EventKind::Start, name)),
                _ => None,
            }
        }
        _ => None,
    }
}
