//! Opens a session on a host, within the limits on parallel connects and on time.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_ssh::{Connection, Purpose};
use tokio::sync::{Mutex, OwnedSemaphorePermit};

use super::{Channel, Host, HostError, Result, askpass::Outcome, proxy_log::ProxyLog};
use crate::fleet::Shared;

/// The time for a login to continue after an answer. A second factor may wait for a telephone.
const ANSWERED_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_MESSAGE_BYTES: usize = 64 << 10;

/// What a session runs.
#[derive(Clone, Copy)]
pub(crate) enum Session<'a> {
    /// An `sh` that reads commands. They never pass through the login shell, whose syntax is unknown.
    Shell,
    /// The same, for a user's command whose messages are kept.
    CommandShell,
    /// A user's command, in the login shell. It waits for a line of input, so a failed login has never started it.
    Command(&'a str),
    /// Nothing. The connection only stays open for others.
    Master,
}

/// The last failure of a jump host, with its time. It is locked during a login.
type LoginState = Arc<Mutex<Option<(Instant, HostError)>>>;

/// The logins that open shared connections, by their sockets. A host of the fleet may also be the jump host of others.
#[derive(Default)]
pub(crate) struct Logins(parking_lot::Mutex<HashMap<PathBuf, LoginState>>);

impl Logins {
    fn state(&self, connection: &Connection) -> LoginState {
        let shared = |socket: &Path| Arc::clone(self.0.lock().entry(socket.to_owned()).or_default());
        connection.socket().map(shared).unwrap_or_default()
    }
}

impl Shared {
    /// Opens the shared connections of a host's jump hosts. Those who wait for one login all get its result.
    async fn open_jumps(&self, connection: &Connection) -> Result<()> {
        let chain = Vec::from_iter(std::iter::successors(connection.jump(), |jump| jump.jump()));
        for jump in chain.into_iter().rev() {
            let (name, arrived) = (jump.destination().to_string(), Instant::now());
            let state = self.logins.state(jump);
            let mut failure = state.lock().await;
            if jump.is_open() {
                continue;
            }
            // A refusal also stands for the hosts that come a little later, or each would ask again.
            let grace =
                |error: &HostError| Duration::from_secs(if matches!(error, HostError::Login(_)) { 5 } else { 0 });
            if failure.as_ref().is_none_or(|(at, error)| *at + grace(error) < arrived) {
                let result = self.log_in(&name, jump, Session::Master).await;
                *failure = result.err().map(|error| (Instant::now(), error));
            }
            match failure.as_ref().map(|(_, error)| error) {
                Some(HostError::Login(text)) => return Err(HostError::Login(format!("jump host {name}: {text}"))),
                Some(error) => return Err(HostError::Link(format!("jump host {name}: {error}"))),
                None => {}
            }
        }
        Ok(())
    }

    /// Runs ssh until the session has started, and passes its prompts to the user meanwhile.
    async fn log_in(&self, name: &str, connection: &Connection, session: Session<'_>) -> Result<Channel> {
        let log = ProxyLog::create(connection);
        let logging = log.as_ref().map(|log| connection.with_proxy_log(log.path()));
        let connection = logging.as_ref().unwrap_or(connection);
        loop {
            match (self.try_login(name, connection, session).await, &log) {
                (Ok(Some(channel)), _) => return Ok(channel),
                (Ok(None), _) => {}
                (Err(error), Some(log)) => return Err(log.explain(error)),
                (Err(error), None) => return Err(error),
            }
        }
    }

