//! Derives a member's status from `/metrics` and `/health`, which need no login.
//!
//! From late 3.4, 3.5.28 and 3.6, etcd gives its status only to a user with the `root` role, and a login needs a quorum.

use std::time::Duration;

use qd_kv_view::{NodeId, UNNAMED_LEADER};

use crate::etcd::{
    dial::{Address, Dialer},
    metrics::{self, Sample},
    probe::alarm_errors,
    proto::{Header, Status, signed},
    rpc::Client,
};

/// Checks only the member itself, so it responds at once without a quorum.
const HEALTH: &str = "/health?serializable=true";
const ALARM_TIMEOUT: Duration = Duration::from_secs(2);

/// The pages of one endpoint. No request for them carries the login.
pub(crate) struct OpenPages {
    dialer: Dialer,
    address: Address,
    /// The member that last reported its cluster's ID here, and that ID.
    identity: Option<(NodeId, u64)>,
}

impl OpenPages {
    pub(crate) fn new(dialer: Dialer, address: Address) -> Self {
        Self {
            dialer,
            address,
            identity: None,
        }
    }

    /// Returns the status without its term. The cluster's ID is 0 while it is unknown, as it is for a learner.
    pub(crate) async fn status(&mut self, client: &Client) -> Option<Status> {
        let (sample, health) = tokio::join!(
            metrics::read(&self.dialer, &self.address),
            metrics::read_page(&self.dialer, &self.address, HEALTH)
        );
        let mut status = from_metrics(&sample?)?;
        // The page names at most the first alarm, and not its member. Listing them appends to the log.
        status.errors = match parse_health(&health?.1)? {
            HealthPage::NoAlarm => Vec::new(),
            HealthPage::Alarm(alarm) => {
                let listed = alarm_errors(client, ALARM_TIMEOUT).await;
                listed.unwrap_or_else(|_| vec![format!("alarm:{alarm}")])
            }
            HealthPage::Unexplained => alarm_errors(client, ALARM_TIMEOUT).await.ok()?,
        };
        let header = status.header.as_mut()?;
        header.cluster_id = cached_cluster_id(&mut self.identity, header.member_id, client.cluster_id()).await?;
        Some(status)
    }
}

/// Returns the ID of a member's cluster, and awaits `request` only if it is not cached. `None` if the request fails.
///
/// An unknown ID is returned as 0 and is not cached, because the watch that reports it may just have timed out.
async fn cached_cluster_id(
    cache: &mut Option<(NodeId, u64)>,
    member: NodeId,
    request: impl Future<Output = Option<Option<u64>>>,
) -> Option<u64> {
    if cache.is_none_or(|(cached, _)| cached != member) {
        *cache = request.await?.map(|cluster| (member, cluster));
    }
    Some(cache.map_or(0, |(_, cluster)| cluster))
}

fn from_metrics(sample: &Sample) -> Option<Status> {
    let member_id = sample.member_id()?;
    let is_set = |name| Some(sample.whole(name)? > 0);
    let leader = match (is_set("etcd_server_is_leader")?, is_set("etcd_server_has_leader")?) {
        (true, _) => member_id,
        (false, true) => UNNAMED_LEADER,
        (false, false) => 0,
    };
    // A size or revision of zero is shown as unknown.
    let optional = |name| signed(sample.whole(name).unwrap_or(0));
    Some(Status {
        header: Some(Header {
            member_id,
            revision: optional("etcd_debugging_mvcc_current_revision"),
            cluster_id: 0,
        }),
        version: sample.server_version().unwrap_or_default().to_owned(),
        leader,
        raft_index: sample.whole("etcd_server_proposals_committed_total")?,
        raft_applied: sample.whole("etcd_server_proposals_applied_total")?,
        db_size: optional("etcd_mvcc_db_total_size_in_bytes"),
        db_in_use: optional("etcd_mvcc_db_total_size_in_use_in_bytes"),
        is_learner: is_set("etcd_server_is_learner") == Some(true),
        ..Status::default()
    })
}

/// The state of the alarms according to `/health`.
#[derive(Debug, PartialEq, Eq)]
enum HealthPage {
    NoAlarm,
    Alarm(String),
    /// The member is unhealthy, perhaps from an alarm. etcd 3.4 never gives the reason.
    Unexplained,
}

/// Parses a page such as `{"health":"false","reason":"ALARM NOSPACE"}`. Returns `None` for another page.
fn parse_health(page: &str) -> Option<HealthPage> {
    let page: serde_json::Value = serde_json::from_str(page).ok()?;
    let is_healthy = page.get("health")?.as_str() == Some("true");
    let reason = page["reason"].as_str().unwrap_or_default();
    Some(match reason.strip_prefix("ALARM ") {
        Some(alarm) => HealthPage::Alarm(alarm.to_owned()),
        None if !is_healthy && reason.is_empty() => HealthPage::Unexplained,
        None => HealthPage::NoAlarm,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unknown_cluster_id_is_requested_again() {
        let mut cache = None;
        for (member, response, expected) in [
            (1, Some(None), Some(0)),
            (1, Some(Some(7)), Some(7)),
            (1, None, Some(7)),
            (2, None, None),
            (2, Some(None), Some(0)),
            (2, Some(Some(8)), Some(8)),
        ] {
            let found = cached_cluster_id(&mut cache, member, std::future::ready(response)).await;
            assert_eq!(found, expected, "member {member}, response {response:?}");
        }
    }

    #[test]
    fn the_metrics_show_the_leader_only_on_the_leader() {
        let leader = |is_leader, has_leader| {
            let page = format!(
                "etcd_server_id{{server_id=\"1f\"}} 1\netcd_server_is_leader {is_leader}\netcd_server_has_leader {has_leader}\n\
                 etcd_server_proposals_committed_total 9\netcd_server_proposals_applied_total 9\n"
            );
            from_metrics(&Sample::parse(&page)).unwrap().leader
        };
        assert_eq!([leader(1, 1), leader(0, 1), leader(0, 0)], [0x1f, UNNAMED_LEADER, 0]);
        assert_eq!(from_metrics(&Sample::parse("process_open_fds 7\n")), None);
    }

    #[test]
    fn an_unknown_health_page_is_not_free_of_alarms() {
        let pages = [
            r#"{"health":"false","reason":"ALARM NOSPACE"}"#,
            r#"{"health":"true"}"#,
            r#"{"health":"false"}"#,
            "404 page not found",
            "[]",
        ];
        assert_eq!(
            pages.map(parse_health),
            [
                Some(HealthPage::Alarm("NOSPACE".to_owned())),
                Some(HealthPage::NoAlarm),
                Some(HealthPage::Unexplained),
                None,
                None
            ]
        );
    }
}
