//! Guards the pane in which a user works from the scripts in other panes.
//!
//! An action without a target means the focused pane. If a user has moved the focus while a script ran, that is not the
//! pane which its author meant, so an action that closes it or types into it waits for the user's answer.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use qd_mux::{Action, Arrange, Invocation, Model, PaneId, Scope, SessionOp, Target};
use qd_os::text::escape_line;
use qd_proto::{ActionReply, ActionRequest, CallerEnvironment};
use qd_ui::{Confirm, ConfirmKind};

use crate::{
    chrome::{Chrome, Purpose},
    clients::Clients,
    invocation,
    overlays::confirm,
    settings::Settings,
};

const REFUSAL: &str = "not confirmed: a user has moved the focus to another pane; \
    name the target, for example with --pane-id \"$QD_PANE_ID\"";

/// A parsed `qd action` request.
pub(crate) struct ScriptRequest {
    pub(crate) client: u32,
    pub(crate) message: ActionRequest,
    pub(crate) invocation: Invocation,
    pub(crate) caller: Option<CallerEnvironment>,
}

struct HeldRequest {
    request: ScriptRequest,
    /// The panes that it would have ended when the question opened.
    ended: Vec<PaneId>,
    /// Alive while the question is open.
    question: Weak<()>,
}

#[derive(Default)]
pub(crate) struct ScriptGuard {
    /// The focused pane after the last input of a user.
    user_focus: Option<PaneId>,
    /// The pane that the scripts of each pane have focused since a user last moved the focus.
    script_focus: BTreeMap<PaneId, PaneId>,
    held: Vec<HeldRequest>,
}

impl ScriptGuard {
    /// Records the focused pane before and after a user's input.
    pub(crate) fn note_user_input(&mut self, before: Option<PaneId>, after: Option<PaneId>) {
        self.user_focus = after;
        if before != after {
            self.script_focus.clear();
        }
    }

    /// Records the focus after a script's action. A step from a pane that the script did not expect does not count.
    pub(crate) fn note_action(&mut self, origin: PaneId, action: &Action, before: PaneId, after: PaneId) {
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

    /// Returns whether a request would end, erase or type into a pane only because a user has focused it.
    pub(crate) fn reaches_user_pane(&self, request: &ScriptRequest, model: &Model, settings: &Settings) -> bool {
        let Some((origin, focused)) = request.message.from_pane.map(PaneId).zip(model.focused()) else {
            return false;
        };
        if request.invocation.target != Target::default() || self.expects(origin, focused) {
            return false;
        }
        let is_other_tab = model.pane_tab(origin) != model.pane_tab(focused);
        match &request.invocation.action {
            Action::CloseTab => is_other_tab,
            Action::Arrange(Arrange::OverrideLayout { scope, .. }) => *scope == Scope::ActiveTab && is_other_tab,
            Action::Write(_)
            | Action::WriteChars(_)
            | Action::SendKeys(_)
            | Action::Paste(_)
            | Action::ClearScrollback
            | Action::Session(SessionOp::PasteBuffer(_)) => true,
            _ => !confirm::ended_panes(&request.invocation, settings, model).is_empty(),
        }
    }

    /// Asks the user about a request. Returns its reply if no user is attached.
    pub(crate) fn hold(
        &mut self,
        mut request: ScriptRequest,
        model: &Model,
        clients: &Clients,
        settings: &Settings,
        chrome: &mut Chrome,
    ) -> Option<ActionReply> {
        if !clients.has_user() {
            return Some(invocation::failure(1, REFUSAL.to_owned()));
        }
        let (origin, action) = (
            request.message.from_pane.unwrap_or_default(),
            request.invocation.action.name(),
        );
        let focused = model.focused().and_then(|id| model.pane(id));
        let label = escape_line(focused.map_or("", |info| info.label()));
        let text = format!("A command in pane {origin} wants to run {action} here, in {label}. Allow it?");
        // The question interrupts the user's typing, so no single key may confirm it.
        let kind = ConfirmKind::TypeName("yes".to_owned());
        let token = Arc::new(());
        request.invocation = confirm::bind(request.invocation, model);
        self.held.push(HeldRequest {
            ended: confirm::ended_panes(&request.invocation, settings, model),
            question: Arc::downgrade(&token),
            request,
        });
        let detail = "It names no pane, and you have moved the focus. Esc refuses.";
        chrome.open(Purpose::Request(token).with(Confirm::new(text, detail, kind)));
        None
    }

    /// Takes the request whose question was confirmed, unless its caller has gone. A request that would now end other
    /// panes is failed instead.
    pub(crate) fn take_confirmed(
        &mut self,
        token: &Arc<()>,
        model: &Model,
        clients: &mut Clients,
        settings: &Settings,
    ) -> Option<ScriptRequest> {
        let is_confirmed = |held: &mut HeldRequest| held.question.ptr_eq(&Arc::downgrade(token));
        let held = self.held.extract_if(.., is_confirmed).next();
        let HeldRequest { request, ended, .. } = held.filter(|held| clients.get(held.request.client).is_some())?;
        let origin = request.message.from_pane.map(PaneId);
        self.script_focus.extend(origin.zip(request.invocation.target.pane));
        if let Err(error) = confirm::check_ends_only(&request.invocation, &ended, settings, model) {
            clients.reply(request.client, invocation::reply(Err(error)));
            return None;
        }
        Some(request)
    }

    /// Fails the requests whose question was closed, or has no user left to answer it.
    pub(crate) fn refuse_unanswered(&mut self, clients: &mut Clients) {
        let is_refused = |held: &mut HeldRequest| held.question.strong_count() == 0 || !clients.has_user();
        for held in Vec::from_iter(self.held.extract_if(.., is_refused)) {
            clients.reply(held.request.client, invocation::failure(1, REFUSAL.to_owned()));
        }
    }
}
