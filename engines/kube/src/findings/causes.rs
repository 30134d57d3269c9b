//! Causes, and the bookkeeping that joins unhealthy objects to them.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    time::Duration,
};

use qd_core::{Severity, Timestamp};

use super::{
    Finding, Findings, ObjectName,
    collect::Cluster,
    logs::LogRequest,
    model::{Condition, Event, Pod},
    text::{list, plural, quote},
};
use crate::format_age;

/// The time for which an object may be unready without any sign of failure.
pub(super) const START_GRACE: Duration = Duration::from_secs(60);
/// The time for which an object may wait for something that usually takes seconds.
pub(super) const WAIT_GRACE: Duration = Duration::from_secs(30);
/// The time for which a failure that is over, such as an eviction, is still reported.
pub(super) const RECENT: Duration = Duration::from_secs(3600);
const MAX_EFFECTS: usize = 20;

/// An index of [`Diagnosis::causes`].
pub(super) type CauseId = usize;

/// A finding that is still gathering its pods and effects.
pub(super) struct Cause<'a> {
    pub(super) finding: Finding,
    pub(super) pods: Vec<&'a Pod>,
    /// Each affected object with its state, or a whole sentence.
    effects: Vec<(Option<ObjectName>, String)>,
    pub(super) log: Option<LogRequest>,
    /// Messages and log lines that may name a service on which it depends.
    pub(super) clues: Vec<String>,
    /// Whether it is reported only if something follows from it.
    pub(super) needs_effects: bool,
    /// The cause that it follows from, with the reason to think so.
    pub(super) parent: Option<(CauseId, String)>,
}

impl<'a> Cause<'a> {
    /// Creates an error. Causes with the same rule and subject are one, unless [`Cause::variant`] separates them.
    pub(super) fn new(rule: &'static str, subject: &ObjectName, summary: String) -> Cause<'a> {
        Cause {
            finding: Finding {
                key: format!("{rule} {} {subject}", subject.namespace),
                rule,
                severity: Severity::Error,
                summary,
                subject: subject.clone(),
                object: None,
                namespaces: Vec::new(),
                pods: Vec::new(),
                evidence: Vec::new(),
                effects: Vec::new(),
                advice: None,
                since: Timestamp(i64::MAX),
                began_earlier: false,
            },
            pods: Vec::new(),
            effects: Vec::new(),
            log: None,
            clues: Vec::new(),
            needs_effects: false,
            parent: None,
        }
    }

    /// Separates it from other causes of the same rule and subject, such as another container's.
    pub(super) fn variant(mut self, variant: &str) -> Self {
        self.finding.key = format!("{} {variant}", self.finding.key);
        self
    }

    /// Joins it with all causes of this rule and key, whatever their subjects.
    pub(super) fn shared_by(mut self, key: &str) -> Self {
        self.finding.key = format!("{} {key}", self.finding.rule);
        self
    }

    pub(super) fn warning_if(mut self, is_warning: bool) -> Self {
        if is_warning {
            self.finding.severity = Severity::Warn;
        }
        self
    }

    pub(super) fn warning(self) -> Self {
        self.warning_if(true)
    }

    /// Adds sentences, which are redacted when the check ends.
    pub(super) fn evidence(mut self, sentences: impl IntoIterator<Item = String>) -> Self {
        self.finding.evidence.extend(sentences);
        self
    }

    /// Quotes a message after its reason, unless both are empty.
    pub(super) fn message(self, reason: &str, message: &str) -> Self {
        self.evidence(match (reason, message.trim()) {
            ("", "") => None,
            (text, "") | ("", text) => Some(text.to_owned()),
            (reason, message) => Some(format!("{reason}: {message}")),
        })
    }

    pub(super) fn condition(self, condition: &Condition) -> Self {
        let Condition {
            r#type, status, reason, ..
        } = condition;
        let reason = if reason.is_empty() { "" } else { &format!(" ({reason})") };
        self.message(&format!("{type} is {status}{reason}"), &condition.message)
            .since(condition.last_transition_time.0)
    }

    /// Quotes an event, and dates the cause back to its first occurrence.
    pub(super) fn event(self, event: Option<&Event>, now: Timestamp) -> Self {
        let Some(event) = event else { return self };
        let age = format_age(now.since(event.last().unwrap_or(now)));
        let label = match event.count() {
            1 => format!("Event {}, {age} ago", event.reason),
            count => format!("Event {}, {count} times, last {age} ago", event.reason),
        };
        self.message(&label, &event.message).since(event.first())
    }

    /// Moves the start back to `time`, if that is earlier.
    pub(super) fn since(mut self, time: Option<Timestamp>) -> Self {
        self.finding.since = self.finding.since.min(time.unwrap_or(self.finding.since));
        self
    }

    pub(super) fn advice(mut self, advice: &'static str) -> Self {
        self.finding.advice = Some(advice);
        self
    }

    pub(super) fn clue(mut self, clue: &str) -> Self {
        self.clues.push(quote(clue));
        self
    }

    pub(super) fn log(mut self, pod: &Pod, container: &str, is_previous: bool) -> Self {
        self.log = Some(LogRequest {
            pod: pod.name(),
            container: container.to_owned(),
            is_previous,
        });
        self
    }
}

/// The state of the rules while they run.
pub(super) struct Diagnosis<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) now: Timestamp,
    pub(super) causes: Vec<Cause<'a>>,
    by_key: HashMap<String, CauseId>,
    /// The causes that make each object unhealthy. A workload has those of its pods.
    by_object: HashMap<ObjectName, Vec<CauseId>>,
    /// The pods that are starting or stopping normally, and their controllers.
    pub(super) in_transition: HashSet<ObjectName>,
    pub(super) starting_pods: usize,
}

