//! Changes a guest's state through its manager.

use std::time::Duration;

use rustix::process::{PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};

use crate::{Error, Guest, Manager, Problem, State, firecracker, monitor::Connection, process::Process};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// A snapshot includes the guest's memory.
pub(crate) const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(1800);

/// A change to a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Boots a guest that is off.
    Start,
    /// Stops its vCPUs.
    Pause,
    /// Lets them continue.
    Resume,
    /// Presses its power button. The guest may ignore that.
    ShutDown,
    /// Requests an orderly reboot. The guest may ignore that.
    Reboot,
    /// Presses its reset button.
    Reset,
    /// Cuts its power.
    ForceOff,
    /// Makes libvirt start it with the host.
    EnableAutostart,
    /// Reverses [`Operation::EnableAutostart`].
    DisableAutostart,
    /// Makes libvirt take a snapshot, which it names by the time.
    Snapshot,
}

impl Operation {
    /// Returns the words that precede the guest's name in a question.
    #[must_use]
    pub fn verb(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::ShutDown => "shut down",
            Self::Reboot => "reboot",
            Self::Reset => "reset",
            Self::ForceOff => "force off",
            Self::EnableAutostart => "enable autostart of",
            Self::DisableAutostart => "disable autostart of",
            Self::Snapshot => "take a snapshot of",
        }
    }

    /// Returns what is known once the manager has accepted it.
    #[must_use]
    pub fn outcome(self) -> &'static str {
        match self {
            Self::Start => "started",
            Self::Pause => "paused",
            Self::Resume => "resumed",
            Self::ShutDown => "shutdown requested; the guest may take a while, or ignore it",
            Self::Reboot => "reboot requested; the guest may take a while, or ignore it",
            Self::Reset => "reset",
            Self::ForceOff => "forced off",
            Self::EnableAutostart => "autostart enabled",
            Self::DisableAutostart => "autostart disabled",
            Self::Snapshot => "snapshot taken",
        }
    }

    /// Returns whether the guest loses what it has not written to its disks.
    #[must_use]
    pub fn loses_data(self) -> bool {
        matches!(self, Self::Reset | Self::ForceOff)
    }

    fn qm_command(self, id: u32) -> String {
        let (verb, rest) = match self {
            Self::Pause => ("suspend", ""),
            Self::ShutDown => ("shutdown", ""),
            Self::ForceOff => ("stop", ""),
            Self::EnableAutostart => ("set", " --onboot 1"),
            Self::DisableAutostart => ("set", " --onboot 0"),
            Self::Snapshot => ("snapshot", " NAME"),
            Self::Start | Self::Resume | Self::Reboot | Self::Reset => (self.verb(), ""),
        };
        format!("qm {verb} {id}{rest}")
    }

    fn virsh_command(self) -> &'static [&'static str] {
        match self {
            Self::Start => &["start"],
            Self::Pause => &["suspend"],
            Self::Resume => &["resume"],
            Self::ShutDown => &["shutdown"],
            Self::Reboot => &["reboot"],
            Self::Reset => &["reset"],
            Self::ForceOff => &["destroy"],
            Self::EnableAutostart => &["autostart"],
            Self::DisableAutostart => &["autostart", "--disable"],
            Self::Snapshot => &["snapshot-create-as", "--atomic"],
        }
    }
}

impl Guest {
    /// Returns why an operation is impossible, as far as that is known without trying it.
    #[must_use]
    pub fn refusal(&self, operation: Operation) -> Option<String> {
        use Operation::{
            DisableAutostart, EnableAutostart, ForceOff, Pause, Reboot, Reset, Resume, ShutDown, Snapshot, Start,
        };
        // The monitor would bypass Proxmox's locks for backups and migrations, and its HA manager.
        if let Some(id) = self.proxmox_id {
            return Some(format!("Proxmox manages it; run `{}`", operation.qm_command(id)));
        }
        let fits_state = match (self.manager, operation) {
            (Manager::Firecracker, ForceOff) | (Manager::Qd, Reset) => return None,
            _ if self.uncontrollable.is_some() => return self.uncontrollable.clone(),
            (Manager::Firecracker, Reset) => return Some("Firecracker cannot reset a guest".to_owned()),
            (manager, Reboot | EnableAutostart | DisableAutostart | Snapshot) if !manager.is_libvirt() => {
                return Some("that needs a guest of libvirt".to_owned());
            }
            (_, ShutDown | Reboot) if matches!(self.problem, Some(Problem::Panicked(_))) => {
                return Some("its kernel has panicked and cannot react; reset it or force it off".to_owned());
            }
            (_, EnableAutostart | DisableAutostart | Snapshot) => true,
            // These start a guest by resetting it, which must never hit a running one.
            (Manager::Qemu | Manager::Qd, Start) => self.state == State::ShutOff,
            _ if self.state == State::Unknown => true,
            (_, Start) => self.state == State::ShutOff,
            (_, Pause | ShutDown | Reboot) => self.state == State::Running,
            (_, Resume) => matches!(self.state, State::Paused | State::Suspended),
            (_, Reset | ForceOff) => self.state != State::ShutOff || self.manager == Manager::Qemu,
        };
        (!fits_state).then(|| format!("its state is {}", self.state.as_str()))
    }

