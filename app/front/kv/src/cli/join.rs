//! Decides whether `qd kv serve --node` founds a cluster, joins one, or returns to its own.

use std::{
    collections::BTreeSet,
    net::{SocketAddr, ToSocketAddrs},
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_command::{Failure, output::print_stderr};
use qd_kv::{Settings, has_store, has_stores, load_cluster_id};
use qd_kv_serve::{AddressBook, RemoteNodes};
use qd_kv_wire::dial::Address;

/// How long a refusal is rechecked, because the cluster's nodes learn of `qd kv remove-node` one after the other.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(1);
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

fn resolve(addresses: &[String]) -> BTreeSet<SocketAddr> {
    let lookup = |text: &String| Address::parse(text).ok()?.to_string().to_socket_addrs().ok();
    addresses.iter().filter_map(lookup).flatten().collect()
}

/// Returns the settings of a node in its own process. An empty directory that is refused here stays untouched.
pub(super) async fn settings(
    root: &Path,
    node: u64,
    join: &[String],
    others: &RemoteNodes,
) -> Result<Settings, Failure> {
    let (dir, remembered) = (root.display(), AddressBook::load(root, node).addresses());
    let contacts = [join, &remembered].concat();
    // The cluster ID is fetched on the first join, then stored in the directory.
    let found = match others.find(join).await {
        Err(why) if !root.join("cluster").exists() && !join.is_empty() => return Err(Failure::failed(why)),
        found => found.ok(),
    };
    if !has_store(&root.join(node.to_string())) {
        if contacts.is_empty() && has_stores(root) {
            return Err(Failure::failed(format!(
                "{dir} has the data of other nodes, but none of node {node}; check --node, or add --join for a new member"
            )));
        }
        let start = Instant::now();
        while let Some(refusal) = others
            .check_vacancy(&contacts)
            .await
            .err()
            .filter(|error| !error.is_transient())
        {
            if start.elapsed() >= RECHECK_TIMEOUT {
                return Err(Failure::failed(format!("cannot serve {dir}: {refusal}")));
            }
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
    }
    let cluster = load_cluster_id(root, found)?;
    if let Some(other) = found.filter(|id| *id != cluster) {
        let mismatch = format!("{dir} belongs to cluster {cluster}, and --join leads to cluster {other}");
        // At the address of one of its own peers, it is that peer whose directory is wrong.
        if resolve(join).is_disjoint(&resolve(&remembered)) {
            return Err(Failure::failed(format!(
                "{mismatch}; check the volumes of both nodes, or join with a new directory"
            )));
        }
        print_stderr(&format!(
            "{mismatch}; staying with the nodes at {}",
            remembered.join(", ")
        ));
    }
    Ok(Settings {
        members: vec![node],
        founders: if contacts.is_empty() { vec![node] } else { Vec::new() },
        abroad: Some(Arc::new(others.clone())),
        ..Settings::local(root.to_owned(), cluster, 1)
    })
}
