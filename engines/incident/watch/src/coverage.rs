//! States what the sampler could see, and turns all coverage into facts.

use std::{path::Path, sync::Arc, time::Duration};

use qd_core::{HumanDuration, Timestamp};
use qd_diagnosis::{Coverage, Detail, Entity, Fact, text};
use qd_host_model::Sample;
use qd_host_sampler::Sampler;
use qd_watch_rules::DETECTION_TIME;

use crate::monitor::MAX_INTERVAL;

/// The coverage of the samples since the last gap.
#[derive(Debug, Default)]
pub(crate) struct CoverageTracker {
    /// The uptimes of the first and the last sample.
    span: Option<(Duration, Duration)>,
    since: Timestamp,
    facts: Vec<Arc<Fact>>,
}

impl CoverageTracker {
    /// Returns the facts for a sample's coverage. Unchanged ones keep their `Arc`.
    pub(crate) fn update(&mut self, sample: &Sample, mut coverage: Vec<Coverage>) -> &[Arc<Fact>] {
        let continued = self
            .span
            .filter(|(_, last)| sample.uptime.abs_diff(*last) <= MAX_INTERVAL);
        let first = continued.map_or(sample.uptime, |(first, _)| first);
        self.span = Some((first, sample.uptime));
        self.since = continued.map_or(sample.time, |_| self.since.min(sample.time));
        if sample.uptime.saturating_sub(first) < DETECTION_TIME {
            coverage.push(warm_up_gap());
        }
        let share = |coverage| {
            let fact = Fact::new(Entity::default(), self.since, Detail::Coverage(coverage));
            let known = self.facts.iter().find(|known| ***known == fact);
            known.cloned().unwrap_or_else(|| Arc::new(fact))
        };
        self.facts = coverage.into_iter().map(share).collect();
        &self.facts
    }
}

/// Returns the gap that evidence has until its samples span [`DETECTION_TIME`].
#[must_use]
pub fn warm_up_gap() -> Coverage {
    let reason = text!("The rules need {} of samples", HumanDuration(DETECTION_TIME));
    Coverage::hidden("resources", reason).with_remedy(text!("wait, or raise --duration"))
}

pub(crate) fn sampler_coverage(sampler: &Sampler, sample: &Sample) -> Vec<Coverage> {
    let mut all = vec![Coverage::complete("resources")];
    if sample.cpu.is_none() || sample.memory.is_none() || sample.processes.is_empty() {
        all.push(
            Coverage::hidden("resources", text!("/proc is unreadable")).with_remedy(text!("check `findmnt /proc`")),
        );
    }
    if sampler.hides_processes() {
        let reason = text!("/proc is mounted with hidepid, which hides other users' processes");
        let remedy = qd_root::remedy(qd_root::Capability::SysPtrace);
        all.extend(
            ["processes", "logs"].map(|area| Coverage::hidden(area, reason.clone()).with_remedy(remedy.clone())),
        );
    }
    let omitted = |omission: &str| Coverage::hidden("resources", omission.to_owned());
    all.extend(sampler.omissions().map(omitted));
    if sample.units.iter().any(|unit| unit.active_state.is_some()) {
        all.push(Coverage::complete("units"));
    } else if !sample.units.is_empty() && Path::new("/run/systemd/system").exists() {
        let gap = Coverage::hidden("units", text!("The state of units is unknown"));
        all.push(gap.with_remedy(text!("run `systemctl --failed`")));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn observation_is_too_short_at_the_start_and_after_a_gap() {
        let mut tracker = CoverageTracker::default();
        let gaps = [100, 103, 104, 105, 200, 204].map(|seconds| {
            let sample = Sample {
                uptime: Duration::from_secs(seconds),
                ..Sample::default()
            };
            tracker.update(&sample, Vec::new()).len()
        });
        assert_eq!(gaps, [1, 1, 0, 0, 1, 0]);
    }
}
