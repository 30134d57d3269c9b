//! Follows a service and its neighbours from sample to sample. A sample has only what runs and is connected right now.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use qd_core::{Timestamp, call_graph::CallGraph};
use qd_diagnosis::{Entity, EntityKind};
use qd_host_model::{Container, HostState, Sample};
use qd_services::{
    SelectError, Service, Services,
    map::{Headline, Health, Measurement, Queue},
    select,
};

use super::{
    calls::{CallFinder, Link, NodeKey, attribute_requests},
    profile::{Profile, StorePane},
    scene::{Problem, Scene, SceneBuilder},
    survey::{Survey, SurveyRequest},
};
use crate::{HostFacts, is_problem};

/// How long a call stays on the map after it was last seen. Short connections are in few samples.
const CALL_RETENTION: Duration = Duration::from_secs(15 * 60);
/// A younger program that serves nothing is one of the visitors, as a run of curl is.
const MIN_CLIENT_AGE: Duration = Duration::from_secs(60);
/// The same for the client of a store, which is usually a worker that has just been started.
const MIN_WORKER_AGE: Duration = Duration::from_secs(5);
/// The start time of a process is rounded, and so may precede the sample that last had its predecessor.
const START_TOLERANCE: Duration = Duration::from_secs(1);
const MAX_SUGGESTIONS: usize = 12;

/// The data of one update.
pub struct Input<'a> {
    /// The sample with its findings.
    pub state: &'a HostState,
    /// The facts and diagnoses of that sample.
    pub facts: &'a HostFacts,
    /// The latest readings of the services' settings.
    pub survey: &'a Survey,
    /// The services' work in the seconds before the sample.
    pub measured: &'a BTreeMap<Entity, Arc<Measurement>>,
    /// The containers, whose ports and addresses lead to their stores. The past has none.
    pub containers: &'a [Arc<Container>],
    /// Whether the sample is the latest of a running engine.
    pub is_live: bool,
    /// Whether sampling has stalled, so that the sample's metrics are outdated.
    pub is_stale: bool,
    /// Returns whether commands take a text as a service's name, and not as an address or a pid.
    pub is_name: fn(&str) -> bool,
    /// Returns the pane that attaches to a service, if that is a store within reach.
    pub store_pane: fn(&Service, &Sample) -> Option<StorePane>,
    /// Returns the longest queue of the Redis at an address, if a pane is attached to it. The past has none.
    pub queue: fn(&str) -> Option<Queue>,
}

impl Input<'_> {
    /// Returns the requests per second of a service, if they are known.
    pub(super) fn rate(&self, service: &Service) -> Option<f64> {
        let measured = self.measured.get(&service.entity).map(|measurement| measurement.rate);
        measured.or(service.work.rate.map(|rate| rate.value))
    }
}

/// The memory of a map.
#[derive(Debug, Clone, Default)]
pub struct Tracker {
    /// The name that the user gave.
    name: String,
    /// The service that the name stood for when it was first found, or its successor.
    centre: Option<Entity>,
    profiles: BTreeMap<Entity, Profile>,
    /// When each caller was last seen to call each callee.
    calls: BTreeMap<(NodeKey, NodeKey), Timestamp>,
}

/// Returns the guest with a name, which may be qualified as in `libvirt:web` or `qemu:812`.
fn find_guest(id: &str, services: &Services) -> Result<Entity, SelectError> {
    let is_named = |service: &&Service| match (id.split_once(':'), service.guest_name()) {
        (Some(("qemu" | "firecracker", pid)), _) => pid.parse().is_ok_and(|pid| service.has_pid(pid)),
        (Some((_, name)), own) => own == Some(name),
        (None, own) => own == Some(id),
    };
    match Vec::from_iter(services.iter().filter(is_named))[..] {
        [only] => Ok(only.entity.clone()),
        [] => Err(SelectError::NotFound(id.to_owned())),
        ref several => {
            let pids = several.iter().filter_map(|service| service.main());
            let names = pids.map(|main| format!("pid:{}", main.id.pid));
            Err(SelectError::Ambiguous(id.to_owned(), names.collect()))
        }
    }
}

