//! The nodes of `qd kv serve`. Unlike TiKV, it reports why one is not up, and can start it again.

use std::{collections::BTreeSet, time::Duration};

use qd_kv_client::Client;
use qd_kv_view::{Action, Answer, CommandError, Node, NodeState, Reply, Verb};
use qd_kv_wire::{
    dial::Dialer,
    metrics,
    rest::{RestError, fetch},
};
use serde_json::{Value, json};

/// The operations that it supports besides those of TiKV.
pub(crate) const VERBS: [Verb; 4] = [Verb::Kill, Verb::Restart, Verb::Resume, Verb::Heal];
/// Starting a node replays its log.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// Replaces the states of nodes by those that their own processes report. A node whose process is silent keeps its own.
pub(crate) async fn read_states(client: &Client, dialer: &Dialer, nodes: &mut [Node]) {
    let addresses = BTreeSet::from_iter(nodes.iter().map(|node| node.address.as_str()));
    let pages = addresses.into_iter().map(|address| async move {
        let address = client.advertised_address(address).ok()?;
        let (_, page) = metrics::read_page(dialer, &address, "/status?local").await?;
        serde_json::from_str::<Value>(&page).ok()
    });
    for status in futures::future::join_all(pages).await.into_iter().flatten() {
        if status["cluster"] == client.cluster() {
            apply_states(&status, nodes);
        }
    }
}

fn apply_states(status: &Value, nodes: &mut [Node]) {
    for reported in status["nodes"].as_array().into_iter().flatten() {
        let state = match (reported["state"].as_str(), reported["why"].as_str()) {
            (Some("up"), Some(_)) => NodeState::CutOff(Vec::new()),
            (Some("paused"), _) => NodeState::Paused,
            (Some("down"), _) => NodeState::Stopped,
            (Some("failed"), Some(cause)) => NodeState::Failed(cause.to_owned()),
            _ => continue,
        };
        if let Some(node) = nodes.iter_mut().find(|node| reported["node"] == node.id) {
            node.state = state;
        }
    }
}

/// Runs an action of [`VERBS`] in the process of its node.
pub(crate) async fn act(client: &Client, dialer: &Dialer, action: &Action, node: &Node) -> Reply {
    let is_running = !matches!(node.state, NodeState::Stopped | NodeState::Failed(_));
    let commands: &[&str] = match action {
        Action::Kill { .. } => &["kill"],
        Action::Restart { .. } if is_running => &["kill", "start"],
        Action::Restart { .. } => &["start"],
        Action::Resume { .. } => &["resume"],
        Action::Heal { .. } => &["heal"],
        _ => return Err(CommandError::Refused("use `qd kv node`".to_owned())),
    };
    let address = client.advertised_address(&node.address);
    let address = address.map_err(|error| CommandError::Refused(error.to_string()))?;
    let channel = dialer.channel(&address);
    let channel = channel.map_err(|error| CommandError::Refused(error.to_string()))?;
    let mut message = String::new();
    for command in commands {
        let body = json!({"do": command, "node": node.id}).to_string();
        let response = fetch(&channel, "/order", Some(body), COMMAND_TIMEOUT).await;
        message = response.map_err(|error| match error {
            RestError::Unavailable(cause) => CommandError::Unavailable(cause),
            RestError::Failed(cause) => CommandError::Refused(cause),
        })?;
    }
    Ok(Answer::Done(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_reported_nodes_change_their_state() {
        let lost = NodeState::Lost("no heartbeat".to_owned());
        let mut nodes = [1, 2, 3].map(|id| Node {
            id,
            state: lost.clone(),
            ..Node::default()
        });
        let status = json!({"nodes": [{"node": 1, "state": "down"}, {"node": 2, "state": "failed", "why": "EIO"}]});
        apply_states(&status, &mut nodes);
        let expected = [NodeState::Stopped, NodeState::Failed("EIO".to_owned()), lost];
        assert_eq!(nodes.map(|node| node.state), expected);
    }
}
