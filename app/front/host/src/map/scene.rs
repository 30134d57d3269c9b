//! Turns the services and calls of one sample into a map, with the verbs and panes of each node.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use qd_diagnosis::{CallFailure, Diagnosis, Endpoint, Entity, EntityKind, Requests, Step};
use qd_host_model::Finding;
use qd_kit::{service::ServiceRef, verbs::SelectedService};
use qd_map_view::{Edge, Graph, Health, Node};
use qd_mux::PaneSpec;
use qd_pane::companions::Role;
use qd_services::{Service, Services, bound_endpoint};

use super::{
    calls::{Link, NodeKey, STORE_RULE_PREFIX},
    panes,
    profile::Profile,
    survey::SurveyRequest,
    tracker::{Input, is_same_program},
    verdict,
};
use crate::pane::source::service_key;

/// The most servers whose settings are read to find the callers that no connection shows.
const MAX_BYSTANDERS: usize = 64;
const MAX_PORTS: usize = 2;
/// The threshold of [`Requests::are_failing`].
const MAX_HEALTHY_ERROR_SHARE: f64 = 0.02;

/// A current finding with its diagnosis.
#[derive(Clone, Copy)]
pub(super) struct Problem<'a> {
    pub(super) finding: &'a Arc<Finding>,
    pub(super) diagnosis: &'a Diagnosis,
}

/// Everything about a node that the map does not draw.
#[derive(Debug, Clone, Default)]
pub(super) struct Member {
    /// The target of the verbs. An address that fails has that of its caller; other addresses and visitors have none.
    pub(super) service: Option<SelectedService>,
    /// The worst problem in which it has a part.
    pub(super) finding: Option<Arc<Finding>>,
    /// Whether that problem's cause has ceased, and its finding only waits for the recovery to last.
    pub(super) is_recovering: bool,
    pub(super) is_store: bool,
    /// Labels with their values, for its details.
    pub(super) fields: Vec<(&'static str, String)>,
    pub(super) panes: BTreeMap<Role, PaneSpec>,
    pub(super) most_relevant: Option<Role>,
}

/// The map of one sample.
#[derive(Debug, Default)]
pub(super) struct Scene {
    pub(super) graph: Graph,
    /// The centre's name. It is empty while the service is not found.
    pub(super) name: String,
    /// The centre's identity among the session's tabs.
    pub(super) subject: String,
    /// The share of requests that fail, and for how long.
    pub(super) impact: String,
    /// By node ID.
    pub(super) members: HashMap<String, Member>,
    /// The keys by which incidents name the services of the map.
    pub(super) incident_keys: BTreeSet<String>,
    pub(super) survey_request: Option<Arc<SurveyRequest>>,
}

/// The nodes and links that are connected to a centre.
pub(super) struct SceneBuilder<'a> {
    input: &'a Input<'a>,
    all: &'a Services,
    problems: &'a [Problem<'a>],
    centre: NodeKey,
    /// The centre is the first, and nearer nodes precede farther ones.
    keys: Vec<NodeKey>,
    links: Vec<Link>,
    services: Vec<Service>,
}

