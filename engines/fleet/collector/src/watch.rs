//! Samples the host on a thread, and summarises the last sample.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_core::{Clock, RealClock};
use qd_host::{Inspector, Monitor, Tracing};
use qd_host_model::{Change, HostState};
use qd_host_rules::DETECTION_TIME;

use crate::protocol::{Finding, MAX_MESSAGE_BYTES, Status, clip};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The time until a host is settled while something fails or waits there, as in `qd host findings`.
const EXTENDED_TIME: Duration = Duration::from_secs(10);
/// A sample that is older than this no longer describes the host.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(15);

#[derive(Clone)]
struct Latest {
    state: Arc<HostState>,
    changes: Arc<[Change]>,
    taken: Instant,
    is_settled: bool,
}

pub(crate) struct Watcher(Arc<Mutex<Option<Latest>>>);

impl Watcher {
    pub(crate) fn start(is_brief: bool) -> io::Result<Self> {
        let latest = Arc::new(Mutex::new(None));
        let published = Arc::clone(&latest);
        let sample = move || {
            let (mut inspector, mut monitor, clock) = (Inspector::default(), Monitor::default(), RealClock::new());
            inspector.diagnose(if is_brief { Tracing::Always } else { Tracing::OnSymptoms });
            let (mut first, mut needed, mut is_settled) = (None, DETECTION_TIME, false);
            loop {
                let (started, mono) = (Instant::now(), clock.mono());
                let (sample, evidence) = inspector.inspect();
                let observed = sample.uptime.saturating_sub(*first.get_or_insert(sample.uptime));
                if evidence.has_suspects() {
                    needed = EXTENDED_TIME;
                }
                is_settled |= observed >= needed && !inspector.is_loading_changes();
                let state = monitor.update_with_evidence(sample, &evidence, mono).state;
                *published.lock() = Some(Latest {
                    state,
                    changes: Arc::clone(inspector.changes()),
                    taken: Instant::now(),
                    is_settled,
                });
                // A slow sample is followed by a pause, so that a struggling host is not kept busy.
                let spent = started.elapsed();
                std::thread::sleep(SAMPLE_INTERVAL.saturating_sub(spent).max(spent.min(SAMPLE_INTERVAL)));
            }
        };
        std::thread::Builder::new().name("qd-host".to_owned()).spawn(sample)?;
        Ok(Self(latest))
    }

    pub(crate) fn status(&self) -> Status {
        let latest = self.0.lock().clone();
        let mut status = latest.as_ref().map(summarise).unwrap_or_default();
        status.sanitize();
        status.time = crate::serve::now();
        status
    }

    pub(crate) fn report(&self) -> Option<String> {
        let latest = self.0.lock().clone()?;
        let mut text = qd_host::report(&latest.state, &latest.changes, &qd_redact::Redactor::configured());
        clip(&mut text, MAX_MESSAGE_BYTES / 4);
        Some(text)
    }
}

fn summarise(latest: &Latest) -> Status {
    let (sample, point) = (&latest.state.sample, latest.state.interval().trend_point());
    let writable = sample.filesystems.iter().filter(|it| !it.is_read_only);
    let shares = writable.filter_map(|it| Some((it.usage.as_ref()?.used_percent()?, &it.mount_point)));
    let fullest = shares.max_by(|a, b| a.0.total_cmp(&b.0));
    let total_memory = sample.memory.as_ref().map(|memory| memory.total as f32);
    let active = latest.state.findings.iter().filter(|finding| finding.ended.is_none());
    let age = Some(latest.taken.elapsed()).filter(|age| *age > MAX_SAMPLE_AGE);
    let stale = age.map(|age| {
        format!(
            "The last sample is {} s old: the host is too slow to sample.",
            age.as_secs()
        )
    });
    Status {
        hostname: sample.machine.hostname.clone(),
        cpu: point.cpu,
        memory: point.memory.zip(total_memory).map(|(used, total)| 100.0 * used / total),
        disk: fullest.map(|(share, _)| share.ceil() as f32),
        mount: fullest.map(|(_, mount)| mount.clone()).unwrap_or_default(),
        is_settled: latest.is_settled && stale.is_none(),
        findings: active.map(|finding| convert(finding)).collect(),
        notices: stale.into_iter().chain(sample.notices.iter().cloned()).collect(),
        ..Status::default()
    }
}

fn convert(finding: &qd_host_model::Finding) -> Finding {
    Finding {
        rule: finding.rule.clone(),
        subject: finding.subject.clone(),
        severity: finding.severity,
        summary: finding.summary.clone(),
        evidence: finding.evidence.clone(),
        advice: finding.advice.clone(),
        culprit_name: finding
            .culprit
            .as_ref()
            .map(|culprit| culprit.display_name().to_owned()),
        culprit_pid: finding.culprit.as_ref().and_then(|culprit| culprit.pid),
        unit: finding.unit.clone(),
        since: Some(finding.since),
    }
}
