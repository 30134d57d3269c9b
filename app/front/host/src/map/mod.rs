//! The pane kind `service`: the map of who calls whom around one service. It leads the service's tab.
//!
//! For each sample of the session's host engine, a [`Tracker`] builds a scene on another thread. The [`Survey`] is
//! renewed less often and on a thread of its own, so that a hung mount does not stop the map.

mod details;
mod panes;
mod presentation;
mod stores;
#[cfg(test)]
mod tests;
mod verdict;
mod view;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{Timestamp, Wake};
use qd_host_model::HostSnapshot;
use qd_kit::{Field, FieldKind, service::ServiceRef};
use qd_map_view::ServiceMap;
use qd_mux::PaneSpec;
use qd_os::blocking::BlockingCall;
use qd_pane::{
    Fronts, OpenContext, Pane, PaneKind, PaneTemplate, Refused, TimeMode,
    choice::test_root,
    companions::{Companions, Role},
    incident::Incident,
    option,
};
use qd_services::map::{Graph, Headline, Health, Node};
use qd_services_view::{measured, queues, trend};
use qd_watch::map::{Input, Survey, Tracker};
use qd_why::Target;

use crate::{
    discovery::store_pane,
    files::FileWatch,
    pane::source::{HostData, HostSource},
};
use presentation::{NodeView, SceneView};
use stores::StoreSlot;

pub(crate) const KIND: PaneKind = {
    const DESCRIPTION: &str = "a service's map, with its requests, store, logs and files";
    let mut kind = PaneKind::threaded("service", DESCRIPTION, open);
    kind.options = Some(&ServiceRef::OPTIONS);
    kind.templates = &[PaneTemplate {
        name: "service",
        description: DESCRIPTION,
        fields: &[Field::new(
            "service",
            FieldKind::Text,
            "Unit, container, program or guest, such as nginx",
        )],
    }];
    kind.time_mode = TimeMode::Follows;
    // A cluster has no history.
    kind.time_mode_override = |spec| spec.args.contains_key("namespace").then_some(TimeMode::Recorded);
    kind.replays_records = true;
    // The host engine writes it. Naming it here includes it in bundles.
    kind.facts = Some(qd_watch::service_history::STREAM);
    kind.uses_root_view = true;
    kind
};

/// The time between two surveys, unless the map has a service that the last one lacks.
const SURVEY_INTERVAL: Duration = Duration::from_secs(10);
/// A live sample that is older than this gives no verdict.
const STALE_AGE: Duration = Duration::from_secs(10);

type Context = qd_kit::Context<MapView>;

struct MapView {
    /// The name that the user gave.
    name: String,
    fronts: Fronts,
    wake: Wake,
    source: HostSource,
    /// The time cursor that the source was given.
    at: Option<Timestamp>,
    /// The snapshot of the latest scene that was requested. It is `None` if that scene is outdated for another reason.
    snapshot: Option<Arc<HostSnapshot>>,
    is_stale: bool,
    tracker: Arc<Tracker>,
    scene: Arc<SceneView>,
    scene_call: Option<BlockingCall<(Arc<Tracker>, Arc<SceneView>)>>,
    survey: Arc<Survey>,
    survey_call: Option<BlockingCall<Arc<Survey>>>,
    surveyed_at: Option<Instant>,
    map: ServiceMap,
    companions: Option<Arc<Companions>>,
    store_slot: StoreSlot,
    /// How often the user has asked to go to the store's pane.
    store_visits: u32,
    /// The incidents that harm or have harmed a service of the map.
    incidents: Arc<[Incident]>,
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    if let Some(ServiceRef::Workload(_)) = ServiceRef::from_options(&spec.args) {
        return qd_pane::workload_map::open(context, spec);
    }
    let name = option(spec, "service").ok_or("a service pane needs the option `service`, such as nginx")?;
    let survey = if test_root().is_some() {
        Survey::default()
    } else {
        Survey::with_container_names()
    };
    let view = MapView {
        name: name.to_owned(),
        fronts: context.fronts,
        wake: Arc::clone(&context.wake),
        source: HostSource::open(context)?,
        at: None,
        snapshot: None,
        is_stale: false,
        tracker: Arc::new(new_tracker(name)),
        scene: Arc::default(),
        scene_call: None,
        survey: Arc::new(survey),
        survey_call: None,
        surveyed_at: None,
        map: ServiceMap::default(),
        companions: None,
        store_slot: StoreSlot::default(),
        store_visits: 0,
        incidents: Arc::default(),
    };
    Ok(Box::new(context.pane(view, spec)?))
}

