//! The session's model: tabs, panes, focus, mode and size. Methods return effects instead of performing them. An action
//! that fails changes nothing.

use std::collections::BTreeMap;

use qd_tty::Size;

use crate::{
    context::Context,
    error::ApplyError,
    ids::{PaneId, TabId},
    layout::Layout,
    mode::Mode,
    place::Coordinates,
    spec::{FloatSpec, FloatVisibility, LayoutSpec, Node, PaneSpec, SwapLayout, TabSpec},
};

mod actions;
mod arrange;
mod bars;
pub(crate) mod breakpoints;
mod check;
mod floating;
mod keys;
mod override_layout;
mod places;
mod screen;
mod tab;
mod tiles;
mod types;
mod view;

pub use tab::Tab;
pub use types::{Edge, Effect, Frames, KeyOutcome, PaneInfo, PaneState, Part, Placement};
pub use view::View;

/// Maximum characters in a title or name.
const TITLE_LIMIT: usize = 256;

/// Makes a title safe to display: truncates it and strips control characters and bidirectional overrides.
fn clean(text: &str) -> String {
    let hostile = |c: char| c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.chars().filter(|c| !hostile(*c)).take(TITLE_LIMIT).collect()
}

/// Sanitizes a user-given name. Returns `None` if it is blank.
fn clean_name(text: Option<&str>) -> Option<String> {
    text.map(clean).filter(|s| !s.trim().is_empty())
}

/// The session's model. Call [`Model::check`] after deserializing one.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct Model {
    name: String,
    size: Size,
    mode: Mode,
    /// Lock mode has buffered one press of the leader.
    leader_held: bool,
    #[serde(skip)]
    navigates_like_zellij: bool,
    frames: Frames,
    tabs: Vec<Tab>,
    /// The tabs that were active, oldest first, the active one last. Empty only when there is no tab.
    recent_tabs: Vec<TabId>,
    panes: BTreeMap<PaneId, PaneInfo>,
    next_pane: u32,
    next_tab: u32,
    /// Marked panes. An action on one applies to all.
    #[serde(default)]
    group: Vec<PaneId>,
    /// Every pane that gets the focus is marked.
    #[serde(default)]
    marking: bool,
    /// The template for new tabs.
    #[serde(default)]
    new_tab: Option<TabSpec>,
    #[serde(default)]
    swap_tiled: Vec<SwapLayout<Node>>,
    #[serde(default)]
    swap_floating: Vec<SwapLayout<Vec<Coordinates>>>,
    #[serde(default)]
    rules: Vec<crate::Rule>,
    /// Plugins that run in the background.
    #[serde(default)]
    hidden: Vec<PaneId>,
    /// The swap layouts that depend on the screen size.
    #[serde(default)]
    breakpoints: Vec<SwapLayout<Node>>,
    /// For each pane that a key in another pane opened, that other pane.
    #[serde(default)]
    openers: BTreeMap<PaneId, PaneId>,
    /// For each view that a command in another pane opened, that other pane.
    #[serde(default)]
    callers: BTreeMap<PaneId, PaneId>,
    #[serde(skip)]
    is_tab_bar_hidden: bool,
    #[serde(skip)]
    has_guide_row: bool,
}

/// State captured before a change, from which its effects are derived.
struct PriorState {
    focused: Option<PaneId>,
    active: Option<TabId>,
    tabs: Vec<TabId>,
    mode: Mode,
}

impl Model {
    /// Creates a session without tabs.
    #[must_use]
    pub fn new(name: &str, size: Size) -> Self {
        Self {
            name: clean(name),
            size,
            mode: Mode::Raw,
            leader_held: false,
            navigates_like_zellij: false,
            frames: Frames::On,
            tabs: Vec::new(),
            recent_tabs: Vec::new(),
            panes: BTreeMap::new(),
            next_pane: 1,
            next_tab: 1,
            group: Vec::new(),
            marking: false,
            new_tab: None,
            swap_tiled: Vec::new(),
            swap_floating: Vec::new(),
            rules: Vec::new(),
            hidden: Vec::new(),
            breakpoints: Vec::new(),
            openers: BTreeMap::new(),
            callers: BTreeMap::new(),
            is_tab_bar_hidden: false,
            has_guide_row: false,
        }
    }

