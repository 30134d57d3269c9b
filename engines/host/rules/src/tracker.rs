//! Turns observations into findings, with hysteresis and folding.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use qd_core::{Severity, Timestamp};
use qd_host_model::{Change, ChangeKind, Culprit, Finding, FindingEvent, Interval, Sample, related_changes};

use crate::{
    observation::Observation,
    outage::{
        list,
        table::{FAILED_CALLS, LOG_ERRORS, REPLACED_PROGRAM},
    },
    table::{CRASH_LOOP, Rule, SHORT_ONSET},
};

/// The most conditions of one rule that are tracked.
const MAX_PER_RULE: usize = 24;
const MAX_ENDED: usize = 20;
/// The most folded findings that a finding's evidence lists.
const MAX_EFFECTS: usize = 4;
/// The most effects that a summary names.
const MAX_IMPACTS: usize = 2;
/// How long an ended finding stays listed.
const ENDED_RETENTION: Duration = Duration::from_secs(15 * 60);
/// The seconds between updates of a finding's figures. History stores every update.
const REFRESH_INTERVAL: f64 = 10.0;

/// The pending and active conditions, and the ended findings.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    entries: Vec<Entry>,
    /// Newest first.
    ended: VecDeque<Arc<Finding>>,
}

#[derive(Debug)]
struct Entry {
    observation: Observation,
    started: f64,
    began_earlier: bool,
    is_observed: bool,
    /// The first sample without the condition, as time since boot and wall-clock time.
    absent_since: Option<(f64, Timestamp)>,
    /// Whether the onset time has passed.
    is_active: bool,
    /// Whether it was folded into another finding in the last sample.
    is_folded: bool,
    finding: Option<Arc<Finding>>,
    refreshed: f64,
    /// The sentences about related changes, and what they were selected for.
    citations: (CitationKey, Vec<String>),
}

/// The changes' number and latest time, and the finding's severity and number of sentences. Searching is too slow for each sample.
type CitationKey = (usize, Option<Timestamp>, Severity, usize);

impl Entry {
    fn is(&self, rule: &Rule, key: &str) -> bool {
        std::ptr::eq(self.observation.rule, rule) && self.observation.key == key
    }

    fn shares_process_with(&self, effect: &Entry) -> bool {
        let (cause, effect) = (&self.observation, &effect.observation);
        let involves = |a: &Observation, b: &Observation| b.culprit_pid().is_some_and(|pid| a.involves(pid));
        involves(cause, effect) || !std::ptr::eq(cause.rule, effect.rule) && involves(effect, cause)
    }

    /// Returns whether this condition is the cause of another, or its more specific form.
    fn explains(&self, effect: &Entry) -> bool {
        let (own, rule) = (self.observation.rule, effect.observation.rule);
        let is_listed = |rules: &[&Rule]| rules.iter().any(|listed| std::ptr::eq(*listed, own));
        // Within a rule, a nested cgroup absorbs its ancestors.
        let is_more_specific =
            !std::ptr::eq(own, rule) || self.observation.subject.len() > effect.observation.subject.len();
        let is_current = self.is_observed || !effect.is_observed || effect.is_folded;
        let is_linked = (effect.observation.cause.as_ref()).is_some_and(|(rule, key)| self.is(rule, key));
        let is_usual =
            || is_listed(rule.causes) || is_listed(rule.same_process_causes) && self.shares_process_with(effect);
        self.is_active && is_current && (is_linked || is_more_specific && is_usual())
    }
}

impl Tracker {
    pub(crate) fn is_active(&self, rule: &Rule, key: &str) -> bool {
        self.entries.iter().any(|entry| entry.is_active && entry.is(rule, key))
    }

    /// Returns the keys of a rule's active conditions.
    pub(crate) fn active_keys(&self, rule: &'static Rule) -> impl Iterator<Item = &str> {
        self.entries
            .iter()
            .filter(move |entry| entry.is_active && std::ptr::eq(entry.observation.rule, rule))
            .map(|entry| entry.observation.key.as_str())
    }

    pub(crate) fn findings(&self) -> Vec<Arc<Finding>> {
        let mut findings: Vec<_> = self.entries.iter().filter_map(|entry| entry.finding.clone()).collect();
        findings.sort_by_key(|finding| Reverse((finding.severity, finding.culprit.is_some(), finding.since)));
        findings.extend(self.ended.iter().cloned());
        findings
    }

