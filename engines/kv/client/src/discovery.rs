//! Finds a cluster's PD leader from a list of endpoints.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use qd_kv_wire::{call, dial::Dialer, pd};
use tonic::Code;
use tonic::transport::Channel;

use crate::ClientError;
use crate::region_cache::CALL_TIMEOUT;

/// How long to wait for endpoints that the first one to respond does not list as members.
const COMPARE_TIMEOUT: Duration = Duration::from_millis(500);

fn cluster_id(members: &pd::GetMembersResponse) -> u64 {
    members.header.as_ref().map_or(0, |header| header.cluster_id)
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
    let url = members.leader.and_then(|leader| leader.client_urls.into_iter().next());
    let leader = url
        .filter(|url| !url.ends_with(endpoint.as_str()))
        .and_then(|url| dialer.channel_to(&url).ok());
    Ok((leader.unwrap_or(channel), cluster))
}
