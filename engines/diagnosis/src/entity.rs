//! The things that facts are about.

use std::fmt;

use serde::{Deserialize, Serialize};

const GUEST_PREFIX: &str = "guest ";

/// The type of an [`Entity`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntityKind {
    /// The host or cluster of the window.
    #[default]
    Scope,
    /// A program and its workers, outside a unit or container of their own.
    Program,
    /// A systemd unit.
    Unit,
    /// A container.
    Container,
    /// An object of Kubernetes, named as `deployment/web`.
    Object,
    /// A mount, disk, cgroup, address or file.
    Resource,
    /// A type of a later version.
    #[serde(other)]
    Unknown,
}

/// Something whose identity outlives a pid. It is unique within its window.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Entity {
    /// The type.
    pub kind: EntityKind,
    /// The name, which is the same on every host that runs the same service.
    pub name: String,
    /// Separates entities of one name, as an object's namespace does.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub instance: String,
}

impl Entity {
    /// Creates an entity without an instance.
    pub fn new(kind: EntityKind, name: impl Into<String>) -> Self {
        Self {
            kind,
            name: name.into(),
            instance: String::new(),
        }
    }

    /// Creates the entity of a virtual machine.
    #[must_use]
    pub fn guest(name: &str) -> Self {
        Self::new(EntityKind::Resource, format!("{GUEST_PREFIX}{name}"))
    }

    /// Returns the name of the virtual machine, if it is one.
    #[must_use]
    pub fn guest_name(&self) -> Option<&str> {
        let name = self.name.strip_prefix(GUEST_PREFIX);
        name.filter(|_| self.kind == EntityKind::Resource)
    }

    /// Returns the name without the suffix `.service`, and without `@-`, which is a template's default instance.
    #[must_use]
    pub fn short_name(&self) -> &str {
        let mut stems = ["@-.service", ".service"].into_iter();
        let stem = stems.find_map(|suffix| self.name.strip_suffix(suffix));
        stem.unwrap_or(&self.name)
    }
}

impl fmt::Display for Entity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            EntityKind::Container => write!(f, "container {}", self.name),
            _ => f.write_str(&self.name),
        }
    }
}

/// A process, which is displayed as `nginx[812]`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessName {
    /// The program.
    pub name: String,
    /// The pid, if it is known.
    pub pid: Option<u32>,
}

impl ProcessName {
    /// Creates the name of a process.
    pub fn new(name: impl Into<String>, pid: Option<u32>) -> Self {
        Self { name: name.into(), pid }
    }
}

impl fmt::Display for ProcessName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.pid.map_or(Ok(()), |pid| write!(f, "[{pid}]"))
    }
}