    /// Returns `None` if the login must start again.
    async fn try_login(&self, name: &str, connection: &Connection, session: Session<'_>) -> Result<Option<Channel>> {
        let marker = format!("qd{:016x}", rand::random::<u64>());
        let (remote, max_messages) = match session {
            Session::Shell => (Some("exec sh".to_owned()), MAX_MESSAGE_BYTES),
            Session::CommandShell => (Some("exec sh".to_owned()), crate::MAX_OUTPUT_BYTES),
            Session::Command(text) => {
                let start = format!("sh -c 'echo {marker} >&2; echo; echo {marker}; read start' || exit 1\n");
                (Some(start + text), crate::MAX_OUTPUT_BYTES)
            }
            Session::Master => (None, MAX_MESSAGE_BYTES),
        };
        // A script may supply passwords through a program of its own.
        let own = std::env::var_os("SSH_ASKPASS")
            .filter(|_| std::env::var_os("SSH_ASKPASS_REQUIRE").is_some_and(|it| it == "force"));
        let program = own
            .map(PathBuf::from)
            .or(self.askpass.as_ref().map(|askpass| askpass.program()));
        let mut ssh = connection.background(program.as_deref(), remote.as_deref());
        let attempt = self
            .askpass
            .as_ref()
            .map(|askpass| askpass.attempt(&mut ssh, name, connection.marks_server_prompts()));
        let (mut attempt, mut channel) = (attempt, Channel::spawn(ssh, marker.clone(), max_messages)?);
        {
            let mut started = pin!(async {
                match session {
                    Session::Master if channel.wait().await == Some(0) => return Ok(()),
                    Session::Master => return Err(channel.describe_failure()),
                    Session::Command(_) => {}
                    _ => channel.send(format!("echo; echo {marker}\n").as_bytes()).await?,
                }
                channel.skip_to_marker().await
            });
            // The user's `ConnectTimeout` does not cover the authentication and the start of the shell.
            let mut limit = self.settings.connect_timeout + connection.configured_timeout().unwrap_or_default();
            let mut grace = Duration::from_millis(500);
            let result = loop {
                // ssh's own timeout comes first, since its message says more.
                let request = tokio::select! {
                    result = &mut started => break result,
                    () = tokio::time::sleep(limit + grace) => break Err(HostError::Timeout("the login", limit)),
                    Some(request) = async { attempt.as_mut()?.next().await } => request,
                };
                tokio::select! {
                    result = &mut started => break result,
                    Some(outcome) = async { Some(attempt.as_mut()?.respond(request).await) } => match outcome {
                        Outcome::Continue => (limit, grace) = (limit.max(ANSWERED_TIMEOUT), Duration::ZERO),
                        Outcome::Declined => break Err(HostError::Login("the login was cancelled".to_owned())),
                        Outcome::Stale => return Ok(None),
                    },
                }
            };
            result?;
        }
        channel.is_established = true;
        Ok(Some(channel))
    }

    async fn permit(&self) -> Result<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.connects).acquire_owned().await;
        permit.map_err(|error| HostError::Link(error.to_string()))
    }
}

impl Host {
    /// Starts a session. The host counts as connecting until the permit is dropped.
    pub(crate) async fn open(&self, session: Session<'_>) -> Result<(Channel, OwnedSemaphorePermit)> {
        let has_failed = self.failures.lock().has_failed_to_connect;
        let _reconnect = if has_failed {
            self.shared.reconnects.acquire().await.ok()
        } else {
            None
        };
        let result = self.connect(session).await;
        self.failures.lock().has_failed_to_connect = result.is_err();
        result
    }

    async fn connect(&self, session: Session<'_>) -> Result<(Channel, OwnedSemaphorePermit)> {
        let destination = self.target.destination.clone().map_err(HostError::Login)?;
        let mut known = self.connection.lock().await;
        let mut permit = self.shared.permit().await?;
        let connection = match known.take().filter(|connection| connection.is_open()) {
            Some(connection) => connection,
            None => {
                let timeout = self.shared.settings.connect_timeout;
                let overrides = self.shared.settings.is_connect_timeout_explicit || timeout != qd_ssh::CONNECT_TIMEOUT;
                let create = if overrides {
                    Connection::with_timeout
                } else {
                    Connection::new
                };
                let read = tokio::task::spawn_blocking(move || create(&destination, Purpose::Read, timeout));
                Arc::new(read.await.map_err(|error| HostError::Link(error.to_string()))?)
            }
        };
        self.route.lock().start(&connection);
        if connection.jump().is_some_and(|jump| !jump.is_open()) && !connection.is_open() {
            // A jump host that hangs must not take the permits of the hosts that need none.
            drop(permit);
            self.shared.open_jumps(&connection).await?;
            permit = self.shared.permit().await?;
        }
        let state = self.shared.logins.state(&connection);
        let _login = state.lock().await;
        let result = self.shared.log_in(&self.target.name, &connection, session).await;
        let channel = result.inspect_err(|error| self.route.lock().fail(error))?;
        *known = Some(connection);
        Ok((channel, permit))
    }
}
