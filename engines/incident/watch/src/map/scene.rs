//! Turns the services and calls of one sample into a map.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use qd_core::call_graph::CallGraph;
use qd_diagnosis::{CallFailure, Diagnosis, Endpoint, Entity, EntityKind, Requests, Rule, Step, Trait};
use qd_host_model::Finding;
use qd_services::{
    Service, Services, bound_endpoint,
    map::{Edge, Graph, Health, Node},
};

use super::{
    calls::{Link, NodeKey},
    profile::Profile,
    sharers::Sharers,
    survey::SurveyRequest,
    tracker::{Input, is_same_program},
};

/// The most servers whose settings are read to find the callers that no connection shows.
const MAX_BYSTANDERS: usize = 64;
const MAX_PORTS: usize = 2;

/// A current finding with its diagnosis.
#[derive(Clone, Copy)]
pub(super) struct Problem<'a> {
    pub(super) finding: &'a Arc<Finding>,
    pub(super) diagnosis: &'a Diagnosis,
}

/// A service of the map, as the sample has it and as the map remembers it.
#[derive(Debug)]
pub struct TrackedService {
    /// Its part of the sample. It has no processes while it is down.
    pub service: Service,
    /// Its last known state.
    pub profile: Profile,
    /// The node IDs of the services that it calls, the failing ones first.
    pub callees: Vec<String>,
}

/// The subject of a node.
#[derive(Debug)]
pub enum MemberKind {
    /// The clients that are no known service of this machine.
    Visitors,
    /// A service of this machine.
    Service(Box<TrackedService>),
    /// An address behind which no service of this machine is known.
    Address,
    /// The other callers of the centre's stores that have no node of their own, by name.
    Folded(Vec<String>),
}

/// Everything about a node that the map does not draw.
#[derive(Debug)]
pub struct Member {
    /// Its subject.
    pub kind: MemberKind,
    /// The worst problem in which it has a part.
    pub finding: Option<Arc<Finding>>,
    /// Whether it is a service whose problem's cause has ceased, so that its finding only waits for the recovery to last.
    pub is_recovering: bool,
    /// Whether a call to it fails.
    pub has_failing_call: bool,
    /// The ID of its caller that is nearest to the centre. For an address or a group, a callee counts too.
    pub neighbour: Option<String>,
}

impl Member {
    /// Returns its service, unless it stands for an address or a group.
    #[must_use]
    pub fn tracked(&self) -> Option<&TrackedService> {
        match &self.kind {
            MemberKind::Service(tracked) => Some(tracked),
            MemberKind::Visitors | MemberKind::Address | MemberKind::Folded(_) => None,
        }
    }
}

/// The map of one sample.
#[derive(Debug, Default)]
pub struct Scene {
    /// The centre is the first node, and nearer nodes precede farther ones. While the service is not found, there is
    /// only a headline with the reason.
    pub graph: Graph,
    /// By node ID.
    pub members: HashMap<String, Member>,
    /// The services that the next survey should read.
    pub survey_request: Option<Arc<SurveyRequest>>,
}

/// The nodes and links that are connected to a centre.
pub(super) struct SceneBuilder<'a> {
    input: &'a Input<'a>,
    all: &'a Services,
    problems: &'a [Problem<'a>],
    centre: NodeKey,
    /// The centre is the first, and nearer nodes precede farther ones.
    keys: Vec<NodeKey>,
    links: CallGraph<NodeKey, Link>,
    services: Vec<Service>,
    sharers: Sharers,
}

