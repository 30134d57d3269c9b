//! The rules that turn samples into findings.
//!
//! For each sample, every rule reports the conditions that hold now as observations. The tracker applies the onset and
//! clear times of [`RULES`], and turns them into facts. `qd_diagnosis` links those, and each diagnosis is projected to a
//! finding, which ends when the incident tracker sees its harm end. Times are seconds since boot, so a step of the
//! wall clock changes nothing.

mod activity;
mod advice;
mod conditions;
mod configured;
mod containers;
mod context;
mod cpu;
mod crashes;
mod disks;
mod entities;
mod fill;
mod findings;
mod growth;
mod lifecycle;
mod limits;
mod memory;
mod network;
mod observation;
mod observer;
mod oom;
mod outage;
mod processes;
mod regressions;
pub mod remedy;
mod reported;
mod slowness;
mod space;
mod stores;
mod system;
mod table;
mod tracker;
mod victims;

use std::{sync::Arc, time::Duration};

use qd_diagnosis::{Fact, IncidentTracker, Report, Window, diagnose};
use qd_host_model::{Finding, FindingEvent, Interval, Sample, evidence::Evidence};
use qd_services::quotes;

use activity::Activities;
use context::Context;
pub use entities::service_entity;
use findings::Findings;
pub use findings::{finding_from, findings_from};
pub use outage::{ExitExplanation, explain_exit};
pub use quotes::{gist, quote, quote_error};
pub use slowness::traffic;
pub use table::{HostRule, RULES};
use tracker::Tracker;

/// The time that the samples must span for a fault that was present from the start to be found.
pub const DETECTION_TIME: Duration = Duration::from_secs(4);
/// Samples that are further apart have no rates between them.
const MAX_INTERVAL: Duration = Duration::from_secs(30);

/// Applies the rules to a series of samples.
#[derive(Debug, Default)]
pub struct Detector {
    previous: Option<Arc<Sample>>,
    /// The time of the first sample since the last gap.
    first_time: f64,
    recent: RecentState,
    space: space::SpaceRules,
    oom_kills: oom::OomKills,
    outages: outage::Outages,
    tracker: Tracker,
    reported: context::ReportedFacts,
    incidents: IncidentTracker,
    findings: Findings,
    /// Kept while they are equal, so that history sees no change.
    configured: Vec<Arc<Fact>>,
    window: Arc<Window>,
    report: Arc<Report>,
}

/// The state that a gap between samples invalidates.
#[derive(Debug, Default)]
struct RecentState {
    activities: Activities,
    memory_growth: growth::Growth,
    descriptor_growth: growth::Growth,
    crash_loops: crashes::CrashLoops,
}

impl Detector {
    /// Adds the next sample with the evidence that was collected beside it, and returns the findings that began or ended.
    /// `name_of` returns the name of the container with a full ID.
    pub fn update(
        &mut self,
        sample: &Arc<Sample>,
        evidence: &Evidence,
        name_of: &dyn Fn(&str) -> Option<String>,
    ) -> Vec<FindingEvent> {
        let mut events = Vec::new();
        let mut previous = self.previous.replace(Arc::clone(sample));
        if let Some(old) =
            previous.take_if(|old| old.machine.boot_id != sample.machine.boot_id || old.uptime > sample.uptime)
        {
            events = self.findings.end_all(old.time);
            self.tracker = Tracker::default();
            self.incidents = IncidentTracker::default();
            self.space = space::SpaceRules::default();
            self.outages = outage::Outages::default();
            self.oom_kills = oom::OomKills::default();
        }
        let previous = previous.filter(|old| sample.uptime - old.uptime <= MAX_INTERVAL);
        let now = sample.uptime.as_secs_f64();
        if previous.is_none() {
            self.first_time = now;
            self.recent = RecentState::default();
        }

        let interval = Interval::new(previous.as_deref(), sample);
        let changes = activity::compare(interval);
        self.recent.activities.update(interval, &changes);
        let context = Context {
            sample,
            evidence,
            interval,
            now,
            first_time: self.first_time,
            changes: &changes,
            activities: &self.recent.activities,
            tracker: &self.tracker,
            reported: &self.reported,
            container_name: &|id| {
                let known = evidence.containers.iter().find(|it| it.id == id);
                known.map(|it| it.name.clone()).or_else(|| name_of(id))
            },
        };
        let mut found = Vec::new();
        cpu::observe(&context, &mut found);
        memory::observe(&context, &mut self.recent.memory_growth, &mut found);
        self.oom_kills.observe(&context, &mut found);
        self.space.observe(&context, &mut found);
        disks::observe(&context, &mut found);
        limits::observe(&context, &mut self.recent.descriptor_growth, &mut found);
        network::observe(&context, &mut found);
        self.recent.crash_loops.observe(&context, &mut found);
        containers::observe(&context, &mut found);
        system::observe(&context, &mut found);
        self.outages.observe(&context, &mut found);
        containers::join(&context, &mut found);
        stores::observe(&context, &mut found);
        slowness::observe(&context, &mut found);
        regressions::observe(&context, &mut found);
        found.retain(|it| !observer::is_side_effect(&context, it));
        if evidence.is_scoped {
            found.retain(|observation| observer::is_in_scope(sample, observation));
        }
        for observation in &mut found {
            entities::assign(&context, observation);
        }

        let mut configured = configured::upstreams(&context);
        configured.extend(configured::hidden_listeners(&context));
        self.reported = self.reported.updated(&context, &self.incidents);
        self.tracker
            .update(interval, self.first_time, found, &evidence.changes, &self.incidents);
        configured.extend(configured::listeners(&evidence.inventory, &self.tracker));
        if configured != self.configured {
            self.configured = configured;
        }
        let start = if previous.is_some() {
            self.window
                .start
                .clamp(sample.time.before(qd_host_model::evidence::ERROR_WINDOW), sample.time)
        } else {
            sample.time
        };
        loop {
            let facts = self.tracker.facts().chain(self.outages.facts()).chain(&evidence.facts);
            self.window = Arc::new(Window {
                scope: sample.machine.hostname.clone(),
                start,
                end: sample.time,
                facts: facts
                    .chain(&self.configured)
                    .chain(self.reported.facts())
                    .filter(|it| !containers::is_forwarded_port(evidence, it))
                    .cloned()
                    .collect(),
            });
            self.report = Arc::new(diagnose(std::slice::from_ref(&self.window)));
            if !self.tracker.acknowledge(&self.report, &self.incidents) {
                break;
            }
        }
        self.incidents.update(&self.report, &self.window);
        let facts = &mut Arc::make_mut(&mut self.window).facts;
        facts.extend(self.incidents.facts().cloned());
        events.extend(
            self.findings
                .update(&self.report, sample.time, &self.tracker, &self.incidents),
        );
        events
    }

    /// Returns the facts as of the last sample. [`findings_from`] gives the active findings for them.
    #[must_use]
    pub fn window(&self) -> &Arc<Window> {
        &self.window
    }

    /// Returns the diagnosis of [`Detector::window`].
    #[must_use]
    pub fn report(&self) -> &Arc<Report> {
        &self.report
    }

    /// Returns the active findings, most severe first, and then the recently ended ones.
    #[must_use]
    pub fn findings(&self) -> Vec<Arc<Finding>> {
        self.findings.list()
    }
}