    pub(crate) fn end_all(&mut self, time: Timestamp) -> Vec<FindingEvent> {
        let entries = std::mem::take(&mut self.entries);
        let findings = entries.into_iter().filter_map(|entry| entry.finding);
        findings.map(|finding| end(&mut self.ended, finding, time)).collect()
    }

    pub(crate) fn update(
        &mut self,
        interval: Interval<'_>,
        first_time: f64,
        observations: Vec<Observation>,
        changes: &[Change],
    ) -> Vec<FindingEvent> {
        let sample = interval.current;
        let omitted = self.record(interval, first_time, observations);
        let mut events = self.advance(sample);
        self.publish(sample, &omitted, changes, &mut events);
        self.ended
            .retain(|finding| finding.ended >= Some(sample.time.before(ENDED_RETENTION)));
        events
    }

    /// Stores the observations. Returns the number that had no room, by rule.
    fn record(
        &mut self,
        interval: Interval<'_>,
        first_time: f64,
        observations: Vec<Observation>,
    ) -> BTreeMap<&'static str, usize> {
        let now = interval.current.uptime.as_secs_f64();
        let mut omitted = BTreeMap::new();
        for entry in &mut self.entries {
            entry.is_observed = false;
        }
        for observation in observations {
            let rule = observation.rule;
            if let Some(entry) = self.entries.iter_mut().find(|entry| entry.is(rule, &observation.key)) {
                if !entry.is_active {
                    entry.started = entry.started.min(observation.started.unwrap_or(now));
                }
                entry.observation = observation;
                entry.is_observed = true;
                continue;
            }
            let of_rule = |entry: &&Entry| std::ptr::eq(entry.observation.rule, rule);
            if self.entries.iter().filter(of_rule).count() >= MAX_PER_RULE {
                *omitted.entry(rule.name).or_default() += 1;
                continue;
            }
            let interval_start = interval.previous.map_or(now, |previous| previous.uptime.as_secs_f64());
            let started = observation.started.unwrap_or(interval_start).min(now).max(0.0);
            self.entries.push(Entry {
                observation,
                started,
                began_earlier: false,
                is_observed: true,
                absent_since: None,
                is_active: false,
                is_folded: false,
                finding: None,
                refreshed: now,
                citations: Default::default(),
            });
        }
        for entry in self.entries.iter_mut().filter(|entry| !entry.is_active) {
            // The margin covers rounding in a start time that was computed from interval lengths.
            entry.began_earlier = entry.started <= first_time + 1e-3;
        }
        omitted
    }

    /// Applies the onset and clear times.
    fn advance(&mut self, sample: &Sample) -> Vec<FindingEvent> {
        let now = sample.uptime.as_secs_f64();
        let mut events = Vec::new();
        self.entries.retain_mut(|entry| {
            let rule = entry.observation.rule;
            if entry.is_observed {
                let onset = if entry.began_earlier {
                    rule.onset.min(SHORT_ONSET)
                } else {
                    rule.onset
                };
                entry.is_active |= entry.observation.is_certain || now - entry.started >= onset.as_secs_f64();
                entry.absent_since = None;
                return true;
            }
            let (absent_since, time) = *entry.absent_since.get_or_insert((now, sample.time));
            if entry.is_active && now - absent_since < rule.clear.as_secs_f64() {
                return true;
            }
            events.extend(entry.finding.take().map(|finding| end(&mut self.ended, finding, time)));
            false
        });
        events
    }

    /// Returns the index of the finding that an entry is folded into.
    fn root_cause(&self, index: usize) -> Option<usize> {
        let cause_of = |index: &usize| {
            self.entries
                .iter()
                .position(|cause| cause.explains(&self.entries[*index]))
        };
        let mut path = vec![index];
        while let Some(cause) = path.last().and_then(cause_of) {
            // Services can depend on each other. The first entry of the cycle then stands for all.
            if let Some(start) = path.iter().position(|seen| *seen == cause) {
                return path.drain(start..).min().filter(|root| *root != index);
            }
            path.push(cause);
        }
        path.pop().filter(|root| *root != index)
    }

    fn publish(
        &mut self,
        sample: &Sample,
        omitted: &BTreeMap<&str, usize>,
        changes: &[Change],
        events: &mut Vec<FindingEvent>,
    ) {
        let now = sample.uptime.as_secs_f64();
        let causes: Vec<_> = (0..self.entries.len())
            .map(|index| self.entries[index].is_active.then(|| self.root_cause(index)).flatten())
            .collect();
        for (index, cause) in causes.iter().enumerate() {
            let entry = &mut self.entries[index];
            entry.is_folded = cause.is_some();
            if entry.is_folded {
                let time = entry.absent_since.map_or(sample.time, |(_, time)| time);
                // A problem that continues inside another finding must not be listed as over.
                let listed = if entry.is_observed {
                    &mut VecDeque::new()
                } else {
                    &mut self.ended
                };
                events.extend(entry.finding.take().map(|finding| end(listed, finding, time)));
            }
            if !entry.is_active || entry.is_folded || !entry.is_observed {
                continue;
            }
            let entry = &self.entries[index];
            let effects = self.entries.iter().zip(&causes);
            let effects: Vec<_> = effects
                .filter_map(|(effect, cause)| (*cause == Some(index)).then_some(effect))
                .collect();
            let mut finding = build(entry, &effects, sample);
            let key = (
                changes.len(),
                changes.first().map(|it| it.time),
                finding.severity,
                finding.evidence.len(),
            );
            let citations = (key != entry.citations.0).then(|| cite_changes(&finding, &effects, changes));
            if let Some(count) = omitted.get(entry.observation.rule.name) {
                let sentence = format!("{count} more findings of this rule are not listed.");
                finding.evidence.push(sentence);
            }
            let entry = &mut self.entries[index];
            if let Some(citations) = citations {
                entry.citations = (key, citations);
            }
            finding.evidence.extend_from_slice(&entry.citations.1);
            if entry
                .finding
                .as_ref()
                .is_some_and(|old| !needs_refresh(entry, old, &finding, now))
            {
                continue;
            }
            let finding = Arc::new(finding);
            entry.refreshed = now;
            // Followers and alerts must learn that information has become a problem.
            let harmless = entry
                .finding
                .take_if(|old| old.severity < Severity::Warn && finding.severity >= Severity::Warn);
            events.extend(harmless.map(|old| end(&mut VecDeque::new(), old, sample.time)));
            if entry.finding.replace(Arc::clone(&finding)).is_none() {
                // A finding that was folded for a while returns with the same identity.
                self.ended.retain(|old| {
                    (&old.rule, &old.subject, old.since) != (&finding.rule, &finding.subject, finding.since)
                });
                events.push(FindingEvent::Began(finding));
            }
        }
    }
}

