//! The root view: starting and ending the helper, updating the panes that use it, and keeping what it reveals from the
//! HTTP service and from plugins. [`qd_root`] has the helper and its protocol.

mod prompt;

use std::collections::{BTreeMap, BTreeSet};

use qd_mux::{Extension, PaneId, PaneSpec, Tab, TabId};
use qd_pane::Fronts;
use qd_proto::{ActionReply, ServerMsg};
use qd_root::{Launch, LaunchState};
use qd_tty::{Key, KeyEvent};
use qd_ui::{Confirm, ConfirmKind, Role, bars::StatusItem};

use crate::{
    messages::Level,
    overlays::{OpenOverlay, Purpose},
    session::Session,
    slots::Slot,
};
use prompt::PasswordPrompt;

/// The key in engine panes.
const KEY: char = '#';

/// The session's bookkeeping for the root view.
#[derive(Default)]
pub(crate) struct RootState {
    /// The run of sudo or doas that has neither started the helper nor failed yet.
    launch: Option<Launch>,
    /// The `qd action root-view` requests that wait for it.
    waiting: Vec<u32>,
    /// Whether the panes were last notified that the root view is on.
    is_on: bool,
    /// The panes that were open during an earlier root view, or that such a pane has opened.
    panes: BTreeSet<PaneId>,
    /// The tabs that such a pane has opened and named, with that pane's kind.
    tabs: BTreeMap<TabId, String>,
}

fn uses_helper(fronts: Fronts, slot: &Slot) -> bool {
    fronts.kind(&slot.spec.kind).is_some_and(|kind| kind.uses_root_view)
}

/// Returns whether a pane could not be opened, and the root view may help.
fn has_failed_to_open(fronts: Fronts, slot: &Slot) -> bool {
    fronts
        .kind(&slot.spec.kind)
        .is_some_and(|kind| kind.reopens_in_root_view)
        && slot.pane.is_dead()
        && !slot.spec.args.contains_key(PaneSpec::SUSPENDED)
}

/// Returns whether an overlay is the terminal of sudo or doas.
pub(crate) fn is_password_prompt(open: &OpenOverlay) -> bool {
    let overlay: &dyn std::any::Any = &*open.overlay;
    overlay.is::<PasswordPrompt>()
}

impl Session {
    /// Runs an action. `client` is absent for a request from the command line or a pane.
    pub(crate) fn root_action(&mut self, client: Option<u32>, action: Extension) -> Result<(), String> {
        if action == Extension::EndRootView {
            self.root.launch.iter().for_each(Launch::cancel);
            qd_root::end();
            self.poll_root();
            return Ok(());
        }
        if qd_root::is_root() {
            return Err("this session runs as root already".to_owned());
        }
        if qd_root::is_active() {
            if client.is_some() {
                let detail = "Its probes stop, and the logs that only root can read are closed.";
                let question = Confirm::new("End the root view?", detail, ConfirmKind::YesNo);
                let end = qd_mux::Action::from(Extension::EndRootView);
                self.open_overlay(Box::new(question), Purpose::Confirm(vec![end.into()]));
            }
            return Ok(());
        }
        if self.root.launch.is_some() {
            return Err("the root view is already waiting for a password".to_owned());
        }
        let launch = Launch::start(self.reactor.waker()).map_err(|e| format!("cannot start the root view: {e}"))?;
        self.root.launch = Some(launch.clone());
        self.root.waiting.extend(self.plugins.caller);
        if self.last_typist.is_some() {
            self.open_overlay(Box::new(PasswordPrompt::new(launch)), Purpose::View);
        } else {
            launch.close_input();
        }
        Ok(())
    }

    /// Returns whether a `qd action` request is answered later, when the helper has started or failed.
    pub(crate) fn awaits_root(&self, client: u32) -> bool {
        self.root.waiting.contains(&client)
    }

    /// Handles the root view's key in a pane that has not used it. Returns whether it was that key.
    pub(crate) fn root_key(&mut self, client: u32, pane: PaneId, key: &KeyEvent) -> bool {
        let is_view = self.navigates(pane)
            || self
                .slots
                .get(&pane)
                .is_some_and(|slot| has_failed_to_open(self.factories.fronts(), slot));
        let is_root_key = is_view && key.chord().key == Key::Char(KEY) && key.chord().mods.is_empty();
        if is_root_key {
            self.run_actions(client, &[Extension::RootView.into()]);
        }
        is_root_key
    }

    /// Follows the launch and the helper, after a wake-up.
    pub(crate) fn poll_root(&mut self) {
        if let Some(launch) = self.root.launch.clone() {
            self.touch_all();
            match launch.state() {
                LaunchState::Waiting => {}
                LaunchState::Failed(reason) => {
                    let output = prompt::plain_lines(&launch.output()).join("\n");
                    self.finish_launch(format!("cannot start the root view: {reason}\n{output}").trim_end());
                }
                _ => {
                    self.close_password_prompts();
                    self.finish_launch("");
                }
            }
        }
        if self.root.is_on != qd_root::is_active() {
            self.switch_root_view();
        }
    }

