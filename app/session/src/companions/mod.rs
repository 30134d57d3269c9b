//! Tabs whose panes follow a leading pane ([`qd_pane::companions`]). The companions are ordinary panes of the model.
//!
//! This part changes the model, passes the leader's root view on to its companions, and returns the effects.
//! What must outlast the server is kept in the panes' options.

mod layout;
mod options;
mod tab;
#[cfg(test)]
mod tests;
mod title;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::{Duration, Instant},
};

use qd_mux::{Action, Arrange, Effect, Model, PaneId, PaneSpec, TabId};
use qd_pane::companions::Companions;

use crate::{
    clients::Clients, event_loop::Timeout, invocation::ActionOutput, panes::Panes, root::RootView, settings::Settings,
};
use tab::FollowedTab;
pub(crate) use title::draw_folded;

/// How long after a key or click in a leader its new request counts as the user's choice.
const CHOICE_PERIOD: Duration = Duration::from_secs(1);

/// The facts about panes that decide whether one may be replaced.
pub(crate) trait PaneUsage {
    /// Returns whether closing it would stop or lose something of the user's.
    fn holds_work(&self, pane: PaneId, model: &Model) -> bool;
    /// Returns whether any client has its focus there.
    fn has_focus(&self, pane: PaneId, model: &Model) -> bool;
    /// Returns whether it has just received a key or a click.
    fn has_recent_input(&self, pane: PaneId) -> bool;
}

/// The usage of a session's open panes.
pub(crate) struct SessionUsage<'a> {
    pub(crate) panes: &'a Panes,
    pub(crate) clients: &'a Clients,
    pub(crate) settings: &'a Settings,
    pub(crate) now: Instant,
}

impl PaneUsage for SessionUsage<'_> {
    fn holds_work(&self, pane: PaneId, model: &Model) -> bool {
        self.panes.get(pane).is_some_and(|slot| {
            let is_used_terminal = slot.spec().kind == PaneSpec::TERMINAL && slot.is_used();
            let is_in_use = is_used_terminal || slot.pipe().is_some() || slot.pane().controls().has_unfinished_input();
            is_in_use || self.panes.work_in(pane, model, self.settings).is_some()
        })
    }

    fn has_focus(&self, pane: PaneId, model: &Model) -> bool {
        model.focused() == Some(pane) || self.clients.has_other_focus(pane, model)
    }

    fn has_recent_input(&self, pane: PaneId) -> bool {
        let slot = self.panes.get(pane);
        slot.is_some_and(|slot| slot.has_recent_input(self.now, CHOICE_PERIOD))
    }
}

/// The result of following one leader.
pub(crate) struct TabUpdate {
    pub(crate) tab: TabId,
    pub(crate) leader: PaneId,
    pub(crate) effects: Vec<Effect>,
    /// When a delayed request takes effect.
    pub(crate) due: Option<Instant>,
}

/// The tabs that follow a leader.
#[derive(Default)]
pub(crate) struct FollowedTabs(BTreeMap<TabId, FollowedTab>);

impl FollowedTabs {
    /// Returns the leader that a pane follows.
    pub(crate) fn leader_of(&self, pane: PaneId) -> Option<PaneId> {
        let mut tabs = self.0.values();
        let tab = tabs.find(|tab| tab.companions().any(|companion| companion == pane))?;
        Some(tab.leader)
    }

    /// Returns whether a tab follows this pane.
    pub(crate) fn is_leader(&self, pane: PaneId) -> bool {
        self.0.values().any(|tab| tab.leader == pane)
    }

    /// Gives each tab that is shown the companions that its leader wants. Returns the effects of the changes.
    pub(crate) fn follow_leaders(
        &mut self,
        model: &mut Model,
        usage: &SessionUsage<'_>,
        root: &mut RootView,
        timeout: &mut Timeout,
    ) -> Vec<Effect> {
        let (panes, clients) = (usage.panes, usage.clients);
        let mut effects = self.release(model, usage);
        let mut leaders = panes.leaders();
        leaders.retain(|(pane, _)| clients.shows(*pane, model));
        let mut updates = Vec::new();
        if !leaders.is_empty() {
            clients.for_each_tab(model, |model, tab| {
                updates.extend(self.follow(tab, &leaders, model, usage, usage.now));
            });
        }
        for update in updates {
            timeout.limit_to(update.due);
            for effect in update.effects {
                // The names of the tab and its panes come from the leader's data.
                let mut named = ActionOutput::default();
                match &effect {
                    Effect::Spawn { pane, .. } => named.created_pane = Some(*pane),
                    Effect::TabChanged => named.created_tab = Some(update.tab),
                    _ => {}
                }
                root.inherit(update.leader, &named, model, panes);
                effects.push(effect);
            }
        }
        if !effects.is_empty() {
            // Sizes change once, after all panes have been opened and closed.
            effects.retain(|effect| *effect != Effect::Relayout);
            effects.push(Effect::Relayout);
        }
        effects
    }

