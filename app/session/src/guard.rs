//! A session that was started under `qd --read-only`. It shows the machine, but runs no shell, server, pipe, hook or
//! plugin. It is never saved, so that it cannot replace the saved state of another session with its name.

use qd_kit::guard::{Access, READ_ONLY_VARIABLE, is_read_only, refusal};
use qd_mux::{Action, PaneSpec};
use qd_pane::guard::{action_access, opened_pane, pane_access};
use qd_proto::{Attach, AttachMode};
use qd_ui::{Role, bars::StatusItem};

use crate::error::Result;

/// The text in place of a layout's shell.
pub(crate) const NO_SHELL: &str = "This session was started with --read-only, so it runs no shell or program.";

/// Fails in a read-only session. `subject` names what would change something.
pub(crate) fn check_change(subject: &str) -> Result<()> {
    if is_read_only() {
        return Err(refusal(subject).into());
    }
    Ok(())
}

/// Fails if a read-only session must not open a pane.
pub(crate) fn check_pane(spec: &PaneSpec) -> Result<()> {
    if !is_read_only() || pane_access(spec) == Some(Access::Read) {
        return Ok(());
    }
    match spec.kind.as_str() {
        PaneSpec::TERMINAL => check_change("a shell or program"),
        kind => check_change(&format!("this {kind} pane")),
    }
}

/// Fails if a read-only session must not run an action.
pub(crate) fn check_action(action: &Action) -> Result<()> {
    if is_read_only() && action_access(action) == Access::Change {
        return check_change(&format!("the action `{}`", action.name()));
    }
    opened_pane(action).map_or(Ok(()), check_pane)
}

/// Returns the mode of a client. One under the guard asks only to watch, which is safe with any server of any release.
/// A read-only session lets it type.
pub(crate) fn attach_mode(attach: &Attach) -> AttachMode {
    if is_read_only() && attach.env.iter().any(|(name, _)| name == READ_ONLY_VARIABLE) {
        AttachMode::Interactive
    } else {
        attach.mode
    }
}

/// Returns the mark in the status line.
pub(crate) fn status() -> Option<StatusItem> {
    is_read_only().then(|| StatusItem {
        text: "READ-ONLY".to_owned(),
        role: Role::TextWarn,
    })
}
