//! The pane options in which a tab's state is saved, so that it survives an upgrade and a restore.

use qd_mux::{Model, PaneId, PaneSpec};
use qd_pane::companions::Role;

use crate::panes::is_session_option;

/// The leader's option with its [`qd_pane::companions::Companions::subject`].
pub(super) const SUBJECT: &str = "companions-of";
/// The leader's option with the roles that the user has closed, separated by commas.
pub(super) const CLOSED: &str = "companions-closed";
/// The leader's option that is [`MANUAL`] while the user has arranged the tab.
pub(super) const LAYOUT: &str = "companions-layout";
pub(super) const MANUAL: &str = "manual";

pub(super) fn get<'m>(model: &'m Model, pane: PaneId, name: &str) -> Option<&'m str> {
    model.pane(pane)?.spec.args.get(name).map(String::as_str)
}

/// Sets an option, or removes it if `value` is empty. Returns whether it changed.
pub(super) fn set(model: &mut Model, pane: PaneId, name: &str, value: &str) -> bool {
    let is_changed = get(model, pane, name).unwrap_or_default() != value;
    let Some(info) = model.pane(pane).filter(|_| is_changed) else {
        return false;
    };
    let mut spec = info.spec.clone();
    if value.is_empty() {
        spec.args.remove(name);
    } else {
        spec.args.insert(name.to_owned(), value.to_owned());
    }
    model.describe(pane, spec);
    true
}

/// Returns the roles that the user has closed in a leader's tab.
pub(super) fn closed_roles(model: &Model, leader: PaneId) -> Vec<Role> {
    let names = get(model, leader, CLOSED).unwrap_or_default();
    let is_closed = |role: &Role| names.split(',').any(|name| name == role.as_str());
    Role::ALL.into_iter().filter(is_closed).collect()
}

/// Returns whether two specs have the same kind and options, apart from those that the session adds.
pub(super) fn has_same_options(one: &PaneSpec, other: &PaneSpec) -> bool {
    let is_own = |(name, _): &(&String, &String)| !is_session_option(name);
    one.kind == other.kind && one.args.iter().filter(is_own).eq(other.args.iter().filter(is_own))
}

/// Returns whether a pane that may have been saved and restored is the wanted one.
pub(super) fn is_same_pane(open: &PaneSpec, wanted: &PaneSpec) -> bool {
    // A terminal without a directory is saved with the one that it got.
    let has_same_dir = wanted.cwd.is_none() || open.cwd == wanted.cwd;
    let has_same_program = open.command == wanted.command && has_same_dir;
    has_same_program && open.name == wanted.name && has_same_options(open, wanted)
}