    /// Makes a tab follow the first of `leaders` that is in it. The model must have that tab's size.
    pub(crate) fn follow(
        &mut self,
        tab: TabId,
        leaders: &[(PaneId, Arc<Companions>)],
        model: &mut Model,
        usage: &dyn PaneUsage,
        now: Instant,
    ) -> Option<TabUpdate> {
        let known = self.0.get(&tab).map(|followed| followed.leader);
        let leads = |pane: PaneId| model.pane_tab(pane) == Some(tab) && known.is_none_or(|known| known == pane);
        let (leader, request) = leaders.iter().find(|(pane, _)| leads(*pane)).cloned()?;
        let mut update = TabUpdate {
            tab,
            leader,
            effects: Vec::new(),
            due: None,
        };
        if let Some(older) = older_tab(leader, &request.subject, model) {
            update.effects = model.apply(&show(older, model)?.into()).ok()?;
            update.effects.extend(model.remove_pane(leader));
            return Some(update);
        }
        let followed = match self.0.entry(tab) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(FollowedTab::new(model.tab(tab)?, leader, Arc::clone(&request), model))
            }
        };
        update.due = followed.receive(request, usage, now);
        update.effects = followed.update(model, usage);
        Some(update)
    }

    /// Forgets the tabs whose leaders have left. The companions of a closed one are closed too, unless they hold work.
    pub(crate) fn release(&mut self, model: &mut Model, usage: &dyn PaneUsage) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.0.retain(|tab, followed| {
            let leaders_tab = model.pane_tab(followed.leader);
            // Closing all panes of the only tab would end the session.
            if leaders_tab.is_none() && model.tabs().len() > 1 {
                for pane in followed.companions() {
                    let is_shown_there = model.tab(*tab).is_some_and(|tab| tab.panes().contains(&pane));
                    if is_shown_there && !usage.holds_work(pane, model) {
                        effects.extend(model.remove_pane(pane));
                    }
                }
            }
            leaders_tab == Some(*tab)
        });
        effects
    }
}

/// Returns the leader of another tab with this subject, if `leader` has just been opened in a tab of its own.
fn older_tab(leader: PaneId, subject: &str, model: &Model) -> Option<PaneId> {
    let is_new = options::get(model, leader, options::SUBJECT).is_none();
    // Only the client that shows the new tab may be sent elsewhere.
    let is_shown_alone = is_new && model.active_tab().is_some_and(|tab| tab.panes() == [leader]);
    let mut panes = model.panes().map(|info| info.id).filter(|_| is_shown_alone);
    panes.find(|pane| options::get(model, *pane, options::SUBJECT) == Some(subject))
}

/// Returns the action that shows a leader, or its tab while another pane covers it.
fn show(leader: PaneId, model: &Model) -> Option<Action> {
    let tab = model.tab(model.pane_tab(leader)?)?;
    Some(if tab.panes().contains(&leader) {
        Action::FocusPane(leader)
    } else {
        Action::Arrange(Arrange::GoToTabId(tab.id))
    })
}

/// Turns an action that would open a second tab for a leader into one that shows the first.
pub(crate) fn reuse_tab(action: &mut Action, model: &Model) {
    let Action::NewTab { spec: Some(spec), .. } = &*action else {
        return;
    };
    let mut leaders = model
        .panes()
        .filter(|info| info.spec.args.contains_key(options::SUBJECT));
    let same = leaders.find(|info| options::has_same_options(&info.spec, spec));
    if let Some(shown) = same.and_then(|info| show(info.id, model)) {
        *action = shown;
    }
}
