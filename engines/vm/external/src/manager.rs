//! The programs that manage guests.

use serde::{Deserialize, Serialize};

/// The program through which a guest is controlled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Manager {
    /// libvirt's `qemu:///system`.
    Libvirt,
    /// libvirt's `qemu:///session` of this user.
    Session,
    /// QEMU's own monitor.
    #[default]
    Qemu,
    /// Firecracker's API.
    Firecracker,
    /// Quarterdeck. A [`crate::Scanner`] does not list these.
    Qd,
}

impl Manager {
    /// Returns the name, which also starts the IDs of its guests.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Libvirt => "libvirt",
            Self::Session => "session",
            Self::Qemu => "qemu",
            Self::Firecracker => "firecracker",
            Self::Qd => "qd",
        }
    }

    /// Returns whether it is the system's or the user's libvirt.
    #[must_use]
    pub fn is_libvirt(self) -> bool {
        matches!(self, Self::Libvirt | Self::Session)
    }
}