    /// The session's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Renames the session.
    pub fn set_name(&mut self, name: &str) {
        self.name = clean(name);
    }

    /// The size of the whole screen.
    #[must_use]
    pub const fn size(&self) -> Size {
        self.size
    }

    /// Sets the size of the whole screen.
    pub fn resize(&mut self, size: Size) -> Vec<Effect> {
        if size == self.size {
            return Vec::new();
        }
        self.size = size;
        vec![Effect::Relayout]
    }

    /// The mode.
    #[must_use]
    pub const fn mode(&self) -> Mode {
        self.mode
    }

    /// Sets the mode.
    pub fn set_mode(&mut self, mode: Mode) {
        self.leader_held = false;
        self.mode = mode;
    }

    /// Enables zellij's focus rules: among panes that never had the focus the newest wins, and moving to another tab
    /// enters it at the near edge.
    pub const fn set_zellij_navigation(&mut self, is_on: bool) {
        self.navigates_like_zellij = is_on;
    }

    /// Whether panes have frames.
    #[must_use]
    pub const fn frames(&self) -> Frames {
        self.frames
    }

    /// Turns pane frames on or off.
    pub fn set_frames(&mut self, frames: Frames) -> Vec<Effect> {
        if frames == self.frames {
            return Vec::new();
        }
        self.frames = frames;
        vec![Effect::Relayout]
    }

    /// The tabs, in the order of the tab bar.
    #[must_use]
    pub fn tabs(&self) -> &[Tab] {
        &self.tabs
    }

    /// Looks up a tab by ID.
    #[must_use]
    pub fn tab(&self, tab: TabId) -> Option<&Tab> {
        self.tabs.iter().find(|t| t.id == tab)
    }

    /// Returns the active tab's index in the tab bar, from 0.
    #[must_use]
    pub fn active_index(&self) -> Option<usize> {
        let active = self.recent_tabs.last()?;
        self.tabs.iter().position(|t| t.id == *active)
    }

    /// The active tab.
    #[must_use]
    pub fn active_tab(&self) -> Option<&Tab> {
        self.tabs.get(self.active_index()?)
    }

    /// The focused pane of the active tab.
    #[must_use]
    pub fn focused(&self) -> Option<PaneId> {
        self.active_tab().map(|t| t.focused)
    }

    /// Looks up a pane by ID.
    #[must_use]
    pub fn pane(&self, pane: PaneId) -> Option<&PaneInfo> {
        self.panes.get(&pane)
    }

    /// All panes of all tabs, by id.
    pub fn panes(&self) -> impl Iterator<Item = &PaneInfo> {
        self.panes.values()
    }

    /// The panes that are marked.
    #[must_use]
    pub fn group(&self) -> &[PaneId] {
        &self.group
    }

    fn tab_index_of(&self, pane: PaneId) -> Option<usize> {
        if self.is_hidden(pane) {
            return self.active_index();
        }
        let mut pane = pane;
        loop {
            match self
                .tabs
                .iter()
                .position(|t| t.contains(pane) || t.bar_panes().any(|bar| bar == pane))
            {
                Some(at) => return Some(at),
                None => pane = self.cover_of(pane)?,
            }
        }
    }

    /// The tab a pane is in.
    #[must_use]
    pub fn pane_tab(&self, pane: PaneId) -> Option<TabId> {
        self.tabs.get(self.tab_index_of(pane)?).map(|t| t.id)
    }

    /// Sets the title that a pane's program requested. An empty title restores the default.
    pub fn set_title(&mut self, pane: PaneId, title: String) {
        if let Some(p) = self.panes.get_mut(&pane) {
            p.title = clean_name(Some(&title)).unwrap_or_else(|| clean(&p.spec.fallback_title()));
        }
    }

    /// Replaces a pane's spec, which is used when the session is saved.
    pub fn describe(&mut self, pane: PaneId, spec: PaneSpec) {
        if let Some(p) = self.panes.get_mut(&pane) {
            p.spec = spec;
        }
    }

    /// Records that a key in `opener` opened `pane`.
    pub fn set_opener(&mut self, pane: PaneId, opener: PaneId) {
        if self.panes.contains_key(&pane) {
            self.openers.insert(pane, opener);
        }
    }

