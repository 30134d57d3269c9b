//! The root view: starting and ending the helper, finding the panes that use it, and keeping what it reveals from the
//! HTTP service and from plugins. [`qd_root`] has the helper and its protocol.

mod prompt;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use qd_core::Wake;
use qd_mux::{Action, Category, Invocation, Model, PaneId, PaneOp, PaneSpec, SessionOp, Tab, TabId};
use qd_root::{Launch, LaunchState};
use qd_tty::{Key, KeyEvent};
use qd_ui::{Confirm, ConfirmKind, Role, bars::StatusItem};

use crate::{
    chrome::{Chrome, Purpose},
    clients::Clients,
    error::Result,
    invocation::{ActionOutput, failure},
    panes::Panes,
};
use prompt::PasswordPrompt;

/// The key in engine panes.
const KEY: char = '#';
/// How long the root view outlasts the last client that can type. That is enough to reconnect after a lost connection.
const UNATTENDED_TIMEOUT: Duration = Duration::from_secs(180);

/// Returns [`UNATTENDED_TIMEOUT`], which a test can shorten but not extend.
fn unattended_timeout() -> Duration {
    let seconds = std::env::var("QD_TEST_ROOT_VIEW_TIMEOUT").ok();
    let shortened = seconds
        .and_then(|seconds| seconds.parse().ok())
        .map(Duration::from_secs);
    shortened.map_or(UNATTENDED_TIMEOUT, |timeout| timeout.min(UNATTENDED_TIMEOUT))
}

/// The session's bookkeeping for the root view.
#[derive(Default)]
pub(crate) struct RootView {
    /// The run of sudo or doas that has neither started the helper nor failed yet.
    launch: Option<Launch>,
    /// The `qd action root-view` requests that wait for it.
    waiting: Vec<u32>,
    /// Whether the panes were last notified that the root view is on.
    is_on: bool,
    /// When it ends, while it is on and no client can type.
    deadline: Option<Instant>,
    /// The panes that were open during an earlier root view, or that such a pane has opened.
    panes: BTreeSet<PaneId>,
    /// The tabs that such a pane has opened and named, with that pane's kind.
    tabs: BTreeMap<TabId, String>,
}

fn uses_helper(pane: PaneId, panes: &Panes) -> bool {
    panes.is_choosing(pane) || panes.kind(pane).is_some_and(|kind| kind.uses_root_view)
}

/// Returns whether a pane could not be opened, and the root view may help.
pub(crate) fn has_failed_to_open(pane: PaneId, panes: &Panes) -> bool {
    let slot = panes.get(pane).filter(|slot| slot.pane().is_dead());
    slot.is_some_and(|slot| !slot.spec().args.contains_key(PaneSpec::SUSPENDED))
        && panes.kind(pane).is_some_and(|kind| kind.reopens_in_root_view)
}

/// Returns whether a key that a pane has not used toggles the root view.
pub(crate) fn is_root_key(key: &KeyEvent, pane: PaneId, panes: &Panes) -> bool {
    let is_view = panes.get(pane).is_some_and(|slot| slot.navigates()) || has_failed_to_open(pane, panes);
    is_view && key.chord().key == Key::Char(KEY) && key.chord().mods.is_empty()
}

/// Returns the key and its label, if the root view would show more in the focused pane.
pub(crate) fn hint(model: &Model, panes: &Panes) -> Option<(String, String)> {
    let (id, pane) = model.focused().and_then(|id| Some((id, panes.pane(id)?)))?;
    let is_useful = qd_root::is_offered() && (pane.root_view().is_restricted() || has_failed_to_open(id, panes));
    (is_useful && !pane.controls().prompts()).then(|| (KEY.to_string(), "root view".to_owned()))
}

/// Returns whether the root view would show more in a pane of the active tab.
pub(crate) fn is_tab_restricted(model: &Model, panes: &Panes) -> bool {
    let is_restricted = |id: &PaneId| panes.pane(*id).is_some_and(|pane| pane.root_view().is_restricted());
    qd_root::is_offered()
        && model
            .active_tab()
            .is_some_and(|tab| tab.panes().iter().any(is_restricted))
}

