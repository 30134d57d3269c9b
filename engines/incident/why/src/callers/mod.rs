//! Checks the usual callers of the entry. One of them may be locked out although qd's own request works.
//!
//! Their addresses come from logs, so they are only compared with rules and states. Nothing is sent to them.

mod history;
mod judge;
mod record;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use qd_core::Timestamp;
use qd_diagnosis::{Endpoint, Entity, EntityKind, text};
use qd_host_model::Protocol;

use self::{
    history::{Caller, Neighbourhood},
    record::Author,
};
use crate::{
    investigation::{Investigation, redacted},
    network::{self, Gate},
    path::Hop,
    scene::{Scene, Service, bound_endpoint},
    service_log::ServiceLog,
    service_state,
    suspect::{Strength, Suspect},
    symptom::Traffic,
};

/// The largest callers that are tested. No more than five can have a fifth of the work at a time.
const MAX_CALLERS: usize = 8;
/// While others are served, an older loss of a caller has been accepted.
const MAX_SILENCE: Duration = Duration::from_secs(6 * 3600);
/// A single connection may be a stranger's attempt to log in.
const MIN_POOL_SIZE: usize = 3;
const MAX_FAILED_UNITS: usize = 8;

/// The check of one entry's callers.
struct CallerCheck<'a> {
    investigation: &'a Investigation,
    scene: &'a Scene,
    entry: &'a Hop,
    service: &'a Service,
    logs: &'a [ServiceLog],
    gate: Gate,
    /// When the investigation began.
    start: Timestamp,
    /// The greatest strength of what it finds.
    limit: Strength,
}

/// Reports each usual caller that is blocked, refused or down. `dialed` is the address that the user named.
pub(crate) fn examine(
    investigation: &Investigation,
    scene: &Scene,
    (entry, dialed): (&Hop, Option<&Endpoint>),
    logs: &[ServiceLog],
    traffic: &Traffic,
    start: Timestamp,
) {
    let Some(service) = entry.service.as_ref().filter(|_| entry.is_running()) else {
        return;
    };
    // A ban does not explain a server's error or a delay.
    let has_other_harm = traffic
        .symptom
        .as_ref()
        .is_some_and(|symptom| symptom.status >= Some(499) || symptom.has_delay());
    let addresses = outer_addresses(service, dialed.filter(|_| entry.endpoint.is_some()));
    let check = CallerCheck {
        investigation: &investigation.at_hop(0),
        scene,
        entry,
        service,
        logs,
        gate: Gate::new(addresses.clone()),
        start,
        limit: if has_other_harm {
            Strength::Possible
        } else {
            Strength::Confirmed
        },
    };
    let visits = history::visits(check.own_logs().flat_map(|log| &log.entries));
    let own_addresses = qd_inspect::routing::addresses();
    let neighbourhood = Neighbourhood {
        is_own: &|ip| ip.is_loopback() || own_addresses.iter().any(|(own, _)| own.addr() == ip),
        is_nearby: &network::is_nearby,
    };
    let callers = history::usual_callers(&visits, &neighbourhood);
    let is_stopped = |caller: &&Caller<'_>| {
        caller.last < start && (caller.others_since == 0 || start.since(caller.last) <= MAX_SILENCE)
    };
    for caller in callers.iter().filter(is_stopped).take(MAX_CALLERS) {
        check.caller(caller);
    }
    let has_outside_work = visits.iter().any(|visit| !(neighbourhood.is_own)(visit.client));
    if !has_outside_work && !has_other_harm && !check.pools() {
        for address in addresses {
            network::examine_bans(check.investigation, scene, address);
        }
    }
    check.gate.gap().into_iter().for_each(|gap| investigation.gap(gap));
}

/// Returns the addresses of this machine at which other machines call a service: the one that was named, or else all.
fn outer_addresses(service: &Service, dialed: Option<&Endpoint>) -> Vec<SocketAddr> {
    let on_host = service
        .listeners
        .iter()
        .filter(|socket| socket.protocol == Protocol::Tcp && socket.namespace.is_none());
    let published = service
        .container
        .iter()
        .flat_map(|container| &container.published_ports);
    let bound = on_host
        .filter_map(|socket| socket.local)
        .chain(published.map(|(address, _)| *address));
    let mut by_port = BTreeMap::new();
    for address in bound.filter(|address| !address.ip().is_loopback()) {
        let ip = if address.ip().is_unspecified() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            address.ip()
        };
        by_port
            .entry(address.port())
            .or_insert(SocketAddr::new(ip, address.port()));
    }
    if let Some(Endpoint::Tcp(named, _)) = dialed {
        by_port.retain(|port, _| *port == named.port());
    }
    by_port.into_values().collect()
}