    /// Returns the pane in which a key opened `pane`. It may have been closed since.
    #[must_use]
    pub fn opener(&self, pane: PaneId) -> Option<PaneId> {
        self.openers.get(&pane).copied()
    }

    /// Records that a command in `caller` opened `pane`.
    pub fn set_caller(&mut self, pane: PaneId, caller: PaneId) {
        if self.panes.contains_key(&pane) {
            self.callers.insert(pane, caller);
        }
    }

    /// Returns the pane in which a command opened `pane`. It may have been closed since.
    #[must_use]
    pub fn caller(&self, pane: PaneId) -> Option<PaneId> {
        self.callers.get(&pane).copied()
    }

    /// Records whether a pane's program is running.
    pub fn set_pane_state(&mut self, pane: PaneId, state: PaneState) {
        if let Some(p) = self.panes.get_mut(&pane) {
            p.state = state;
        }
    }

    /// Sets the base mode that applies while this pane has the focus.
    pub fn set_base_mode(&mut self, pane: PaneId, mode: Mode) {
        if let Some(p) = self.panes.get_mut(&pane) {
            p.home = mode;
            if self.focused() == Some(pane) && matches!(self.mode, Mode::Raw | Mode::Nav) {
                self.set_mode(mode);
            }
        }
    }

    /// Appends the tabs of a layout, and activates its focused tab or else its first.
    pub fn open(&mut self, layout: &LayoutSpec) -> Vec<Effect> {
        let before = self.before();
        let mut effects = Vec::new();
        let mut goal = None;
        self.adopt_layout_settings(layout);
        for spec in &layout.tabs {
            let id = self.open_tab(spec, &mut effects);
            goal = goal.or(Some(id)).filter(|_| !spec.focus).or(Some(id));
        }
        if let Some(id) = goal {
            self.activate(id);
            effects.push(Effect::Relayout);
        }
        self.finish(before, effects)
    }

    /// Removes a pane that ended by itself. As for `close-pane`, the effects include [`Effect::Close`], so resources
    /// are freed in one place. Removing the last pane closes the tab, and closing the last tab ends the session.
    pub fn remove_pane(&mut self, pane: PaneId) -> Vec<Effect> {
        let before = self.before();
        let mut effects = Vec::new();
        if let Some(tab) = self.tab_index_of(pane) {
            self.close_pane(tab, pane, &mut effects);
        }
        self.finish(before, effects)
    }

    /// Returns a layout that recreates the session's tabs and panes.
    #[must_use]
    pub fn dump_layout(&self) -> LayoutSpec {
        let active = self.active_tab().map(|t| t.id);
        let dump = |tab: &Tab| {
            let describe = |pane| {
                // A pane opened in place is temporary, so dump the one that it covers.
                let lowest = std::iter::successors(self.panes.get(&pane), |p| self.panes.get(&p.covers?)).last();
                let spec = lowest
                    .map(|p| PaneSpec {
                        name: p.name.clone(),
                        ..p.spec.clone()
                    })
                    .unwrap_or_default();
                (spec, pane == tab.focused)
            };
            let float = |f: &tab::Float| {
                let (spec, focus) = describe(f.pane);
                FloatSpec {
                    spec,
                    at: f.at,
                    pinned: f.pinned,
                    focus,
                }
            };
            let name = Some(tab.name.clone()).filter(|n| *n != Tab::numbered(tab.id));
            TabSpec {
                name,
                focus: active == Some(tab.id),
                root: tab.with_bars(tab.layout.dump(&describe), &|pane| describe(pane).0),
                floats: tab.floats.iter().map(float).collect(),
                sight: if tab.floats.is_empty() || tab.shows_floating() {
                    FloatVisibility::Shown
                } else {
                    FloatVisibility::Hidden
                },
            }
        };
        LayoutSpec {
            tabs: self.tabs.iter().map(dump).collect(),
            new_tab: self.new_tab.clone(),
            swap_tiled: [&self.swap_tiled[..], &self.breakpoints[..]].concat(),
            swap_floating: self.swap_floating.clone(),
            rules: self.rules.clone(),
        }
    }

    /// The pipes and alerts that are declared.
    #[must_use]
    pub fn rules(&self) -> &[crate::Rule] {
        &self.rules
    }

