//! The logs of `kube://`: one container's, or those of each pod that a selector finds while the pane is open.

use std::{collections::VecDeque, io, path::PathBuf, sync::Arc};

use qd_command::{Failure, LocationResolver};
use qd_core::follow::{FollowState, FollowStatus};
use qd_kube_client::{ClusterId, LogLocation, LogSelector};
use qd_pane::log_scheme::{LogScheme, LogSet, LogStream};
use tokio::{net::UnixStream, task::JoinSet};

/// Each stream holds a connection to the server and to a kubelet. Further pods wait until one ends.
const MAX_STREAMS: usize = 100;
/// The number of ended logs that stay in the view.
const MAX_ENDED_LOGS: usize = 100;

pub(crate) const SCHEME: LogScheme = LogScheme::new("kube", |location, shown| {
    let (location, cluster) = ClusterId::split_location(location)?;
    if !LogSelector::is_selector(&location) {
        let log: LogLocation = location.parse()?;
        return Ok(LogStream::new(log.label(), move |out, status| {
            log.follow(cluster, out, status)
        }));
    }
    let selector: LogSelector = location.parse()?;
    // The selector's own source has no lines. It shows the state of the watch, and removing it ends that.
    Ok(LogStream::new(selector.label(), move |out, status| {
        follow_pods(selector, cluster, shown, out, status)
    }))
});
pub(crate) const RESOLVER: LocationResolver = LocationResolver::new("kube", resolve);

/// Follows the pods' logs. `_own_source` keeps the selector's own source open.
async fn follow_pods(
    selector: LogSelector,
    cluster: Option<ClusterId>,
    shown: Arc<dyn LogSet>,
    _own_source: UnixStream,
    status: FollowStatus,
) -> io::Result<()> {
    let watch_status = FollowStatus::default();
    let mut logs = selector
        .watch(cluster, watch_status.clone())
        .await
        .map_err(io::Error::other)?;
    let (mut streams, mut ended) = (JoinSet::<(u32, String)>::new(), VecDeque::new());
    loop {
        tokio::select! {
            () = logs.changed() => {}
            Some(result) = streams.join_next() => ended.extend(result.ok()),
        }
        if ended.len() > MAX_ENDED_LOGS
            && let Some((id, key)) = ended.pop_front()
        {
            shown.remove(id, &key);
        }
        while streams.len() < MAX_STREAMS
            && let Some(log) = logs.take()
        {
            let key = log.key();
            let stream = LogStream::new(log.label(), |out, status| log.follow(out, status));
            if let Some((id, copy)) = shown.add("kube", &key, stream)? {
                streams.spawn(async move {
                    copy.await;
                    (id, key)
                });
            }
        }
        status.set(match watch_status.get() {
            FollowState::Following if logs.pending() > 0 => FollowState::Waiting(format!(
                "{} logs are not shown: the limit is {MAX_STREAMS}",
                logs.pending()
            )),
            state => state,
        });
    }
}

fn resolve(location: &str) -> Result<String, Failure> {
    let (location, cluster) = ClusterId::split_location(location).map_err(Failure::usage)?;
    let bind = |text: String| cluster.map(|id| id.bind_location(&text)).unwrap_or(text);
    if LogSelector::is_selector(&location) {
        let mut logs: LogSelector = location.parse().map_err(Failure::usage)?;
        pin_cluster(&mut logs.kubeconfig, &mut logs.context)?;
        return Ok(bind(logs.to_string()));
    }
    let mut log: LogLocation = location.parse().map_err(Failure::usage)?;
    pin_cluster(&mut log.kubeconfig, &mut log.context)?;
    Ok(bind(log.to_string()))
}

/// Replaces a location's kubeconfig and context by those that they select in this shell.
fn pin_cluster(kubeconfig: &mut Option<PathBuf>, context: &mut Option<String>) -> Result<(), Failure> {
    let config = qd_kube_client::ClientConfig {
        kubeconfig: kubeconfig.take(),
        context: context.take(),
        in_cluster: false,
    };
    let client = qd_command::runtime("qd-kube", 1)?.block_on(qd_kube_client::Client::connect(&config));
    let client = client.map_err(Failure::failed)?;
    // A pod's service account has no kubeconfig and no context.
    if !client.kubeconfig_files().is_empty() {
        let files = std::env::join_paths(client.kubeconfig_files()).map_err(Failure::failed)?;
        (*kubeconfig, *context) = (Some(files.into()), Some(client.context().to_owned()));
    }
    Ok(())
}