fn build(entry: &Entry, effects: &[&Entry], sample: &Sample) -> Finding {
    let observation = &entry.observation;
    let earliest = effects
        .iter()
        .filter(|effect| effect.observation.cause.is_some() || entry.shares_process_with(effect))
        .fold(entry, |a, b| if b.started < a.started { b } else { a });
    let age = Duration::try_from_secs_f64(sample.uptime.as_secs_f64() - earliest.started).unwrap_or_default();
    let current = effects.iter().filter(|effect| effect.is_observed);
    let mut finding = Finding {
        rule: observation.rule.name.to_owned(),
        subject: observation.subject.clone(),
        severity: current
            .clone()
            .fold(observation.severity, |a, b| a.max(b.observation.severity)),
        summary: observation.summary.clone(),
        evidence: observation.evidence.clone(),
        advice: Some(observation.rule.advice.to_owned()),
        culprit: observation.culprit.clone(),
        cgroup: observation.cgroup.clone(),
        unit: observation.unit.clone(),
        since: sample.time.before(age),
        began_earlier: earliest.began_earlier && !earliest.observation.is_start_exact,
        ended: None,
    };
    add_effects(&mut finding, current.map(|effect| &effect.observation).collect());
    if let Some(old) = &entry.finding {
        // These identify the finding.
        finding.subject.clone_from(&old.subject);
        finding.since = old.since;
        finding.began_earlier = old.began_earlier;
    }
    finding
}