    /// Returns the pipes and alerts for editing.
    pub fn rules_mut(&mut self) -> &mut Vec<crate::Rule> {
        &mut self.rules
    }

    /// Returns the state for [`crate::enabled`]. Fields that the model does not track have their defaults.
    #[must_use]
    pub fn context(&self) -> Context {
        let tab = self.active_tab();
        let pane = tab.and_then(|t| self.panes.get(&t.focused));
        Context {
            panes: tab.map_or(0, |t| t.panes().len()),
            tabs: self.tabs.len(),
            focused_kind: pane.map(|p| p.spec.kind.clone()),
            focused_dead: pane.is_some_and(|p| p.state == PaneState::Exited),
            layer: tab.map_or(0, |t| t.layer(t.focused).len()),
            floats: tab.map_or(0, Tab::floating),
            floating: tab.is_some_and(Tab::shows_floating),
            marked: self.group.len(),
            fullscreen: tab.is_some_and(|t| t.fullscreen),
            has_last_pane: tab.and_then(Tab::last).is_some(),
            has_last_tab: self.recent_tabs.len() > 1,
            mode: self.mode,
            ..Context::default()
        }
    }

    fn before(&self) -> PriorState {
        PriorState {
            focused: self.focused(),
            active: self.recent_tabs.last().copied(),
            tabs: self.tabs.iter().map(|t| t.id).collect(),
            mode: self.mode,
        }
    }

    /// Adds the effects of everything that changed since `before`, and updates the mode to match the focus.
    fn finish(&mut self, before: PriorState, mut effects: Vec<Effect>) -> Vec<Effect> {
        self.close_orphans(&mut effects);
        let tabs: Vec<TabId> = self.tabs.iter().map(|t| t.id).collect();
        let known = effects.contains(&Effect::TabChanged);
        if !known && (tabs != before.tabs || self.recent_tabs.last().copied() != before.active) {
            effects.push(Effect::TabChanged);
        }
        let focused = self.focused();
        if focused != before.focused {
            if let Some(pane) = focused.filter(|p| self.marking && !self.group.contains(p)) {
                self.group.push(pane);
            }
            // A stacked pane expands when it gets the focus, and another collapses.
            let stacked = |t: &Tab| t.layout.stack_of(t.focused).is_some();
            if self.active_tab().is_some_and(stacked) && !effects.contains(&Effect::Relayout) {
                effects.push(Effect::Relayout);
            }
            effects.push(Effect::FocusChanged {
                from: before.focused,
                to: focused,
            });
            // The copy mode belongs to a pane, and each pane has a base mode of its own.
            if self.mode == before.mode && matches!(self.mode, Mode::Raw | Mode::Nav | Mode::Copy) {
                self.set_mode(self.base_mode());
            }
        }
        if self.mode != before.mode {
            effects.push(Effect::ModeChanged(self.mode));
        }
        if self.tabs.is_empty() && !before.tabs.is_empty() {
            effects.push(Effect::Quit);
        }
        effects
    }

    /// Creates a pane that is not yet in a tab.
    fn make_pane(&mut self, spec: &PaneSpec) -> PaneId {
        let id = PaneId(self.next_pane);
        self.next_pane = self.next_pane.saturating_add(1);
        // Treat an empty command as no command.
        let command = spec.command.clone().filter(|argv| !argv.is_empty());
        let spec = PaneSpec {
            command,
            ..spec.clone()
        };
        let info = PaneInfo {
            id,
            title: clean(&spec.fallback_title()),
            name: clean_name(spec.name.as_deref()),
            spec,
            state: PaneState::Running,
            home: Mode::Raw,
            covers: None,
        };
        self.panes.insert(id, info);
        id
    }

    fn make_tab(&mut self, name: Option<&str>, focused: PaneId, layout: Layout) -> TabId {
        let id = TabId(self.next_tab);
        self.next_tab = self.next_tab.saturating_add(1);
        self.tabs.push(Tab::new(id, clean_name(name), focused, layout));
        id
    }