    pub(crate) fn perform(&self, operation: Operation) -> Result<(), Error> {
        self.refusal(operation).map(Error::Failed).map_or(Ok(()), Err)?;
        let is_wakeup = (operation, self.state) == (Operation::Resume, State::Suspended);
        // After these states, a reset leaves the vCPUs stopped.
        let is_halted = matches!(self.state, State::Crashed | State::ShutOff);
        if let (Some(virsh), Some(uuid)) = (&self.access.virsh, &self.uuid) {
            let timeout = if operation == Operation::Snapshot {
                SNAPSHOT_TIMEOUT
            } else {
                TIMEOUT
            };
            let run = |command: &[&str]| virsh.run(&[command, &["--domain", uuid]].concat(), timeout).map(drop);
            run(if is_wakeup {
                &["dompmwakeup"]
            } else {
                operation.virsh_command()
            })?;
            return if operation == Operation::Reset && is_halted {
                run(&["resume"])
            } else {
                Ok(())
            };
        }
        let process = self.access.process.as_ref().ok_or(Error::Changed)?;
        if self.manager == Manager::Firecracker {
            let (method, path, body) = match operation {
                Operation::Start => ("PUT", "/actions", r#"{"action_type":"InstanceStart"}"#),
                Operation::ShutDown => ("PUT", "/actions", r#"{"action_type":"SendCtrlAltDel"}"#),
                Operation::Pause => ("PATCH", "/vm", r#"{"state":"Paused"}"#),
                Operation::Resume => ("PATCH", "/vm", r#"{"state":"Resumed"}"#),
                Operation::ForceOff => return kill(process),
                _ => return Err("unsupported by Firecracker".into()),
            };
            return firecracker::request(process, method, path, body, TIMEOUT).map(drop);
        }
        let commands: &[&str] = match operation {
            Operation::Pause => &["stop"],
            Operation::Resume if is_wakeup => &["system_wakeup"],
            Operation::Resume => &["cont"],
            Operation::ShutDown => &["system_powerdown"],
            Operation::Start | Operation::Reset if exits_at_reset(process) => {
                return Err("QEMU was started with -no-reboot, so a reset would end it".into());
            }
            Operation::Start | Operation::Reset if is_halted => &["system_reset", "cont"],
            Operation::Reset => &["system_reset"],
            Operation::ForceOff => &["quit"],
            _ => return Err("unsupported by QEMU's monitor".into()),
        };
        commands
            .iter()
            .try_for_each(|it| Connection::open(&self.access.monitors, process, TIMEOUT)?.execute(it))
    }
}

fn exits_at_reset(process: &Process) -> bool {
    process
        .args
        .iter()
        .any(|it| it.ends_with("-no-reboot") || it.contains("reboot=shutdown"))
}

/// Kills Firecracker, whose API has no request for that.
fn kill(process: &Process) -> Result<(), Error> {
    let failed = |error| Error::io(format_args!("process {}", process.pid), error);
    let pid = qd_os::process::to_pid(process.pid).ok_or(Error::Changed)?;
    let pidfd = pidfd_open(pid, PidfdFlags::empty()).map_err(failed)?;
    if !process.is_alive() {
        return Err(Error::Changed);
    }
    pidfd_send_signal(pidfd, Signal::KILL).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_never_resets_a_guest_that_may_be_running() {
        for (state, is_refused) in [(State::Unknown, true), (State::Running, true), (State::ShutOff, false)] {
            let guest = Guest {
                state,
                ..Guest::default()
            };
            assert_eq!(guest.refusal(Operation::Start).is_some(), is_refused);
        }
    }
}
