//! Adds what the pane shows to the engine's scene: the verdict, and the verbs, details and panes of each node.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use qd_host_model::Finding;
use qd_kit::{service::ServiceRef, verbs::SelectedService};
use qd_mux::PaneSpec;
use qd_pane::companions::Role;
use qd_services::{Service, map::Graph};
use qd_watch::map::{Input, Member, MemberKind, Profile, Scene, SurveyRequest};

use super::{
    details, panes,
    stores::{Store, stores_of},
    verdict,
};
use crate::pane::source::service_key;

/// The verbs, details and panes of a node.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeView {
    /// The target of the verbs. An address that fails has that of its caller; other addresses and visitors have none.
    pub(super) service: Option<SelectedService>,
    /// The worst problem in which it has a part.
    pub(super) finding: Option<Arc<Finding>>,
    pub(super) is_store: bool,
    /// The stores that its tab can show. `panes` has the first.
    pub(super) stores: Vec<Store>,
    /// Labels with their values, for its details.
    pub(super) fields: Vec<(&'static str, String)>,
    pub(super) panes: BTreeMap<Role, PaneSpec>,
    pub(super) most_relevant: Option<Role>,
}

/// The contents of the pane for one sample.
#[derive(Debug, Default)]
pub(super) struct SceneView {
    pub(super) graph: Graph,
    /// The centre's name. It is empty while the service is not found.
    pub(super) name: String,
    /// The share of requests that fail, and for how long.
    pub(super) impact: String,
    /// By node ID.
    pub(super) members: HashMap<String, NodeView>,
    /// The keys by which incidents name the services of the map.
    pub(super) incident_keys: BTreeSet<String>,
    pub(super) survey_request: Option<Arc<SurveyRequest>>,
}

impl SceneView {
    pub(super) fn new(mut scene: Scene, input: &Input<'_>) -> Self {
        let impact = verdict::add(&mut scene, input);
        let mut members = HashMap::new();
        for (id, member) in &scene.members {
            members.insert(id.clone(), NodeView::new(id, member, &scene, input));
        }
        lend_panes(&mut members, &scene);
        let services = scene.members.values().filter_map(Member::tracked);
        Self {
            name: scene
                .graph
                .nodes
                .first()
                .map(|centre| centre.name.clone())
                .unwrap_or_default(),
            impact: impact.unwrap_or_default(),
            members,
            incident_keys: services.map(|tracked| service_key(&tracked.service.entity)).collect(),
            graph: scene.graph,
            survey_request: scene.survey_request,
        }
    }
}

impl NodeView {
    fn new(id: &str, member: &Member, scene: &Scene, input: &Input<'_>) -> Self {
        let tracked = match &member.kind {
            MemberKind::Service(tracked) => tracked,
            MemberKind::Address => {
                return Self::outside(member, "an address behind which no service of this machine is known");
            }
            MemberKind::Folded(names) => {
                let mut view = Self::outside(
                    member,
                    "further callers of this service's stores; `qd map NAME` opens one",
                );
                view.fields.push(("names", details::counted_names(names)));
                return view;
            }
            MemberKind::Visitors => {
                return Self::outside(
                    member,
                    "clients on other machines, short-lived ones, and those whose process is hidden",
                );
            }
        };
        let service = &tracked.service;
        let profile = &tracked.profile;
        let callees = tracked.callees.iter().filter_map(|id| scene.members.get(id)?.tracked());
        let callees = Vec::from_iter(callees.map(|callee| (&callee.service, &callee.profile)));
        let finding = member.finding.as_deref();
        let stores = stores_of(id, scene);
        let panes = panes::wanted((service, profile), &callees, stores.first());
        Self {
            service: Some(selection(service, profile, finding)),
            finding: member.finding.clone(),
            is_store: profile.store_pane.is_some(),
            fields: details::fields(service, profile, input),
            most_relevant: panes::most_relevant(&panes, (service, profile), stores.first(), finding),
            panes,
            stores,
        }
    }

    fn outside(member: &Member, meaning: &str) -> Self {
        Self {
            finding: member.finding.clone(),
            fields: vec![("is", meaning.to_owned())],
            ..Self::default()
        }
    }
}

/// Gives visitors and addresses the panes of the nearest service, and one without requests those of its caller.
fn lend_panes(views: &mut HashMap<String, NodeView>, scene: &Scene) {
    // Nearer nodes come first, so a node passes on what it has just received.
    for node in &scene.graph.nodes {
        let Some(member) = scene.members.get(&node.id) else {
            continue;
        };
        let nearest = member.neighbour.as_ref().and_then(|id| views.get(id)).cloned();
        let Some((view, mut nearest)) = views.get_mut(&node.id).zip(nearest) else {
            continue;
        };
        if member.tracked().is_none() {
            view.panes = nearest.panes;
            view.stores = nearest.stores;
            view.most_relevant = nearest.most_relevant;
            // A wrong address is repaired in its caller's configuration.
            view.service = nearest.service.filter(|_| member.has_failing_call);
        } else if let Some(requests) = nearest.panes.remove(&Role::Requests) {
            view.panes.entry(Role::Requests).or_insert(requests);
        }
    }
}

fn selection(service: &Service, profile: &Profile, finding: Option<&Finding>) -> SelectedService {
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
    if let Some(finding) = finding {
        selected = crate::selection::with_mention(selected, finding).with_message(&finding.summary);
    }
    selected
}
