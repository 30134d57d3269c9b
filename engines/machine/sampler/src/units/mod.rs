//! The systemd units: their names from cgroup paths, and their state from `systemctl`.

pub(crate) mod systemctl;
mod unloaded;

use std::{
    collections::{BTreeMap, BTreeSet},
    io, mem,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_host_model::{Sample, Unit, details::UnitDetails};

use self::systemctl::UnitStates;
use crate::{Context, process::ProcessTable, update_shared, workers::Workers};

/// Ticks between queries, and the same after a unit's main process has started or ended.
const QUERY_PERIOD: u64 = 30;
const CHANGE_PERIOD: u64 = 5;
/// Ticks before a failed query is repeated.
const RETRY_PERIOD: u64 = 120;
const MAX_RESTARTED: usize = 256;
/// The first query prefers the services that started within this time, since they may be restarting.
const RECENT_START: Duration = Duration::from_secs(60);

/// Returns the system unit that a cgroup belongs to: the first component of its path that is not a slice.
pub(crate) fn unit_of_cgroup(path: &str) -> Option<&str> {
    let name = path
        .split('/')
        .find(|part| !part.is_empty() && !part.ends_with(".slice"))?;
    let is_unit = matches!(
        name.rsplit_once('.')?.1,
        "service" | "scope" | "socket" | "mount" | "swap"
    );
    // systemd puts an underscore before a name that could clash with a controller's file.
    is_unit.then(|| name.strip_prefix('_').unwrap_or(name))
}

pub(crate) struct UnitTable {
    worker: Workers<(), io::Result<UnitStates>>,
    states: Arc<UnitStates>,
    error: Option<io::Error>,
    queried_at: u64,
    /// The services in which a child of systemd has started or ended since the last query.
    restarted: BTreeSet<String>,
    /// Whether a child of systemd has failed since then, perhaps without ever being sampled.
    has_failure: bool,
    /// The cgroup paths that `shared` was built from.
    cgroups: Vec<Arc<str>>,
    shared: Arc<Vec<Unit>>,
}

impl UnitTable {
    pub(crate) fn new() -> Self {
        Self {
            worker: Workers::new("qd-host-units", 1).with_inline_fallback(),
            states: Arc::default(),
            error: None,
            queried_at: 0,
            restarted: BTreeSet::new(),
            has_failure: false,
            cgroups: Vec::new(),
            shared: Arc::default(),
        }
    }

    pub(crate) fn wait(&self, deadline: Instant) {
        self.worker.wait(deadline);
    }

    /// Waits for a running query, however slow. On a machine under load, systemd needs seconds.
    pub(crate) fn wait_for_query(&self, deadline: Instant) {
        self.wait(deadline);
        while self.worker.running_for(()).is_some() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Fills in the units of a sample that has its cgroups.
    pub(crate) fn read(&mut self, cx: &Context, processes: &ProcessTable, sample: &mut Sample) {
        self.start_query(cx, processes, sample.uptime);
        self.wait(if cx.is_first() {
            cx.worker_deadline()
        } else {
            Instant::now()
        });
        let result = self.worker.collect().pop();
        let paths = sample.cgroups.iter().map(|cgroup| &cgroup.path);
        let must_rebuild = result.is_some() || !paths.clone().eq(&self.cgroups);
        match result {
            Some(((), Ok(states))) => (self.states, self.error) = (Arc::new(states), None),
            Some(((), Err(error))) => (self.states, self.error) = (Arc::default(), Some(error)),
            None => {}
        }
        if must_rebuild {
            self.cgroups = paths.cloned().collect();
            let mut units = self.states.units.clone();
            for path in &self.cgroups {
                if let Some(name) = unit_of_cgroup(path) {
                    let unit = units.entry(name.to_owned()).or_insert_with(|| Unit {
                        name: name.to_owned(),
                        ..Unit::default()
                    });
                    // A unit's own cgroup precedes those below it.
                    unit.cgroup.get_or_insert_with(|| Arc::clone(path));
                }
            }
            update_shared(&mut self.shared, units.into_values().collect());
        }
        sample.units = Arc::clone(&self.shared);
        if let Some(error) = &self.error {
            sample.notices.push(format!(
                "The state of units is unknown because systemctl failed: {error}."
            ));
        }
    }

    pub(crate) fn details(&self) -> Arc<BTreeMap<String, UnitDetails>> {
        Arc::clone(&self.states.details)
    }

    /// Brings the next query forward if a sample has the failure of a child of systemd.
    pub(crate) fn note_exits(&mut self, sample: &Sample) {
        self.has_failure |= sample.exits.iter().any(|exit| exit.ppid == Some(1));
    }

    fn start_query(&mut self, cx: &Context, processes: &ProcessTable, now: Duration) {
        let Some(program) = &cx.config.systemctl else { return };
        let started = processes.entries().iter().filter(|entry| entry.joined_at == cx.tick);
        let changed = started.map(|entry| &entry.process).chain(processes.ended());
        let units = changed
            .filter(|process| process.ppid == 1)
            .filter(|process| !cx.is_first() || now.saturating_sub(process.id.since_boot()) <= RECENT_START)
            .filter_map(|process| process.info.unit.clone());
        let room = MAX_RESTARTED.saturating_sub(self.restarted.len());
        self.restarted
            .extend(units.filter(|unit| unit.ends_with(".service")).take(room));
        let is_restarting = |unit: &Unit| {
            unit.sub_state
                .as_deref()
                .is_some_and(|state| state.starts_with("auto-restart"))
        };
        let period = if self.error.is_some() {
            RETRY_PERIOD
        } else if self.has_failure || !self.restarted.is_empty() || self.states.units.values().any(is_restarting) {
            CHANGE_PERIOD
        } else {
            QUERY_PERIOD
        };
        if cx.is_first() || cx.tick - self.queried_at >= period {
            (self.queried_at, self.has_failure) = (cx.tick, false);
            let (program, known, restarted) = (
                program.clone(),
                Arc::clone(&self.states),
                mem::take(&mut self.restarted),
            );
            let root = cx.config.proc_root.with_file_name("");
            self.worker
                .submit((), move || systemctl::query(&program, &root, &known, &restarted, now));
        }
    }
}
