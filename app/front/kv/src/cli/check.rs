//! `qd kv check`: compares the replicas, and watches the store's error counters.

use std::{sync::Arc, time::Duration};

use qd_command::{
    Failure,
    output::{print_data, print_stderr},
};
use qd_core::{Clock, RealClock, Severity};
use qd_kv_serve::AdminCommand;
use qd_kv_view::{Action, ClusterStatus, OWN_ERRORS, Observations};
use qd_kv_wire::metrics::{self, Sample};

use super::{
    admin::run_command,
    args::{CheckArgs, ClusterArgs},
    attached::Attached,
    etcd::print_done,
    status::Source,
};
use crate::verdict;

/// How long counters above zero are watched. It covers the backoff between a typical client's retries.
const WATCH_TIME: Duration = Duration::from_secs(3);
/// The counters are optional, so an outage must not hold up the status for them.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn run(a: &CheckArgs) -> Result<(), Failure> {
    let at = &a.store.at;
    if a.store.etcd.is_some() {
        let etcd = Attached::etcd(&a.store)?;
        // A member holds up its clients' requests while it hashes its keys, so the counters are watched first.
        let seen = watch(&etcd);
        let compared = etcd.act(Action::Check).map(|message| print_done(&a.store, &message));
        return compared.and(report(at, &etcd.status, &seen));
    }
    match Source::read(&a.store)? {
        Source::Own(status) => {
            let all = Vec::from_iter(status.regions.iter().map(|region| region.region));
            for region in if a.regions.is_empty() { &all } else { &a.regions } {
                run_command(at, &AdminCommand::Check { region: *region })?;
            }
            report(at, &ClusterStatus::default(), &observe_own(at, WATCH_TIME))
        }
        Source::External(tikv) => {
            if !a.regions.is_empty() || tikv.status.client_errors(&tikv.seen).is_none() {
                return Err(Failure::failed(
                    "cannot check TiKV: its replicas need `tikv-ctl consistency-check`, and its error counters need access to the stores' status addresses",
                ));
            }
            print_done(
                &a.store,
                "read TiKV's error counters; `tikv-ctl consistency-check` compares its replicas",
            );
            report(at, &tikv.status, &watch(&tikv))
        }
    }
}

fn has_errors(seen: &Observations) -> bool {
    seen.nodes.values().any(|node| node.errors.has_any())
}

/// Returns the observations after [`WATCH_TIME`] of scrapes, or at once if the store has never counted an error.
fn watch(store: &Attached) -> Arc<Observations> {
    if has_errors(&store.engine.observations.load()) {
        std::thread::sleep(WATCH_TIME);
    }
    store.engine.observations.load()
}

/// Prints the clients' problems, and fails if a counter has risen.
fn report(at: &ClusterArgs, status: &ClusterStatus, seen: &Observations) -> Result<(), Failure> {
    let problems = status.client_problems(seen);
    let text = verdict::problems_text(&problems);
    if !at.json {
        print_data(&text);
    } else if !text.is_empty() {
        print_stderr(text.trim_end());
    }
    Failure::check_status(problems.iter().any(|problem| problem.severity >= Severity::Warn).into())
}

/// Reads the metrics of each process of our own store, and again after `watch_time` if any has counted an error.
pub(super) fn observe_own(at: &ClusterArgs, watch_time: Duration) -> Observations {
    let mut seen = Observations::default();
    (seen.is_own_store, seen.is_complete) = (true, true);
    let discover = async {
        let client = at.connect().await.ok()?;
        let mut stores = client.stores().await.ok()?;
        stores.retain(|store| store.is_up());
        stores.sort_by(|a, b| a.status_address.cmp(&b.status_address));
        stores.dedup_by(|a, b| a.status_address == b.status_address);
        let addresses = stores
            .iter()
            .filter_map(|store| Some((store.id, client.advertised_address(&store.status_address).ok()?)));
        Some(Vec::from_iter(addresses))
    };
    let (Ok(runtime), Ok(dialer)) = (super::runtime(1), at.tls.dialer()) else {
        return seen;
    };
    runtime.block_on(async {
        let addresses = tokio::time::timeout(DISCOVERY_TIMEOUT, discover).await;
        let addresses = addresses.ok().flatten().unwrap_or_default();
        for delay in [Duration::ZERO, watch_time] {
            tokio::time::sleep(delay).await;
            for (id, address) in &addresses {
                let sample = metrics::read(&dialer, address).await;
                seen.is_disk_hung |= sample.as_ref().and_then(|sample| sample.whole("qd_kv_directory_hung")) == Some(1);
                let errors = &mut seen.nodes.entry(*id).or_default().errors;
                errors.update(
                    OWN_ERRORS,
                    sample.as_ref().map(Sample::counters),
                    RealClock::new().now().wall,
                );
            }
            if !has_errors(&seen) {
                break;
            }
        }
    });
    seen
}
