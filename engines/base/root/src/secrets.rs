//! Finds the secrets of other users' services in text that was read from their logs.
//!
//! Only the helper has their values. It receives a text, and returns the ranges at which that has one. A command in a
//! shell reaches the helper through the session's [`SERVICE`].

use std::{
    io::{
        self,
        ErrorKind::{TimedOut, WouldBlock},
    },
    net::Shutdown,
    ops::Range,
    os::unix::net::UnixStream,
    sync::{Once, OnceLock},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{Channel, HostRequest, client::ENDED_AT};

/// The name of the session's service that runs [`relay`].
pub const SERVICE: &str = "root-secrets";
/// The helper reads the settings of all services before its first response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which the session's thread waits, and for which it does not try again after a failure.
const SCREEN_TIMEOUT: Duration = Duration::from_millis(100);
const SCREEN_BACKOFF: Duration = Duration::from_secs(1);
/// Panes still have root's lines just after the root view has ended, until they have opened their logs again.
const CLOSING_PERIOD: Duration = Duration::from_secs(2);
/// How often the helper reads secrets without a request for that.
const REREAD_INTERVAL: Duration = Duration::from_secs(1);

/// The channel to the session, in a command.
static SESSION: OnceLock<Mutex<Channel>> = OnceLock::new();
static SCREEN_FAILED_AT: Mutex<Option<Instant>> = Mutex::new(None);

type Ranges = Vec<Range<usize>>;

#[derive(Serialize, Deserialize)]
enum SecretRequest {
    /// Reads the secrets of the services that have started. Returns no ranges.
    Read,
    /// Returns the ranges of the secrets in this text.
    Find(Vec<u8>),
}

fn exchange(channel: &Channel, request: &SecretRequest, timeout: Duration) -> io::Result<Ranges> {
    channel.0.set_read_timeout(Some(timeout))?;
    channel.0.set_write_timeout(Some(timeout))?;
    channel.respond(Ok(request))?;
    channel.receive()
}

/// Sends a request to the helper, if there is one. It is built only then, because it copies its text.
fn send(request: impl FnOnce() -> SecretRequest, timeout: Duration) -> io::Result<Ranges> {
    if let Some(session) = SESSION.get() {
        let channel = session.lock();
        // The session responds within its own timeout, unless it is stuck.
        let response = exchange(&channel, &request(), 2 * timeout);
        // A late response would be taken for that of the next request.
        if response
            .as_ref()
            .is_err_and(|error| matches!(error.kind(), TimedOut | WouldBlock))
        {
            channel.0.shutdown(Shutdown::Both)?;
        }
        return response;
    }
    let Some(helper) = crate::current() else {
        let is_closing = ENDED_AT.lock().is_some_and(|time| time.elapsed() < CLOSING_PERIOD);
        return if is_closing {
            Err(crate::client::ended())
        } else {
            Ok(Vec::new())
        };
    };
    exchange(&helper.host(HostRequest::Secrets)?, &request(), timeout)
}

/// Makes the helper read the secrets of the services that have started, and waits for that.
pub fn refresh() {
    // `find` meets the same failure, and reports it.
    let _failed = send(|| SecretRequest::Read, TIMEOUT);
}

/// Returns the ranges of the values that the helper knows, and none outside the root view. It may block for seconds.
///
/// Fails if the helper does not respond, or has just ended. A text that only root can read must then not be stored.
pub fn find(text: &[u8]) -> io::Result<Vec<Range<usize>>> {
    send(|| SecretRequest::Find(text.to_vec()), TIMEOUT)
}

/// As [`find`], for the session's thread. It waits for a tenth of a second at most.
pub fn find_quickly(text: &[u8]) -> io::Result<Vec<Range<usize>>> {
    let has_failed = SCREEN_FAILED_AT
        .lock()
        .is_some_and(|time| time.elapsed() < SCREEN_BACKOFF);
    if has_failed {
        return Err(TimedOut.into());
    }
    let found = send(|| SecretRequest::Find(text.to_vec()), SCREEN_TIMEOUT);
    found.inspect_err(|_| *SCREEN_FAILED_AT.lock() = Some(Instant::now()))
}

/// Makes this process send its requests on a stream to a session's [`SERVICE`].
pub fn connect_through(session: UnixStream) {
    SESSION.get_or_init(|| Mutex::new(Channel(session)));
}

/// Passes a command's requests to the helper, until the command closes the stream.
pub fn relay(command: UnixStream) -> io::Result<()> {
    let channel = Channel(command);
    loop {
        let request = channel.receive()?;
        channel.respond(send(|| request, TIMEOUT))?;
    }
}

/// Serves a request inside the helper. `read` installs the secrets of the services that have started.
pub fn serve(channel: &Channel, read: fn()) -> io::Result<()> {
    static FIRST_READ: Once = Once::new();
    static READ_AT: Mutex<Option<Instant>> = Mutex::new(None);
    let request = channel.receive()?;
    FIRST_READ.call_once(read);
    match request {
        SecretRequest::Read => {
            read();
            channel.respond(Ok(Ranges::new()))
        }
        SecretRequest::Find(text) => {
            channel.respond(Ok(qd_redact::find_known_values(&text)))?;
            // The search pane sends no other request, and its screen cannot wait for this.
            let mut read_at = READ_AT.lock();
            if read_at.get_or_insert_with(Instant::now).elapsed() >= REREAD_INTERVAL {
                *read_at = Some(Instant::now());
                drop(read_at);
                read();
            }
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_helper_reads_secrets_first_and_returns_only_their_ranges() {
        let (session, helper) = UnixStream::pair().unwrap();
        let read = || {
            let mut secrets = qd_redact::SecretValues::default();
            secrets.add_variable("DB_PASSWORD=Vt8xQ2mZ#r5Kp");
            secrets.install();
        };
        let helper = std::thread::spawn(move || serve(&Channel(helper), read));
        let request = SecretRequest::Find(b"bad port Vt8xQ2mZ in 4711ab".to_vec());
        assert_eq!(
            exchange(&Channel(session), &request, TIMEOUT).unwrap(),
            [Range { start: 9, end: 17 }]
        );
        helper.join().unwrap().unwrap();
    }
}
