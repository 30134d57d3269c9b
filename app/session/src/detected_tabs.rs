//! Tabs that open only if this machine has something for them to show.
//!
//! They are looked for when a user attaches, and are appended. A session that only scripts use thus has the same tab
//! numbers and pane IDs on every machine.

use qd_mux::{Effect, LayoutSpec, Node, PaneSpec, TabSpec};

use crate::{
    client::Client,
    deferred::{LAZY, is_set},
    session::Session,
};

/// The option of a tab's only pane that makes the tab depend on the machine.
const DETECT: &str = "detect";

#[derive(Default)]
pub(crate) struct DetectedTabs {
    /// The tabs for which nothing has been found yet.
    pub(crate) pending: Vec<TabSpec>,
    is_scanning: bool,
}

/// Returns the pane of a tab that depends on the machine.
fn detected_pane(tab: &TabSpec) -> Option<&PaneSpec> {
    match &tab.root {
        Node::Pane { spec, .. } if is_set(spec, DETECT) => Some(spec),
        _ => None,
    }
}

impl Session {
    /// Moves the tabs that depend on the machine out of a layout. One that has no other tab gets a shell.
    pub(crate) fn hold_detected_tabs(&mut self, layout: &mut LayoutSpec) {
        for tab in layout.tabs.extract_if(.., |tab| detected_pane(tab).is_some()) {
            let is_open = self
                .model
                .tabs()
                .iter()
                .any(|open| Some(&open.name) == tab.name.as_ref());
            if !is_open && !self.detected.pending.contains(&tab) {
                self.detected.pending.push(tab);
            }
        }
        if layout.tabs.is_empty() && !self.detected.pending.is_empty() {
            layout.tabs.push(TabSpec::default());
        }
        self.detect_tabs();
    }

    /// Looks for the subjects of the pending tabs on another thread, if a user is attached.
    pub(crate) fn detect_tabs(&mut self) {
        let has_user = self.clients.values().any(Client::is_interactive);
        if !has_user || self.detected.is_scanning || self.detected.pending.is_empty() {
            return;
        }
        self.detected.is_scanning = true;
        let tabs = self.detected.pending.clone();
        let fronts = self.factories.fronts();
        let detect = move |tab: TabSpec| {
            Some((
                qd_pane::choice::detect_options(fronts, &detected_pane(&tab)?.kind)?,
                tab,
            ))
        };
        self.in_background(
            move || Ok(Vec::from_iter(tabs.into_iter().filter_map(detect))),
            |session, found| {
                session.detected.is_scanning = false;
                match found {
                    Ok(found) => found
                        .into_iter()
                        .for_each(|(options, tab)| session.append_tab(tab, options)),
                    Err(error) => tracing::warn!("cannot detect tabs: {error}"),
                }
            },
        );
    }

    /// Opens a pending tab after the others, without moving the focus.
    fn append_tab(&mut self, mut tab: TabSpec, options: Vec<(String, String)>) {
        self.detected.pending.retain(|pending| *pending != tab);
        if let Node::Pane { spec, .. } = &mut tab.root {
            spec.args.remove(DETECT);
            spec.args.insert(LAZY.to_owned(), "true".to_owned());
            for (name, value) in options {
                spec.args.entry(name).or_insert(value);
            }
        }
        let view = self.model.view();
        let mut effects = self.model.open(&LayoutSpec {
            tabs: vec![tab],
            ..LayoutSpec::default()
        });
        self.model.set_view(&view);
        effects.retain(|effect| matches!(effect, Effect::Spawn { .. }));
        self.run_effects(effects);
    }
}
