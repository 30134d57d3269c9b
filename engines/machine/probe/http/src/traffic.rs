//! The probe of all protocols.

use std::collections::BTreeMap;

use qd_probe_loader::{Budget, LoadError, Overhead, Progress, Target};
use qd_probe_protocols::Protocol;

use crate::{Config, Coverage, HttpProbe, ObservedFlow, ObservedOperation, Role, Stats, probe::Scope};

/// The settings of a [`TrafficProbe`].
#[derive(Debug, Clone, Copy, Default)]
pub struct TrafficConfig {
    /// The limits on stored bodies and on memory.
    pub limits: Config,
    /// Whether to trace the OpenSSL libraries of all the target's processes, which needs a target `pid`.
    pub has_tls: bool,
    /// Whether to leave out the connections that the traced processes opened, which saves their cost.
    pub is_server_only: bool,
}

/// A probe of the requests of some processes, or with the default [`Target`] of all. Dropping it detaches its programs.
///
/// It ignores its own process, the target's `excluded_pid`, and SSH. It has no budget until [`Progress::set_budget`].
pub struct TrafficProbe {
    probe: HttpProbe,
    is_server_only: bool,
}

impl TrafficProbe {
    /// Starts tracing. [`TrafficProbe::trace_tls`] is first applied to `tls_pids`, so that their TLS is decoded from the
    /// first request. Its errors are ignored: call it again to get them.
    pub fn start(target: &Target, config: TrafficConfig, tls_pids: &[u32]) -> Result<Self, LoadError> {
        Ok(Self {
            probe: HttpProbe::start_with_scope(target, config, Scope::AllProtocols, tls_pids)?,
            is_server_only: config.is_server_only,
        })
    }

    /// Stops following connections once they turn out to carry none of these protocols. HTTP/1 is always followed.
    pub fn follow_only(&mut self, protocols: &[Protocol]) {
        self.probe.parsers.others.followed = Some(protocols.to_vec());
    }

    /// Returns the number of connections that [`TrafficProbe::follow_only`] has left out.
    #[must_use]
    pub fn unfollowed(&self) -> &BTreeMap<Protocol, u64> {
        &self.probe.parsers.others.unfollowed
    }

    /// Waits briefly for traffic, and returns the operations that have ended. Call it in a loop.
    pub fn poll(&mut self) -> Result<Vec<ObservedOperation>, LoadError> {
        let flows = self.probe.poll()?;
        Ok(self.merge(flows))
    }

    /// Stops tracing, and returns the remaining operations, including unfinished ones.
    pub fn finish(&mut self) -> Vec<ObservedOperation> {
        let flows = self.probe.finish();
        self.merge(flows)
    }

    fn merge(&mut self, flows: Vec<ObservedFlow>) -> Vec<ObservedOperation> {
        let others = self.probe.parsers.others.take_operations();
        self.select(flows.into_iter().map(ObservedOperation::from_http1).chain(others))
    }

    /// Applies `is_server_only` to plaintext whose socket the kernel does not know.
    fn select(&self, all: impl Iterator<Item = ObservedOperation>) -> Vec<ObservedOperation> {
        all.filter(|observed| !self.is_server_only || observed.role == Role::Server)
            .collect()
    }

    /// Returns the operations that await their response, oldest first. It visits every connection.
    #[must_use]
    pub fn pending(&self) -> Vec<ObservedOperation> {
        let parsers = &self.probe.parsers;
        let mut all = self.select(parsers.http1.unanswered().chain(parsers.others.pending()));
        all.sort_by_key(|observed| observed.operation.start);
        all
    }

    /// Returns the traced processes of which one sent a request that a server received. For TCP that is at most one.
    /// A unix socket's clients have no addresses, so all that used it in the last minute are returned.
    #[must_use]
    pub fn client_pids(&self, observed: &ObservedOperation) -> Vec<u32> {
        let clients = self.probe.parsers.clients.as_ref();
        clients.map(|index| index.candidates(observed)).unwrap_or_default()
    }

    /// Returns the totals. `lost_events` covers all protocols, and the counts of requests only HTTP/1.
    #[must_use]
    pub fn stats(&self) -> Stats {
        // These count connections that have no operations.
        Stats {
            http2_connections: 0,
            other_connections: 0,
            ..self.probe.stats()
        }
    }

    /// Returns the time for which it has traced.
    #[must_use]
    pub fn coverage(&self) -> Coverage {
        self.probe.coverage()
    }

    /// Also decodes the plaintext of the OpenSSL library that a process has loaded, in every traced process that uses
    /// the same file. Returns false if it has none.
    pub fn trace_tls(&mut self, pid: u32) -> Result<bool, LoadError> {
        self.probe.trace_tls(pid)
    }
}

impl Progress for TrafficProbe {
    fn lost(&self) -> u64 {
        self.probe.lost()
    }

    fn target_end(&mut self) -> Option<String> {
        self.probe.target_end()
    }

    fn overhead(&self) -> Option<Overhead> {
        self.probe.overhead()
    }

    fn set_budget(&mut self, budget: Budget) {
        self.probe.set_budget(budget);
    }

    fn enforce_budget(&mut self) {
        self.probe.enforce_budget();
    }
}