impl Tracker {
    /// Creates a tracker for the service that `name` selects, such as `nginx` or `port 80`.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
    }

    /// Takes in a sample, and returns its scene.
    pub fn update(&mut self, input: &Input<'_>) -> Scene {
        let sample = &*input.state.sample;
        let container_name = |id: &str| input.survey.container_names.get(id).cloned();
        let finder = input
            .facts
            .service_finder(sample)
            .with_containers(input.containers)
            .with_container_names(container_name)
            .with_connections();
        let services = finder.all();
        self.follow_restarts(&services, input);
        let centre = match self.centre.clone().map_or_else(|| self.resolve(&services, input), Ok) {
            Ok(centre) => self.centre.insert(centre).clone(),
            Err(error) => return self.unresolved(&error, &services, input),
        };

        let findings = input.state.findings.iter().filter(|finding| is_problem(finding));
        let problems = Vec::from_iter(findings.filter_map(|finding| {
            let diagnosis = input.facts.diagnosis(finding)?;
            Some(Problem { finding, diagnosis })
        }));
        let call_finder = CallFinder {
            finder: &finder,
            services: &services,
            profiles: &self.profiles,
            input,
        };
        let found = call_finder.links(problems.iter().map(|problem| problem.diagnosis));
        let mut links = CallGraph::default();
        for call in found {
            let mut caller = self.canonical(&call.caller, &services, input);
            let callee = self.canonical(&call.callee, &services, input);
            if is_passing_client(&caller, &callee, &centre, &services, sample) {
                caller = NodeKey::Visitors;
            }
            links.add(caller, callee, call.data);
        }
        self.recall(&mut links, &services, input);
        attribute_requests(&mut links, &services, input);

        let builder = SceneBuilder::new(input, &services, &problems, links, centre);
        let members = builder.services();
        self.profiles
            .retain(|entity, _| members.iter().any(|service| service.entity == *entity));
        for service in members {
            let profile = self.profiles.entry(service.entity.clone()).or_default();
            profile.learn(service, &services, input);
        }
        builder.build(&self.profiles)
    }

    /// Returns the service that the user's name stands for. Of several instances it takes one that fails.
    fn resolve(&self, services: &Services, input: &Input<'_>) -> Result<Entity, SelectError> {
        let name = self.name.as_str();
        if let Some(guest) = name.strip_prefix("guest:") {
            return find_guest(guest, services);
        }
        let is_shown_as = |service: &&Service| {
            let stated = service.problem.as_ref().filter(|_| service.main().is_none());
            service.name() == name || stated.is_some_and(|step| step.name() == name)
        };
        let namesakes = Vec::from_iter(services.iter().filter(is_shown_as));
        let chosen = match (select(name, services.iter()), namesakes.as_slice()) {
            (Ok(chosen), _) => chosen,
            // Other programs may fit the name by their directory, as a client beside the server does.
            (Err(_), [only]) => vec![*only],
            (Err(error @ SelectError::NotFound(_)), _) => return input.survey.declared.clone().ok_or(error),
            (Err(error), _) => return Err(error),
        };
        let first = chosen.into_iter().min_by_key(|service| !service.is_failing());
        first
            .map(|service| service.entity.clone())
            .ok_or_else(|| SelectError::NotFound(self.name.clone()))
    }

    fn unresolved(&self, error: &SelectError, services: &Services, input: &Input<'_>) -> Scene {
        let is_missing = matches!(error, SelectError::NotFound(_));
        let servers = services
            .iter()
            .filter(|service| !service.servers.is_empty() || service.is_failing());
        let mut names = Vec::from_iter(servers.map(Service::name));
        names.sort_unstable();
        names.dedup();
        let more = if names.len() > MAX_SUGGESTIONS { " and more" } else { "" };
        names.truncate(MAX_SUGGESTIONS);
        let headline = if !is_missing {
            Headline::new(Health::Affected, with_names(error, services))
        } else if input.is_live && !input.survey.has_searched {
            Headline::new(Health::Unknown, format!("Looking for {}\u{2026}", self.name))
        } else if !input.is_live {
            Headline::new(Health::Affected, format!("{error} at this time"))
        } else if names.is_empty() {
            Headline::new(Health::Affected, format!("{error}. Its map appears when it starts."))
        } else {
            let names = names.join(", ");
            Headline::new(
                Health::Affected,
                format!("{error}. Its map appears when it starts. Running here: {names}{more}."),
            )
        };
        let mut scene = Scene::default();
        scene.graph.headline = Some(headline);
        scene.survey_request = Some(Arc::new(SurveyRequest {
            missing_name: is_missing.then(|| self.name.clone()),
            ..SurveyRequest::default()
        }));
        scene
    }

    /// Moves the memory of a service that has stopped to the one that has taken its place.
    ///
    /// A program's entity changes when another parent or command starts it, and when its command is first read.
    fn follow_restarts(&mut self, services: &Services, input: &Input<'_>) {
        let successors = self.profiles.iter().filter_map(|(entity, profile)| {
            let is_running = services
                .by_entity(entity)
                .is_some_and(|service| service.main().is_some());
            let successor = (!is_running).then(|| self.successor(entity, profile, services, input))??;
            Some((entity.clone(), successor.entity.clone()))
        });
        for (old, new) in Vec::from_iter(successors) {
            if let Some(profile) = self.profiles.remove(&old) {
                self.profiles.entry(new.clone()).or_insert(profile);
            }
            if self.centre.as_ref() == Some(&old) {
                self.centre = Some(new.clone());
            }
            let (old, new) = (NodeKey::Service(old), NodeKey::Service(new));
            let rename = |key: NodeKey| if key == old { new.clone() } else { key };
            let calls = std::mem::take(&mut self.calls).into_iter();
            self.calls = calls
                .map(|((caller, callee), seen)| ((rename(caller), rename(callee)), seen))
                .collect();
        }
    }

    /// Returns the running service that has the process of a stopped one, or else its only new namesake.
    fn successor<'a>(
        &self,
        entity: &Entity,
        profile: &Profile,
        services: &'a Services,
        input: &Input<'_>,
    ) -> Option<&'a Service> {
        let sample = &input.state.sample;
        if let Some(process) = profile.process.filter(|id| sample.process(*id).is_some()) {
            return services.by_pid(process.pid);
        }
        // One that ran at the same time is another instance. In the past, an earlier run takes the place.
        let is_other_run =
            |started: Timestamp| !input.is_live || started.after(START_TOLERANCE) >= profile.last_running;
        let mut candidates = services.iter().filter(|service| {
            let is_namesake = is_same_program(&service.entity, entity) && service.name() == profile.name;
            let started = service.main().map(|main| sample.start_time(main.id));
            is_namesake && started.is_some_and(is_other_run) && !self.profiles.contains_key(&service.entity)
        });
        candidates.next().filter(|_| candidates.next().is_none())
    }

    /// Replaces a hidden port by its owner, and a program that no longer runs by the only one of its name on the map,
    /// since facts outlive a restart.
    fn canonical(&self, key: &NodeKey, services: &Services, input: &Input<'_>) -> NodeKey {
        let NodeKey::Service(entity) = key else {
            return key.clone();
        };
        let port = services
            .by_entity(entity)
            .filter(|_| self.centre.as_ref() != Some(entity));
        if let Some(owner) = port.and_then(|port| input.survey.owner_of(port, services)) {
            return NodeKey::Service(owner.entity.clone());
        }
        let is_running = services
            .by_entity(entity)
            .is_some_and(|service| service.main().is_some());
        if entity.kind != EntityKind::Program || is_running || self.profiles.contains_key(entity) {
            return key.clone();
        }
        let namesakes = Vec::from_iter(self.profiles.keys().filter(|known| is_same_program(known, entity)));
        match namesakes.as_slice() {
            [only] => NodeKey::Service((*only).clone()),
            _ => key.clone(),
        }
    }

    /// Stores the calls that were seen, and adds the earlier ones. In the past, those are only assumed.
    fn recall(&mut self, links: &mut CallGraph<NodeKey, Link>, services: &Services, input: &Input<'_>) {
        let now = input.state.sample.time;
        // An address where nothing listens is on the map only while calls to it fail.
        let is_lasting = |link: &Link| !link.is_assumed && link.failure.is_none();
        for call in links.iter().filter(|call| is_lasting(&call.data)) {
            self.calls.insert((call.caller.clone(), call.callee.clone()), now);
        }
        let profiles = &self.profiles;
        let is_relevant = |key: &NodeKey| match key {
            NodeKey::Service(entity) => {
                let has_served = profiles
                    .get(entity)
                    .is_some_and(|profile| !profile.listeners.is_empty());
                has_served || services.by_entity(entity).is_some()
            }
            _ => true,
        };
        self.calls.retain(|(caller, callee), seen| {
            now.since(*seen) < CALL_RETENTION && is_relevant(caller) && is_relevant(callee)
        });
        let link = if input.is_live { Link::SEEN } else { Link::ASSUMED };
        for (caller, callee) in self.calls.keys() {
            links.add(caller.clone(), self.canonical(callee, services, input), link.clone());
        }
    }
}

