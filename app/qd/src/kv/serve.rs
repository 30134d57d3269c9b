//! `qd kv serve`.

use std::{
    io::Read,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use qd_core::{Bytes, parse_duration};
use qd_kv::{Cluster, Disk, Identity, MemberState, Settings, cluster_number};
use qd_kv_serve::{Listen, Others, Secret, Server};
use qd_kv_wire::tls::{Acceptor, Tls};
use signal_hook::consts::{SIGINT, SIGTERM};

use super::args::{RecoverArgs, ServeArgs};
use crate::{Failure, complain, connect, print};

/// How often a signal is looked for.
const LOOK: Duration = Duration::from_millis(200);
const MAX_SECRET_BYTES: u64 = 16 << 20;

/// The way to nodes of other processes, if there may be some.
fn others(a: &ServeArgs) -> Result<Option<Others>, Failure> {
    let (Some(node), Some(file)) = (a.node, &a.secret) else {
        return Ok(None);
    };
    let said = |e: String| Failure::failed(format!("{}: {e}", file.display()));
    let mut text = Vec::new();
    let read = std::fs::File::open(file).and_then(|f| f.take(MAX_SECRET_BYTES + 1).read_to_end(&mut text));
    if read.map_err(|e| said(e.to_string()))? as u64 > MAX_SECRET_BYTES {
        return Err(said(format!(
            "the secret is too large: at most {MAX_SECRET_BYTES} bytes are allowed"
        )));
    }
    Ok(Some(Others::new(
        node,
        Secret::new(&text).map_err(said)?,
        a.tls.dialer()?,
    )))
}

/// `qd kv serve`.
pub(super) fn run(a: &ServeArgs) -> Result<(), Failure> {
    let root = match &a.data {
        Some(d) => d.clone(),
        None => connect::paths()?.state_dir.join("kv"),
    };
    let region: Bytes = a.region_size.parse().map_err(Failure::usage)?;
    if region.0 < 1 << 16 {
        return Err(Failure::usage("a region must have 64 KiB or more"));
    }
    let keep_versions = match a.keep_versions.as_str() {
        "0" => Duration::ZERO,
        text => parse_duration(text).map_err(Failure::usage)?,
    };
    // The other half of the processors is for the threads that write the log and apply it.
    let runtime = super::runtime(std::thread::available_parallelism().map_or(1, |n| (n.get() / 2).clamp(1, 8)))?;
    let files = a.tls.files();
    let tls = (files != Tls::default()).then(|| Acceptor::new(&files)).transpose()?;
    let others = others(a)?;
    let settings = match (a.node, &others) {
        (Some(node), Some(others)) => {
            // The number of a cluster that is joined is learnt once; the directory has it from then on.
            let known = root.join("cluster").exists();
            let found = match runtime.block_on(others.find(&a.join)) {
                Err(why) if !known && !a.join.is_empty() => return Err(Failure::failed(why)),
                found => found.ok(),
            };
            let cluster = cluster_number(&root, found).map_err(|e| Failure::of(&e))?;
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
        _ => {
            let cluster = cluster_number(&root, None).map_err(|e| Failure::of(&e))?;
            Settings::local(root.clone(), cluster, a.nodes)
        }
    };
    let settings = Settings {
        region_bytes: region.0,
        max_down_time: parse_duration(&a.max_down_time).map_err(Failure::usage)?,
        keep_versions,
        ..settings
    };
    let ended = Arc::new(AtomicBool::new(false));
    for s in [SIGINT, SIGTERM] {
        signal_hook::flag::register(s, Arc::clone(&ended)).map_err(|e| Failure::failed(format!("signals: {e}")))?;
    }
    let cluster = Cluster::start(settings).map_err(|e| Failure::of(&e))?;
    let listen = Listen {
        address: a.listen.clone(),
        public: a.public.clone(),
        others,
        join: a.join.clone(),
        tls,
    };
    let server = runtime
        .block_on(Server::start(cluster.clone(), listen))
        .map_err(|e| Failure::of(&e))?;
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
    let mut failures = std::collections::BTreeMap::new();
    while !ended.load(Ordering::Relaxed) {
        for node in &cluster.settings().members {
            match cluster.state(*node) {
                MemberState::Failed(why) if failures.get(node) != Some(&why) => {
                    complain(&format!("node {node} does not serve: {why}"));
                    failures.insert(*node, why);
                }
                MemberState::Up if failures.remove(node).is_some() => complain(&format!("node {node} serves again")),
                _ => {}
            }
        }
        std::thread::sleep(LOOK);
    }
    if a.node.is_some() {
        runtime.block_on(hand_over(&cluster));
    }
    drop(server);
    // Answers that are on their way get a moment.
    runtime.shutdown_timeout(Duration::from_secs(2));
    cluster.shut_down().map_err(|e| Failure::of(&e))
}

/// Gives away what this process leads, so that the others need not wait for an election.
async fn hand_over(cluster: &Cluster) {
    let mut all = tokio::task::JoinSet::new();
    for route in cluster.routes() {
        let cluster = cluster.clone();
        all.spawn(async move { cluster.step_down(route.region.id).await });
    }
    let _ = tokio::time::timeout(Duration::from_millis(500), all.join_all()).await;
}

/// `qd kv unsafe-recover`.
pub(super) fn unsafe_recover(a: &RecoverArgs) -> Result<(), Failure> {
    let (node, dir) = (a.node, a.data.join(a.node.to_string()));
    if !dir.is_dir() {
        return Err(Failure::failed(format!("{} has no node {node}", a.data.display())));
    }
    let cluster = cluster_number(&a.data, None).map_err(|e| Failure::of(&e))?;
    let regions = Disk::unsafe_recover(&dir, Identity { cluster, node }).map_err(|e| Failure::of(&e))?;
    print(&format!(
        "node {node} is the only voter of {} regions; delete the directories of all other nodes before any is started\n",
        regions.len()
    ));
    Ok(())
}
