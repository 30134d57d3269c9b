//! One tab that follows its leader: finds what the user has changed, then opens, replaces, closes and arranges panes.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_mux::{
    Action, Arrange, Direction, Effect, FocusPolicy, Model, OpenRequest, PaneId, PanePosition, PaneSpec, Tab, TabId,
};
use qd_pane::companions::{Companions, Role};
use qd_tty::Rect;

use super::{
    PaneUsage,
    layout::{LayoutRequest, MIN_PANE_ROWS, TWO_COLUMNS_WIDTH},
    options,
};
use crate::invocation::{on_pane, open_request};

/// How long a new request must stay the same before panes are replaced. It exceeds the repeat interval of a held key.
pub(super) const DEBOUNCE: Duration = Duration::from_millis(150);

/// A companion that is in the tab.
struct Member {
    pane: PaneId,
    /// The request that it was opened for, unless an earlier server did that. The pane's own spec may have changed.
    opened_for: Option<PaneSpec>,
}

pub(super) struct FollowedTab {
    id: TabId,
    pub(super) leader: PaneId,
    /// The request that the panes follow.
    request: Arc<Companions>,
    /// A newer request, and when it takes effect.
    pending: Option<(Arc<Companions>, Instant)>,
    /// Whether `request` came from a key or click in the leader, and has not been carried out yet.
    is_users_choice: bool,
    /// The last request for the focus that was carried out.
    focus_request: Option<(Role, u32)>,
    members: BTreeMap<Role, Member>,
    /// The shape in which this part left the tab. Another one is the user's work.
    shape: Option<Vec<(PaneId, Rect)>>,
    /// The inputs of the last arrangement. While they stay, so does the pane that the user has expanded in a stack.
    arranged_for: Option<LayoutRequest>,
}

/// Returns the pane at the bottom of those that were opened in place of each other.
fn lowest(model: &Model, pane: PaneId) -> PaneId {
    let pile = std::iter::successors(Some(pane), |pane| model.pane(*pane)?.covers);
    pile.last().unwrap_or(pane)
}

/// Returns the pane that is shown in place of `pane`, which is usually itself.
fn topmost(model: &Model, tab: &Tab, pane: PaneId) -> Option<PaneId> {
    tab.panes().into_iter().find(|shown| lowest(model, *shown) == pane)
}

/// Opens a pane without the focus. Returns its ID, or `None` if there is no space.
fn open(
    model: &mut Model,
    spec: PaneSpec,
    beside: PaneId,
    position: PanePosition,
    effects: &mut Vec<Effect>,
) -> Option<PaneId> {
    let request = OpenRequest {
        follow: FocusPolicy::No,
        ..open_request(spec, position)
    };
    let action = Action::Arrange(Arrange::Open(request));
    let new_effects = model.apply(&on_pane(beside, action)).ok()?;
    let created = new_effects.iter().find_map(|effect| match effect {
        Effect::Created { pane, .. } => *pane,
        _ => None,
    });
    effects.extend(new_effects);
    created
}

impl FollowedTab {
    /// Takes over the companions that the tab already has, as after a restore or an upgrade.
    pub(super) fn new(tab: &Tab, leader: PaneId, request: Arc<Companions>, model: &Model) -> Self {
        let mut members = BTreeMap::new();
        for pane in tab.panes().into_iter().map(|pane| lowest(model, pane)) {
            let role = model.pane(pane).and_then(|info| Role::from_spec(&info.spec));
            if let Some(role) = role.filter(|_| pane != leader) {
                members.entry(role).or_insert(Member { pane, opened_for: None });
            }
        }
        let mut followed = Self {
            id: tab.id,
            leader,
            focus_request: request.focus_request,
            request,
            pending: None,
            is_users_choice: false,
            members,
            shape: None,
            arranged_for: None,
        };
        if options::get(model, leader, options::LAYOUT) != Some(options::MANUAL) {
            followed.shape = Some(followed.current_shape(model));
        }
        followed
    }

    pub(super) fn companions(&self) -> impl Iterator<Item = PaneId> {
        self.members.values().map(|member| member.pane)
    }

    /// Takes the leader's current request. Returns when a delayed one takes effect.
    pub(super) fn receive(&mut self, request: Arc<Companions>, usage: &dyn PaneUsage, now: Instant) -> Option<Instant> {
        if request == self.request {
            self.pending = None;
            return None;
        }
        // Only a change of panes is expensive, and the first ones replace nothing.
        let is_cheap = request.panes == self.request.panes || self.request.panes.is_empty();
        let due = match self.pending.take() {
            _ if is_cheap => now,
            Some((pending, due)) if pending.panes == request.panes => due,
            _ => now + DEBOUNCE,
        };
        if now < due {
            self.pending = Some((request, due));
            return Some(due);
        }
        self.request = request;
        self.is_users_choice = usage.has_recent_input(self.leader);
        None
    }

