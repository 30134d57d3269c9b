//! The services of a machine with the locations of their logs.
//!
//! These are only types, so that a pane's interface can name them without depending on the readers of logs.

use std::fmt;

/// The way in which a service was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceKind {
    /// A systemd unit.
    Unit,
    /// A container.
    Container,
    /// A process outside of both.
    Program,
    /// The journal, or a log in /var/log whose writer is unknown.
    System,
}

impl ServiceKind {
    /// Returns the word that precedes the slash in a qualified name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unit => "unit",
            Self::Container => "container",
            Self::Program => "program",
            Self::System => "system",
        }
    }
}

/// A service and its logs. It is displayed as its qualified name, such as `unit/nginx`.
#[derive(Debug, Clone)]
pub struct Service {
    /// The way in which it was found.
    pub kind: ServiceKind,
    /// The name, without `.service`.
    pub name: String,
    /// The names that select it unless they are another service's own.
    pub aliases: Vec<String>,
    /// The paths and URLs of its logs.
    pub locations: Vec<String>,
    /// Whether its open files could not be examined, so that it may have other logs.
    pub is_restricted: bool,
    /// Whether the list of services has it. Otherwise it is only found by name.
    pub is_listed: bool,
}

impl Service {
    /// Creates a service, which is listed if it has a log.
    pub fn new(kind: ServiceKind, name: &str, locations: Vec<String>) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            aliases: Vec::new(),
            is_restricted: false,
            is_listed: !locations.is_empty(),
            locations,
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.as_str(), self.name)
    }
}

/// The result of a search for services.
#[derive(Debug, Clone, Default)]
pub struct ServiceCatalog {
    /// The services, in no order.
    pub services: Vec<Service>,
    /// One message for each part of the machine that could not be searched.
    pub gaps: Vec<String>,
}
