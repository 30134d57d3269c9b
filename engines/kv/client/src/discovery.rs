//! Finds a cluster's PD leader from a list of endpoints.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use qd_kv_wire::dial::{Address, Dialer, SetupError};
use qd_kv_wire::{call, pd};
use tonic::Code;
use tonic::transport::Channel;

use crate::ClientError;
use crate::region_cache::CALL_TIMEOUT;

/// How long to wait for endpoints that the first one to respond does not list as members.
const COMPARE_TIMEOUT: Duration = Duration::from_millis(500);

fn cluster_id(members: &pd::GetMembersResponse) -> u64 {
    members.header.as_ref().map_or(0, |header| header.cluster_id)
}

/// Returns the ID of the cluster whose PD is behind a channel.
pub(crate) async fn identify(channel: &Channel, timeout: Duration) -> Result<u64, tonic::Status> {
    let members = call(channel, pd::GetMembersRequest { header: None }, timeout).await?;
    Ok(cluster_id(&members))
}

/// Parses an address that a cluster lists. It uses TLS, whatever its scheme, if one of the user's endpoints does.
pub(crate) fn advertised(text: &str, endpoints: &[String], dialer: &Dialer) -> Result<Address, SetupError> {
    let address = Address::parse(text)?;
    Ok(if dialer.requires_tls(endpoints) {
        address.with_tls()
    } else {
        address
    })
}

/// Returns the URL to use of a member of PD, which is an `https` one after an endpoint with TLS.
fn client_url<'a>(member: &'a pd::Member, endpoints: &[String], dialer: &Dialer) -> Option<&'a String> {
    let requires_tls = dialer.requires_tls(endpoints);
    let urls = member.client_urls.iter();
    urls.min_by_key(|url| requires_tls && !url.starts_with("https://"))
}

/// Returns a channel to the PD leader, and the cluster ID. Endpoints of a cluster other than `expected` are skipped.
/// Without `expected`, fails if the endpoints belong to different clusters.
pub(crate) async fn find(
    endpoints: &[String],
    dialer: &Dialer,
    expected: Option<u64>,
) -> Result<(Channel, u64), ClientError> {
    let failed = |why| ClientError::NoCluster {
        endpoints: endpoints.join(", "),
        why,
    };
    // Query all endpoints concurrently, because a partitioned one never responds.
    let mut responses = FuturesUnordered::new();
    for endpoint in endpoints {
        let channel = dialer.channel_to(endpoint)?;
        responses.push(async move {
            let response = call(&channel, pd::GetMembersRequest { header: None }, CALL_TIMEOUT).await;
            (response, channel, endpoint)
        });
    }
    let mut why = "no address given".to_owned();
    let (members, channel, endpoint) = loop {
        let Some((response, channel, endpoint)) = responses.next().await else {
            return Err(failed(why));
        };
        why = match response {
            Ok(members) if expected.is_none_or(|id| id == cluster_id(&members)) => break (members, channel, endpoint),
            Ok(members) => format!("{endpoint} now belongs to cluster {}", cluster_id(&members)),
            Err(status) if status.code() == Code::Unavailable => status.message().to_owned(),
            Err(status) => format!(
                "{}; check that this is a PD endpoint and, if it uses TLS, check the certificates",
                status.message()
            ),
        };
    };
    let cluster = cluster_id(&members);
    let is_member = |other: &String| {
        let mut urls = members.members.iter().flat_map(|member| &member.client_urls);
        other == endpoint || urls.any(|url| url == other || url.ends_with(&format!("/{other}")))
    };
    if expected.is_none() && !endpoints.iter().all(is_member) {
        let deadline = tokio::time::Instant::now() + COMPARE_TIMEOUT;
        while let Ok(Some((response, _, other))) = tokio::time::timeout_at(deadline, responses.next()).await {
            if let Some(id) = response.ok().as_ref().map(cluster_id).filter(|id| *id != cluster) {
                return Err(failed(format!(
                    "cluster ID mismatch: {endpoint} belongs to cluster {cluster}, and {other} to cluster {id}"
                )));
            }
        }
    }
    let url = members
        .leader
        .as_ref()
        .and_then(|leader| client_url(leader, endpoints, dialer));
    let leader = url
        .filter(|url| !url.ends_with(endpoint.as_str()))
        .and_then(|url| dialer.channel(&advertised(url, endpoints, dialer).ok()?).ok());
    let Some(leader) = leader else {
        return Ok((channel, cluster));
    };
    // Behind a port mapping, the leader's address can be another cluster's. If that one responds too late for this
    // check, it rejects the cluster ID in each request.
    let is_foreign = identify(&leader, COMPARE_TIMEOUT).await.is_ok_and(|id| id != cluster);
    Ok((if is_foreign { channel } else { leader }, cluster))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_addresses_keep_the_tls_of_the_endpoint() {
        let dialer = Dialer::default();
        let member = pd::Member {
            client_urls: vec!["http://b:1".to_owned(), "https://b:2".to_owned()],
            ..pd::Member::default()
        };
        for (endpoint, uses_tls, url) in [("https://a:1", true, "https://b:2"), ("a:1", false, "http://b:1")] {
            let endpoints = [endpoint.to_owned()];
            for listed in ["store:20160", "http://b:1"] {
                assert_eq!(
                    dialer.uses_tls(&advertised(listed, &endpoints, &dialer).unwrap()),
                    uses_tls
                );
            }
            assert_eq!(client_url(&member, &endpoints, &dialer).unwrap(), url);
        }
    }
}
