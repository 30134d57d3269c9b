//! Facts about addresses, listeners and calls.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};

use crate::ProcessName;

/// The area of a [`crate::Coverage`] by which a window states that it lacks TCP listeners.
pub const LISTENERS_AREA: &str = "listeners";

/// An address as a program sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Endpoint {
    /// A TCP address, and the inode of the program's network namespace unless that is the host's.
    Tcp(SocketAddr, Option<u64>),
    /// The path of a unix socket.
    Unix(String),
    /// A host name, and the port if it is known.
    Name(String, Option<u16>),
    /// An unknown address.
    #[default]
    Unknown,
}

impl Endpoint {
    /// Returns whether a listener on this endpoint accepts the connections to `target` on the same host.
    #[must_use]
    pub fn accepts(&self, target: &Self) -> bool {
        match (self, target) {
            (Self::Tcp(own, own_namespace), Self::Tcp(target, namespace)) => {
                let (ip, wanted) = (own.ip().to_canonical(), target.ip().to_canonical());
                let has_ip = ip == wanted || ip.is_unspecified() && (ip.is_ipv6() || wanted.is_ipv4());
                own_namespace == namespace && own.port() == target.port() && has_ip
            }
            // /var/run is a link to /run, and a server may bind a relative path.
            (Self::Unix(own), Self::Unix(target)) => target.ends_with(own.trim_start_matches("/var")),
            _ => false,
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address, _) => address.fmt(f),
            Self::Unix(name) | Self::Name(name, None) => f.write_str(name),
            Self::Name(name, Some(port)) => write!(f, "{name}:{port}"),
            Self::Unknown => f.write_str("an unknown address"),
        }
    }
}

/// The addresses of a host or of one of its network namespaces.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Address {
    /// The IP addresses.
    pub ips: Vec<IpAddr>,
    /// The inode of the namespace, unless it is the host's.
    pub namespace: Option<u64>,
    /// Whether they mean nothing on other hosts, as those of a container bridge.
    pub is_private: bool,
}

/// The evidence that an entity serves an endpoint, weakest first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ListenerState {
    /// Its arguments or configuration name the endpoint.
    Configured,
    /// It listened until the end of the fact.
    Closed,
    /// It listens.
    #[default]
    Open,
}

/// An endpoint that an entity serves, served or should serve.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Listener {
    /// The bound address.
    pub endpoint: Endpoint,
    /// The kind of evidence.
    pub state: ListenerState,
    /// The owner of the socket.
    pub process: Option<ProcessName>,
    /// The place of a configured endpoint, such as a file.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source: String,
}

/// The hosts that have recently connected to a local address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Clients {
    /// The address that they call.
    pub endpoint: Endpoint,
    /// Their own addresses.
    pub ips: Vec<IpAddr>,
}

/// The way in which calls fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallFailure {
    /// The connection is refused.
    Refused,
    /// There is no route.
    Unreachable,
    /// The connection or the response takes too long.
    TimedOut,
    /// The server closes the connection before it responds.
    ClosedEarly,
    /// The server responds with an error.
    Rejected,
    /// The client's errors name no address, and this server has a fault.
    Inferred,
    /// Any other failure.
    #[serde(other)]
    Other,
}

impl CallFailure {
    /// Returns the words that follow a failing connection.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Unreachable => "unreachable",
            Self::TimedOut => "timed out",
            Self::ClosedEarly => "closed early",
            Self::Rejected => "rejected",
            Self::Inferred => "inferred from the client's errors",
            Self::Other => "failed",
        }
    }
}

/// The calls of an entity to one endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Call {
    /// The caller.
    pub client: ProcessName,
    /// The address that it calls.
    pub endpoint: Endpoint,
    /// The process that listens there, if it is on the same host.
    pub server: Option<ProcessName>,
    /// How they fail. `None` does not mean that they succeed.
    pub failure: Option<CallFailure>,
}
