//! Checks that a URL leads to this cluster. Staging and production often have an Ingress with the same host.

use std::net::IpAddr;

use qd_diagnosis::{Text, list, text};
use serde_json::Value;

use super::{
    Request, Subject,
    entry::{Entry, list_visible},
    reader::{Query, Reader},
    routes::has_load_balancer,
};
use crate::discovery::array;

/// The doubt whether a route that has a URL's host gets that URL's requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteDoubt {
    /// A sentence without its full stop.
    pub reason: Text,
    /// Whether the route has other addresses than the URL's. A CDN or NAT may still lead to it.
    pub has_other_address: bool,
}

fn published_addresses(route: &Value) -> Vec<IpAddr> {
    let balancers = array(&route["status"]["loadBalancer"]["ingress"]).iter();
    balancers
        .filter_map(|balancer| balancer["ip"].as_str()?.parse().ok())
        .collect()
}

/// Returns whether a server's URL has an address as its host.
fn is_server_address(server: &str, address: IpAddr) -> bool {
    let authority = server.split('/').nth(2).unwrap_or_default();
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    let own = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    // A cluster on this machine publishes its ports on any loopback address. k3d gives its server as 0.0.0.0.
    let is_local = host == "localhost" || own.is_some_and(|own| own.is_loopback() || own.is_unspecified());
    own == Some(address) || is_local && address.is_loopback()
}

/// Returns whether a Service or node has an address. A list that the user may not read confirms nothing.
async fn is_cluster_address(reader: &Reader<'_>, address: &str) -> bool {
    let has_address = |service: &Value| {
        let mut external = array(&service["spec"]["externalIPs"]).iter();
        has_load_balancer(service, address)
            || super::entry::has_cluster_ip(service, address)
            || external.any(|own| own == address)
    };
    let services = list_visible(reader, "service", "", None).await;
    if services.is_ok_and(|services| services.iter().any(has_address)) {
        return true;
    }
    let mut is_node = false;
    let visit = |node: Value| {
        let mut addresses = array(&node["status"]["addresses"]).iter();
        is_node |= addresses.any(|own| own["address"] == address);
    };
    let _may_be_forbidden = reader.for_each(Query::new("node", ""), visit).await;
    is_node
}

/// Returns the doubt about an entry that was chosen by a URL's host name, unless the URL's address is the cluster's.
pub(super) async fn doubt(reader: &Reader<'_>, request: &Request, entry: &Entry) -> Option<RouteDoubt> {
    let (Subject::Address { host, .. }, Some(route)) = (&request.subject, &entry.matched_route) else {
        return None;
    };
    if has_load_balancer(route, host) {
        return None;
    }
    let published = published_addresses(route);
    let target = match request.resolved_address {
        Some(address) => {
            let is_known = published.contains(&address) || is_server_address(reader.client.server(), address);
            if is_known || is_cluster_address(reader, &address.to_string()).await {
                return None;
            }
            text!("the name leads to {}", address.to_string())
        }
        None => text!("the name's address is unknown"),
    };
    // A name often has addresses of both families, and a load balancer reports only one.
    let is_comparable = |own: &IpAddr| {
        request
            .resolved_address
            .is_some_and(|address| address.is_ipv4() == own.is_ipv4())
    };
    let own = match &published[..] {
        [] => text!("publishes no IP address"),
        addresses => text!("is at {}", list(addresses.iter().map(IpAddr::to_string))),
    };
    Some(RouteDoubt {
        reason: text!(
            "qd cannot confirm that {} reaches context {}: {}, and {} in {} {}",
            host,
            reader.client.context(),
            target,
            entry.name.to_string(),
            &entry.name.namespace,
            own
        ),
        has_other_address: published.iter().any(is_comparable),
    })
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn only_a_local_cluster_has_the_loopback_address() {
        for (server, expected) in [
            ("https://127.0.0.1:6443", true),
            ("https://0.0.0.0:6443", true),
            ("https://192.0.2.1:6443", false),
        ] {
            assert_eq!(
                is_server_address(server, Ipv4Addr::LOCALHOST.into()),
                expected,
                "{server}"
            );
        }
    }
}
