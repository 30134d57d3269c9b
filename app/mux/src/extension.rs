//! Actions that [`Action`] has no variant for. It is exhaustive, so a new variant would break programs that match on it.
//!
//! Each is carried as [`SessionOp::Switch`] to a reserved name: a NUL, which no session's name can contain, followed by
//! the action's name. Only this module knows that encoding.

use crate::{Action, SessionOp};

/// An action without a variant of its own in [`Action`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extension {
    /// Start the root view, or offer to end it if it is on.
    RootView,
    /// End the root view.
    EndRootView,
    /// Go to the service that the newest incident harms, or to its finding.
    GoToIncident,
    /// List the attached clients, and detach the chosen one.
    ClientPicker,
    /// Detach every client but the one in use.
    DetachOtherClients,
}

impl Extension {
    /// Returns the action's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::RootView => "root-view",
            Self::EndRootView => "end-root-view",
            Self::GoToIncident => "go-to-incident",
            Self::ClientPicker => "client-picker",
            Self::DetachOtherClients => "detach-other-clients",
        }
    }

    /// Returns the extension that an action carries.
    #[must_use]
    pub const fn from_action(action: &Action) -> Option<Self> {
        match action {
            Action::Session(op) => Self::from_session_op(op),
            _ => None,
        }
    }

    pub(crate) const fn from_session_op(op: &SessionOp) -> Option<Self> {
        let SessionOp::Switch(name) = op else { return None };
        match name.as_bytes() {
            b"\0root-view" => Some(Self::RootView),
            b"\0end-root-view" => Some(Self::EndRootView),
            b"\0go-to-incident" => Some(Self::GoToIncident),
            b"\0client-picker" => Some(Self::ClientPicker),
            b"\0detach-other-clients" => Some(Self::DetachOtherClients),
            _ => None,
        }
    }
}

impl From<Extension> for Action {
    fn from(extension: Extension) -> Self {
        Self::Session(SessionOp::Switch(format!("\0{}", extension.name())))
    }
}
