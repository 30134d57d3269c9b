//! The advice that follows a denied operation. It depends on who was denied.

use std::sync::atomic::{AtomicBool, Ordering};

use rustix::thread::{CapabilitySet, capabilities};

static IS_SESSION: AtomicBool = AtomicBool::new(false);

/// The capability that would permit a denied operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Capability {
    /// Opening other users' files and sockets.
    DacOverride,
    /// Signalling other users' processes.
    Kill,
    /// Entering namespaces.
    SysAdmin,
    /// Reading other users' entries in `/proc`.
    SysPtrace,
    /// Reading the kernel's log.
    Syslog,
}

impl Capability {
    fn name_and_set(self) -> (&'static str, CapabilitySet) {
        match self {
            Self::DacOverride => ("CAP_DAC_OVERRIDE", CapabilitySet::DAC_OVERRIDE),
            Self::Kill => ("CAP_KILL", CapabilitySet::KILL),
            Self::SysAdmin => ("CAP_SYS_ADMIN", CapabilitySet::SYS_ADMIN),
            Self::SysPtrace => ("CAP_SYS_PTRACE", CapabilitySet::SYS_PTRACE),
            Self::Syslog => ("CAP_SYSLOG", CapabilitySet::SYSLOG),
        }
    }
}

/// The process that was denied.
#[derive(Clone, Copy)]
enum Caller {
    Command,
    Session,
    SessionWithRootView,
    Root(CapabilitySet),
}

/// Declares this process a session's server, whose user can start the root view.
pub fn offer() {
    IS_SESSION.store(true, Ordering::Relaxed);
}

/// Returns whether the effective user is root.
#[must_use]
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Returns whether starting the root view would give this process more access than it has.
#[must_use]
pub fn is_offered() -> bool {
    IS_SESSION.load(Ordering::Relaxed) && !is_root() && !crate::is_active()
}

/// Returns the start of a suggested command that needs root: `sudo `, or nothing for root.
#[must_use]
pub fn sudo_prefix() -> &'static str {
    if is_root() { "" } else { "sudo " }
}

/// Returns the clause that follows "permission denied; " in a message.
#[must_use]
pub fn remedy(needed: Capability) -> String {
    let caller = if is_root() {
        Caller::Root(capabilities(None).map_or(CapabilitySet::empty(), |sets| sets.effective))
    } else if crate::is_active() {
        Caller::SessionWithRootView
    } else if is_offered() {
        Caller::Session
    } else {
        Caller::Command
    };
    remedy_for(caller, needed)
}

fn remedy_for(caller: Caller, needed: Capability) -> String {
    let (name, set) = needed.name_and_set();
    match caller {
        Caller::Command => "run qd with sudo".to_owned(),
        Caller::Session => "press # for the root view".to_owned(),
        Caller::SessionWithRootView => "the root view has no access either".to_owned(),
        Caller::Root(held) if held.contains(set) => "a security module or sandbox denies root too".to_owned(),
        Caller::Root(_) => format!("in a container, add {name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_is_advised_neither_sudo_nor_a_capability_that_it_has() {
        use Capability::{DacOverride, Kill, SysAdmin, SysPtrace, Syslog};
        for needed in [DacOverride, Kill, SysAdmin, SysPtrace, Syslog] {
            let (name, set) = needed.name_and_set();
            let with = remedy_for(Caller::Root(set), needed);
            assert!(!with.contains("CAP_") && !with.contains("sudo"), "{with}");
            let without = remedy_for(Caller::Root(CapabilitySet::all() - set), needed);
            assert!(without.ends_with(name) && !without.contains("sudo"), "{without}");
        }
        assert!(remedy_for(Caller::Command, Kill).contains("sudo"));
        assert!(remedy_for(Caller::Session, Kill).contains('#'));
    }
}
