//! The settings of an instance that are not part of Firecracker's VM configuration.

use std::path::PathBuf;

use qd_core::Wake;
use qd_vm::Seccomp;

/// Instance settings.
#[derive(Clone)]
pub struct Settings {
    /// Its name.
    pub id: String,
    /// Called on new console output and on state changes.
    pub wake: Wake,
    /// Console buffer size in bytes.
    pub console: usize,
    /// The directory that relative paths refer to; empty for the process's own.
    pub cwd: PathBuf,
    /// The action on a guest reset.
    pub on_reboot: OnReboot,
    /// Whether the machine's threads run under seccomp filters.
    pub seccomp: Seccomp,
    /// Whether the boot time that the guest reports is logged: Firecracker's `--boot-timer`.
    pub boot_timer: bool,
}

/// The action on a guest reset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OnReboot {
    /// Stop the machine. This is how Firecracker's guests shut down.
    #[default]
    Stop,
    /// Boot again, unless the host requested a shutdown or the guest ran for less than a second.
    Restart,
}

impl std::str::FromStr for OnReboot {
    type Err = String;

    fn from_str(text: &str) -> Result<OnReboot, String> {
        match text {
            "stop" => Ok(OnReboot::Stop),
            "restart" => Ok(OnReboot::Restart),
            _ => Err(format!(
                "invalid on-reboot value `{text}`: expected `stop` or `restart`"
            )),
        }
    }
}

impl Settings {
    /// Returns the default settings, with a 256 KiB console buffer.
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
