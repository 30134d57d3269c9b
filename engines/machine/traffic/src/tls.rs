//! Follows the processes whose TLS library the probe has looked for, to tell "not yet" from "cannot".

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use qd_core::Timestamp;
use qd_probe_loader::LoadError;

/// A process that still has encrypted traffic is searched again after this time, since it may load a library late.
const SEARCH_INTERVAL: Duration = Duration::from_secs(30);
/// Bounds the searches in that time, for a server that starts a process for each connection.
const MAX_SEARCHES: usize = 64;

/// The reason why an exchange was encrypted.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum TlsObstacle {
    /// It began before the probe was attached to the library.
    NotYet,
    NoLibrary,
    /// The process has a traced library, but did not use it.
    OtherLibrary,
    /// The first line of the error.
    AttachFailed(String),
}

impl TlsObstacle {
    /// Returns the note for the service that received the exchange.
    pub(crate) fn note(&self) -> String {
        let cause = match self {
            Self::NotYet => {
                return "its TLS was not readable yet while the probe attached: some requests are missing".to_owned();
            }
            Self::NoLibrary => "no OpenSSL library found",
            Self::OtherLibrary => "it bypasses OpenSSL's SSL_read",
            Self::AttachFailed(error) => error,
        };
        format!("the probe cannot read its TLS ({cause})")
    }
}

#[derive(Default)]
pub(crate) struct TlsSearches {
    /// The time and the result of the last search in each process.
    results: HashMap<u32, (Instant, TlsObstacle)>,
    /// When the probe last attached to another library.
    pub(crate) attached_at: Timestamp,
}

impl TlsSearches {
    /// Returns whether a process with encrypted traffic should be searched now.
    pub(crate) fn is_due(&self, pid: u32) -> bool {
        !self.results.contains_key(&pid) && self.results.len() < MAX_SEARCHES
    }

    pub(crate) fn record(&mut self, pid: u32, has_library: Result<bool, LoadError>) {
        let obstacle = match has_library {
            Ok(true) => TlsObstacle::OtherLibrary,
            Ok(false) => TlsObstacle::NoLibrary,
            Err(error) => TlsObstacle::AttachFailed(error.to_string().lines().next().unwrap_or_default().to_owned()),
        };
        self.results.insert(pid, (Instant::now(), obstacle));
    }

    pub(crate) fn expire(&mut self) {
        self.results.retain(|_, (at, _)| at.elapsed() < SEARCH_INTERVAL);
    }

    /// Explains an encrypted exchange that began at `start`, unless its process has not been searched.
    pub(crate) fn obstacle(&self, pid: u32, start: Timestamp) -> Option<TlsObstacle> {
        Some(match &self.results.get(&pid)?.1 {
            TlsObstacle::OtherLibrary if start < self.attached_at => TlsObstacle::NotYet,
            obstacle => obstacle.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_exchange_from_before_the_attachment_is_not_readable_yet() {
        let mut searches = TlsSearches::default();
        searches.record(1, Ok(true));
        searches.record(2, Ok(false));
        searches.attached_at = Timestamp(10);
        let found = [(1, 9), (1, 10), (2, 9), (3, 9)].map(|(pid, start)| searches.obstacle(pid, Timestamp(start)));
        let [early, other, none] = [TlsObstacle::NotYet, TlsObstacle::OtherLibrary, TlsObstacle::NoLibrary].map(Some);
        assert_eq!(found, [early, other, none, None]);
        assert_eq!([1, 3].map(|pid| searches.is_due(pid)), [false, true]);
    }
}
