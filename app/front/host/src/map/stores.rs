//! Chooses which of a service's stores its tab shows.

use qd_mux::PaneSpec;
use qd_pane::view::pane_spec;
use qd_watch::map::{Member, Scene};

use super::panes::titled;

/// A store's part in the current problems, the most direct one first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Involvement {
    Cause,
    /// It suffers from a problem, or calls to it fail.
    Affected,
    None,
}

/// A store to which a pane can attach.
#[derive(Debug, Clone)]
pub(super) struct Store {
    /// The ID of its node.
    id: String,
    pub(super) name: String,
    pub(super) pane: PaneSpec,
    involvement: Involvement,
    is_running: bool,
}

impl Store {
    fn new(id: &str, member: &Member) -> Option<Self> {
        let tracked = member.tracked()?;
        let profile = &tracked.profile;
        let store_pane = profile.store_pane.as_ref()?;
        let mut pane = pane_spec(store_pane.kind, &[]);
        pane.args.clone_from(&store_pane.options);
        pane.args
            .extend(profile.reference.clone().map(|name| ("service".to_owned(), name)));
        let involvement = match &tracked.service.problem {
            Some(step) if step.depth == 0 => Involvement::Cause,
            None if !member.has_failing_call => Involvement::None,
            _ => Involvement::Affected,
        };
        Some(Self {
            id: id.to_owned(),
            name: profile.name.clone(),
            pane: titled(pane, "store", &profile.name),
            involvement,
            is_running: !tracked.service.processes.is_empty(),
        })
    }

    /// Returns whether its pane can show the cause of a problem. That of a store which is down is in its log.
    pub(super) fn shows_cause(&self) -> bool {
        self.involvement == Involvement::Cause && self.is_running
    }
}

/// Returns the stores of a node: itself if it is one, and then those that it calls, the failing ones first.
///
/// A store behind another counts too, as PostgreSQL behind PgBouncer.
pub(super) fn stores_of(id: &str, scene: &Scene) -> Vec<Store> {
    let store = |id: &str| Store::new(id, scene.members.get(id)?);
    let mut stores = Vec::from_iter(store(id));
    let own_count = stores.len();
    let mut callers = vec![id];
    while let Some(caller) = callers.pop() {
        let tracked = scene.members.get(caller).and_then(Member::tracked);
        for callee in tracked.iter().flat_map(|tracked| &tracked.callees) {
            if stores.iter().all(|known| known.id != *callee)
                && let Some(new) = store(callee)
            {
                stores.push(new);
                callers.push(callee);
            }
        }
    }
    stores[own_count..].sort_by_key(|store| store.involvement);
    stores
}

/// The store that the tab shows for the selected node.
///
/// It changes when another store begins to fail, or on request. One that has recovered stays, so that its repair is seen.
#[derive(Debug, Default)]
pub(super) struct StoreSlot {
    node: String,
    shown: String,
    /// The store that was failing at the last update.
    failing: Option<String>,
    /// Whether the user has chosen the one that is shown.
    is_chosen: bool,
}

impl StoreSlot {
    /// Takes the selected node with its [`stores_of`].
    pub(super) fn update(&mut self, node: &str, stores: &[Store]) {
        if self.node != node {
            *self = Self::default();
            node.clone_into(&mut self.node);
        }
        let Some(first) = stores.first() else { return };
        let failing = (first.involvement != Involvement::None).then(|| first.id.clone());
        let has_begun_to_fail = failing.is_some() && failing != self.failing;
        if has_begun_to_fail || self.shown(stores).is_none() {
            self.shown.clone_from(&first.id);
            self.is_chosen = false;
        }
        self.failing = failing;
    }

    pub(super) fn shown<'a>(&self, stores: &'a [Store]) -> Option<&'a Store> {
        stores.iter().find(|store| store.id == self.shown)
    }

    /// Returns the store after the one that is shown, unless there is no other.
    pub(super) fn next<'a>(&self, stores: &'a [Store]) -> Option<&'a Store> {
        let position = stores.iter().position(|store| store.id == self.shown)?;
        stores.get((position + 1) % stores.len()).filter(|_| stores.len() > 1)
    }

    pub(super) fn show_next(&mut self, stores: &[Store]) {
        if let Some(next) = self.next(stores) {
            self.shown.clone_from(&next.id);
            self.is_chosen = true;
        }
    }

    pub(super) fn is_chosen(&self) -> bool {
        self.is_chosen
    }
}