impl<'a> SceneBuilder<'a> {
    pub(super) fn new(
        input: &'a Input<'a>,
        all: &'a Services,
        problems: &'a [Problem<'a>],
        mut links: Vec<Link>,
        centre: Entity,
    ) -> Self {
        let centre = NodeKey::Service(centre);
        let keys = connected(&centre, &links);
        links.retain(|link| keys.contains(&link.caller) && keys.contains(&link.callee));
        let entities = Vec::from_iter(keys.iter().filter_map(|key| match key {
            NodeKey::Service(entity) => Some(entity),
            _ => None,
        }));
        let mut services = Vec::from_iter(entities.iter().map(|entity| service_for(entity, &entities, all)));
        for port in all.iter() {
            let owner = input.survey.owner_of(port, all).map(|owner| &owner.entity);
            if let Some(service) = services.iter_mut().find(|service| Some(&service.entity) == owner) {
                service.listeners.extend_from_slice(&port.listeners);
                service.servers.extend_from_slice(&port.servers);
                service.problem = service.problem.take().or_else(|| store_fault(port, problems));
            }
        }
        Self {
            input,
            all,
            problems,
            centre,
            keys,
            links,
            services,
        }
    }

    /// Returns the services on the map, the centre first.
    pub(super) fn services(&self) -> &[Service] {
        &self.services
    }

    pub(super) fn build(&self, profiles: &BTreeMap<Entity, Profile>) -> Scene {
        let mut scene = Scene {
            graph: Graph::new(self.centre.id()),
            subject: format!("host {}", self.centre.id()),
            survey_request: Some(Arc::new(self.survey_request())),
            incident_keys: self
                .services
                .iter()
                .map(|service| service_key(&service.entity))
                .collect(),
            ..Scene::default()
        };
        scene.graph.edges = self.links.iter().map(|link| self.edge(link)).collect();
        let described = |key: &NodeKey| {
            let NodeKey::Service(entity) = key else { return None };
            let service = self.services.iter().find(|service| service.entity == *entity)?;
            Some((service, profiles.get(entity)?))
        };
        for key in &self.keys {
            let (node, member) = match described(key) {
                Some((service, profile)) => {
                    let callees = self.links.iter().filter(|link| link.caller == *key);
                    let callees = Vec::from_iter(callees.filter_map(|link| Some((link, described(&link.callee)?))));
                    (
                        self.service_node(key, service, profile),
                        self.member(key, service, profile, callees),
                    )
                }
                None => (self.outside_node(key), self.outside_member(key)),
            };
            scene.members.insert(node.id.clone(), member);
            scene.graph.nodes.push(node);
        }
        self.lend_panes(&mut scene.members);
        scene.name = scene
            .graph
            .nodes
            .first()
            .map(|node| node.name.clone())
            .unwrap_or_default();
        verdict::add(&mut scene, self.input);
        scene
    }

    /// Gives visitors and addresses the panes of the nearest service, and one without requests those of its caller.
    fn lend_panes(&self, members: &mut HashMap<String, Member>) {
        for key in &self.keys {
            let is_service = matches!(key, NodeKey::Service(_));
            let is_linked = |caller: &NodeKey, callee: &NodeKey| {
                self.links
                    .iter()
                    .any(|link| link.caller == *caller && link.callee == *callee)
            };
            let is_neighbour = |other: &&NodeKey| is_linked(other, key) || !is_service && is_linked(key, other);
            let nearest = self
                .keys
                .iter()
                .find(is_neighbour)
                .and_then(|other| members.get(&other.id()))
                .cloned();
            let Some((member, mut nearest)) = members.get_mut(&key.id()).zip(nearest) else {
                continue;
            };
            if !is_service {
                member.panes = nearest.panes;
                member.most_relevant = nearest.most_relevant;
                // A wrong address is repaired in its caller's configuration.
                member.service = nearest.service.filter(|_| self.failing_call_to(key).is_some());
            } else if let Some(requests) = nearest.panes.remove(&Role::Requests) {
                member.panes.entry(Role::Requests).or_insert(requests);
            }
        }
    }

    fn survey_request(&self) -> SurveyRequest {
        let is_member = |service: &Service| self.services.iter().any(|member| member.entity == service.entity);
        let has_hidden_ports = self
            .all
            .iter()
            .any(|service| service.entity.kind == EntityKind::Resource);
        let may_call = |service: &Service| match service.entity.kind {
            _ if !service.servers.is_empty() => true,
            _ if service.processes.is_empty() => false,
            EntityKind::Container => true,
            // Without root, a server does not appear to listen.
            EntityKind::Unit => has_hidden_ports,
            _ => has_hidden_ports && service.program().is_some_and(qd_catalog::Program::is_service),
        };
        let mut servers = Vec::from_iter(
            self.all
                .iter()
                .filter(|service| may_call(service) && !is_member(service)),
        );
        servers.sort_by_key(|service| service.servers.is_empty());
        SurveyRequest {
            members: self.services.clone(),
            bystanders: servers.into_iter().take(MAX_BYSTANDERS).cloned().collect(),
            missing_name: None,
        }
    }

    fn failing_call_to(&self, key: &NodeKey) -> Option<&Link> {
        self.links
            .iter()
            .find(|link| link.callee == *key && link.failure.is_some())
    }

    /// Returns the problem in which a node has its most direct part.
    fn problem_of(&self, key: &NodeKey, service: Option<&Service>) -> Option<Problem<'a>> {
        let step = service.and_then(|service| service.problem.as_ref());
        let has_step = |problem: &&Problem<'a>| problem.diagnosis.steps().any(|own| Some(own) == step);
        let of_call = || self.problems.get(self.failing_call_to(key)?.problem?);
        self.problems.iter().find(has_step).or_else(of_call).copied()
    }

    /// Returns whether a problem's cause has ceased, and all of its services run.
    fn is_recovering(&self, problem: Problem<'_>) -> bool {
        let has_part = |service: &&Service| {
            let mut steps = problem.diagnosis.steps();
            steps.any(|step| Some(step) == service.problem.as_ref())
        };
        let is_stopped = |service: &Service| service.processes.is_empty() && service.listeners.is_empty();
        problem.diagnosis.cause.until.is_some() && !self.services.iter().filter(has_part).any(is_stopped)
    }

    fn edge(&self, link: &Link) -> Edge {
        let problem = match (link.problem, &link.callee) {
            (Some(index), _) => self.problems.get(index).copied(),
            (None, NodeKey::Service(entity)) => {
                let callee = self.services.iter().find(|service| service.entity == *entity);
                self.problem_of(&link.callee, callee)
            }
            (None, _) => self.problem_of(&link.callee, None),
        };
        let is_recovering = problem.is_some_and(|problem| self.is_recovering(problem));
        let mut edge = Edge::new(link.caller.id(), link.callee.id());
        edge.is_assumed = link.is_assumed;
        edge.failure = link.failure.filter(|_| !is_recovering).map(|failure| match failure {
            CallFailure::Inferred => "errors".to_owned(),
            _ => failure.as_str().to_owned(),
        });
        edge
    }

    fn service_node(&self, key: &NodeKey, service: &Service, profile: &Profile) -> Node {
        let mut node = Node::new(key.id(), &profile.name);
        let is_down = profile.is_down(service);
        let measured = self.input.measured.get(&service.entity).filter(|_| !is_down);
        if let Some(measured) = measured {
            node.rate = Some(measured.rate);
            node.error_share = measured.error_share;
            node.latency = measured.latency;
            node.rate_history.clone_from(&measured.rate_history);
            node.error_history.clone_from(&measured.error_history);
        } else if !self.input.is_stale && !is_down {
            let work = service.work;
            node.rate = work.rate.map(|rate| rate.value);
            node.is_rate_minimum = work.is_rate_minimum;
            node.error_share = work.failure_share().map(|share| share.value);
            node.latency = work.latency.map(|latency| latency.value);
        }
        // A measurement covers the last seconds and the facts a minute, so it shows a recovery first.
        let counted = service
            .requests
            .as_ref()
            .filter(|_| measured.is_none() && !self.input.is_stale);
        let measured_share = measured.and_then(|measured| measured.error_share);
        let has_errors = counted.is_some_and(Requests::are_failing)
            || measured_share.is_some_and(|share| share > MAX_HEALTHY_ERROR_SHARE);
        let has_successes = counted.is_some_and(Requests::are_succeeding) || measured_share.is_some();
        node.health = match &service.problem {
            Some(step) if step.depth == 0 => Health::Failing,
            None if is_down && self.failing_call_to(key).is_some() => Health::Failing,
            Some(_) => Health::Affected,
            None if is_down || has_errors => Health::Affected,
            None if has_successes => Health::Healthy,
            None => Health::Unknown,
        };
        let is_cause = service
            .problem
            .as_ref()
            .is_some_and(|step| step.depth == 0 || step.condition.is_down);
        node.state = if is_cause {
            // The rules of stores share a prefix, which says nothing below a store's name.
            service.state().trim_start_matches("store ").to_owned()
        } else if is_down && service.processes.is_empty() {
            "not running".to_owned()
        } else if is_down {
            "not listening".to_owned()
        } else {
            location(service)
        };
        let problem = self.problem_of(key, Some(service));
        if is_cause && !is_down && problem.is_some_and(|problem| self.is_recovering(problem)) {
            mark_recovering(&mut node);
        }
        node
    }

    fn outside_node(&self, key: &NodeKey) -> Node {
        let NodeKey::Address(address) = key else {
            return Node::new(key.id(), "visitors");
        };
        let mut node = Node::new(key.id(), address);
        if let Some(problem) = self.problem_of(key, None) {
            node.health = Health::Failing;
            if self.is_recovering(problem) {
                mark_recovering(&mut node);
            } else if problem.diagnosis.cause.condition.rule == "no-listener" {
                "nothing listens".clone_into(&mut node.state);
            }
        }
        node
    }

    fn outside_member(&self, key: &NodeKey) -> Member {
        let meaning = match key {
            NodeKey::Address(_) => "an address behind which no service of this machine is known",
            _ => "clients on other machines, short-lived ones, and those whose process is hidden",
        };
        Member {
            finding: self.problem_of(key, None).map(|problem| Arc::clone(problem.finding)),
            fields: vec![("is", meaning.to_owned())],
            ..Member::default()
        }
    }

    fn member(
        &self,
        key: &NodeKey,
        service: &Service,
        profile: &Profile,
        mut callees: Vec<(&Link, (&Service, &Profile))>,
    ) -> Member {
        callees.sort_by_key(|(link, (callee, _))| (link.failure.is_none() && !callee.is_failing(), &callee.entity));
        let callees = Vec::from_iter(callees.into_iter().map(|(_, callee)| callee));
        let problem = self.problem_of(key, Some(service));
        let panes = panes::wanted(service, profile, &callees);
        Member {
            service: Some(selection(service, profile, problem)),
            finding: problem.map(|problem| Arc::clone(problem.finding)),
            is_recovering: problem.is_some_and(|problem| self.is_recovering(problem)),
            is_store: profile.store_options.is_some(),
            fields: super::details::fields(service, profile, self.input),
            most_relevant: panes::most_relevant(&panes, (service, profile), &callees, problem),
            panes,
        }
    }
}

