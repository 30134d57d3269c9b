//! The containers that a container is declared or configured to call.

use qd_diagnosis::{Endpoint, Entity};
use qd_host_model::Container;

use crate::context::Context;

pub(super) struct Upstreams<'a> {
    client: &'a Container,
    /// The host names and ports in the client's configuration.
    configured: Vec<(&'a String, u16)>,
}

impl<'a> Upstreams<'a> {
    pub(super) fn new(context: &Context<'a>, client: &'a Container) -> Self {
        let all = context
            .evidence
            .inventory
            .configured
            .iter()
            .filter(|it| !it.upstreams.is_empty());
        let own = all.filter(|it| it.process.as_ref().and_then(|it| it.info.container_id()) == Some(&client.id));
        let configured = own.flat_map(|it| &it.upstreams).filter_map(|endpoint| match endpoint {
            Endpoint::Name(name, port) => Some((name, (*port)?)),
            _ => None,
        });
        Self {
            client,
            configured: configured.collect(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.configured.is_empty() && self.client.depends_on.is_empty()
    }

    pub(super) fn contains(&self, server: &Container) -> bool {
        self.client.needs(server)
            || self
                .configured
                .iter()
                .any(|(name, _)| self.client.resolves_to(name, server))
    }

    pub(super) fn has_port(&self, server: &Container, port: u16) -> bool {
        self.configured
            .iter()
            .any(|(name, own)| *own == port && self.client.resolves_to(name, server))
    }

    /// Returns whether an upstream that could have a port is stopped or removed.
    pub(super) fn is_any_missing(&self, context: &Context<'_>, port: u16) -> bool {
        let configured = self
            .configured
            .iter()
            .filter(|(_, own)| *own == port)
            .map(|(name, _)| *name);
        let is_present = |it: &Container| it.is_running() || it.has_finished();
        configured.chain(&self.client.depends_on).any(|name| {
            !context
                .containers()
                .any(|it| is_present(it) && self.client.resolves_to(name, it))
        })
    }
}

/// Returns each running client with each of its running servers. Only errors need them.
pub(crate) fn dependencies(context: &Context<'_>) -> Vec<(Entity, Entity)> {
    let mut pairs = Vec::new();
    if context.evidence.logs.iter().all(|log| log.patterns.is_empty()) {
        return pairs;
    }
    let running = context.containers().filter(|it| it.is_running() && !it.is_one_off);
    for upstreams in running
        .clone()
        .map(|it| Upstreams::new(context, it))
        .filter(|it| !it.is_empty())
    {
        let servers = running.clone().filter(|it| upstreams.contains(it));
        pairs.extend(servers.map(|it| (upstreams.client.entity(), it.entity())));
    }
    pairs
}
