//! The depth of a scan: whether it may query the guests' managers, and for how long.

use std::time::Duration;

use crate::Guest;

pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The sources that a scan may use.
#[derive(Clone, Copy)]
pub(crate) enum Depth<'a> {
    Files,
    /// Also virsh, monitors and APIs. The function gets the peer's name before each query, and may forbid it.
    Managers(&'a dyn Fn(&str) -> bool),
}

pub(crate) const ALL_MANAGERS: Depth<'static> = Depth::Managers(&|_| true);

impl Depth<'_> {
    pub(crate) fn has_managers(self) -> bool {
        matches!(self, Self::Managers(_))
    }

    pub(crate) fn permits(self, guest: &Guest) -> bool {
        match self {
            Self::Files => false,
            Self::Managers(permit) if guest.manager.is_libvirt() => permit("libvirt"),
            Self::Managers(permit) => permit(&format!("the manager of guest {}", guest.name)),
        }
    }
}