/// Returns the centre, what it leads to and what leads to it, the nearest first.
fn connected(centre: &NodeKey, links: &[Link]) -> Vec<NodeKey> {
    let mut reached = vec![(centre, true), (centre, false)];
    let mut next = 0;
    while let Some(&(key, is_downstream)) = reached.get(next) {
        for link in links {
            let (near, far) = if is_downstream {
                (&link.caller, &link.callee)
            } else {
                (&link.callee, &link.caller)
            };
            if near == key && !reached.contains(&(far, is_downstream)) {
                reached.push((far, is_downstream));
            }
        }
        next += 1;
    }
    let mut seen = BTreeSet::new();
    let keys = reached.into_iter().map(|(key, _)| key);
    keys.filter(|key| seen.insert(*key)).cloned().collect()
}

/// Returns a service of the sample, or an empty one. It takes over the problem of an earlier run that has no node.
fn service_for(entity: &Entity, on_map: &[&Entity], all: &Services) -> Service {
    let mut service = all
        .by_entity(entity)
        .cloned()
        .unwrap_or_else(|| Service::new(entity.clone()));
    let is_only_one = on_map.iter().filter(|other| is_same_program(other, entity)).count() == 1;
    let is_earlier_run = |other: &&Service| other.processes.is_empty() && is_same_program(&other.entity, entity);
    let has_running_namesake = || {
        let mut others = all
            .iter()
            .filter(|other| other.entity != *entity && other.main().is_some());
        others.any(|other| is_same_program(&other.entity, entity))
    };
    // With several of one name, the problem may be that of another instance.
    if service.problem.is_none() && service.processes.is_empty() && is_only_one && !has_running_namesake() {
        service.problem = all.iter().filter(is_earlier_run).find_map(|run| run.problem.clone());
    }
    service
}

