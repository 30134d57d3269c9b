//! The settings of an instance that are not part of Firecracker's VM configuration.

use std::path::PathBuf;

use qd_core::Wake;
use qd_vm::Seccomp;

/// What an instance is given.
#[derive(Clone)]
pub struct Settings {
    /// Its name.
    pub id: String,
    /// Called when its console has something new, or it has changed.
    pub wake: Wake,
    /// Bytes of its console that are kept.
    pub console: usize,
    /// The directory that relative paths refer to; empty for the process's own.
    pub cwd: PathBuf,
    /// What a reset by the guest does.
    pub on_reboot: OnReboot,
    /// Whether the machine's threads are filtered.
    pub seccomp: Seccomp,
    /// Whether the boot time that the guest reports is logged: Firecracker's `--boot-timer`.
    pub boot_timer: bool,
}

/// What a reset by the guest does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OnReboot {
    /// The machine ends. This is how Firecracker's guests shut down.
    #[default]
    Stop,
    /// It boots again, unless the host asked it to shut down or it ran for less than a second.
    Restart,
}

impl std::str::FromStr for OnReboot {
    type Err = String;

    fn from_str(text: &str) -> Result<OnReboot, String> {
        match text {
            "stop" => Ok(OnReboot::Stop),
            "restart" => Ok(OnReboot::Restart),
            _ => Err(format!("on-reboot is `stop` or `restart`, not `{text}`")),
        }
    }
}

impl Settings {
    /// A name and what to call; 256 KiB of console.
    pub fn new(id: &str, wake: Wake) -> Settings {
        Settings {
            id: id.to_owned(),
            wake,
            console: 256 << 10,
            cwd: PathBuf::new(),
            on_reboot: OnReboot::Stop,
            seccomp: Seccomp::Enabled,
            boot_timer: false,
        }
    }
}

impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings").field("id", &self.id).finish_non_exhaustive()
    }
}