    /// Makes the tab match the request. The model must have this tab's size.
    pub(super) fn update(&mut self, model: &mut Model, usage: &dyn PaneUsage) -> Vec<Effect> {
        let mut effects = Vec::new();
        let is_automatic = self.is_automatic(model);
        let closed = self.collect_closed(model);
        let closed_names = Vec::from_iter(closed.iter().map(|role| role.as_str())).join(",");
        let layout = if is_automatic { "" } else { options::MANUAL };
        for (name, value) in [
            (options::SUBJECT, self.request.subject.as_str()),
            (options::CLOSED, closed_names.as_str()),
            (options::LAYOUT, layout),
        ] {
            // A redraw also saves the session.
            effects.extend(options::set(model, self.leader, name, value).then_some(Effect::Redraw));
        }
        // A pending request may be the one that the user has already left.
        if self.pending.is_none() {
            let request = Arc::clone(&self.request);
            for role in Role::ALL.into_iter().filter(|role| !closed.contains(role)) {
                self.follow_role(role, request.panes.get(&role), is_automatic, model, usage, &mut effects);
            }
            self.is_users_choice = false;
        }
        if is_automatic {
            self.arrange(model, &mut effects);
            self.name_tab(model, &mut effects);
        }
        if self.pending.is_none() && self.focus_request != self.request.focus_request {
            self.focus_request = self.request.focus_request;
            effects.extend(self.move_focus(model).unwrap_or_default());
        }
        effects
    }

    /// Moves the focus to the requested companion, unless it has left the leader meanwhile.
    fn move_focus(&self, model: &mut Model) -> Option<Vec<Effect>> {
        let (role, _) = self.focus_request.filter(|_| model.focused() == Some(self.leader))?;
        let pane = topmost(model, model.tab(self.id)?, self.members.get(&role)?.pane)?;
        model.apply(&Action::FocusPane(pane).into()).ok()
    }

    fn current_shape(&self, model: &Model) -> Vec<(PaneId, Rect)> {
        let shape = model.tab(self.id).map(Tab::shape).unwrap_or_default();
        Vec::from_iter(shape.into_iter().map(|(pane, area)| (lowest(model, pane), area)))
    }

    /// Returns whether the layout is still this part's to change. Closing a companion leaves it so.
    fn is_automatic(&self, model: &Model) -> bool {
        let shape = self.current_shape(model);
        let is_tiled = |pane: PaneId| shape.iter().any(|(tile, _)| *tile == pane);
        let is_known = |pane: PaneId| pane == self.leader || self.companions().any(|member| member == pane);
        if !is_tiled(self.leader) || !shape.iter().all(|(pane, _)| is_known(*pane)) {
            return false;
        }
        let has_lost_member = self.companions().any(|pane| model.pane_tab(pane) != Some(self.id));
        let was_automatic = options::get(model, self.leader, options::LAYOUT) != Some(options::MANUAL);
        let is_alone = shape.len() == 1;
        is_alone || self.shape.as_ref() == Some(&shape) || was_automatic && has_lost_member
    }

    /// Forgets the companions that have left the tab. Returns their roles, with those that were closed earlier.
    fn collect_closed(&mut self, model: &Model) -> Vec<Role> {
        let mut closed = options::closed_roles(model, self.leader);
        self.members.retain(|role, member| {
            let is_present = model.pane_tab(member.pane) == Some(self.id);
            closed.extend((!is_present && !closed.contains(role)).then_some(*role));
            is_present
        });
        closed.sort_unstable();
        closed
    }

    fn follow_role(
        &mut self,
        role: Role,
        wanted: Option<&PaneSpec>,
        is_automatic: bool,
        model: &mut Model,
        usage: &dyn PaneUsage,
        effects: &mut Vec<Effect>,
    ) {
        let current = self.members.get(&role);
        if let Some(member) = current
            && (wanted.is_some_and(|wanted| member.shows(wanted, model)) || self.must_stay(member.pane, model, usage))
        {
            return;
        }
        let current = current.map(|member| member.pane);
        let Some(wanted) = wanted else {
            self.members.remove(&role);
            effects.extend(current.into_iter().flat_map(|pane| model.remove_pane(pane)));
            return;
        };
        let place = match current {
            Some(pane) => Some((pane, PanePosition::InPlace { close_replaced: true })),
            None => self.place_for_new_pane(is_automatic, model),
        };
        let mut spec = wanted.clone();
        spec.args.insert(Role::OPTION.to_owned(), role.as_str().to_owned());
        if let Some(pane) = place.and_then(|(beside, position)| open(model, spec, beside, position, effects)) {
            let opened_for = Some(wanted.clone());
            self.members.insert(role, Member { pane, opened_for });
        }
    }

