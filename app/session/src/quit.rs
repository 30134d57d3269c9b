//! `q` and Ctrl-C in a view: they return to whatever opened it, and stop no work without a question.

use qd_mux::{Action, Model, PaneId, PaneSpec};
use qd_tty::{Key, KeyEvent, KeyKind, Mods};
use qd_ui::{Confirm, ConfirmKind};

use crate::{
    chrome::{OpenOverlay, Purpose},
    companions::FollowedTabs,
    panes::{Panes, Slot},
    root,
    settings::Settings,
};

/// The view that a tool was started for, or the shell of a temporary console.
const FIRST_PANE: PaneId = PaneId(1);

/// The origins of views that the model does not know: the commands outside the session that have opened one.
#[derive(Default)]
pub(crate) struct ViewOrigins {
    /// The newest such view, until its command attaches.
    unclaimed: Option<PaneId>,
    /// The others, each with the client of its command.
    claimed: Vec<(u32, PaneId)>,
}

impl ViewOrigins {
    /// Gives the newest view to the client that has just attached.
    pub(crate) fn claim(&mut self, client: u32) {
        self.claimed.extend(self.unclaimed.take().map(|pane| (client, pane)));
    }

    /// Forgets the views of a client that returns to its shell.
    pub(crate) fn release(&mut self, client: u32) {
        self.claimed.retain(|(other, _)| *other != client);
    }

    /// Records where the command ran that has opened a pane.
    pub(crate) fn note_caller(&mut self, pane: PaneId, caller: Option<PaneId>, model: &mut Model, panes: &Panes) {
        let kind = panes.get(pane).map(|slot| slot.spec().kind.as_str());
        if kind.is_none_or(|kind| [PaneSpec::TERMINAL, PaneSpec::PLUGIN].contains(&kind)) {
            return;
        }
        match caller {
            Some(caller) => model.set_caller(pane, caller),
            None => self.unclaimed = Some(pane),
        }
    }

    /// Returns where `q` leads a client from a view, or `None` if it does nothing there.
    pub(crate) fn destination(
        &self,
        client: u32,
        id: PaneId,
        model: &Model,
        panes: &Panes,
        followed: &FollowedTabs,
        settings: &Settings,
    ) -> Option<Destination> {
        let is_tool = settings.tool().is_some();
        if settings.is_replay() || is_tool && (id == FIRST_PANE || panes.count(model) == 1) {
            return Some(Destination::Exit);
        }
        if let Some(leader) = followed.leader_of(id) {
            return Some(Destination::Leader(leader));
        }
        if self.claimed.contains(&(client, id)) {
            return Some(Destination::Outside);
        }
        let opener = model.opener(id).or(is_tool.then_some(FIRST_PANE));
        let caller = model.caller(id).map(Destination::Caller);
        let exit = settings.is_temporary().then_some(Destination::Exit);
        let other_tab = (followed.is_leader(id) && model.tabs().len() > 1).then_some(Destination::OtherTab);
        caller.or(opener.map(Destination::Opener)).or(exit).or(other_tab)
    }
}

/// The place that `q` leads to from a view.
#[derive(Clone, Copy)]
pub(crate) enum Destination {
    /// The end of a tool, a replay or the demo.
    Exit,
    /// The shell from which the client attached.
    Outside,
    /// The pane whose command opened the view.
    Caller(PaneId),
    /// The view in which a key opened this one.
    Opener(PaneId),
    /// The pane that this one follows. Both stay open.
    Leader(PaneId),
    /// Another tab, once this one is closed. It is for a leader whose origin is unknown, as after a restore.
    OtherTab,
}

impl Destination {
    /// Returns the label of `q` in the bar for this pane.
    pub(crate) fn label(self, id: PaneId, panes: &Panes, settings: &Settings) -> Option<&'static str> {
        match self {
            _ if !panes.get(id).is_some_and(is_browsing) => None,
            // The bar of a console already offers Esc for this.
            Self::Opener(_) => settings.tool().map(|_| "back"),
            Self::Leader(_) => Some("back"),
            Self::OtherTab => Some("close"),
            Self::Outside | Self::Caller(_) if panes.is_service(id) => Some("to shell"),
            _ => Some("quit"),
        }
    }
}

/// Returns whether a pane takes no text, so that `q` is free.
fn is_browsing(slot: &Slot) -> bool {
    let has_rows = slot.navigates() || slot.is_deferred();
    !slot.is_alive() || has_rows && !slot.pane().controls().prompts()
}

pub(crate) fn is_quit_key(key: &KeyEvent) -> bool {
    let chord = key.chord();
    let is_q = chord.key == Key::Char('q') && chord.mods.is_empty();
    key.kind == KeyKind::Press && (is_q || chord.key == Key::Char('c') && chord.mods == Mods::CTRL)
}

/// Returns why a tool's view did not open, unless the root view can still open it.
pub(crate) fn tool_error(panes: &Panes, settings: &Settings) -> Option<String> {
    let pane = settings.tool().and(panes.pane(FIRST_PANE))?;
    let error = pane.is_dead().then(|| pane.screen_text().trim_end().to_owned())?;
    let needs_root = error.to_lowercase().contains("permission denied")
        && qd_root::is_offered()
        && root::has_failed_to_open(FIRST_PANE, panes);
    (!needs_root).then_some(error)
}

/// Returns whether the session is a temporary console whose first shell has exited.
pub(crate) fn has_first_shell_exited(model: &Model, settings: &Settings) -> bool {
    let is_console = settings.is_temporary() && settings.tool().is_none();
    is_console && model.pane(FIRST_PANE).is_none()
}

/// Returns the question before a user leaves the demo, or a tool in which something runs.
pub(crate) fn confirm_exit(action: &Action, model: &Model, panes: &Panes, settings: &Settings) -> Option<OpenOverlay> {
    if *action != Action::Detach || !settings.is_temporary() {
        return None;
    }
    let work = Vec::from_iter(panes.iter().filter_map(|(id, _)| panes.work_in(id, model, settings)));
    let text = match settings.tool() {
        Some(_) if work.is_empty() => return None,
        Some(_) => format!("Still running: {}. End it and quit?", work.join(", ")),
        None => format!("End the {} and delete its files?", settings.name()),
    };
    let question = Confirm::new(text, "Nothing keeps running after this command.", ConfirmKind::YesNo);
    Some(Purpose::Confirm(vec![Action::Quit.into()]).with(question))
}