/// Lists the effects in a finding. Those that evidence links to it bring that evidence.
fn add_effects(finding: &mut Finding, mut effects: Vec<&Observation>) {
    let is_quote = |effect: &Observation| effect.is(&LOG_ERRORS) || effect.is(&FAILED_CALLS);
    effects.sort_by_key(|effect| (effect.impact.is_none(), is_quote(effect), Reverse(effect.severity)));
    // An effect on the culprit itself says nothing new, unless users see it.
    let own = finding
        .culprit
        .as_ref()
        .map(|culprit| format!("{} has errors", culprit.name));
    let linked = effects
        .iter()
        .filter(|effect| effect.cause.is_some() && effect.impact != own);
    let mut impacts: Vec<_> = linked.filter_map(|effect| effect.impact.as_deref()).collect();
    impacts.retain(|impact| {
        impact
            .strip_suffix(" does not respond")
            .is_none_or(|address| !finding.summary.contains(address))
    });
    impacts.dedup();
    for impact in impacts.into_iter().take(MAX_IMPACTS) {
        finding.summary += &format!("; {impact}");
    }
    for effect in effects.iter().take(MAX_EFFECTS) {
        if !is_quote(effect) {
            finding.evidence.push(format!("Related: {}.", effect.summary));
        }
        for sentence in effect.evidence.iter().filter(|_| effect.cause.is_some()) {
            if !finding.evidence.contains(sentence) {
                finding.evidence.push(sentence.clone());
            }
        }
    }
    if effects.len() > MAX_EFFECTS {
        let others = effects[MAX_EFFECTS..].iter().map(|effect| effect.subject.clone());
        finding.evidence.push(format!("Also affected: {}.", list(others)));
    }
}

/// Cites the changes that are related to a problem's culprit, or else to the first process that it affects.
fn cite_changes(finding: &Finding, effects: &[&Entry], changes: &[Change]) -> Vec<String> {
    if finding.severity < Severity::Warn && finding.rule != REPLACED_PROGRAM.name {
        return Vec::new();
    }
    let affected = effects.iter().find_map(|effect| effect.observation.culprit.as_ref());
    let culprit = finding.culprit.as_ref().or(affected);
    // A container has packages and files of its own.
    let is_on_host = |it: &&Culprit| it.process.as_ref().is_none_or(|it| it.info.container_id().is_none());
    let process = culprit.filter(is_on_host).map(Culprit::display_name);
    let texts: Vec<_> = finding
        .evidence
        .iter()
        .chain([&finding.subject])
        .map(String::as_str)
        .collect();
    let mut related = related_changes(changes, process, finding.unit.as_deref(), &texts, finding.since);
    // Another server may run the same program, and the starts of a crash loop are no news.
    let pid = culprit.and_then(|it| it.pid).map(|pid| format!("(pid {pid})"));
    related.retain(|change| {
        let is_own = finding.unit.as_ref() == Some(&change.subject)
            || pid.as_ref().is_some_and(|pid| change.summary.ends_with(pid));
        !matches!(change.kind, ChangeKind::Start | ChangeKind::Restart) || is_own && finding.rule != CRASH_LOOP.name
    });
    related
        .into_iter()
        .map(|change| change.evidence(finding.since))
        .collect()
}

/// Returns whether a finding changed enough to replace the published one.
fn needs_refresh(entry: &Entry, old: &Finding, new: &Finding, now: f64) -> bool {
    let pid = |finding: &Finding| finding.culprit.as_ref()?.pid;
    let has_other_culprit = pid(old) != pid(new) && !pid(old).is_some_and(|pid| entry.observation.involves(pid));
    let has_other_text = old.summary != new.summary || old.evidence != new.evidence || old.severity != new.severity;
    // A reason that is found a moment later must not wait.
    let facts = |finding: &Finding| {
        finding
            .evidence
            .iter()
            .filter(|it| !it.starts_with("Related: "))
            .count()
    };
    let has_more_evidence = facts(new) > facts(old);
    has_other_culprit
        || has_more_evidence
        || new.severity > old.severity
        || has_other_text && now - entry.refreshed >= REFRESH_INTERVAL
}

fn end(ended: &mut VecDeque<Arc<Finding>>, mut finding: Arc<Finding>, time: Timestamp) -> FindingEvent {
    Arc::make_mut(&mut finding).ended = Some(time.max(finding.since));
    ended.push_front(Arc::clone(&finding));
    if ended.len() > MAX_ENDED {
        // Brief warnings must not push out an error.
        let oldest_warning = ended.iter().rposition(|finding| finding.severity < Severity::Error);
        ended.remove(oldest_warning.filter(|index| *index > 0).unwrap_or(MAX_ENDED));
    }
    FindingEvent::Ended(finding)
}
