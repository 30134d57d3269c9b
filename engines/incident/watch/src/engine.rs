//! The engine, which samples the machine on a thread of its own.

use std::{
    convert::Infallible,
    io,
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
    time::{Duration, Instant},
};

use qd_core::{Clock, Context, Engine, Mono, Schema};
use qd_diagnosis::Window;
use qd_facts::FactDecoder;
use qd_history::second_of;
use qd_history_store::HistoryStore;
use qd_host_model::{Change, Container, HostSnapshot};
use qd_root::Connection;

use crate::{
    Inspector, Monitor, Update,
    feed::Feed,
    finding_schema,
    record::finding_record,
    root::{self, HelperMessage},
    service_history::HistoryLink,
};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval after a sample without rates, so that they appear at once.
const FIRST_INTERVAL: Duration = Duration::from_millis(250);
/// The longest wait for the helper before the thread checks whether the engine has stopped.
const STOP_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A function that receives each update on the sampling thread, before it is published. It must not block.
/// Its result becomes the snapshot's notice.
pub type Observer = Arc<dyn Fn(&Update) -> Option<String> + Send + Sync>;

/// A function that receives the recent changes on the sampling thread, before each update. It must not block.
pub type ChangeObserver = Arc<dyn Fn(&Arc<[Change]>) + Send + Sync>;

/// A function that receives the facts on the sampling thread, before each update. It must not block.
pub type WindowObserver = Arc<dyn Fn(&Arc<Window>) + Send + Sync>;

/// A function that receives the runtimes' containers on the sampling thread, before each update. It must not block.
///
/// In the root view a container has only its names, its Compose files and its bind mounts.
pub type ContainerObserver = Arc<dyn Fn(&[Arc<Container>]) + Send + Sync>;

/// The configuration of a [`HostEngine`].
#[derive(Clone, Default)]
pub struct HostConfig {
    /// The receiver of every update. Readers of snapshots may miss some.
    pub observer: Option<Observer>,
    /// The receiver of the machine's changes.
    pub change_observer: Option<ChangeObserver>,
    /// The receiver of the facts.
    pub window_observer: Option<WindowObserver>,
    /// The receiver of the containers.
    pub container_observer: Option<ContainerObserver>,
}

/// Samples the machine each second, and emits a record when a finding begins or ends. It takes no commands.
#[derive(Debug)]
pub struct HostEngine;

impl Engine for HostEngine {
    type Config = HostConfig;
    type Command = Infallible;
    type Reply = Infallible;
    type Snapshot = HostSnapshot;
    type Error = io::Error;

    const KIND: &'static str = "host";

    fn schema() -> Schema {
        finding_schema()
    }

    async fn run(config: HostConfig, mut cx: Context<Self>) -> io::Result<()> {
        let (snapshots, records, source, clock) = (cx.snapshot(), cx.records(), cx.source().clone(), cx.clock());
        // Dropping the sender ends the thread's sleep. It is not joined, since a sample may be stuck in the kernel.
        let (_running, stopped) = mpsc::channel::<Infallible>();
        cx.thread("qd-host", move |stop| {
            let feed = Feed::register();
            let publish = |monitor: &Monitor, update: &Update, changes: &Arc<[Change]>, mono: Mono, is_root| {
                if stop.is_set() {
                    return;
                }
                if let Some(observer) = &config.change_observer {
                    observer(changes);
                }
                if let Some(observer) = &config.window_observer {
                    observer(monitor.window());
                }
                let notice = config.observer.as_ref().and_then(|observer| observer(update));
                snapshots.publish(HostSnapshot {
                    notice,
                    ..monitor.snapshot()
                });
                feed.publish(update, monitor.window(), changes, is_root);
                let at = qd_core::Instant {
                    wall: update.state.sample.time,
                    mono,
                };
                for event in &update.events {
                    records.offer(finding_record(&source, at, event, monitor.window()));
                }
            };
            let mut sampling = SamplingLoop {
                monitor: Monitor::default(),
                clock,
                stopped,
                publish: &publish,
                container_observer: config.container_observer.clone(),
            };
            sampling.run();
        })
        .map_err(|error| io::Error::new(error.kind(), format!("cannot start the sampling thread: {error}")))?;
        cx.next().await;
        Ok(())
    }
}

/// A function that publishes an update, with the recent changes, the monotonic time of its sample, and whether the
/// root helper took that.
type Publish<'a> = &'a dyn Fn(&Monitor, &Update, &Arc<[Change]>, Mono, bool);

/// The engine's thread. It takes the samples itself, or receives them from the helper while the root view is on.
struct SamplingLoop<'a> {
    monitor: Monitor,
    clock: Arc<dyn Clock>,
    stopped: mpsc::Receiver<Infallible>,
    publish: Publish<'a>,
    container_observer: Option<ContainerObserver>,
}