impl RootView {
    /// Starts the helper, or offers a user to end it. `client` is absent for a request from the command line or a pane.
    pub(crate) fn start(
        &mut self,
        client: Option<u32>,
        wake: Wake,
        clients: &Clients,
        chrome: &mut Chrome,
    ) -> Result<()> {
        if qd_root::is_root() {
            return Err("this session runs as root already".into());
        }
        if qd_root::is_active() {
            if client.is_some() {
                let detail = "Its probes stop, and the logs that only root can read are closed.";
                let question = Confirm::new("End the root view?", detail, ConfirmKind::YesNo);
                chrome.open(Purpose::Confirm(vec![Action::from(SessionOp::EndRootView).into()]).with(question));
            }
            return Ok(());
        }
        if self.launch.is_some() {
            return Err("the root view is already waiting for a password".into());
        }
        let launch = Launch::start(wake).map_err(|e| format!("cannot start the root view: {e}"))?;
        self.launch = Some(launch.clone());
        self.waiting.extend(clients.requester());
        if clients.last_typist().is_some() {
            chrome.open(Purpose::Password.with(PasswordPrompt::new(launch)));
        } else {
            launch.close_input();
        }
        Ok(())
    }

    pub(crate) fn end(&self) {
        self.launch.iter().for_each(Launch::cancel);
        qd_root::end();
    }

    /// Starts or stops the countdown of a root view without a user. Returns when it has to end.
    pub(crate) fn follow_users(&mut self, has_user: bool, now: Instant) -> Option<Instant> {
        let is_unattended = self.is_on && !has_user;
        self.deadline = is_unattended.then(|| self.deadline.unwrap_or_else(|| now + unattended_timeout()));
        self.deadline
    }

    /// Returns whether a `qd action` request is answered later, when the helper has started or failed.
    pub(crate) fn is_awaited_by(&self, client: u32) -> bool {
        self.waiting.contains(&client)
    }

    /// Follows the launch, and replies to the waiting requests when it ends. Returns whether there was one.
    pub(crate) fn poll_launch(&mut self, clients: &mut Clients, chrome: &mut Chrome) -> bool {
        let Some(launch) = &self.launch else { return false };
        let error = match launch.state() {
            LaunchState::Waiting => return true,
            LaunchState::Failed(reason) => {
                let output = prompt::plain_lines(&launch.output()).join("\n");
                format!("cannot start the root view: {reason}\n{output}")
                    .trim_end()
                    .to_owned()
            }
            _ => {
                chrome.close_password_prompts();
                String::new()
            }
        };
        self.launch = None;
        for client in self.waiting.drain(..) {
            clients.reply(client, failure(u8::from(!error.is_empty()), error.clone()));
        }
        true
    }

    /// Notices that the helper has started or ended. Returns whether it runs, and the panes that have to adapt.
    pub(crate) fn follow_helper(&mut self, panes: &Panes) -> Option<(bool, Vec<PaneId>)> {
        if self.is_on == qd_root::is_active() {
            return None;
        }
        self.is_on = !self.is_on;
        self.deadline = None;
        let users = Vec::from_iter(panes.iter().map(|(id, _)| id).filter(|id| uses_helper(*id, panes)));
        self.panes.extend(&users);
        Some((self.is_on, users))
    }

    /// Returns the mark in the status line.
    pub(crate) fn status(&self) -> Option<StatusItem> {
        self.is_on.then(|| StatusItem {
            text: format!("{KEY} ROOT"),
            role: Role::TextWarn,
        })
    }

    /// Returns whether a pane may show what the root view has revealed.
    pub(crate) fn shows_root_data(&self, pane: PaneId, panes: &Panes) -> bool {
        self.panes.contains(&pane) || self.is_on && uses_helper(pane, panes)
    }