    /// Replies to the waiting requests with an error, or with success if that is empty.
    fn finish_launch(&mut self, error: &str) {
        self.root.launch = None;
        for client in std::mem::take(&mut self.root.waiting) {
            let reply = ActionReply {
                status: u8::from(!error.is_empty()),
                output: String::new(),
                error: error.to_owned(),
            };
            self.answer(client, &ServerMsg::Action(reply));
            self.after_client(client, false);
        }
    }

    /// Closes every client's prompt, which cancels a launch that still waits.
    pub(crate) fn close_password_prompts(&mut self) {
        let clients = self.clients.values_mut();
        let parked = clients.filter_map(|client| Some(&mut client.parked_view.as_mut()?.overlays));
        for overlays in parked.chain([&mut self.overlays]) {
            overlays.retain(|open| !is_password_prompt(open));
        }
    }

    fn switch_root_view(&mut self) {
        self.root.is_on = !self.root.is_on;
        let is_on = self.root.is_on;
        let (event, text) = if is_on {
            ("root-view-started", "the root view is on; # ends it")
        } else {
            ("root-view-ended", "the root view has ended")
        };
        self.announce(event, text);
        self.report(Level::Info, text);
        let panes = Vec::from_iter(
            self.slots
                .iter()
                .filter(|(_, s)| uses_helper(self.factories.fronts(), s))
                .map(|(id, _)| *id),
        );
        self.root.panes.extend(&panes);
        for id in panes {
            let must_reopen = if self
                .slots
                .get(&id)
                .is_some_and(|slot| has_failed_to_open(self.factories.fronts(), slot))
            {
                is_on
            } else {
                matches!(self.update_pane(id, |pane| pane.root_view_changed()), Ok(Err(_)))
            };
            if must_reopen {
                self.respawn(id);
            }
        }
        self.touch_all();
    }

    /// Returns the mark in the status line.
    pub(crate) fn root_status(&self) -> Option<StatusItem> {
        self.root.is_on.then(|| StatusItem {
            text: format!("{KEY} ROOT"),
            role: Role::TextWarn,
        })
    }

    /// Returns the key and its label, if the root view would show more in the focused pane.
    pub(crate) fn root_hint(&self) -> Option<(String, String)> {
        let slot = self.slots.get(&self.model.focused()?)?;
        let is_useful =
            qd_root::is_offered() && (slot.pane.is_restricted() || has_failed_to_open(self.factories.fronts(), slot));
        (is_useful && !slot.pane.prompts()).then(|| (KEY.to_string(), "root view".to_owned()))
    }

    /// Returns whether the root view would show more in a pane of the active tab.
    pub(crate) fn is_tab_restricted(&self) -> bool {
        let is_restricted = |pane: &PaneId| self.slots.get(pane).is_some_and(|slot| slot.pane.is_restricted());
        qd_root::is_offered() && (self.model.active_tab()).is_some_and(|tab| tab.panes().iter().any(is_restricted))
    }

    /// Returns whether a pane may show what the root view has revealed.
    pub(crate) fn shows_root_data(&self, pane: PaneId) -> bool {
        self.root.panes.contains(&pane)
            || self.root.is_on
                && self
                    .slots
                    .get(&pane)
                    .is_some_and(|slot| uses_helper(self.factories.fronts(), slot))
    }

    /// Remembers the tab and the pane that the pane `opener` has created, whose names come from its data.
    pub(crate) fn inherit_root_data(&mut self, opener: PaneId, pane: Option<PaneId>, tab: Option<TabId>) {
        if let Some(slot) = self.slots.get(&opener).filter(|_| self.shows_root_data(opener)) {
            self.root.tabs.extend(tab.map(|tab| (tab, slot.spec.kind.clone())));
            self.root.panes.extend(pane);
            let tab = tab.and_then(|tab| self.model.tab(tab));
            self.root.panes.extend(tab.map(|tab| tab.focused));
        }
    }

    /// Returns a pane's title for the HTTP service and for plugins.
    pub(crate) fn public_title(&self, pane: PaneId) -> String {
        self.model.pane(pane).map_or_else(String::new, |info| {
            if self.shows_root_data(pane) {
                info.spec.kind.clone()
            } else {
                info.label().to_owned()
            }
        })
    }

    /// Returns a tab's name for the HTTP service and for plugins.
    pub(crate) fn public_tab_name(&self, tab: &Tab) -> String {
        self.root.tabs.get(&tab.id).unwrap_or(&tab.name).clone()
    }
}