impl SamplingLoop<'_> {
    fn run(&mut self) {
        let mut failure = None;
        while self.sleep_until(Instant::now()) {
            match qd_root::current() {
                Some(helper) if failure.is_none() => failure = self.receive(&helper).err().map(|error| (helper, error)),
                _ => self.sample(failure.take().as_ref()),
            }
            self.monitor.reset();
        }
    }

    fn publish_containers(&self, containers: &[Arc<Container>]) {
        if let Some(observer) = &self.container_observer {
            observer(containers);
        }
    }

    fn take_investigations(&mut self) {
        for investigation in crate::investigations::take_submitted() {
            self.monitor.add_investigation(investigation);
        }
    }

    /// Returns false if the engine has stopped.
    fn sleep_until(&self, due: Instant) -> bool {
        self.stopped.recv_timeout(due.saturating_duration_since(Instant::now())) == Err(RecvTimeoutError::Timeout)
    }

    /// Samples until a root view starts. The helper of a `failure` is not used again.
    fn sample(&mut self, failure: Option<&(Arc<Connection>, io::Error)>) {
        let is_failed = |helper: &Arc<Connection>| failure.is_some_and(|(old, _)| Arc::ptr_eq(old, helper));
        let mut inspector = Inspector::default();
        inspector.configure_changes(qd_host_discovery::ChangeConfig {
            stores_deploys: true,
            ..Default::default()
        });
        inspector.diagnose(crate::Tracing::OnSymptoms);
        inspector.keep_history();
        let mut due = Instant::now();
        while self.sleep_until(due) {
            let helper = qd_root::current();
            if helper.as_ref().is_some_and(|helper| !is_failed(helper)) {
                return self.monitor.carry_findings();
            }
            let (started, mono) = (Instant::now(), self.clock.mono());
            let (mut sample, mut evidence) = inspector.inspect();
            evidence.conditions.extend(qd_facts::reported_conditions());
            if let (Some((_, error)), Some(_)) = (failure, helper) {
                sample
                    .notices
                    .insert(0, format!("The root helper sends no samples: {error}."));
            }
            self.take_investigations();
            let update = self.monitor.update(sample, &evidence, mono);
            self.publish_containers(&evidence.containers);
            (self.publish)(&self.monitor, &update, inspector.changes(), mono, false);
            due = next_sample(due, &update, started);
        }
    }

    /// Publishes the helper's updates until the engine stops or the helper fails.
    fn receive(&mut self, helper: &Connection) -> io::Result<()> {
        let (channel, mut changes) = (root::watch(helper)?, Arc::<[Change]>::default());
        let (mut decoder, mut sent) = (FactDecoder::default(), Vec::new());
        let mut link = HistoryLink::for_session(HistoryStore::global(), second_of(self.clock.now().wall));
        while self.sleep_until(Instant::now()) {
            if channel.wait(STOP_CHECK_INTERVAL) {
                let message = HelperMessage::receive(&channel)?;
                self.publish_containers(&message.containers());
                let mut received = message.update;
                link.receive(&message.history, second_of(received.sample.time));
                root::reply(&channel, &mut sent, link.message())?;
                // The helper knows no user, so it cannot report that it leaves out this user's programs.
                if let Some(problem) = qd_catalog::Catalog::load().left_out_by_root() {
                    Arc::make_mut(&mut received.sample).notices.push(format!("{problem}."));
                }
                changes = received.take_changes().unwrap_or(changes);
                let mono = self.clock.mono();
                let window = received.window(&mut decoder);
                self.take_investigations();
                let update = self.monitor.update_from_root(received, window, mono);
                (self.publish)(&self.monitor, &update, &changes, mono, true);
            }
        }
        Ok(())
    }
}

/// Returns when the sample after `update` is due. That one was `due`, and began at `started`.
pub(crate) fn next_sample(due: Instant, update: &Update, started: Instant) -> Instant {
    let interval = match update.state.previous {
        Some(_) => SAMPLE_INTERVAL,
        None => FIRST_INTERVAL,
    };
    next_due(due, interval, started, Instant::now())
}

/// Returns when the next sample is due. Missed samples are skipped, and a slow one is followed by a pause.
fn next_due(due: Instant, interval: Duration, started: Instant, finished: Instant) -> Instant {
    let is_late = started > due + interval / 2;
    let regular = if is_late { started } else { due } + interval;
    regular.max(finished + (finished - started).min(SAMPLE_INTERVAL))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_keep_their_rhythm_and_never_come_in_bursts() {
        let origin = Instant::now();
        let at = |millis| origin + Duration::from_millis(millis);
        let next = |started, finished| next_due(origin, SAMPLE_INTERVAL, at(started), at(finished));
        assert_eq!(next(3, 20), at(1000));
        assert_eq!(next(9000, 9020), at(10_000));
        assert_eq!(next(0, 800), at(1600));
        assert_eq!(next(0, 7000), at(8000));
    }
}