pub(super) fn is_same_program(one: &Entity, other: &Entity) -> bool {
    one.kind == EntityKind::Program && other.kind == EntityKind::Program && one.name == other.name
}

/// Returns whether a caller is too short-lived for a node of its own.
fn is_passing_client(
    caller: &NodeKey,
    callee: &NodeKey,
    centre: &Entity,
    services: &Services,
    sample: &Sample,
) -> bool {
    let NodeKey::Service(entity) = caller else {
        return false;
    };
    let is_plain_client = |service: &Service| service.servers.is_empty() && !service.is_failing();
    let client = services.by_entity(entity).filter(|service| is_plain_client(service));
    let Some((client, main)) = client.and_then(|client| Some((client, client.main()?))) else {
        return false;
    };
    let age = sample.time.since(sample.start_time(main.id));
    let is_worker = || age >= MIN_WORKER_AGE && callee.is_store(services) && !client.is_store_tool(sample);
    entity.kind == EntityKind::Program && entity != centre && age < MIN_CLIENT_AGE && !is_worker()
}

/// Returns an error's text, with the name of the service behind each pid that it suggests.
fn with_names(error: &SelectError, services: &Services) -> String {
    let SelectError::Ambiguous(name, meanings) = error else {
        return error.to_string();
    };
    let described = meanings.iter().map(|meaning| {
        let pid = meaning.strip_prefix("pid:").and_then(|pid| pid.parse().ok());
        match pid.and_then(|pid| services.by_pid(pid)) {
            Some(service) if service.name() != name => format!("{meaning} ({})", service.name()),
            Some(service) if let Some(port) = service.ports().first() => format!("{meaning} (port {port})"),
            _ => meaning.clone(),
        }
    });
    SelectError::Ambiguous(name.clone(), described.collect()).to_string()
}
