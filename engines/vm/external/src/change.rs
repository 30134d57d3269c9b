//! The changes that take an argument: libvirt's snapshots, memory and vCPUs.

use roxmltree::Document;
use serde::{Deserialize, Serialize};

use crate::{
    Error, Guest, Operation, State,
    control::{SNAPSHOT_TIMEOUT, TIMEOUT},
    xml::text,
};

/// A quantity that libvirt assigns to a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resource {
    /// Memory, in MiB.
    Memory,
    /// vCPUs.
    Vcpus,
}

/// The time at which a new size applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// The current run.
    Live,
    /// Later runs.
    NextBoot,
    /// The current and later runs.
    Both,
}

impl Scope {
    /// Returns the words for a question or result.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Self::Live => "live, until it is shut off",
            Self::NextBoot => "for the next boot from shut off",
            Self::Both => "live and for the next boot",
        }
    }
}

/// A request to a guest's manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// An operation without arguments.
    Operation(Operation),
    /// Takes a snapshot with this name.
    CreateSnapshot(String),
    /// Discards the current state for that of a snapshot.
    RevertSnapshot(String),
    /// Deletes a snapshot, but not its children.
    DeleteSnapshot(String),
    /// Sets a quantity. [`Scope::NextBoot`] also raises its maximum if needed.
    Resize(Resource, u32, Scope),
}

impl Change {
    /// Returns the words that precede the guest's name in a question.
    #[must_use]
    pub fn verb(&self) -> String {
        match self {
            Self::Operation(operation) => operation.verb().to_owned(),
            Self::CreateSnapshot(name) => format!("take snapshot `{name}` of"),
            Self::RevertSnapshot(name) => format!("revert to snapshot `{name}` of"),
            Self::DeleteSnapshot(name) => format!("delete snapshot `{name}` of"),
            Self::Resize(Resource::Memory, mib, _) => format!("set memory to {mib}MiB for"),
            Self::Resize(Resource::Vcpus, count, _) => format!("set vCPUs to {count} for"),
        }
    }

    /// Returns what is known once the manager has accepted it.
    #[must_use]
    pub fn outcome(&self) -> String {
        match self {
            Self::Operation(operation) => operation.outcome().to_owned(),
            Self::CreateSnapshot(name) => format!("snapshot `{name}` taken"),
            Self::RevertSnapshot(name) => format!("reverted to snapshot `{name}`"),
            Self::DeleteSnapshot(name) => format!("snapshot `{name}` deleted"),
            Self::Resize(Resource::Vcpus, count, scope) => format!("vCPUs set to {count} {}", scope.description()),
            Self::Resize(_, mib, scope @ Scope::NextBoot) => format!("memory set to {mib}MiB {}", scope.description()),
            Self::Resize(_, mib, scope) => format!(
                "{mib}MiB requested {}; the guest needs a balloon driver",
                scope.description()
            ),
        }
    }

    /// Returns whether it discards data for good.
    #[must_use]
    pub fn loses_data(&self) -> bool {
        match self {
            Self::Operation(operation) => operation.loses_data(),
            _ => matches!(self, Self::RevertSnapshot(_) | Self::DeleteSnapshot(_)),
        }
    }

    /// Returns why it is impossible, as far as that is known without trying it.
    #[must_use]
    pub fn refusal(&self, guest: &Guest) -> Option<String> {
        let is_plain = |name: &str| {
            name.starts_with(char::is_alphanumeric) && name.chars().all(|c| c.is_alphanumeric() || "._-".contains(c))
        };
        let is_missing = |name: &str| {
            guest
                .snapshots
                .as_ref()
                .is_some_and(|all| all.iter().all(|it| it.name != name))
        };
        let reason = match self {
            Self::Operation(operation) => return guest.refusal(*operation),
            _ if !guest.manager.is_libvirt() => "that needs a guest of libvirt",
            Self::CreateSnapshot(name) if !is_plain(name) => {
                "invalid name: expected a letter or digit, then also . _ -"
            }
            Self::RevertSnapshot(name) | Self::DeleteSnapshot(name) if is_missing(name) => "snapshot not found",
            Self::Resize(_, 0, _) => "invalid size: expected more than 0",
            Self::Resize(_, _, Scope::Live | Scope::Both) if guest.state == State::ShutOff => {
                "it is shut off, so only its next boot can be changed"
            }
            _ => return None,
        };
        Some(reason.to_owned())
    }

    pub(crate) fn apply(&self, guest: &Guest) -> Result<(), Error> {
        self.refusal(guest).map(Error::Failed).map_or(Ok(()), Err)?;
        let run = |command: &[&str], timeout| {
            let (virsh, uuid) = guest
                .access
                .virsh
                .as_ref()
                .zip(guest.uuid.as_deref())
                .ok_or(Error::Changed)?;
            virsh.run(&[command, &["--domain", uuid]].concat(), timeout)
        };
        let snapshot = |command: &[&str]| run(command, SNAPSHOT_TIMEOUT).map(drop);
        match self {
            Self::Operation(operation) => guest.perform(*operation),
            Self::CreateSnapshot(name) => snapshot(&["snapshot-create-as", "--atomic", "--name", name]),
            Self::RevertSnapshot(name) => snapshot(&["snapshot-revert", "--snapshotname", name]),
            Self::DeleteSnapshot(name) => snapshot(&["snapshot-delete", "--snapshotname", name]),
            Self::Resize(resource, amount, scope) => resize(&|it| run(it, TIMEOUT), *resource, *amount, *scope),
        }
    }
}

fn resize(
    run: &impl Fn(&[&str]) -> Result<String, Error>,
    resource: Resource,
    amount: u32,
    scope: Scope,
) -> Result<(), Error> {
    let (set, raise, flag, unit): (_, &[&str], _, _) = match resource {
        Resource::Memory => ("setmem", &["setmaxmem"], "--size", "MiB"),
        Resource::Vcpus => ("setvcpus", &["setvcpus", "--maximum"], "--count", ""),
    };
    let (dump, when): (&[&str], &[&str]) = match scope {
        Scope::Live => (&["dumpxml"], &["--live"]),
        Scope::NextBoot => (&["dumpxml", "--inactive"], &["--config"]),
        Scope::Both => (&["dumpxml"], &["--live", "--config"]),
    };
    let value = format!("{amount}{unit}");
    let maximum = parse_maximum(&run(dump)?, resource).ok_or("invalid domain XML")?;
    if u64::from(amount) > maximum {
        if scope != Scope::NextBoot {
            return Err(Error::Failed(format!(
                "its maximum is {maximum}{unit} while it runs; change only the next boot (--next-boot)"
            )));
        }
        run(&[raise, &[flag, &value], when].concat())?;
    }
    run(&[&[set, flag, &value], when].concat()).map(drop)
}

/// Returns the limit up to which a domain can be resized.
fn parse_maximum(xml: &str, resource: Resource) -> Option<u64> {
    let document = Document::parse(xml).ok()?;
    let number = |name| text(document.root_element(), name)?.parse::<u64>().ok();
    match resource {
        Resource::Memory => number("memory").map(|kib| kib >> 10),
        Resource::Vcpus => number("vcpu"),
    }
}