    /// Appends a tab. A spec without panes gets a shell.
    fn open_tab(&mut self, spec: &TabSpec, effects: &mut Vec<Effect>) -> TabId {
        let mut made = Vec::new();
        let mut focused = None;
        let (bars, root) = bars::split_bars(&spec.root);
        let layout = Layout::build(&root, &mut |pane, focus| {
            let id = self.make_pane(pane);
            made.push(id);
            if focus {
                focused = Some(id);
            }
            id
        });
        let layout = layout.unwrap_or_else(|| {
            let id = self.make_pane(&PaneSpec::default());
            made.push(id);
            Layout::new(id)
        });
        // A plugin may be missing, or take no input.
        let takes_input = |id: &&PaneId| {
            self.panes
                .get(id)
                .is_some_and(|pane| pane.spec.kind != PaneSpec::PLUGIN)
        };
        let first = made.iter().find(takes_input).or(made.first()).copied();
        let focused = focused.or(first).unwrap_or(PaneId(0));
        let tab = self.make_tab(spec.name.as_deref(), focused, layout);
        self.apply_breakpoints(tab);
        let mut shown = None;
        for float in &spec.floats {
            let id = self.make_pane(&float.spec);
            made.push(id);
            if let Some(t) = self.tabs.last_mut() {
                t.add_float(id, float.at, float.pinned);
            }
            let chosen = shown.is_some_and(|(_, focus)| focus);
            if (!float.pinned || float.focus) && !chosen {
                shown = Some((id, float.focus));
            }
        }
        if let Some(t) = self.tabs.last_mut() {
            t.focus(
                shown
                    .filter(|_| spec.sight == FloatVisibility::Shown)
                    .map_or(focused, |(id, _)| id),
            );
        }
        effects.push(Effect::Created {
            pane: Some(focused),
            tab: Some(tab),
        });
        self.set_bars(self.tabs.len() - 1, bars, effects);
        effects.extend(made.into_iter().filter_map(|p| self.spawn(p)));
        tab
    }

    fn spawn(&self, pane: PaneId) -> Option<Effect> {
        Some(Effect::Spawn {
            pane,
            spec: self.panes.get(&pane)?.spec.clone(),
        })
    }

    fn activate(&mut self, tab: TabId) {
        self.recent_tabs.retain(|t| *t != tab);
        self.recent_tabs.push(tab);
    }

    fn forget_tab(&mut self, index: usize) {
        let tab = self.tabs.remove(index);
        self.recent_tabs.retain(|t| *t != tab.id);
        if self.recent_tabs.is_empty()
            && let Some(beside) = self.tabs.get(index).or_else(|| self.tabs.last())
        {
            self.recent_tabs.push(beside.id);
        }
    }

    /// Closes a pane and restores the one that it covered. Closing the last pane closes the tab.
    fn close_pane(&mut self, index: usize, pane: PaneId, effects: &mut Vec<Effect>) {
        let under = self.panes.get(&pane).and_then(|p| p.covers);
        if let Some(over) = self.cover_of(pane).and_then(|p| self.panes.get_mut(&p)) {
            over.covers = under;
        } else if let (Some(under), Some(tab)) = (under, self.tabs.get_mut(index)) {
            tab.replace(pane, under);
        } else if self.is_bar(pane) {
            self.tabs[index].remove_bar(pane);
        } else if !self.is_hidden(pane) {
            self.detach(index, pane);
        }
        self.forget_pane(pane, effects);
        effects.push(Effect::Relayout);
    }

    /// Drops a pane that has been removed from its tab.
    fn forget_pane(&mut self, pane: PaneId, effects: &mut Vec<Effect>) {
        self.panes.remove(&pane);
        self.group.retain(|p| *p != pane);
        self.hidden.retain(|p| *p != pane);
        self.openers.remove(&pane);
        self.callers.remove(&pane);
        effects.push(Effect::Close { pane });
    }

    /// Removes a pane from its tab, and closes the tab if it was the last.
    fn detach(&mut self, index: usize, pane: PaneId) {
        match self.tabs.get_mut(index) {
            Some(tab) if tab.panes().len() > 1 => {
                tab.remove(pane);
                self.rearrange(index);
            }
            Some(_) => self.forget_tab(index),
            None => {}
        }
    }

    fn need_active(&self) -> Result<usize, ApplyError> {
        self.active_index().ok_or(ApplyError::NoTab)
    }
}
