//! The parts of a running engine that its commands and its status do not cover.

use std::sync::Arc;

use qd_core::{Bytes, WatchCell};
use qd_kv_view::{Action, ClusterStatus, CommandError, Observations, Verb};

use crate::etcd::{
    Session,
    actions::act,
    dial::Tunnel,
    pool::{MemberPool, read_error},
    probe::STATUS,
    proto::{EmptyRequest, Status, unsigned},
    rpc::RPC_TIMEOUT,
};

/// The options of one engine, and the state that it shares with its owner. Clones share that state.
#[derive(Clone)]
pub struct Attachment {
    /// Receives the observations that belong to each status, just before it is published.
    pub observations: WatchCell<Observations>,
    /// Opens all connections.
    pub tunnel: Option<Tunnel>,
    /// Whether to leave out the count of keys and the leases, which are costly for a large cluster.
    pub is_status_only: bool,
    pub(crate) pool: Arc<MemberPool>,
}

impl Default for Attachment {
    fn default() -> Self {
        Self {
            observations: WatchCell::new(Observations::default()),
            tunnel: None,
            is_status_only: false,
            pool: Arc::default(),
        }
    }
}

impl Attachment {
    /// Returns a client that uses the engine's connections.
    pub fn session(&self) -> Session {
        Session(Arc::clone(&self.pool))
    }

    /// Deletes all history, defragments the members one by one with the leader last, and disarms NOSPACE.
    /// Fails, and leaves the alarm raised, if a member is still at its quota.
    pub async fn reclaim(&self, status: &ClusterStatus) -> Result<String, CommandError> {
        status
            .refuses(Verb::Compact)
            .map_or(Ok(()), |why| Err(CommandError::Refused(why)))?;
        act(&self.pool, Action::Compact { before: None }, status).await?;
        let (mut steps, mut full) = (vec!["compacted".to_owned()], None);
        let mut nodes = Vec::from_iter(&status.nodes);
        nodes.sort_by_key(|node| status.sum(node.id).leads);
        for node in nodes {
            if !node.state.votes() || status.sum(node.id).learners > 0 {
                let reason = if node.state.votes() {
                    "which is a learner"
                } else if self.observations.load().is_unknown(node) {
                    "whose state is unknown"
                } else {
                    "which is down"
                };
                steps.push(format!("skipped {}, {reason}", node.name));
                continue;
            }
            let defragmented = act(&self.pool, Action::Defragment { node: node.id }, status).await;
            defragmented.map_err(|error| {
                CommandError::Refused(format!(
                    "{}; cannot defragment {}: {error}",
                    steps.join("; "),
                    node.name
                ))
            })?;
            let after: Result<Status, _> = self
                .pool
                .to(node.id)?
                .client
                .call(STATUS, EmptyRequest {}, RPC_TIMEOUT)
                .await;
            let size = unsigned(after.map_err(|error| read_error(&error))?.db_size);
            steps.push(format!("defragmented {} to {}", node.name, Bytes(size)));
            // etcd raises the alarm before the write that would cross the quota.
            if self
                .observations
                .load()
                .quota(node.id)
                .is_some_and(|quota| size >= quota - quota / 20)
            {
                full = Some(&node.name);
            }
        }
        if let Some(name) = full {
            return Err(CommandError::Refused(format!(
                "{}; live keys still fill {name}, so no alarm was disarmed: delete some (see `qd kv usage`) and repeat this, or raise --quota-backend-bytes",
                steps.join("; ")
            )));
        }
        for alarm in status.alarms.iter().filter(|alarm| alarm.name == "NOSPACE") {
            act(
                &self.pool,
                Action::Disarm {
                    node: alarm.node,
                    alarm: alarm.name.clone(),
                },
                status,
            )
            .await?;
            steps.push("disarmed NOSPACE".to_owned());
        }
        steps.dedup();
        let message = steps.join("; ");
        self.pool
            .note(qd_core::Clock::now(&qd_core::RealClock::new()).wall, None, &message);
        Ok(message)
    }
}