impl<'a> SceneBuilder<'a> {
    pub(super) fn new(
        input: &'a Input<'a>,
        all: &'a Services,
        problems: &'a [Problem<'a>],
        mut links: CallGraph<NodeKey, Link>,
        centre: Entity,
    ) -> Self {
        let centre = NodeKey::Service(centre);
        let mut keys = links.connected(&centre);
        let sharers = Sharers::find(&mut links, &centre, &keys, all, &input.state.sample);
        keys.extend(sharers.keys().cloned());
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
            sharers,
        }
    }

    /// Returns the services on the map, the centre first.
    pub(super) fn services(&self) -> &[Service] {
        &self.services
    }

    pub(super) fn build(&self, profiles: &BTreeMap<Entity, Profile>) -> Scene {
        let mut scene = Scene {
            graph: Graph::new(self.centre.id()),
            survey_request: Some(Arc::new(self.survey_request())),
            ..Scene::default()
        };
        scene.graph.sharers = self.sharers.to_graph();
        for call in self.links.iter() {
            let edge = self.edge(&call.callee, &call.data);
            scene.graph.edges.add(call.caller.id(), call.callee.id(), edge);
        }
        for key in &self.keys {
            let (node, member) = match self.described(key, profiles) {
                Some((service, profile)) => {
                    let tracked = TrackedService {
                        service: service.clone(),
                        profile: profile.clone(),
                        callees: self.callees(key, profiles),
                    };
                    (
                        self.service_node(key, service, profile),
                        self.service_member(key, tracked),
                    )
                }
                None => (self.outside_node(key), self.outside_member(key)),
            };
            scene.members.insert(node.id.clone(), member);
            scene.graph.nodes.push(node);
        }
        scene
    }

    fn described<'s>(
        &'s self,
        key: &NodeKey,
        profiles: &'s BTreeMap<Entity, Profile>,
    ) -> Option<(&'s Service, &'s Profile)> {
        let NodeKey::Service(entity) = key else { return None };
        let service = self.services.iter().find(|service| service.entity == *entity)?;
        Some((service, profiles.get(entity)?))
    }

    fn callees(&self, key: &NodeKey, profiles: &BTreeMap<Entity, Profile>) -> Vec<String> {
        let links = self.links.callees(key);
        let mut callees = Vec::from_iter(
            links.filter_map(|(callee, link)| Some((callee, link, self.described(callee, profiles)?.0))),
        );
        callees.sort_by_key(|&(_, link, service)| (link.failure.is_none() && !service.is_failing(), &service.entity));
        callees.into_iter().map(|(callee, ..)| callee.id()).collect()
    }

    fn neighbour(&self, key: &NodeKey) -> Option<String> {
        let is_service = matches!(key, NodeKey::Service(_));
        let is_neighbour =
            |other: &&NodeKey| self.links.contains(other, key) || !is_service && self.links.contains(key, other);
        self.keys.iter().find(is_neighbour).map(NodeKey::id)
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
        let mut links = self.links.callers(key).map(|(_, link)| link);
        links.find(|link| link.failure.is_some())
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

    fn edge(&self, callee: &NodeKey, link: &Link) -> Edge {
        let problem = match (link.problem, callee) {
            (Some(index), _) => self.problems.get(index).copied(),
            (None, NodeKey::Service(entity)) => {
                let service = self.services.iter().find(|service| service.entity == *entity);
                self.problem_of(callee, service)
            }
            (None, _) => self.problem_of(callee, None),
        };
        let is_recovering = problem.is_some_and(|problem| self.is_recovering(problem));
        Edge {
            failure: link.failure.filter(|_| !is_recovering).map(|failure| match failure {
                CallFailure::Inferred => "errors".to_owned(),
                _ => failure.as_str().to_owned(),
            }),
            is_assumed: link.is_assumed,
        }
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
            node.deploy_ages.clone_from(&measured.deploy_ages);
        } else if !self.input.is_stale && !is_down {
            let work = service.work;
            node.rate = work.rate.map(|rate| rate.value);
            node.is_rate_minimum = work.is_rate_minimum;
            node.error_share = work.failure_share().map(|share| share.value);
            node.latency = work.latency.map(|latency| latency.value);
        }
        // A measurement covers the last seconds and the facts a minute, so it shows a recovery first.
        let measured_share = measured.and_then(|measured| measured.error_share);
        // A recorded one ends with its last whole step, so only the facts may have the first failures.
        let is_superseded = measured_share.is_some() && self.input.is_live;
        let counted = service
            .requests
            .as_ref()
            .filter(|_| !is_superseded && !self.input.is_stale);
        let has_errors = counted.is_some_and(Requests::are_failing)
            || measured_share.is_some_and(|share| share > qd_diagnosis::work::FAILING_SHARE);
        let has_successes = counted.is_some_and(Requests::are_succeeding) || measured_share.is_some();
        node.health = match &service.problem {
            Some(step) if step.depth == 0 => Health::Failing,
            None if is_down && self.failing_call_to(key).is_some() => Health::Failing,
            Some(_) => Health::Affected,
            None if is_down || has_errors => Health::Affected,
            None if has_successes => Health::Healthy,
            None => Health::Unknown,
        };
        let address = profile.store_pane.as_ref().and_then(|pane| pane.options.get("redis"));
        node.queue = address
            .filter(|_| !is_down)
            .and_then(|address| (self.input.queue)(address));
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
        let address = match key {
            NodeKey::Address(address) => address,
            NodeKey::Folded => return Node::new(key.id(), format!("{} others", self.sharers.folded.len())),
            _ => return Node::new(key.id(), "visitors"),
        };
        let mut node = Node::new(key.id(), address);
        node.queue = (self.input.queue)(address);
        if let Some(problem) = self.problem_of(key, None) {
            node.health = Health::Failing;
            if self.is_recovering(problem) {
                mark_recovering(&mut node);
            } else if problem.diagnosis.cause.condition.rule == Rule::NoListener {
                "nothing listens".clone_into(&mut node.state);
            }
        }
        node
    }

    fn outside_member(&self, key: &NodeKey) -> Member {
        Member {
            kind: match key {
                NodeKey::Address(_) => MemberKind::Address,
                NodeKey::Folded => MemberKind::Folded(self.sharers.folded.clone()),
                _ => MemberKind::Visitors,
            },
            finding: self.problem_of(key, None).map(|problem| Arc::clone(problem.finding)),
            is_recovering: false,
            has_failing_call: self.failing_call_to(key).is_some(),
            neighbour: self.neighbour(key),
        }
    }

    fn service_member(&self, key: &NodeKey, tracked: TrackedService) -> Member {
        let problem = self.problem_of(key, Some(&tracked.service));
        Member {
            kind: MemberKind::Service(Box::new(tracked)),
            finding: problem.map(|problem| Arc::clone(problem.finding)),
            is_recovering: problem.is_some_and(|problem| self.is_recovering(problem)),
            has_failing_call: self.failing_call_to(key).is_some(),
            neighbour: self.neighbour(key),
        }
    }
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
    let mut of_stores = causes.filter(|cause| cause.condition.rule.has(Trait::AboutStore));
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
