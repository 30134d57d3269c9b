//! The way to one host: its ssh sessions, the collector there, and sudo.
//!
//! Every request has a session of its own on the host's shared connection. So ssh does the multiplexing and the flow
//! control, and closing a session cancels its request.

mod address;
mod askpass;
mod channel;
mod clock;
mod collector;
mod install;
mod login;
mod proxy_log;
mod sudo;

use std::{sync::Arc, time::Duration};

pub(crate) use address::Route;
pub(crate) use askpass::Askpass;
pub use askpass::{ASKPASS_PROGRAM, askpass_main};
pub(crate) use channel::{Channel, Messages, SETUP_TIMEOUT};
pub(crate) use clock::ClockEstimate;
pub(crate) use collector::{Collector, unexpected};
pub(crate) use install::{Installer, Platform};
pub(crate) use login::{Logins, Session};
use parking_lot::Mutex;
use qd_core::HumanDuration;
use qd_ssh::Connection;
pub(crate) use sudo::Sudo;

use crate::{Target, fleet::Shared};

/// The reason why a host gives no answer. The texts have no control characters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HostError {
    /// The connection failed or was lost.
    #[error("{0}")]
    Link(String),
    /// The login was refused or cancelled, so it is not repeated unasked.
    #[error("{0}")]
    Login(String),
    /// The host took too long.
    #[error("{} timed out after {}", .0, HumanDuration(*.1))]
    Timeout(&'static str, Duration),
    /// The host is reachable, but the request failed there.
    #[error("{0}")]
    Request(String),
}

pub(crate) type Result<T> = std::result::Result<T, HostError>;

/// Fails if `work` takes longer than the limit.
pub(crate) async fn within<T>(
    operation: &'static str,
    limit: Duration,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    (tokio::time::timeout(limit, work).await).unwrap_or(Err(HostError::Timeout(operation, limit)))
}

/// The time that a host has left for a request. Only waits for the host count, and not those for the results' reader.
pub(crate) struct Budget {
    total: Duration,
    left: Duration,
}

impl Budget {
    pub(crate) fn new(limit: Option<Duration>) -> Self {
        let total = limit.unwrap_or(Duration::MAX);
        Self { total, left: total }
    }

    pub(crate) async fn spend<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let (started, exhausted) = (std::time::Instant::now(), HostError::Timeout("the request", self.total));
        if self.left.is_zero() {
            return Err(exhausted);
        }
        let result = tokio::time::timeout(self.left, work).await;
        self.left = self.left.saturating_sub(started.elapsed());
        result.unwrap_or(Err(exhausted))
    }
}

/// What serves a request on a host.
pub(crate) enum Backend {
    Collector(Collector),
    Shell(Channel),
}

/// A host of a fleet. Dropping the future of a request cancels it.
pub struct Host {
    pub(crate) target: Arc<Target>,
    pub(crate) shared: Arc<Shared>,
    /// It is locked during a login, so that the first session opens the shared connection for the others.
    connection: tokio::sync::Mutex<Option<Arc<Connection>>>,
    /// It is locked while the collector is looked for or copied.
    platform: tokio::sync::Mutex<Option<Arc<Platform>>>,
    failures: Mutex<Failures>,
    pub(crate) route: Arc<Mutex<Route>>,
}

/// What has failed on a host, and is not tried again unasked.
#[derive(Default)]
struct Failures {
    has_failed_to_connect: bool,
    install: Option<String>,
    sudo: Option<String>,
}

impl Host {
    pub(crate) fn new(target: Target, shared: Arc<Shared>) -> Self {
        Self {
            target: Arc::new(target),
            shared,
            connection: tokio::sync::Mutex::default(),
            platform: tokio::sync::Mutex::default(),
            failures: Mutex::default(),
            route: Arc::default(),
        }
    }

    /// Returns its name, destination and group.
    pub fn target(&self) -> &Arc<Target> {
        &self.target
    }

    /// Makes the next request examine the host again.
    pub(crate) async fn forget_platform(&self) {
        *self.platform.lock().await = None;
    }

    pub(crate) fn forget_failures(&self) {
        *self.failures.lock() = Failures::default();
    }

    /// Returns why requests run without sudo although it is on.
    pub(crate) fn sudo_failure(&self) -> Option<String> {
        self.failures.lock().sudo.clone().filter(|_| self.shared.sudo.is_on())
    }

    /// Starts the collector, or else returns a shell.
    pub(crate) async fn start(&self) -> Result<(Backend, Arc<Platform>)> {
        loop {
            let (channel, platform) = self.prepare().await?;
            let Ok(program) = &platform.program else {
                return Ok((Backend::Shell(channel), platform));
            };
            match Collector::start(channel, program).await {
                // It has run as the user, but root may be unable to, as in a home on NFS.
                Err(HostError::Request(reason)) => {
                    self.failures.lock().install = Some(format!("the collector does not start: {reason}"))
                }
                result => return Ok((Backend::Collector(result?), platform)),
            }
            self.forget_platform().await;
        }
    }

    /// Opens a shell, as root if sudo is on, and returns what can run in it.
    pub(crate) async fn prepare(&self) -> Result<(Channel, Arc<Platform>)> {
        let mut channel = self.open(Session::Shell).await?.0;
        let mut known = self.platform.lock().await;
        let mut platform = match known.clone() {
            Some(platform) => platform,
            None => Arc::new(self.examine(&mut channel).await?),
        };
        // A host that is watched first shows what shell tools can, since its copy may wait for many others.
        let is_first_look = self.shared.is_watching && known.is_none();
        if platform.needs_copy && !is_first_look && self.may_install(&platform).await {
            platform = Arc::new(self.install(channel, &platform).await?);
            channel = self.open(Session::Shell).await?.0;
        }
        *known = Some(Arc::clone(&platform));
        drop(known);
        if self.shared.sudo.is_on() && !platform.is_root && self.sudo_failure().is_none() {
            match self.elevate(&mut channel).await {
                Err(error) if self.shared.is_watching => {
                    self.failures.lock().sudo = Some(error.to_string());
                    channel = self.open(Session::Shell).await?.0;
                }
                result => result?,
            }
        }
        Ok((channel, platform))
    }
}
