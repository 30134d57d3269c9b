//! Runs the monitor on a thread, and stores its output for the pane. Conditions are reported even while that is hidden.

use std::{
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_core::Wake;
use qd_diagnosis::Entity;
use qd_facts::ConditionReporter;
use qd_flows::FlowStore;
use qd_services::Services;
use qd_services_view::{
    DiagnosedServices,
    measured::{self, Measurement},
};
use qd_traffic::{Control, Event, MonitorConfig, ServiceStatus, Status, Watch};

use crate::flow::{RequestFlow, redact_status};

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
struct FeedState {
    /// The latest status or the monitor's error, until the pane takes it.
    unread: Option<Result<Status, String>>,
    /// The services that the host engine knew at the latest status.
    diagnosed: Option<Arc<Services>>,
    watch_id: u64,
    /// The watched service's requests and calls.
    stores: Option<[FlowStore; 2]>,
}

/// Returns the metrics of a service that runs, for its map.
fn measurement(service: &ServiceStatus) -> Option<(Entity, Measurement)> {
    let metrics = service.metrics.as_ref().filter(|_| !service.is_stopped)?;
    let servers = service
        .shapes
        .iter()
        .filter_map(|shape| shape.server.as_ref()?.parse().ok());
    let mut measurement = Measurement {
        source: service.source?.as_str(),
        rate: metrics.rate,
        error_share: metrics.error_percent.map(|percent| percent / 100.0),
        latency: metrics.p95,
        ..Measurement::default()
    };
    measurement.rate_history.clone_from(&service.rate_history);
    measurement.error_history.clone_from(&service.error_history);
    measurement.upstreams = servers.collect();
    Some((service.info.entity.clone()?, measurement))
}

/// A running monitor. Dropping it stops the monitor and its child.
pub(super) struct Feed {
    state: Arc<Mutex<FeedState>>,
    controls: mpsc::Sender<Control>,
    kept_alive: Instant,
}

impl Feed {
    pub(super) fn start(
        config: MonitorConfig,
        host: Option<&'static DiagnosedServices>,
        wake: Wake,
    ) -> Result<Self, String> {
        let (state, (controls, receiver)) = (Arc::<Mutex<FeedState>>::default(), mpsc::channel());
        let shared = Arc::clone(&state);
        let run = move || {
            let reporter = ConditionReporter::default();
            let publish = |update| {
                let was_read = shared.lock().unread.replace(update).is_none();
                if was_read {
                    wake();
                }
            };
            let result = qd_traffic::worker::run(config, qd_flows::fold_ids, receiver, &mut |event| {
                match event {
                    Event::Status(mut status) => {
                        redact_status(&mut status);
                        reporter.report(status.services.iter().filter_map(ServiceStatus::condition));
                        measured::publish(status.services.iter().filter_map(measurement));
                        let diagnosed = host.and_then(|host| (host.latest)());
                        status.add_problems(diagnosed.as_ref());
                        shared.lock().diagnosed = diagnosed.map(Arc::new);
                        publish(Ok(status));
                    }
                    Event::Request(id, request) => {
                        let stores = Some(shared.lock())
                            .filter(|it| it.watch_id == id)
                            .and_then(|it| it.stores.clone());
                        if let Some(stores) = stores {
                            let RequestFlow { flow, origin } = (*request).into();
                            stores[usize::from(origin.request.is_outgoing)].add_observed(flow, Arc::new(origin));
                        }
                    }
                }
                true
            });
            if let Err(error) = result {
                publish(Err(error.to_string()));
            }
        };
        let thread = std::thread::Builder::new().name("qd-traffic".into()).spawn(run);
        thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        Ok(Self {
            state,
            controls,
            kept_alive: Instant::now(),
        })
    }

    /// Returns what is new. The probe runs only while this is called.
    pub(super) fn poll(&mut self) -> Option<Result<Status, String>> {
        if self.kept_alive.elapsed() >= KEEP_ALIVE_INTERVAL {
            self.kept_alive = Instant::now();
            let _has_failed = self.controls.send(Control::KeepAlive);
        }
        self.take()
    }

    /// Returns what is new, without keeping the probe attached.
    pub(super) fn take(&self) -> Option<Result<Status, String>> {
        self.state.lock().unread.take()
    }

    pub(super) fn diagnosed(&self) -> Option<Arc<Services>> {
        self.state.lock().diagnosed.clone()
    }

    pub(super) fn watch(&self, watch: Watch, stores: Option<[FlowStore; 2]>) {
        let mut state = self.state.lock();
        (state.watch_id, state.stores) = (state.watch_id + 1, stores);
        let _has_failed = self.controls.send(Control::Watch(state.watch_id, watch));
    }
}
