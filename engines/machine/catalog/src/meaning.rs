//! The result of classifying a log entry.

use qd_host_model::{evidence::ErrorClass, stores::StoreFault};

/// The word in a next step that stands for the setting with its file and line.
pub const SETTING_PLACEHOLDER: &str = "{setting}";

/// Declares [`Tag`] together with the name that each variant has in a file.
macro_rules! tags {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// One thing that a log entry means. An entry may have several, or none.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Tag {
            $($(#[$doc])* $variant,)*
        }

        impl Tag {
            pub(crate) const NAMES: &[(&str, Self)] = &[$(($name, Self::$variant),)*];
        }
    };
}

tags! {
    /// A unit of the service's work succeeded.
    Success = "success",
    /// Something failed.
    Failure = "failure",
    /// Nothing failed, whatever the entry's level and words.
    Routine = "routine",
    /// Healthy servers log it too. It is counted at its level, but explains nothing.
    Noise = "noise",
    /// The work goes on after it, so it shows no harm by itself.
    Nonfatal = "nonfatal",
    /// A server has finished its start.
    Ready = "ready",
    /// It could explain a problem: a failure, a warning, or a refusal that is logged as information.
    Trouble = "trouble",
    /// As a warning, it has the words of a failure. Redis has no higher level.
    Severe = "severe",
    /// It follows a failure without giving the reason.
    Generic = "generic",
    /// It belongs to the entry before it.
    Detail = "detail",
    /// It quotes a client's statement, whose words mean nothing.
    Statement = "statement",
    /// A part of the configuration was not applied.
    Declined = "declined",
    /// An application failed to start, and its server runs on without it.
    Undeployed = "undeployed",
    /// It may be about a variable of the environment that is not set.
    MissingVariable = "missing-variable",
    /// Any remote client can cause it.
    ClientFault = "client-fault",
    /// The server refused a client or its credentials.
    Rejection = "rejection",
    /// It has the words with which a server turns a client away.
    Refusal = "refusal",
    /// It names a state of this machine that no client can cause, such as a file's mode.
    LocalReason = "local-reason",
    /// A client has broken off a handshake, because the server's certificate has expired.
    ExpiryAlert = "expiry-alert",
    /// One statement, form or link was invalid.
    BadInput = "bad-input",
    /// A conflict between statements, which applications expect and handle.
    Conflict = "conflict",
    /// In a database's log, a statement or login that it rejected.
    RejectedStatement = "rejected-statement",
    /// A database refused a local login without a password, such as that of qd.
    LocalLogin = "local-login",
    /// The server's own rate limit turned a request away.
    RateLimit = "rate-limit",
    /// It is about a client's request.
    Incoming = "incoming",
    /// It is about a connection that the program made itself.
    Outgoing = "outgoing",
    /// A proxy could not pass a request on.
    UpstreamFailure = "upstream-failure",
    /// It reports only that another service failed.
    PeerFailure = "peer-failure",
    /// It has a reply in which a database reports a fault of its own.
    ServerFault = "server-fault",
    /// It is about a file or directory.
    FileAccess = "file-access",
    /// A web server responds with 404 if this is about the requested file.
    MissingPage = "missing-page",
    /// A web server responds with 403 if this is about the requested file.
    Forbidden = "forbidden",
    /// The server has answered one request with a 4xx status, so it does not explain a 5xx.
    ClientStatus = "client-status",
    /// It may be about a connection that failed or is awaited.
    Connection = "connection",
    /// It may be about a host name that does not resolve.
    Lookup = "lookup",
    /// It may be about a value that cannot be parsed.
    InvalidValue = "invalid-value",
    /// It may be about a call to another service.
    Call = "call",
    /// It has the name of a grave level or of an exception.
    ErrorWord = "error-word",
    /// The program waits or tries again.
    Waiting = "waiting",
    /// A command that sudo or cron ran.
    Command = "command",
    /// A process was killed for lack of memory.
    OomKill = "oom-kill",
    /// The machine shuts down or boots.
    Reboot = "reboot",
    /// A process ended abnormally.
    Crash = "crash",
    /// A slow statement, a wait for a lock, or a pause.
    Delay = "delay",
    /// A fault that is logged below the level of errors, such as a link that is down.
    Fault = "fault",
    /// A service stops.
    Stop = "stop",
    /// A process ended by SIGTERM, so its stop was requested.
    Terminated = "terminated",
    /// A service reads its configuration again.
    Reload = "reload",
    /// After a reload, it shows that the program has read its configuration.
    ReloadTaken = "reload-taken",
    /// After a reload, it shows that the program has rejected all or part of its configuration.
    ReloadFailed = "reload-failed",
    /// After a reload, it names a changed setting that only a restart applies.
    NeedsRestart = "needs-restart",
    /// A release, rollback or migration.
    Deployment = "deployment",
    /// A service starts.
    Start = "start",
}

/// A set of tags.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tags(u64);

const _: () = assert!(Tag::NAMES.len() <= u64::BITS as usize);

impl Tags {
    pub(crate) const fn new(tags: &[Tag]) -> Self {
        match tags {
            [] => Self(0),
            [first, rest @ ..] => Self((1 << *first as u64) | Self::new(rest).0),
        }
    }

    pub(crate) fn has(self, tag: Tag) -> bool {
        self.0 & (1 << tag as u64) != 0
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn set(&mut self, tag: Tag, is_set: bool) {
        let bit = 1 << tag as u64;
        self.0 = if is_set { self.0 | bit } else { self.0 & !bit };
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(crate) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

/// The effect of a line on a state of a key-value store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StateChange {
    /// The line counts towards the state.
    Begins,
    /// The state is over.
    Ends,
    /// The line gives a reason for the state.
    Explains,
}

/// The meaning of a log entry.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Meaning {
    /// The kind of failure that its words describe, also if its level denies a failure.
    pub class: ErrorClass,
    /// The words that decided the class, in lower case.
    pub phrase: Option<&'static str>,
    /// The catalogue's own words for what the entry means.
    pub reason: Option<&'static str>,
    /// The names of the setting that causes the entry, separated by spaces. The first is the one to show.
    pub setting: Option<&'static str>,
    /// The name of the program in whose configuration that setting is.
    pub setting_owner: Option<&'static str>,
    /// What repairs the fault, in the imperative and without a final period. It may have [`SETTING_PLACEHOLDER`].
    pub next_step: Option<&'static str>,
    /// For a fault that is logged once and lasts: the text, in lower case, with which its program logs the end.
    pub lasts_until: Option<&'static str>,
    /// Whether a program's message decided between success, failure, routine and noise, and not the level or a word.
    pub is_stated: bool,
    pub(crate) tags: Tags,
    pub(crate) states: Vec<(StateChange, StoreFault)>,
}

impl Meaning {
    /// Returns whether it includes this.
    #[must_use]
    pub fn has(&self, tag: Tag) -> bool {
        self.tags.has(tag)
    }

    /// Returns whether the entry is known to explain no problem, whatever its level.
    #[must_use]
    pub fn is_harmless(&self) -> bool {
        const HARMLESS: Tags = Tags::new(&[Tag::Success, Tag::Routine, Tag::Noise, Tag::Ready, Tag::Detail]);
        !self.tags.intersection(HARMLESS).is_empty()
    }

    /// Returns whether the entry has this effect on a store's state.
    #[must_use]
    pub fn changes(&self, change: StateChange, fault: StoreFault) -> bool {
        self.states.contains(&(change, fault))
    }
}
