//! Joins the facts of a cluster to an answer. This crate never reads a cluster, since it may run as the root helper.

use std::sync::Arc;

use qd_core::{Severity, TimeContext, Timestamp};
use qd_diagnosis::{Coverage, Detail, Diagnosis, Endpoint, Fact, Hop, Text, Usage, Visibility, Window, diagnose, text};
use qd_redact::Redactor;
use qd_why_cluster::{ClusterPath, Measurement, Subject};
use url::{Position, Url};

use crate::{
    Answer, Check, CheckStatus, Outcome, Question, SentKind, Target,
    conclude::render,
    investigation::{now, redacted},
    path,
    scene::Scene,
};

#[cfg(test)]
mod tests;

/// Returns the gap of a path that starts on another machine.
pub(crate) fn remote_gap(address: &Endpoint) -> Coverage {
    Coverage::hidden("path", text!("{} is not on this machine", address))
        .with_remedy(text!("`qd fleet why` continues on the hosts that you name"))
}

/// Returns whether a path starts at a port of this machine that no cluster serves.
pub(crate) fn is_local_port(scene: &Scene, entry: &path::Hop) -> bool {
    let Some(Endpoint::Tcp(address, _)) = entry.endpoint.as_ref().and_then(|own| scene.localize(own)) else {
        return false;
    };
    let main = entry.service.as_ref().and_then(|service| service.main());
    let is_host_program = main.is_some_and(|process| process.info.container_id().is_none());
    // On a node, any other port may be a node port, a pod's, or that of an ingress controller in the host's network.
    let is_private_program = is_host_program && address.ip().to_canonical().is_loopback();
    is_private_program || !is_node(scene)
}

/// Returns whether this machine runs pods. k3s and its like have no process of the kubelet's name.
fn is_node(scene: &Scene) -> bool {
    scene.processes().any(|process| {
        let mut cgroups = process.info.cgroup.iter().chain(&process.info.other_cgroups);
        process.info.name == "kubelet" || cgroups.any(|cgroup| cgroup.contains("kubepods"))
    })
}

fn gap_sentence(gap: &Coverage, time: Timestamp) -> Option<String> {
    Some(redacted(&gap.gap("", &TimeContext::local(time))?.to_string()))
}

impl Question {
    /// Returns the target on a cluster's terms, if a cluster could have it and may be read for it.
    #[must_use]
    pub fn cluster_subject(&self) -> Option<Subject> {
        let is_restricted = self.is_passive || self.allowed_hosts.is_some();
        if is_restricted || self.until.is_some_and(|until| until < now()) {
            return None;
        }
        match self.target.as_ref()? {
            Target::Object(name) => Some(Subject::Object(name.clone())),
            Target::Address(host, port) => Some(Subject::Address {
                host: host.clone(),
                port: *port,
                path: None,
            }),
            Target::Url(text) => {
                let url = Url::parse(text).ok()?;
                Some(Subject::Address {
                    host: url.host_str()?.trim_matches(['[', ']']).to_owned(),
                    port: url.port_or_known_default()?,
                    path: Some(url[Position::BeforePath..Position::AfterQuery].to_owned()),
                })
            }
            _ => None,
        }
    }
}

impl Check {
    /// Renders and redacts a step that another process has run.
    #[must_use]
    pub fn from_observation(status: CheckStatus, observation: &Text) -> Self {
        let text = redacted(&observation.render("", &TimeContext::local(now())));
        Self { status, text }
    }
}

fn entry_hop(window: &Window) -> Option<&Hop> {
    window.facts.iter().find_map(|fact| match &fact.detail {
        Detail::Hop(hop) if hop.position == 0 => Some(hop),
        _ => None,
    })
}

fn edit_entry(window: &mut Window, edit: impl Fn(&mut Hop)) {
    for fact in &mut window.facts {
        if matches!(&fact.detail, Detail::Hop(hop) if hop.position == 0)
            && let Detail::Hop(hop) = &mut Arc::make_mut(fact).detail
        {
            edit(hop);
        }
    }
}

/// Returns the gap of a cluster that has a URL's host, and may not get its requests.
fn doubt_gap(path: &ClusterPath) -> Option<Coverage> {
    let gap = Coverage::partial("cluster", *path.doubt.clone()?);
    Some(gap.with_remedy(text!("`--context` chooses the cluster that serves it")))
}

/// States this machine's symptom in a window that could measure neither harm nor success.
fn add_missing_symptom(window: &mut Window, measurement: &Measurement) {
    let is_measured = |fact: &Arc<Fact>| match &fact.detail {
        Detail::Hop(hop) => hop.position == 0 && hop.is_serving,
        detail => matches!(detail, Detail::Symptom(_)),
    };
    let is_entry = |fact: &&Arc<Fact>| matches!(&fact.detail, Detail::Hop(hop) if hop.position == 0);
    if let Some(symptom) = &measurement.symptom
        && !window.facts.iter().any(is_measured)
        && let Some(entry) = window.facts.iter().find(is_entry)
    {
        let fact = Fact::new(entry.entity.clone(), window.start, Detail::Symptom(symptom.clone()));
        window.facts.push(Arc::new(fact));
    }
}

