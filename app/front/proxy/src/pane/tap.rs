//! Collects the flows of the engine's tap, off the session's thread.

use std::{sync::Arc, time::Duration};

use qd_core::ValueRef;
use qd_flows::{CapturedFlow, FlowRecord, FlowStore, StoredFlow, response_cause};
use qd_proxy::{Flow, FlowOutcome, Proxy, Stage, Tap, TapRequest, workers::FETCH_ROUTE_PREFIX};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

/// The number of bytes that are captured of each body, unless the user sets a size.
pub(super) const MAX_BODY: usize = 64 * 1024;
const TAP_QUEUE: usize = 8192;
/// The pause between two batches. Larger batches cost less per flow.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);
/// Younger running flows are not listed, since most finish before they could be read.
const MIN_RUNNING_AGE: Duration = Duration::from_millis(250);
const MAX_RUNNING: usize = 200;

/// Returns a function that taps one run of the engine, and the receiver of those taps.
pub(super) fn channel() -> (impl Fn(&Proxy) + Clone + Send + Sync, UnboundedReceiver<Tap>) {
    let (sender, taps) = unbounded_channel();
    let open = move |proxy: &Proxy| {
        // This fails only if the pane has closed.
        let _ = sender.send(proxy.tap(TapRequest {
            queue: TAP_QUEUE,
            body: MAX_BODY,
        }));
    };
    (open, taps)
}

/// Stores the engine's flows, across its restarts.
pub(super) async fn collect(store: FlowStore, mut taps: UnboundedReceiver<Tap>) {
    let mut next = taps.recv().await;
    while let Some(mut tap) = next {
        let running = tap.going();
        store.set_running(move || {
            let flows = requests(running.list(MIN_RUNNING_AGE, MAX_RUNNING));
            flows.map(StoredFlow::from_running).collect()
        });
        let (mut batch, mut counted) = (Vec::new(), (0, 0));
        next = loop {
            tokio::select! {
                // The flows of one run are stored before the next run's tap replaces it.
                biased;
                Some(flow) = tap.next() => {
                    batch.push(flow);
                    tap.drain(&mut batch, TAP_QUEUE);
                    let dropped = (tap.dropped(), tap.dropped_errors());
                    store.count_dropped(dropped.0 - counted.0, dropped.1 - counted.1);
                    counted = dropped;
                    store.insert(requests(batch.drain(..)).map(StoredFlow::new));
                    tokio::time::sleep(BATCH_INTERVAL).await;
                }
                next = taps.recv() => break next,
            }
        };
    }
}

/// Leaves out fetches, which are part of their parent's row.
fn requests(flows: impl IntoIterator<Item = Arc<Flow>>) -> impl Iterator<Item = Arc<dyn CapturedFlow>> {
    flows.into_iter().filter(|flow| flow.parent().is_none()).map(wrap)
}

fn wrap(flow: Arc<Flow>) -> Arc<dyn CapturedFlow> {
    Arc::new(TappedFlow(flow))
}

/// Returns the engine's flow, or `None` for one that was loaded from a file.
pub(super) fn engine_flow(flow: &StoredFlow) -> Option<&Arc<Flow>> {
    flow.source().map(|TappedFlow(flow)| flow)
}

#[derive(Debug)]
struct TappedFlow(Arc<Flow>);

impl CapturedFlow for TappedFlow {
    fn id(&self) -> u64 {
        self.0.id
    }

    fn http_version(&self) -> &'static str {
        self.0.version
    }

    fn stage_name(&self) -> &'static str {
        match self.0.stage() {
            Stage::Queued => "queued",
            Stage::Connecting => "connect",
            Stage::Waiting => "waiting",
            Stage::Answering => "open",
            Stage::HeldRequest | Stage::HeldAnswer => "held",
            Stage::Ended => "done",
        }
    }

    fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }

    fn attempts(&self) -> Option<u32> {
        Some(self.0.end()?.attempts)
    }

    fn is_fetch(&self) -> bool {
        let route = self.0.end().and_then(|end| end.route.as_deref());
        route.is_some_and(|route| route.starts_with(FETCH_ROUTE_PREFIX))
    }

    fn is_error(&self) -> bool {
        self.0.end().is_some_and(FlowOutcome::is_error)
    }

    fn cause(&self) -> Option<String> {
        flow_cause(&self.0)
    }

    fn error_detail(&self) -> Option<String> {
        flow_message(&self.0).or_else(|| self.0.grpc_status().and_then(|_| self.0.to_record().grpc_message()))
    }

    fn size(&self) -> usize {
        // The record is a second copy.
        self.0.size() + size_with_fetches(&self.0)
    }

    fn target(&self) -> [String; 3] {
        let target = self.0.target();
        [target.method, target.host, target.path]
    }

    fn field(&self, name: &str) -> Option<Option<ValueRef<'_>>> {
        self.0.field(name)
    }

    fn to_record(&self) -> FlowRecord {
        self.0.to_record()
    }

    fn fetches(&self) -> Vec<Arc<dyn CapturedFlow>> {
        self.0.fetches().into_iter().map(wrap).collect()
    }
}

/// Returns the proxy's error, unless it only says that a client did not wait for the end of an error response.
fn fault(flow: &Flow) -> Option<&(&'static str, String)> {
    let fault = flow.end()?.fault.as_ref()?;
    (fault.0 != "client-gone" || flow.status() < Some(500)).then_some(fault)
}

/// Returns the first of a Worker's fetches that failed. One that the Worker cancelled has not.
fn failed_fetch(flow: &Flow) -> Option<Arc<Flow>> {
    let has_failed = |fetch: &Arc<Flow>| {
        fetch.status() >= Some(500) || fault(fetch).is_some_and(|(cause, _)| *cause != "client-gone")
    };
    flow.fetches().into_iter().find(has_failed)
}

/// Returns the cause of a flow's error, or of the error of one of its fetches.
fn flow_cause(flow: &Flow) -> Option<String> {
    let response = || {
        let is_error = flow.status() >= Some(500) || flow.end().is_some_and(|end| end.failed);
        is_error.then(|| response_cause(flow.status(), || flow.grpc_status()))
    };
    fault(flow)
        .map(|(cause, _)| (*cause).to_owned())
        .or_else(|| flow_cause(&*failed_fetch(flow)?))
        .or_else(response)
}

/// Returns the message of the proxy's error in a flow or in one of its fetches.
fn flow_message(flow: &Flow) -> Option<String> {
    let own = flow.end().and_then(|end| end.fault.as_ref());
    own.map(|(cause, message)| match *cause {
        "idle-timeout" => format!("{message}; see --idle-timeout, or timeouts.idle"),
        _ => message.clone(),
    })
    .or_else(|| flow_message(&*failed_fetch(flow)?))
}

/// Returns the memory use of a flow and its fetches. A fetch that is still running may yet capture both bodies.
fn size_with_fetches(flow: &Flow) -> usize {
    let fetch_size = |fetch: &Arc<Flow>| size_with_fetches(fetch) + fetch.end().map_or(2 * MAX_BODY, |_| 0);
    flow.size() + flow.fetches().iter().map(fetch_size).sum::<usize>()
}