impl CallerCheck<'_> {
    fn own_logs(&self) -> impl Iterator<Item = &ServiceLog> {
        self.logs.iter().filter(|log| log.hop == 0 && !log.is_unowned)
    }

    fn report(&self, mut suspect: Suspect) {
        suspect.claim.strength = suspect.claim.strength.min(self.limit);
        let clock = qd_core::TimeContext::local(self.start);
        let step = redacted(&suspect.condition.summary.render(self.service.name(), &clock));
        if suspect.claim.strength >= Strength::Likely {
            self.investigation.failed(step);
            self.investigation.suspect(suspect);
        } else {
            self.investigation.noted(step);
        }
    }

    /// Looks for the reason why a usual caller has had no success since the investigation began.
    fn caller(&self, caller: &Caller<'_>) {
        let is_overdue = caller.is_overdue(self.start);
        // Behind a local proxy, the log has addresses that never meet the firewall of this port.
        let is_proxied = self.service.callers.iter().any(|peer| peer.entity.is_some());
        let may_have_lost_access = caller.is_nearby && caller.is_client && is_overdue && !is_proxied;
        let block = self
            .gate
            .block(caller.address)
            .filter(|block| block.is_ban || may_have_lost_access);
        if let Some(block) = block {
            let author = Author::read(caller.address, caller.last, &block);
            return self.report(judge::blocked(self.service, caller, &block, author.as_ref()));
        }
        let entries = self.own_logs().flat_map(|log| &log.entries);
        if let Some(suspect) = judge::refused(self.service, caller, &self.entry.settings, entries, self.start) {
            return self.report(suspect);
        }
        if !caller.is_client || !caller.failures.is_empty() || !is_overdue {
            return;
        }
        let silence = text!(
            "no request since {} from {}",
            caller.last,
            judge::describe(self.service, caller)
        );
        match self
            .failed_client(caller.address)
            .filter(|_| self.limit > Strength::Possible)
        {
            Some(client) => {
                self.investigation
                    .failed(text!("{}; that is {}", silence, client.name()));
                service_state::examine(self.investigation, self.scene, &client, None, None);
            }
            None if caller.is_sole() => self.investigation.noted(silence),
            None => {}
        }
    }

    /// Returns the service behind a local address, if it has failed. A job that has finished has not.
    fn failed_client(&self, address: IpAddr) -> Option<Service> {
        let scene = self.scene;
        let has_address = |container: &&std::sync::Arc<qd_host_model::Container>| {
            container.addresses.iter().any(|(own, _)| *own == address)
        };
        let mut owners = scene.evidence.containers.iter().filter(has_address).peekable();
        if owners.peek().is_some() {
            let clients = Vec::from_iter(owners.map(|container| scene.service(&container.entity())));
            let is_down = |client: &Service| client.problem.as_ref().is_some_and(|step| step.condition.is_down);
            return clients
                .iter()
                .all(is_down)
                .then(|| clients.into_iter().next())
                .flatten();
        }
        let anywhere = Endpoint::Tcp(SocketAddr::new(address, 0), None);
        scene.localize(&anywhere).filter(|local| *local == anywhere)?;
        let calls_service = |client: &Service| {
            let upstreams = client.read_settings(&scene.sample).upstreams;
            let mut listeners = self.service.listeners.iter().map(bound_endpoint);
            listeners.any(|listener| upstreams.iter().any(|upstream| listener.accepts(upstream)))
        };
        let failed = scene
            .sample
            .units
            .iter()
            .filter(|unit| unit.active_state.as_deref() == Some("failed"));
        let clients = failed
            .take(MAX_FAILED_UNITS)
            .map(|unit| scene.service(&Entity::new(EntityKind::Unit, &unit.name)));
        clients.into_iter().find(calls_service)
    }

    /// Reports a private address that holds a pool of connections and may open no more. Returns whether there is one.
    fn pools(&self) -> bool {
        let ports = BTreeSet::from_iter(self.service.ports());
        let mut pools = BTreeMap::<IpAddr, usize>::new();
        let is_served = |port: u16| ports.contains(&port);
        for client in self.service.client_addresses(&self.scene.sample, is_served) {
            *pools.entry(client.ip().to_canonical()).or_default() += 1;
        }
        pools.retain(|address, size| *size >= MIN_POOL_SIZE && network::is_private(*address));
        let banned = pools.into_iter().take(MAX_CALLERS).find_map(|(address, size)| {
            let block = self.gate.block(address).filter(|block| block.is_ban)?;
            let author = Author::read(address, self.start, &block);
            Some(judge::blocked_pool(
                self.service,
                (address, size),
                &block,
                author.as_ref(),
            ))
        });
        banned.map(|suspect| self.report(suspect)).is_some()
    }
}
