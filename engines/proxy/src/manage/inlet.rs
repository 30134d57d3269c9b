//! The proxy as the target of service discovery.

use qd_core::{
    EngineHandle,
    inlet::{EndpointUpdate, Inlet, InletError, InletFuture, InletKind, KeyPage},
};

use crate::{
    manage::engine::{Command, DiscoveredEndpoints, ProxyEngine, Reply},
    plan::Address,
};

/// An [`Inlet`] that takes endpoints, each as `host:port` or `host:port WEIGHT` (1 to 1000).
#[derive(Debug, Clone)]
pub struct ProxyInlet(pub EngineHandle<ProxyEngine>);

fn parse_endpoint(value: &[u8]) -> Option<(Address, u32)> {
    let mut words = std::str::from_utf8(value).ok()?.split_whitespace();
    // Write access to a key must not give access to this machine's Unix sockets.
    let address = Address::parse(words.next()?).filter(|a| matches!(a, Address::Tcp(..)))?;
    let weight = words
        .next()
        .map_or(Some(1), |w| w.parse().ok().filter(|w| (1..=1000).contains(w)))?;
    words.next().is_none().then_some((address, weight))
}

impl Inlet for ProxyInlet {
    fn kind(&self) -> InletKind {
        InletKind::Endpoints
    }

    fn set_endpoints(&self, cluster: Option<String>, page: &KeyPage) -> InletFuture<'_, EndpointUpdate> {
        let (mut endpoints, mut warning) = (Vec::<(Address, u32)>::new(), None);
        for (key, value) in &page.entries {
            match parse_endpoint(value) {
                Some(new) if endpoints.iter().any(|(known, _)| *known == new.0) => {}
                Some(new) => endpoints.push(new),
                None => warning = Some(format!("the value of {} is not host:port", key.escape_ascii())),
            }
        }
        let pending = self
            .0
            .call(Command::Discovered(DiscoveredEndpoints { cluster, endpoints }));
        Box::pin(async move {
            let reply = pending.map_err(InletError::engine)?.await.map_err(InletError::engine)?;
            let is_changed = matches!(reply, Reply::Done(true));
            if let Reply::Refused(reason) = reply {
                warning = Some(reason);
            }
            Ok(EndpointUpdate { is_changed, warning })
        })
    }
}
