//! `qd kv serve`.

use std::{
    io::Read,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use qd_command::{
    Failure, ResultExt,
    output::{print, print_stderr},
    session,
};
use qd_core::{Bytes, parse_duration};
use qd_kv::{Cluster, Disk, Identity, MemberState, Settings, load_cluster_id};
use qd_kv_serve::{ListenConfig, RemoteNodes, Secret, Server};
use qd_kv_wire::tls::{Acceptor, Tls};

use super::args::{RecoverArgs, ServeArgs};

/// How often to check for signals and node failures.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const MAX_SECRET_BYTES: u64 = 16 << 20;

/// Returns the transport to nodes in other processes, if `--node` is set.
fn remote_nodes(a: &ServeArgs) -> Result<Option<RemoteNodes>, Failure> {
    let (Some(node), Some(file)) = (a.node, &a.secret) else {
        return Ok(None);
    };
    let file_error = |e: String| Failure::failed(format!("{}: {e}", file.display()));
    let mut text = Vec::new();
    let read = std::fs::File::open(file).and_then(|f| f.take(MAX_SECRET_BYTES + 1).read_to_end(&mut text));
    if read.map_err(|e| file_error(e.to_string()))? as u64 > MAX_SECRET_BYTES {
        return Err(file_error(format!(
            "the secret is too large: at most {MAX_SECRET_BYTES} bytes are allowed"
        )));
    }
    let secret = Secret::new(&text).map_err(file_error)?;
    let dialer = a.tls.dialer().map_err(Failure::usage)?;
    Ok(Some(RemoteNodes::new(node, secret, dialer)))
}

/// Creates the runtime, leaving half the CPUs to the threads that write and apply the log.
fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    let workers = std::thread::available_parallelism().map_or(1, |n| (n.get() / 2).clamp(1, 8));
    if workers > 1 {
        return super::runtime(workers);
    }
    // Requests that the Raft thread has completed run before the connection tasks, so their responses share a write.
    tokio::runtime::Builder::new_current_thread()
        .global_queue_interval(1)
        .thread_name("qd-kv")
        .enable_all()
        .build()
        .context("cannot start the async runtime")
}

pub(super) fn run(a: &ServeArgs) -> Result<(), Failure> {
    let root = a.data.clone().unwrap_or_else(|| session::paths().state_dir.join("kv"));
    let region: Bytes = a.region_size.parse().map_err(Failure::usage)?;
    if region.0 < 1 << 16 {
        return Err(Failure::usage("invalid --region-size: the minimum is 64 KiB"));
    }
    let keep_versions = parse_duration(&a.keep_versions).map_err(Failure::usage)?;
    let runtime = runtime()?;
    let files = a.tls.files();
    let tls = (files != Tls::default()).then(|| Acceptor::new(&files));
    let tls = tls.transpose().map_err(Failure::usage)?;
    let others = remote_nodes(a)?;
    let settings = match (a.node, &others) {
        (Some(node), Some(others)) => {
            // The cluster ID is fetched on the first join, then stored in the directory.
            let known = root.join("cluster").exists();
            let found = match runtime.block_on(others.find(&a.join)) {
                Err(why) if !known && !a.join.is_empty() => return Err(Failure::failed(why)),
                found => found.ok(),
            };
            let cluster = load_cluster_id(&root, found)?;
            if let Some(other) = found.filter(|n| *n != cluster) {
                return Err(Failure::failed(format!(
                    "{} belongs to cluster {cluster}, and --join leads to cluster {other}; join with an empty directory",
                    root.display()
                )));
            }
            Settings {
                members: vec![node],
                founders: if a.join.is_empty() { vec![node] } else { Vec::new() },
                abroad: Some(Arc::new(others.clone())),
                ..Settings::local(root.clone(), cluster, 1)
            }
        }
        _ => Settings::local(root.clone(), load_cluster_id(&root, None)?, a.nodes),
    };
    let settings = Settings {
        region_bytes: region.0,
        max_down_time: parse_duration(&a.max_down_time).map_err(Failure::usage)?,
        keep_versions,
        ..settings
    };
    let ended = qd_command::stop_flag()?;
    let cluster = Cluster::start(settings)?;
    let listen = ListenConfig {
        address: a.listen.clone(),
        public: a.public.clone(),
        others,
        join: a.join.clone(),
        tls,
    };
    let server = runtime.block_on(Server::start(cluster.clone(), listen))?;
    if a.quiet {
        print(&format!("{}\n", server.address()));
    } else {
        print(&format!(
            "PD and TiKV at {}, {} in {}; qd kv status shows them\n",
            server.address(),
            a.node
                .map_or_else(|| format!("{} nodes", a.nodes), |n| format!("node {n}")),
            root.display()
        ));
    }
    // A single-threaded runtime serves only while this thread is in `block_on`.
    let watched = cluster.clone();
    let monitor = runtime.spawn_blocking(move || report_failures(&watched, &ended));
    runtime.block_on(monitor).context("cannot monitor the nodes")?;
    if a.node.is_some() {
        runtime.block_on(transfer_leaderships(&cluster));
    }
    drop(server);
    // Let in-flight responses finish.
    runtime.shutdown_timeout(Duration::from_secs(2));
    cluster.shut_down().map_err(Failure::from)
}

/// Prints the failures and recoveries of the local nodes until `ended` is set.
fn report_failures(cluster: &Cluster, ended: &AtomicBool) {
    let mut failures = std::collections::BTreeMap::new();
    while !ended.load(Ordering::Relaxed) {
        for node in &cluster.settings().members {
            match cluster.state(*node) {
                MemberState::Failed(why) if failures.get(node) != Some(&why) => {
                    print_stderr(&format!("node {node} failed: {why}"));
                    failures.insert(*node, why);
                }
                MemberState::Up if failures.remove(node).is_some() => print_stderr(&format!("node {node} recovered")),
                _ => {}
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Transfers this process's leaderships, so that the other nodes need not wait for an election.
async fn transfer_leaderships(cluster: &Cluster) {
    let mut all = tokio::task::JoinSet::new();
    for route in cluster.routes() {
        let cluster = cluster.clone();
        all.spawn(async move { cluster.step_down(route.region.id).await });
    }
    let _ = tokio::time::timeout(Duration::from_millis(500), all.join_all()).await;
}

pub(super) fn unsafe_recover(a: &RecoverArgs) -> Result<(), Failure> {
    let (node, dir) = (a.node, a.data.join(a.node.to_string()));
    if !dir.is_dir() {
        return Err(Failure::failed(format!(
            "data directory {} has no node {node}",
            a.data.display()
        )));
    }
    let cluster = load_cluster_id(&a.data, None)?;
    let regions = Disk::unsafe_recover(&dir, Identity { cluster, node })?;
    print(&format!(
        "node {node} is the only voter of {} regions; delete the directories of all other nodes before any is started\n",
        regions.len()
    ));
    Ok(())
}
