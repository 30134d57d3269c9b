//! Runs passive diagnosis for as long as an investigation lasts.

use std::{
    sync::{Arc, Weak},
    thread::Thread,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};
use qd_host_model::Sample;
use qd_host_sampler::infer_owners;
use qd_services::{ContainerNames, ServiceFinder};
use qd_watch::{Inspector, Tracing};
use qd_watch_rules::Detector;

use crate::{investigation::now, listeners::ListenerHistory, scene::Scene};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval until every collector has a result.
const LOADING_INTERVAL: Duration = Duration::from_millis(250);
const LOADING_TIMEOUT: Duration = Duration::from_secs(6);
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(3);
/// The shortest interval. The collectors need this long for a sample on a machine that is not overloaded.
const COLLECTION_TIME: Duration = Duration::from_millis(200);
/// The most early samples for which a collector is awaited. They add up to two regular intervals.
const MAX_EARLY_SAMPLES: usize = 10;

#[derive(Default)]
struct State {
    scene: Arc<Scene>,
    is_loaded: bool,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

/// The sampling thread, which ends with this value.
pub(crate) struct Watch {
    shared: Arc<Shared>,
    /// The thread, which takes a sample ahead of time when it is unparked.
    sampler: Option<Thread>,
    /// If the system has refused the thread, samples are taken when they are awaited.
    inline: Option<Mutex<Observer>>,
}

impl Watch {
    /// Starts sampling, and waits for the first result of each collector.
    pub(crate) fn start() -> Self {
        let shared = Arc::<Shared>::default();
        let weak = Arc::downgrade(&shared);
        let thread = std::thread::Builder::new().name("qd-why".into());
        if let Ok(handle) = thread.spawn(move || sample(&weak)) {
            (shared.changed).wait_while_for(&mut shared.state.lock(), |it| !it.is_loaded, LOADING_TIMEOUT);
            return Self {
                shared,
                sampler: Some(handle.thread().clone()),
                inline: None,
            };
        }
        let inline = Some(Mutex::new(Observer::new()));
        let watch = Self {
            shared,
            sampler: None,
            inline,
        };
        while !watch.is_loaded() {
            watch.next();
        }
        watch
    }

    fn is_loaded(&self) -> bool {
        self.shared.state.lock().is_loaded
    }

    pub(crate) fn latest(&self) -> Arc<Scene> {
        Arc::clone(&self.shared.state.lock().scene)
    }

    /// Waits for the next sample.
    pub(crate) fn next(&self) -> Arc<Scene> {
        match &self.inline {
            Some(observer) => {
                let mut observer = observer.lock();
                observer.sleep();
                observer.observe(&self.shared);
            }
            None => {
                _ = self
                    .shared
                    .changed
                    .wait_for(&mut self.shared.state.lock(), SAMPLE_TIMEOUT)
            }
        }
        self.latest()
    }

    /// Returns a scene whose evidence includes everything up to now. Evidence is one sample behind.
    pub(crate) fn settled(&self) -> Arc<Scene> {
        self.next();
        self.next()
    }

    /// Does the same as [`Watch::settled`] without waiting for the regular samples. Rates are then less exact.
    pub(crate) fn settled_early(&self) -> Arc<Scene> {
        let Some(sampler) = &self.sampler else {
            return self.settled();
        };
        let asked = now();
        for _ in 0..MAX_EARLY_SAMPLES {
            let mut state = self.shared.state.lock();
            sampler.unpark();
            self.shared.changed.wait_for(&mut state, SAMPLE_TIMEOUT);
            if state.scene.evidence.timings.time >= asked {
                break;
            }
        }
        self.latest()
    }
}

fn sample(shared: &Weak<Shared>) {
    let mut observer = Observer::new();
    while let Some(shared) = shared.upgrade() {
        let started = Instant::now();
        observer.observe(&shared);
        drop(shared);
        std::thread::sleep(COLLECTION_TIME.saturating_sub(started.elapsed()));
        std::thread::park_timeout(observer.due.saturating_duration_since(Instant::now()));
    }
}

/// The state of passive diagnosis between samples.
struct Observer {
    inspector: Inspector,
    detector: Detector,
    names: ContainerNames,
    first: Option<Arc<Sample>>,
    listeners: ListenerHistory,
    began: Instant,
    /// When the next sample is due.
    due: Instant,
}

impl Observer {
    fn new() -> Self {
        let mut inspector = Inspector::default();
        inspector.diagnose(Tracing::Always);
        inspector.list_all_sockets();
        Self {
            inspector,
            detector: Detector::default(),
            names: ContainerNames::default(),
            first: None,
            listeners: ListenerHistory::default(),
            began: Instant::now(),
            due: Instant::now(),
        }
    }

    fn sleep(&self) {
        std::thread::sleep(self.due.saturating_duration_since(Instant::now()));
    }

    /// Takes a sample, and publishes its scene.
    fn observe(&mut self, shared: &Shared) {
        let Self {
            inspector,
            detector,
            names,
            ..
        } = self;
        let started = Instant::now();
        let (sample, evidence) = inspector.inspect();
        let mut sample = Arc::new(sample);
        names.update(&sample);
        detector.update(&sample, &evidence, &|id| names.get(id));
        // Root uses its privileges on a socket's owner, which must then be certain.
        if !qd_root::is_root() {
            infer_owners(Arc::make_mut(&mut sample));
        }
        let is_loading =
            inspector.is_loading_evidence() || inspector.is_loading_changes() || evidence.is_loading_containers;
        let is_loaded = !is_loading || self.began.elapsed() > LOADING_TIMEOUT;
        let ids = sample.processes.iter().filter_map(|it| it.info.container_id());
        let running = ids.filter_map(|id| Some((id.to_owned(), names.get(id)?)));
        let listed = evidence.containers.iter().map(|it| (it.id.clone(), it.name.clone()));
        self.listeners.update(&sample, ServiceFinder::new(&sample).listeners());
        let scene = Arc::new(Scene {
            listeners_seen: self.listeners.clone(),
            first: Arc::clone(self.first.get_or_insert_with(|| Arc::clone(&sample))),
            container_names: running.chain(listed).collect(),
            window: Arc::clone(detector.window()),
            report: Arc::clone(detector.report()),
            sample,
            evidence,
        });
        *shared.state.lock() = State { scene, is_loaded };
        shared.changed.notify_all();
        self.due = started + if is_loaded { SAMPLE_INTERVAL } else { LOADING_INTERVAL };
    }
}
