//! The hosts of a fleet, and what they share.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use tokio::sync::Semaphore;

use crate::{
    Host, Questions, Target,
    link::{Askpass, Installer, Logins, Sudo},
};

/// Each query without a collector has a host's logs in memory.
const MAX_SHELL_QUERIES: usize = 4;

/// How a fleet connects.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The most hosts that connect, or run a command, at once.
    pub parallel: usize,
    /// The time until a host's shell must respond. It stops while the user is asked.
    pub connect_timeout: Duration,
    /// Whether that time overrides ssh's `ConnectTimeout` even if it is the default. Any other time always does.
    pub is_connect_timeout_explicit: bool,
    /// The time that a connected host has for a request.
    pub timeout: Option<Duration>,
    /// Whether the collector may be copied. With `None` the user is asked.
    pub may_install: Option<bool>,
    /// The collectors to copy, one for each architecture. The one beside qd is the default.
    pub collectors: Vec<PathBuf>,
    /// Whether requests run through sudo.
    pub uses_sudo: bool,
    /// Whether someone answers [`Fleet::questions`].
    pub is_interactive: bool,
    /// A path that runs qd.
    pub executable: PathBuf,
}

impl Settings {
    /// The default of [`Settings::parallel`].
    pub const PARALLEL: usize = 64;
    /// The default of [`Settings::timeout`].
    pub const TIMEOUT: Duration = Duration::from_secs(60);

    /// Returns the defaults.
    pub fn new(executable: PathBuf) -> Self {
        Self {
            parallel: Self::PARALLEL,
            connect_timeout: qd_ssh::CONNECT_TIMEOUT,
            is_connect_timeout_explicit: false,
            timeout: Some(Self::TIMEOUT),
            may_install: None,
            collectors: Vec::new(),
            uses_sudo: false,
            is_interactive: false,
            executable,
        }
    }
}

pub(crate) struct Shared {
    pub(crate) settings: Settings,
    /// Whether a host continues with less instead of waiting for the offer of the collector, or failing without sudo.
    pub(crate) is_watching: bool,
    pub(crate) connects: Arc<Semaphore>,
    /// Hosts that have failed get only these of the connects, so that they delay no other.
    pub(crate) reconnects: Semaphore,
    pub(crate) shell_queries: Semaphore,
    pub(crate) questions: Questions,
    pub(crate) askpass: Option<Askpass>,
    pub(crate) logins: Logins,
    pub(crate) installer: Installer,
    pub(crate) sudo: Sudo,
}

/// Hosts with shared limits, questions and passwords. Nothing connects until a [`Host`] is asked.
pub struct Fleet {
    hosts: Vec<Arc<Host>>,
    pub(crate) shared: Arc<Shared>,
}

impl Fleet {
    /// Creates a fleet within a tokio runtime. Fails if a collector is unusable or ssh's prompts cannot be received.
    pub fn new(targets: Vec<Target>, settings: Settings) -> io::Result<Self> {
        Self::create(targets, settings, false)
    }

    pub(crate) fn create(targets: Vec<Target>, settings: Settings, is_watching: bool) -> io::Result<Self> {
        let (questions, parallel) = (
            Questions::default(),
            settings.parallel.clamp(1, qd_ssh::ranges::MAX_HOSTS),
        );
        let askpass = (settings.is_interactive).then(|| Askpass::start(&settings.executable, questions.clone()));
        let shared = Arc::new(Shared {
            is_watching,
            connects: Arc::new(Semaphore::new(parallel)),
            reconnects: Semaphore::new(parallel.div_ceil(4)),
            shell_queries: Semaphore::new(MAX_SHELL_QUERIES),
            askpass: askpass.transpose()?,
            logins: Logins::default(),
            installer: Installer::new(&settings).map_err(io::Error::other)?,
            sudo: Sudo::new(settings.uses_sudo),
            questions,
            settings,
        });
        let host = |target| Arc::new(Host::new(target, Arc::clone(&shared)));
        let hosts = targets.into_iter().map(host).collect();
        Ok(Self { hosts, shared })
    }

    /// Returns the hosts, in the order of the targets.
    pub fn hosts(&self) -> &[Arc<Host>] {
        &self.hosts
    }

    /// Returns what the user is asked.
    pub fn questions(&self) -> &Questions {
        &self.shared.questions
    }
}