    /// Returns whether a companion must be neither replaced nor closed now.
    fn must_stay(&self, pane: PaneId, model: &Model, usage: &dyn PaneUsage) -> bool {
        let is_covered = model.tab(self.id).is_none_or(|tab| !tab.panes().contains(&pane));
        // The user may have moved the selection, and then the focus before the delay was over.
        let is_being_read = usage.has_focus(pane, model) && !self.is_users_choice;
        is_covered || is_being_read || usage.holds_work(pane, model)
    }

    /// Returns the pane beside which a new companion opens, and how. In a layout of the user's, it shares the space of
    /// the largest companion, so that no other pane moves.
    fn place_for_new_pane(&self, is_automatic: bool, model: &Model) -> Option<(PaneId, PanePosition)> {
        let leader = topmost(model, model.tab(self.id)?, self.leader)?;
        if is_automatic {
            // A stack always has space, and the tab is arranged afterwards.
            return Some((leader, PanePosition::Stacked));
        }
        let is_companion = |pane: PaneId| self.companions().any(|member| member == lowest(model, pane));
        let placements = model.placements_of(self.id);
        let tiles = placements
            .iter()
            .filter(|tile| !tile.floating && is_companion(tile.pane));
        let Some(largest) = tiles.max_by_key(|tile| tile.outer.size().area()) else {
            return Some((leader, PanePosition::Tiled(Some(Direction::Down))));
        };
        let position = match largest.outer {
            area if area.w >= TWO_COLUMNS_WIDTH => PanePosition::Tiled(Some(Direction::Right)),
            area if area.h >= 2 * MIN_PANE_ROWS => PanePosition::Tiled(Some(Direction::Down)),
            _ => PanePosition::Stacked,
        };
        Some((largest.pane, position))
    }

    fn arrange(&mut self, model: &mut Model, effects: &mut Vec<Effect>) {
        let Some(tab) = model.tab(self.id) else { return };
        let tile = |pane: PaneId| topmost(model, tab, pane).filter(|shown| !tab.is_floating(*shown));
        let tile_of = |role: &Role| tile(self.members.get(role)?.pane);
        let wanted = LayoutRequest {
            size: model.tiled_size(tab),
            leader_rows: self.request.rows,
            roles: Role::ALL.into_iter().filter(|role| tile_of(role).is_some()).collect(),
            most_relevant: self.request.most_relevant,
        };
        if self.arranged_for.as_ref() != Some(&wanted) || self.shape != Some(self.current_shape(model)) {
            let (root, roles) = wanted.solve();
            let panes = Vec::from_iter(tile(self.leader).into_iter().chain(roles.iter().filter_map(tile_of)));
            effects.extend(model.set_tiles(self.id, &root, &panes));
            self.arranged_for = Some(wanted);
            self.shape = Some(self.current_shape(model));
        }
    }

    /// Names a tab that is still called by its number, or by the leader's kind as the palette does.
    fn name_tab(&self, model: &mut Model, effects: &mut Vec<Effect>) {
        let Some((tab, leader)) = model.tab(self.id).zip(model.pane(self.leader)) else {
            return;
        };
        let old_name = tab.name.clone();
        let is_unnamed = old_name == format!("Tab #{}", tab.id) || old_name == leader.spec.kind;
        if !is_unnamed || self.request.tab_name.is_empty() {
            return;
        }
        let rename = on_pane(self.leader, Action::RenameTab(self.request.tab_name.clone()));
        let renamed = model.apply(&rename).unwrap_or_default();
        // The model refuses some names, and effects in every round would keep the session awake.
        if model.tab(self.id).is_some_and(|tab| tab.name != old_name) {
            effects.extend(renamed);
        }
    }
}

impl Member {
    fn shows(&self, wanted: &PaneSpec, model: &Model) -> bool {
        match &self.opened_for {
            Some(spec) => spec == wanted,
            None => (model.pane(self.pane)).is_some_and(|info| options::is_same_pane(&info.spec, wanted)),
        }
    }
}
