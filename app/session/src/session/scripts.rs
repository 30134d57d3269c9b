//! Guards the pane in which a user works from the scripts in other panes.
//!
//! An action without a target means the focused pane. If a user has moved the focus while a script ran, that is not the
//! pane which its author meant, so an action that closes it or types into it waits for the user's answer.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use qd_mux::{Action, Arrange, Invocation, PaneId, Scope, SessionOp, Target};
use qd_os::text::escape_line;
use qd_proto::{ActionReply, ActionRequest, CallerEnvironment};
use qd_ui::{Confirm, ConfirmKind};

use super::Session;
use crate::{chrome::Purpose, error::Result, invocation, overlays::confirm};

const REFUSAL: &str = "not confirmed: a user has moved the focus to another pane; \
    name the target, for example with --pane-id \"$QD_PANE_ID\"";

/// A parsed `qd action` request.
pub(super) struct ScriptRequest {
    pub(super) client: u32,
    pub(super) message: ActionRequest,
    pub(super) invocation: Invocation,
    pub(super) caller: Option<CallerEnvironment>,
}

struct HeldRequest {
    request: ScriptRequest,
    /// The panes that it would have ended when the question opened.
    ended: Vec<PaneId>,
    /// Alive while the question is open.
    question: Weak<()>,
}

#[derive(Default)]
pub(super) struct ScriptGuard {
    /// The focused pane after the last input of a user.
    user_focus: Option<PaneId>,
    /// The pane that the scripts of each pane have focused since a user last moved the focus.
    script_focus: BTreeMap<PaneId, PaneId>,
    held: Vec<HeldRequest>,
}

impl ScriptGuard {
    /// Records the focused pane before and after a user's input.
    pub(super) fn note_user_input(&mut self, before: Option<PaneId>, after: Option<PaneId>) {
        self.user_focus = after;
        if before != after {
            self.script_focus.clear();
        }
    }

    /// Records the focus after a script's action. A step from a pane that the script did not expect does not count.
    pub(super) fn note_action(&mut self, origin: PaneId, action: &Action, before: PaneId, after: PaneId) {
        let name = action.name();
        let names_pane = name == "focus-pane-id" || name.starts_with("go-to-tab");
        let opens_pane = matches!(name, "new-pane" | "new-tab" | "edit");
        if names_pane || before != after && (opens_pane || self.expects(origin, before)) {
            self.script_focus.insert(origin, after);
        }
    }

    /// Returns whether a script in the pane `origin` can know that this pane has the focus.
    fn expects(&self, origin: PaneId, focused: PaneId) -> bool {
        focused == origin
            || self.user_focus.is_none_or(|pane| pane == origin)
            || self.script_focus.get(&origin) == Some(&focused)
    }
}

impl Session {
    /// Returns whether a request would end, erase or type into a pane only because a user has focused it.
    pub(super) fn reaches_user_pane(&self, request: &ScriptRequest) -> bool {
        let Some((origin, focused)) = request.message.from_pane.map(PaneId).zip(self.model.focused()) else {
            return false;
        };
        if request.invocation.target != Target::default() || self.scripts.expects(origin, focused) {
            return false;
        }
        let is_other_tab = self.model.pane_tab(origin) != self.model.pane_tab(focused);
        match &request.invocation.action {
            Action::CloseTab => is_other_tab,
            Action::Arrange(Arrange::OverrideLayout { scope, .. }) => *scope == Scope::ActiveTab && is_other_tab,
            Action::Write(_)
            | Action::WriteChars(_)
            | Action::SendKeys(_)
            | Action::Paste(_)
            | Action::ClearScrollback
            | Action::Session(SessionOp::PasteBuffer(_)) => true,
            _ => !confirm::ended_panes(&request.invocation, &self.settings, &self.model).is_empty(),
        }
    }

    /// Asks the user about a request. Returns its reply if no user is attached.
    pub(super) fn hold_request(&mut self, mut request: ScriptRequest) -> Option<ActionReply> {
        if !self.clients.has_user() {
            return Some(invocation::failure(1, REFUSAL.to_owned()));
        }
        let (origin, action) = (
            request.message.from_pane.unwrap_or_default(),
            request.invocation.action.name(),
        );
        let focused = self.model.focused().and_then(|id| self.model.pane(id));
        let label = escape_line(focused.map_or("", |info| info.label()));
        let text = format!("A command in pane {origin} wants to run {action} here, in {label}. Allow it?");
        // The question interrupts the user's typing, so no single key may confirm it.
        let kind = ConfirmKind::TypeName("yes".to_owned());
        let token = Arc::new(());
        request.invocation = confirm::bind(request.invocation, &self.model);
        self.scripts.held.push(HeldRequest {
            ended: confirm::ended_panes(&request.invocation, &self.settings, &self.model),
            question: Arc::downgrade(&token),
            request,
        });
        let detail = "It names no pane, and you have moved the focus. Esc refuses.";
        self.chrome
            .open(Purpose::Request(token).with(Confirm::new(text, detail, kind)));
        None
    }

    /// Runs the request whose question was confirmed, unless its caller has gone.
    pub(super) fn run_held_request(&mut self, token: &Arc<()>) {
        let is_confirmed = |held: &mut HeldRequest| held.question.ptr_eq(&Arc::downgrade(token));
        let held = self.scripts.held.extract_if(.., is_confirmed).next();
        let Some(HeldRequest { request, ended, .. }) =
            held.filter(|held| self.clients.get(held.request.client).is_some())
        else {
            return;
        };
        let (client, origin) = (request.client, request.message.from_pane.map(PaneId));
        self.scripts
            .script_focus
            .extend(origin.zip(request.invocation.target.pane));
        let reply = match self.check_ends_only(&request.invocation, &ended) {
            Ok(()) => self.execute_request(request),
            Err(error) => Some(invocation::reply(Err(error))),
        };
        if let Some(reply) = reply {
            self.clients.reply(client, reply);
        }
    }

    /// Fails the requests whose question was closed, or has no user left to answer it.
    pub(super) fn refuse_held_requests(&mut self) {
        let is_refused = |held: &mut HeldRequest| held.question.strong_count() == 0 || !self.clients.has_user();
        for held in Vec::from_iter(self.scripts.held.extract_if(.., is_refused)) {
            self.clients
                .reply(held.request.client, invocation::failure(1, REFUSAL.to_owned()));
        }
    }

    /// Fails if a confirmed action would now end a pane that its question did not cover.
    pub(super) fn check_ends_only(&self, invocation: &Invocation, shown: &[PaneId]) -> Result<()> {
        let ended = confirm::ended_panes(invocation, &self.settings, &self.model);
        if ended.iter().all(|pane| shown.contains(pane)) {
            return Ok(());
        }
        Err("cancelled: the panes changed while the question was open".into())
    }
}