    /// Remembers the tab and the pane that the pane `opener` has created, whose names come from its data.
    pub(crate) fn inherit(&mut self, opener: PaneId, created: &ActionOutput, model: &Model, panes: &Panes) {
        if let Some(slot) = panes.get(opener).filter(|_| self.shows_root_data(opener, panes)) {
            self.tabs
                .extend(created.created_tab.map(|tab| (tab, slot.spec().kind.clone())));
            self.panes.extend(created.created_pane);
            self.panes.extend(
                created
                    .created_tab
                    .and_then(|tab| model.tab(tab))
                    .map(|tab| tab.focused),
            );
        }
    }

    /// Returns a pane's title for the HTTP service and for plugins.
    pub(crate) fn public_title(&self, pane: PaneId, model: &Model, panes: &Panes) -> String {
        model.pane(pane).map_or_else(String::new, |info| {
            if self.shows_root_data(pane, panes) {
                info.spec.kind.clone()
            } else {
                info.label().to_owned()
            }
        })
    }

    /// Returns a tab's name for the HTTP service and for plugins.
    pub(crate) fn public_tab_name(&self, tab: &Tab) -> String {
        self.tabs.get(&tab.id).unwrap_or(&tab.name).clone()
    }

    /// Refuses a plugin's action that would start or end the root view, or read or type into a pane that shows it.
    pub(crate) fn check_plugin_action(&self, invocation: &Invocation, model: &Model, panes: &Panes) -> Result<()> {
        let (action, target) = (&invocation.action, invocation.target);
        let of_tab = || Some(model.tab(target.tab?)?.focused);
        let pane = target.pane.or_else(of_tab).or_else(|| model.focused());
        let category = qd_mux::command(action.name()).map(|command| command.category);
        let uses_contents = matches!(category, Some(Category::Input | Category::Copy | Category::Console))
            || matches!(action, Action::DumpScreen { .. } | Action::Op(PaneOp::EditScrollback));
        let is_reserved = matches!(
            action,
            Action::Session(
                SessionOp::RootView
                    | SessionOp::EndRootView
                    | SessionOp::GoToIncident
                    | SessionOp::ClientPicker
                    | SessionOp::DetachOtherClients
                    | SessionOp::Report(_)
            )
        );
        if is_reserved || uses_contents && pane.is_some_and(|pane| self.shows_root_data(pane, panes)) {
            return Err("permission denied: the root view is not offered to plugins".into());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{invocation::on_pane, panes::tests::placeholders, settings::tests::settings};

    #[test]
    fn the_countdown_runs_only_while_the_view_is_on_without_a_user() {
        let (mut root, start) = (RootView::default(), Instant::now());
        let later = start + Duration::from_secs(100);
        assert_eq!(root.follow_users(false, start), None);
        root.is_on = true;
        assert_eq!(root.follow_users(false, start), Some(start + UNATTENDED_TIMEOUT));
        assert_eq!(root.follow_users(false, later), Some(start + UNATTENDED_TIMEOUT));
        assert_eq!(root.follow_users(true, later), None);
        assert_eq!(root.follow_users(false, later), Some(later + UNATTENDED_TIMEOUT));
    }

    #[test]
    fn a_pane_opened_from_root_data_is_hidden_from_plugins() {
        let dir = tempfile::tempdir().unwrap();
        let (mut model, panes) = placeholders(&settings(dir.path(), ""), &["first", "second", "third"]);
        (1..=3).for_each(|id| model.set_title(PaneId(id), "sshd".to_owned()));
        let mut root = RootView {
            panes: [PaneId(1)].into(),
            ..RootView::default()
        };
        let tab = model.pane_tab(PaneId(2));
        root.inherit(
            PaneId(1),
            &ActionOutput {
                created_tab: tab,
                ..ActionOutput::default()
            },
            &model,
            &panes,
        );
        assert_eq!(
            [2, 3].map(|id| root.public_title(PaneId(id), &model, &panes)),
            ["second", "sshd"]
        );
        assert_eq!(root.public_tab_name(model.tab(tab.unwrap()).unwrap()), "first");
        let may_type = |id| {
            let invocation = on_pane(PaneId(id), Action::WriteChars("x".to_owned()));
            root.check_plugin_action(&invocation, &model, &panes).is_ok()
        };
        assert_eq!([2, 3].map(may_type), [false, true]);
    }
}