impl<'a> Diagnosis<'a> {
    pub(super) fn new(cluster: &'a Cluster, now: Timestamp) -> Diagnosis<'a> {
        Diagnosis {
            cluster,
            now,
            causes: Vec::new(),
            by_key: HashMap::new(),
            by_object: HashMap::new(),
            in_transition: HashSet::new(),
            starting_pods: 0,
        }
    }

    /// Returns the time since `time`. An unknown time is long ago.
    pub(super) fn age(&self, time: Option<Timestamp>) -> Duration {
        time.map_or(Duration::MAX, |time| self.now.since(time))
    }

    /// Adds a cause that `object` shows, or joins the known one with the same key.
    pub(super) fn add(&mut self, mut cause: Cause<'a>, object: &ObjectName) -> CauseId {
        let id = *self
            .by_key
            .entry(cause.finding.key.clone())
            .or_insert(self.causes.len());
        if let Some(known) = self.causes.get_mut(id) {
            let since = known.finding.since.min(cause.finding.since);
            if cause.finding.severity > known.finding.severity {
                cause.effects = std::mem::take(&mut known.effects);
                cause.finding.namespaces = std::mem::take(&mut known.finding.namespaces);
                cause.finding.object = Some(object.clone());
                cause.pods = std::mem::take(&mut known.pods);
                *known = cause;
            }
            known.finding.since = since;
        } else {
            cause.finding.object = Some(object.clone());
            self.causes.push(cause);
        }
        self.blame(object, id);
        id
    }

    /// Notes that a cause makes `object` unhealthy.
    pub(super) fn blame(&mut self, object: &ObjectName, id: CauseId) {
        let namespaces = &mut self.causes[id].finding.namespaces;
        if !object.namespace.is_empty() && !namespaces.contains(&object.namespace) {
            namespaces.push(object.namespace.clone());
        }
        let known = self.by_object.entry(object.clone()).or_default();
        if !known.contains(&id) {
            known.push(id);
        }
    }

    pub(super) fn causes_of(&self, object: &ObjectName) -> Vec<CauseId> {
        self.by_object.get(object).cloned().unwrap_or_default()
    }

    /// Returns the first cause of `object` with one of these rules.
    pub(super) fn find(&self, object: &ObjectName, rules: &[&str]) -> Option<CauseId> {
        let mut all = self.by_object.get(object)?.iter().copied();
        all.find(|id| rules.contains(&self.causes[*id].finding.rule))
    }

    /// Lists the state of `object` as an effect of each cause. Returns false if there are no causes.
    pub(super) fn add_effect(&mut self, causes: &[CauseId], object: &ObjectName, state: &str) -> bool {
        for id in causes {
            self.blame(object, *id);
            self.causes[*id].effects.push((Some(object.clone()), state.to_owned()));
        }
        !causes.is_empty()
    }

    /// Returns the cause at the end of the chain of parents.
    pub(super) fn root(&self, mut id: CauseId) -> CauseId {
        while let Some((parent, _)) = self.causes[id].parent {
            id = parent;
        }
        id
    }

    /// Folds the causes that follow from others into these, and orders the rest.
    pub(super) fn finish(mut self) -> Findings {
        for id in 0..self.causes.len() {
            let root = self.root(id);
            if let Ok([cause, root]) = self.causes.get_disjoint_mut([id, root]) {
                let reason = cause.parent.as_ref().map_or("", |(_, reason)| reason);
                let (finding, root_finding) = (&mut cause.finding, &mut root.finding);
                root.effects.push((None, format!("{}{reason}", finding.summary)));
                root.effects.append(&mut cause.effects);
                root_finding.namespaces.append(&mut finding.namespaces);
                root_finding.severity = root_finding.severity.max(finding.severity);
                root.pods.append(&mut cause.pods);
            }
        }
        let mut findings = Vec::new();
        for cause in std::mem::take(&mut self.causes) {
            let has_effects = !cause.pods.is_empty() || !cause.effects.is_empty();
            if cause.parent.is_none() && (has_effects || !cause.needs_effects) {
                findings.push(self.complete(cause));
            }
        }
        findings.sort_by(|a, b| (b.severity, b.pods.len(), &a.key).cmp(&(a.severity, a.pods.len(), &b.key)));
        let cluster = self.cluster;
        if !cluster.unchecked.is_empty() {
            let kinds = Vec::from_iter(cluster.unchecked.iter().map(|(kind, _)| (*kind).to_owned()));
            let summary = format!("this check is partial: cannot list {}", list(&kinds));
            let reasons = cluster.unchecked.iter().map(|(kind, why)| format!("{kind}: {why}"));
            let cause = Cause::new("partial", &ObjectName::new("kind", "", &kinds.join(",")), summary)
                .warning()
                .evidence(reasons)
                .advice("Problems of these kinds are missing, and other findings may lack their cause.");
            findings.push(self.complete(cause));
        }
        Findings {
            findings,
            namespace: cluster.namespace.clone(),
            checked: cluster.checked.clone(),
            unchecked: cluster.unchecked.clone(),
            starting_pods: self.starting_pods,
            time: self.now,
        }
    }

    fn complete(&self, cause: Cause<'a>) -> Finding {
        let Cause {
            mut finding,
            pods,
            effects,
            ..
        } = cause;
        finding.namespaces = Vec::from_iter(BTreeSet::from_iter(finding.namespaces));
        let has_several_namespaces = finding.namespaces.len() > 1;
        let label = |object: &ObjectName| {
            if has_several_namespaces && !object.namespace.is_empty() {
                format!("{object} in {}", object.namespace)
            } else {
                object.to_string()
            }
        };
        finding.pods = Vec::from_iter(BTreeSet::from_iter(pods.iter().map(|pod| pod.name())));
        if !pods.is_empty() {
            let distinct = |name: &dyn Fn(&Pod) -> String| {
                let names = pods.iter().map(|pod| name(pod)).filter(|name| !name.is_empty());
                Vec::from_iter(BTreeSet::from_iter(names))
            };
            let workloads = distinct(&|pod| label(&self.cluster.workload(pod)));
            let place = match &*distinct(&|pod| pod.spec.node_name.clone()) {
                [] => String::new(),
                [node] => format!(", on node {node}"),
                nodes => format!(", on {} nodes", nodes.len()),
            };
            let count = plural(finding.pods.len() as u64, "pod");
            (finding.evidence).push(format!("Affects {count}{place}: {}.", list(&workloads)));
        }
        finding.effects = Vec::from_iter(effects.into_iter().map(|(object, text)| match object {
            Some(object) => format!("{} {text}", label(&object)),
            None => text,
        }));
        let mut seen = HashSet::new();
        finding.effects.retain(|effect| seen.insert(effect.clone()));
        let omitted = finding.effects.len().saturating_sub(MAX_EFFECTS);
        finding.effects.truncate(MAX_EFFECTS);
        finding
            .effects
            .extend((omitted > 0).then(|| format!("and {omitted} more")));
        for text in &mut finding.evidence {
            *text = quote(text);
        }
        finding.began_earlier |= finding.since.0 == i64::MAX;
        finding.since = finding.since.min(self.now);
        finding
    }
}