/// Returns the cause of a problem that a store pane has found at a port whose owner is hidden.
fn store_fault(port: &Service, problems: &[Problem<'_>]) -> Option<Step> {
    let is_own = |endpoint: &Endpoint| port.listeners.iter().any(|own| bound_endpoint(own).accepts(endpoint));
    let causes = problems.iter().map(|problem| &problem.diagnosis.cause);
    let mut of_stores = causes.filter(|cause| cause.condition.rule.starts_with(STORE_RULE_PREFIX));
    of_stores
        .find(|cause| cause.condition.endpoint.as_ref().is_some_and(is_own))
        .cloned()
}

fn mark_recovering(node: &mut Node) {
    node.health = Health::Affected;
    "recovering".clone_into(&mut node.state);
}

/// Returns the kind and the ports of a running service, such as `container :8080`.
fn location(service: &Service) -> String {
    let kind = match service.entity.kind {
        _ if service.guest_name().is_some() => Some("guest"),
        EntityKind::Container => Some("container"),
        EntityKind::Resource => return "owner hidden".to_owned(),
        _ => None,
    };
    let ports = service.ports();
    let shown = ports.iter().take(MAX_PORTS).map(|port| format!(":{port}"));
    let more = (ports.len() > MAX_PORTS).then(|| "\u{2026}".to_owned());
    let words = Vec::from_iter(kind.map(str::to_owned).into_iter().chain(shown).chain(more));
    if words.is_empty() {
        "running".to_owned()
    } else {
        words.join(" ")
    }
}

fn selection(service: &Service, profile: &Profile, problem: Option<Problem<'_>>) -> SelectedService {
    let reference = profile.reference.as_ref();
    let name = reference.unwrap_or(&profile.name).clone();
    let mut selected = SelectedService::new(ServiceRef::Local(name))
        .with_name(&profile.name)
        .disabled(
            reference
                .is_none()
                .then_some("it does not run, and its name now stands for another service"),
        );
    if let Some(main) = service
        .main()
        .filter(|_| reference.is_some_and(|name| name.starts_with("pid:")))
    {
        selected = selected.with_start(main.id.start_ticks);
    }
    if let Some(Problem { finding, .. }) = problem {
        selected = crate::selection::with_mention(selected, finding).with_message(&finding.summary);
    }
    selected
}
