//! Chooses between KVM and an installed QEMU, and explains how to get one of them.

use std::fmt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::probe::{self, ProbeError};

const PROGRAM: &str = "qemu-system-x86_64";
/// Red Hat's build, which has no `microvm` machine and no virtio-mmio.
const RED_HAT_PROGRAM: &str = "/usr/libexec/qemu-kvm";
/// The command that installs [`PROGRAM`], by the IDs in `os-release`. Empty where no package has it.
const INSTALL_COMMANDS: [(&[&str], &str); 6] = [
    (&["debian", "ubuntu"], "apt install qemu-system-x86"),
    (&["rhel", "centos", "ol", "amzn"], ""),
    (&["fedora"], "dnf install qemu-system-x86-core"),
    (&["arch"], "pacman -S qemu-system-x86"),
    (&["alpine"], "apk add qemu-system-x86_64"),
    (&["suse", "opensuse"], "zypper install qemu-x86"),
];

/// The engine that is to run a guest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum EngineChoice {
    /// Ours where KVM works, and otherwise QEMU.
    Auto,
    /// Ours, on KVM.
    #[default]
    Kvm,
    /// QEMU's emulator.
    Qemu,
}

/// The reason why the chosen engine cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ChoiceError {
    /// The name of the engine is unknown.
    #[error("invalid engine `{0}`: expected auto, kvm or qemu")]
    Invalid(String),
    /// KVM is required and unavailable.
    #[error(transparent)]
    Kvm(#[from] ProbeError),
    /// QEMU is required and not installed.
    #[error("{PROGRAM} not found: {}", install_advice())]
    Qemu,
    /// Neither is available.
    #[error("cannot run VMs without KVM or QEMU: {} ({})", install_advice(), kvm_obstacle(.0))]
    Neither(ProbeError),
}

/// An installed QEMU. It displays as the notice for the users of its guests.
#[derive(Debug)]
pub struct Emulator {
    pub(super) program: PathBuf,
    /// The reason for the fallback, unless QEMU was requested.
    kvm_error: Option<ProbeError>,
}

impl std::str::FromStr for EngineChoice {
    type Err = ChoiceError;

    fn from_str(text: &str) -> Result<Self, ChoiceError> {
        match text {
            "auto" => Ok(Self::Auto),
            "kvm" => Ok(Self::Kvm),
            "qemu" => Ok(Self::Qemu),
            _ => Err(ChoiceError::Invalid(text.to_owned())),
        }
    }
}

impl EngineChoice {
    /// Returns the name that flags and layouts use.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Kvm => "kvm",
            Self::Qemu => "qemu",
        }
    }

    /// Returns the choice for a machine behind Firecracker's API, whose clients would not notice a fallback.
    #[must_use]
    pub const fn without_fallback(self) -> Self {
        match self {
            Self::Auto => Self::Kvm,
            chosen => chosen,
        }
    }

    /// Returns the emulator to use, or `None` for KVM. This starts no program.
    /// Fails if no permitted engine is available.
    pub fn emulator(self) -> Result<Option<Emulator>, ChoiceError> {
        let kvm_error = match (self != Self::Qemu).then(probe::host) {
            Some(Ok(_)) => return Ok(None),
            Some(Err(error)) if self == Self::Kvm => return Err(error.into()),
            probed => probed.and_then(Result::err),
        };
        match find_program() {
            Some(program) => Ok(Some(Emulator { program, kvm_error })),
            None => Err(kvm_error.map_or(ChoiceError::Qemu, ChoiceError::Neither)),
        }
    }
}

impl fmt::Display for Emulator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kvm_error {
            Some(error) => write!(f, "emulated by QEMU: {}", kvm_obstacle(error)),
            None => f.write_str("emulated by QEMU, as requested"),
        }
    }
}

/// Returns why KVM is not used. A missing device gets no advice, because most servers without one cannot get it.
fn kvm_obstacle(error: &ProbeError) -> String {
    match error {
        ProbeError::Device => "this machine has no /dev/kvm".to_owned(),
        _ => error.to_string(),
    }
}

fn find_program() -> Option<PathBuf> {
    let search_path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin".into());
    let is_executable = |file: std::fs::Metadata| file.is_file() && file.permissions().mode() & 0o111 != 0;
    std::env::split_paths(&search_path)
        .map(|dir| dir.join(PROGRAM))
        .find(|path| path.is_absolute() && path.metadata().is_ok_and(is_executable))
}

/// Returns the command for the distribution itself, or else for the closest one that it derives from.
fn install_command(os_release: &str) -> Option<&'static str> {
    let value = |key: &str| os_release.lines().find_map(|line| line.strip_prefix(key));
    let values = ["ID=", "ID_LIKE="].into_iter().filter_map(value);
    let mut ids = values.flat_map(|ids| ids.trim_matches(['"', '\'']).split(' '));
    let (_, command) = ids.find_map(|id| INSTALL_COMMANDS.into_iter().find(|(known, _)| known.contains(&id)))?;
    Some(command).filter(|command| !command.is_empty())
}

fn install_advice() -> String {
    let os_release = std::fs::read_to_string("/etc/os-release").unwrap_or_default();
    match install_command(&os_release) {
        Some(command) => format!("run `{}{command}`", qd_root::sudo_prefix()),
        None if Path::new(RED_HAT_PROGRAM).exists() => {
            format!("install upstream's {PROGRAM}; {RED_HAT_PROGRAM} lacks the microvm machine")
        }
        None => format!("install {PROGRAM}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_package_follows_the_closest_known_distribution() {
        for (os_release, manager) in [
            ("VERSION_ID=\"12\"\nID=debian\n", Some("apt")),
            ("ID=linuxmint\nID_LIKE=\"ubuntu debian\"\n", Some("apt")),
            ("ID=fedora\n", Some("dnf")),
            ("ID=\"opensuse-leap\"\nID_LIKE=\"suse opensuse\"\n", Some("zypper")),
            ("ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\n", None),
            ("", None),
        ] {
            let found = install_command(os_release).and_then(|command| command.split(' ').next());
            assert_eq!(found, manager, "{os_release}");
        }
    }

    #[test]
    fn a_fallback_still_explains_how_to_get_access_to_kvm() {
        let emulator = Emulator {
            program: PathBuf::new(),
            kvm_error: Some(ProbeError::Permission),
        };
        assert!(emulator.to_string().ends_with(&ProbeError::Permission.to_string()));
    }
}
