//! DNS resolution for endpoints. Names are refreshed while connections exist, so a host that moves is followed.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    plan::Address,
    protocol::fault::Fault,
    state::{cluster::Endpoint, shared::Shared},
};

const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// The addresses of an endpoint, those of the two families in turn.
pub(crate) async fn addresses(
    endpoint: &Endpoint,
    host: &str,
    port: u16,
    ttl: Duration,
) -> Result<Arc<[SocketAddr]>, Fault> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(Arc::from([SocketAddr::new(ip, port)]));
    }
    if let Some((when, known)) = &*endpoint.resolved.lock()
        && when.elapsed() < ttl
    {
        return Ok(Arc::clone(known));
    }
    resolve(endpoint, host, port).await
}

async fn resolve(endpoint: &Endpoint, host: &str, port: u16) -> Result<Arc<[SocketAddr]>, Fault> {
    let failed = |why: String| Fault::Dns(Arc::clone(&endpoint.name), Arc::from(why));
    let found = tokio::net::lookup_host((host, port))
        .await
        .map_err(|e| failed(e.to_string()))?;
    let (mut six, mut four): (Vec<_>, Vec<_>) = found.take(32).partition(SocketAddr::is_ipv6);
    let mut all = Vec::with_capacity(six.len() + four.len());
    six.reverse();
    four.reverse();
    loop {
        match (six.pop(), four.pop()) {
            (None, None) => break,
            (a, b) => all.extend(a.into_iter().chain(b)),
        }
    }
    if all.is_empty() {
        return Err(failed("no addresses found".to_owned()));
    }
    let all: Arc<[SocketAddr]> = Arc::from(all);
    let before = endpoint.resolved.lock().replace((Instant::now(), Arc::clone(&all)));
    if before.is_some_and(|(_, old)| old.iter().any(|a| !all.contains(a))) {
        // Connections to a removed address must not be reused.
        endpoint.purge();
    }
    Ok(all)
}

/// Refreshes expired names of endpoints in use. Returns the time until the next pass. A failed lookup keeps the old
/// addresses.
pub(crate) fn refresh(shared: &Shared) -> Option<Duration> {
    let mut next: Option<Duration> = None;
    for cluster in shared.clusters.load().values() {
        let ttl = cluster.plan.resolve.max(MIN_REFRESH_INTERVAL);
        for endpoint in cluster.members.iter().map(|m| &m.endpoint) {
            let Address::Tcp(host, port) = &endpoint.address else {
                continue;
            };
            if host.parse::<IpAddr>().is_ok() {
                continue;
            }
            let is_used = endpoint.conns.load(Ordering::Relaxed) > 0;
            let left = match &mut *endpoint.resolved.lock() {
                Some((when, _)) if is_used => {
                    let left = ttl.saturating_sub(when.elapsed());
                    if left.is_zero() {
                        *when = Instant::now();
                    }
                    left
                }
                _ => ttl,
            };
            if left.is_zero() {
                let (endpoint, host, port) = (Arc::clone(endpoint), host.clone(), *port);
                tokio::spawn(async move { drop(resolve(&endpoint, &host, port).await) });
            }
            let wait = if left.is_zero() {
                ttl
            } else {
                left.max(MIN_REFRESH_INTERVAL)
            };
            next = Some(next.map_or(wait, |n| n.min(wait)));
        }
    }
    next
}
