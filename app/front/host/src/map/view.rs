//! The map's side of the kit and of the session.

use std::sync::Arc;

use qd_core::{Handle, TimeContext, Timestamp};
use qd_kit::{
    ActionSpec, BodyHooks, Canvas, Cursor, Focus, Line, Tab, TimeHooks, View, ViewHooks,
    guard::Access,
    verbs::{SelectedService, ServiceVerb},
};
use qd_map_view::{Direction, ServiceMap};
use qd_os::text::escape_line;
use qd_pane::{
    MonitorHooks, RecordingHooks, RootViewHooks, SessionHooks, SessionLinks,
    companions::{Companions, Role},
    incident::Incident,
};
use qd_tty::{InputEvent, Rect};

use super::{Context, MapView};

static TABS: [Tab; 1] = [Tab::custom("Map")];

#[derive(Clone)]
pub(super) enum Action {
    Move(Direction),
    ShowDetails,
    OpenTab,
    GoToStore,
    ShowOtherStore,
}

impl View for MapView {
    type Item = ();
    type Action = Action;
    const KIND: &'static str = "service";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.time().body();

    fn title(&self, _: &Context) -> String {
        let name = if self.scene.name.is_empty() {
            &self.name
        } else {
            &self.scene.name
        };
        format!("map \u{25b8} {name}")
    }

    fn tabs(&self) -> &[Tab] {
        &TABS
    }

    fn actions(&self, _: &Context) -> Vec<ActionSpec<Action>> {
        let member = self.selected();
        let (label, hint) = if member.is_some_and(|member| member.finding.is_some()) {
            ("describe its problem, with the evidence", "evidence")
        } else {
            ("describe it", "details")
        };
        let has_store = (self.companions.as_ref()).is_some_and(|wanted| wanted.panes.contains_key(&Role::Store));
        let is_store = has_store && member.is_some_and(|member| member.is_store);
        let (details_keys, store_keys) = if is_store { ("d", "Enter, W") } else { ("Enter, d", "W") };
        let details = ActionSpec::new(details_keys, label, Action::ShowDetails).hint(hint);
        let store = ActionSpec::new(store_keys, "go to the store's pane", Action::GoToStore)
            .hint("store")
            .require(has_store, "it uses no store that qd knows");
        let other = member.and_then(|member| self.store_slot.next(&member.stores));
        let other_label = match other {
            Some(other) => format!("show its other store, {}", escape_line(&other.name)),
            None => "show its other store".to_owned(),
        };
        let other_store = ActionSpec::new("O", other_label, Action::ShowOtherStore)
            .hint("other store")
            .require(has_store && other.is_some(), "it uses no other store that qd knows");
        let moves = ServiceMap::actions().into_iter().map(|spec| spec.map(Action::Move));
        let is_centre = self
            .map
            .selected()
            .is_some_and(|node| node.id == self.map.graph().centre);
        let centre = ActionSpec::new("J", "open its own tab, with it at the centre", Action::OpenTab)
            .hint("centre")
            .require(!is_centre, "it is at the centre")
            .require(
                member.is_some_and(|member| member.service.is_some()),
                "it is no service",
            );
        let all = [details, store, other_store].into_iter().chain(moves).chain([centre]);
        all.map(|spec| spec.require(member.is_some(), "the map is empty"))
            .collect()
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(match action {
            Action::Move(_) | Action::ShowDetails | Action::OpenTab | Action::GoToStore | Action::ShowOtherStore => {
                Access::Read
            }
        })
    }

    fn perform(&mut self, action: Action, cx: &mut Context) -> Result<(), String> {
        match action {
            Action::Move(direction) => self.map.step(direction),
            Action::GoToStore => {
                self.store_visits += 1;
                self.update_companions(cx);
            }
            Action::ShowOtherStore => {
                let stores = self.selected().ok_or("the map is empty")?.stores.clone();
                self.store_slot.show_next(&stores);
                self.update_companions(cx);
            }
            Action::OpenTab => {
                let service = self.selected().and_then(|member| member.service.as_ref());
                cx.run_service_verb(ServiceVerb::OpenTab, service.ok_or("no service is selected")?)?;
            }
            Action::ShowDetails => {
                let (node, member) = self.map.selected().zip(self.selected()).ok_or("the map is empty")?;
                cx.show_page(&node.name, super::details::lines(node, member, self.map.graph()));
            }
        }
        Ok(())
    }

    /// The past can be shown whatever the state of the engine.
    fn engine(&self) -> Option<&dyn Handle> {
        self.source.engine().filter(|_| self.at.is_none())
    }

    fn update(&mut self, cx: &mut Context) {
        self.poll(cx);
    }

    fn selected_service(&self, _: &Context) -> Option<SelectedService> {
        // The map has its own action for that, so that a short hint bar still has room for the other verbs.
        Some(self.selected()?.service.clone()?.without(ServiceVerb::OpenTab))
    }

    fn status(&self, _: &Context) -> String {
        let has_map = self.map.selected().is_some();
        if has_map {
            self.scene.impact.clone()
        } else {
            String::new()
        }
    }

    fn summary(&self, _: &Context) -> Option<Line> {
        None
    }
}

impl TimeHooks for MapView {
    fn present(&self) -> TimeContext {
        self.source.end().map_or_else(qd_kit::now, TimeContext::local)
    }

    fn selected_time(&self, _: &Context) -> Option<Timestamp> {
        Some(self.selected()?.finding.as_ref()?.since)
    }
}

impl BodyHooks for MapView {
    fn draw_body(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus, cx: &mut Context) -> Cursor {
        self.map.draw(canvas, area, focus);
        // The rows that it wants are known only now.
        self.update_companions(cx);
        None
    }

    fn body_input(&mut self, event: &InputEvent, _: &mut Context) -> bool {
        self.map.input(event)
    }
}

impl SessionHooks for MapView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.recording().monitor().root_view();

    fn poll_events(&mut self, cx: &mut Context) {
        self.update_incidents();
        if self.companions.is_some() {
            self.update_companions(cx);
        }
    }
}

impl RecordingHooks for MapView {
    fn is_replayed(&self) -> bool {
        self.source.engine().is_none()
    }
}

impl MonitorHooks for MapView {
    fn companions(&self) -> Option<Arc<Companions>> {
        self.companions.clone()
    }

    fn incidents(&self) -> Option<Arc<[Incident]>> {
        self.source.engine().map(|_| Arc::clone(&self.incidents))
    }
}

impl RootViewHooks for MapView {
    fn is_restricted(&self) -> bool {
        self.source.engine().is_some()
    }
}