/// Creates the tracker for a name that the user gave. It may be a port, as in `:8080`.
fn new_tracker(name: &str) -> Tracker {
    match name.parse() {
        Ok(Target::Port(port)) => Tracker::new(&format!("port {port}")),
        _ => Tracker::new(name),
    }
}

fn is_name(text: &str) -> bool {
    matches!(text.parse(), Ok(Target::Name(_)))
}

impl MapView {
    fn is_live(&self) -> bool {
        self.at.is_none() && self.source.engine().is_some()
    }

    fn selected(&self) -> Option<&NodeView> {
        self.scene.members.get(&self.map.selected()?.id)
    }

    /// Takes the results of the background calls, and starts those that are due.
    fn poll(&mut self, cx: &mut Context) {
        if std::mem::replace(&mut self.at, cx.time()) != self.at {
            self.source.set_time(self.at);
            self.snapshot = None;
            self.scene_call = None;
        }
        if let Some(survey) = self.survey_call.as_ref().and_then(BlockingCall::try_take) {
            self.survey = survey;
            self.survey_call = None;
            self.snapshot = None;
        }
        // The node that a menu refers to must not change under it.
        let finished = self.scene_call.as_ref().filter(|_| !cx.has_dialog());
        if let Some((tracker, scene)) = finished.and_then(BlockingCall::try_take) {
            self.scene_call = None;
            self.tracker = tracker;
            self.show(scene);
        }
        let data = self.source.data();
        if self.is_live() {
            self.start_survey(&data);
            cx.redraw_in(STALE_AGE);
        }
        self.start_scene(data);
    }

    fn show(&mut self, scene: Arc<SceneView>) {
        let is_new = |node: &&Node| self.is_live() && self.scene.graph.node(&node.id).is_none();
        for node in scene.graph.nodes.iter().filter(is_new) {
            if scene
                .members
                .get(&node.id)
                .is_some_and(|member| member.service.is_some())
            {
                trend::request_past(&node.name, qd_kit::now().at);
            }
        }
        self.map.set_graph(scene.graph.clone());
        self.scene = scene;
    }

    fn show_message(&mut self, text: String) {
        self.map.set_graph(Graph {
            headline: Some(Headline::new(Health::Unknown, text)),
            ..Graph::default()
        });
    }