/// Makes one diagnosis of those that both windows have of the same symptom. The first has the cause.
fn merge_symptom(diagnoses: &mut Vec<Diagnosis>) {
    let is_of_symptom = |diagnosis: &Diagnosis| diagnosis.symptom.is_some() && !diagnosis.is_past();
    let Some(first) = diagnoses.iter().position(is_of_symptom) else {
        return;
    };
    for other in Vec::from_iter(diagnoses.extract_if(first + 1.., |diagnosis| is_of_symptom(diagnosis))) {
        let merged = &mut diagnoses[first];
        if other.is_explained() {
            merged.related.push(other.cause);
        } else if !merged.is_explained() {
            merged.related.extend(other.related);
        }
    }
}

impl Answer {
    /// Returns what the checks of this machine have measured of the target.
    #[must_use]
    pub fn measurement(&self) -> Measurement {
        let present = self.facts.first();
        let mut facts = present.into_iter().flat_map(|window| &window.facts);
        Measurement {
            symptom: facts.find_map(|fact| match &fact.detail {
                Detail::Symptom(symptom) if !symptom.is_past => Some(symptom.clone()),
                _ => None,
            }),
            is_serving: present.and_then(entry_hop).is_some_and(|entry| entry.is_serving),
            address: self.dialed_address.map(|address| address.ip().to_canonical()),
            has_sent_request: self.sent.iter().any(|sent| sent.kind == SentKind::Request),
        }
    }

    /// Adds a cluster's path behind that of this machine, if there is one, and diagnoses all facts together.
    ///
    /// Call it before the requests to the cluster are added to [`Answer::sent`].
    pub fn join_cluster(&mut self, mut path: ClusterPath) {
        let measurement = self.measurement();
        self.gaps
            .extend(doubt_gap(&path).and_then(|gap| gap_sentence(&gap, self.start)));
        if path.is_elsewhere {
            if measurement.symptom.is_none() || self.outcome != Outcome::Unexplained {
                return;
            }
            // A CDN may lead there after all, so the ranking keeps that cluster's faults as possible causes.
            edit_entry(&mut path.window, |entry| entry.usage = Usage::Configured);
        }
        let entry = self.facts.first().and_then(entry_hop).filter(|_| !path.is_elsewhere);
        let address = entry.and_then(|entry| entry.endpoint.clone());
        let has_connected = measurement.symptom.is_none() || measurement.has_sent_request;
        if let Some(address) = address.filter(|_| has_connected || path.window.stops_connections(path.has_proxy)) {
            // The ranking puts a window behind the host that calls the address of its entry.
            edit_entry(&mut path.window, |entry| entry.endpoint = Some(address.clone()));
            add_missing_symptom(&mut path.window, &measurement);
            let closed = gap_sentence(&remote_gap(&address), self.start);
            self.gaps.retain(|gap| Some(gap) != closed.as_ref());
        }
        self.end = self.end.max(path.window.end);
        let gaps = path.gaps.iter().filter_map(|gap| gap_sentence(gap, path.window.end));
        self.gaps.extend(gaps);
        // A request that succeeds needs no further proof.
        let could_miss = !measurement.is_serving && path.gaps.iter().any(|gap| gap.visibility == Visibility::Hidden);
        if could_miss && self.outcome == Outcome::NoProblem {
            self.outcome = Outcome::CannotTell;
        }

        let rules = Redactor::configured().for_quotations();
        let cluster_index = self.facts.len();
        self.facts.push(qd_facts::redact(&path.window, &rules));
        // The checks of this machine have otherwise created the recording already.
        if cluster_index == 0
            && let Err(error) = qd_facts::record(&self.facts)
        {
            self.gaps.push(error.to_string());
        }
        let mut diagnoses = diagnose(&self.facts).diagnoses;
        diagnoses.retain(|diagnosis| diagnosis.cause.strength.is_some());
        let is_of_cluster = |diagnosis: &Diagnosis| diagnosis.cause.window == cluster_index;
        if !diagnoses.iter().any(is_of_cluster) {
            return;
        }
        if let Some(doubt) = path.doubt.as_deref() {
            let own = diagnoses.iter_mut().filter(|diagnosis| is_of_cluster(diagnosis));
            own.for_each(|diagnosis| diagnosis.cause.notes.push(text!("{}.", doubt.clone())));
        }
        merge_symptom(&mut diagnoses);
        if let Some(problem) = diagnoses.first().filter(|first| first.severity >= Severity::Warn) {
            self.outcome = Outcome::from_cause(&problem.cause);
        }
        self.findings = diagnoses.iter().map(|diagnosis| render(diagnosis, self.end)).collect();
    }
}