    fn start_scene(&mut self, data: HostData) {
        let is_live = self.is_live();
        let Some(state) = data.snapshot.state.clone() else {
            let waiting = if is_live {
                "Taking the first sample\u{2026}"
            } else {
                "Loading the history\u{2026}"
            };
            self.snapshot = None;
            return self.show_message(data.snapshot.notice.clone().unwrap_or_else(|| waiting.to_owned()));
        };
        let is_stale = is_live && qd_kit::now().at.since(state.sample.time) >= STALE_AGE;
        let is_known = self
            .snapshot
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(known, &data.snapshot));
        if self.scene_call.is_some() || is_known && is_stale == self.is_stale {
            return;
        }
        let (tracker, survey) = (Arc::clone(&self.tracker), Arc::clone(&self.survey));
        let facts = data.facts;
        let archive = (!is_live).then(|| self.source.service_archive());
        let build = move || {
            let mut updated = Tracker::clone(&tracker);
            let finder = facts.service_finder(&state.sample);
            let services = finder.with_container_names(FileWatch::container_name).list();
            let measured = match archive {
                None => measured::latest(&services, qd_kit::now().at),
                // Without the history, the nodes have the figures of that time's facts.
                Some(archive) => measured::recorded(&services, state.sample.time, |names, period| {
                    archive.load(names, period).unwrap_or_default()
                }),
            };
            let containers = if is_live {
                FileWatch::latest_containers()
            } else {
                Vec::new()
            };
            let input = Input {
                containers: &containers,
                measured: &measured,
                state: &state,
                facts: &facts,
                survey: &survey,
                is_live,
                is_stale,
                is_name,
                store_pane,
                queue: if is_live { queues::request } else { |_| None },
            };
            let scene = Arc::new(SceneView::new(updated.update(&input), &input));
            // The present must not learn from the past.
            (if is_live { Arc::new(updated) } else { tracker }, scene)
        };
        let wake = Arc::clone(&self.wake);
        match BlockingCall::start(build, move |_| wake()) {
            Ok(call) => self.scene_call = Some(call),
            Err(error) => self.show_message(format!("cannot update the map: {error}")),
        }
        self.snapshot = Some(data.snapshot);
        self.is_stale = is_stale;
    }

    fn start_survey(&mut self, data: &HostData) {
        let Some(request) = self
            .scene
            .survey_request
            .as_ref()
            .filter(|_| self.survey_call.is_none())
        else {
            return;
        };
        let is_old = self.surveyed_at.is_none_or(|at| at.elapsed() >= SURVEY_INTERVAL);
        let Some(state) = data
            .snapshot
            .state
            .as_ref()
            .filter(|_| is_old || !self.survey.covers(request))
        else {
            return;
        };
        let (request, sample, earlier) = (Arc::clone(request), Arc::clone(&state.sample), Arc::clone(&self.survey));
        let wake = Arc::clone(&self.wake);
        let read = move || Arc::new(earlier.renew(&request, &sample, qd_repair::config_files::configuration_paths));
        // A refused call is tried again with the next sample.
        self.survey_call = BlockingCall::start(read, move |_| wake()).ok();
        self.surveyed_at = Some(Instant::now());
    }

    /// Takes the incidents that concern the map. Any other would mark its tab as failing.
    fn update_incidents(&mut self) {
        let Some(all) = self.source.incidents() else { return };
        let is_own = |incident: &&Incident| {
            let is_known = self.incidents.iter().any(|known| known.id == incident.id);
            is_known || incident.keys.iter().any(|key| self.scene.incident_keys.contains(key))
        };
        if !all.iter().filter(is_own).eq(self.incidents.iter()) {
            self.incidents = all.iter().filter(is_own).cloned().collect();
            (self.wake)();
        }
    }

    /// Returns the request for the panes of the selected service. There is none until the name has been looked up.
    fn wanted_companions(&self, cx: &Context) -> Option<Companions> {
        // A menu or a page takes the place of the map, and needs more rows.
        let rows = if cx.has_dialog() {
            u16::MAX
        } else {
            self.map.wanted_rows()
        };
        let Some(member) = self.selected() else {
            let is_error = self.map.graph().headline.as_ref()?.health.is_problem();
            return is_error.then(|| Companions::new("", &self.name, rows));
        };
        let subject = format!("host {}", self.scene.graph.centre);
        let mut wanted = Companions::new(&subject, &self.scene.name, rows);
        wanted.panes = member.panes.clone();
        if let Some(store) = self.store_slot.shown(&member.stores) {
            wanted.panes.insert(Role::Store, store.pane.clone());
        }
        wanted
            .panes
            .retain(|_, spec| spec.kind == PaneSpec::TERMINAL || self.fronts.kind(&spec.kind).is_some());
        let chosen = self.store_slot.is_chosen().then_some(Role::Store);
        wanted.most_relevant = chosen.or(member.most_relevant);
        wanted.focus_request = (self.store_visits > 0).then_some((Role::Store, self.store_visits));
        Some(wanted)
    }

    /// Publishes that request if it has changed. A replay has only the map.
    fn update_companions(&mut self, cx: &Context) {
        if let Some(node) = self.map.selected()
            && let Some(member) = self.scene.members.get(&node.id)
        {
            self.store_slot.update(&node.id, &member.stores);
        }
        let Some(wanted) = self.source.engine().and_then(|_| self.wanted_companions(cx)) else {
            return;
        };
        if self.companions.as_deref() != Some(&wanted) {
            self.companions = Some(Arc::new(wanted));
            (self.wake)();
        }
    }
}
