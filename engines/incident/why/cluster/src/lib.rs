//! The messages between `qd why` and the process that reads a cluster for it, each a line of JSON.
//!
//! A kubeconfig can name a program to run, so that process always belongs to the user who asks. It receives a
//! [`Request`], and for an address later a [`Measurement`]. It sends [`Event`]s, and exits when its input closes.

use std::{net::IpAddr, path::PathBuf};

use qd_diagnosis::{Coverage, Symptom, Text, Window};
use serde::{Deserialize, Serialize};

/// The only argument of the process that reads the cluster.
pub const SUBCOMMAND: &str = "why-cluster-worker";

/// The user's choice of a cluster and a namespace. The default is the current context.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Selection {
    /// A kubeconfig file, or several separated by colons.
    pub kubeconfig: Option<PathBuf>,
    /// The context.
    pub context: Option<String>,
    /// The ID of the cluster that the context must still name.
    pub cluster_id: Option<String>,
    /// The namespace.
    pub namespace: Option<String>,
}

impl Selection {
    /// Returns whether the user has chosen anything.
    #[must_use]
    pub fn is_explicit(&self) -> bool {
        *self != Self::default()
    }
}

/// The start of a path in a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// `KIND/NAME`, as the user typed it.
    Object(String),
    /// An address, which the cluster may not serve.
    Address {
        /// A name, or an IP address without brackets.
        host: String,
        /// The port.
        port: u16,
        /// The path and query of an HTTP URL.
        path: Option<String>,
    },
}

/// The first message to the process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The start of the path.
    pub subject: Subject,
    /// The cluster.
    pub selection: Selection,
    /// Whether nothing may be sent to a Service. The API server is read in any case.
    pub is_passive: bool,
    /// The number of GETs that the user has asked for.
    pub requests: Option<u32>,
}

impl Request {
    /// Creates a request that may send the default number of GETs.
    #[must_use]
    pub fn new(subject: Subject, selection: Selection) -> Self {
        Self {
            subject,
            selection,
            is_passive: false,
            requests: None,
        }
    }

    /// Returns whether the user has asked for a cluster. Otherwise the lookup must not prompt, and must end soon.
    #[must_use]
    pub fn is_explicit(&self) -> bool {
        matches!(self.subject, Subject::Object(_)) || self.selection.is_explicit()
    }
}

/// The result of the checks that this machine has run on an address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Measurement {
    /// The harm that was measured.
    pub symptom: Option<Symptom>,
    /// Whether requests succeeded.
    pub is_serving: bool,
    /// Whether a request was sent. None is if the lookup, the connection or the handshake fails.
    pub has_sent_request: bool,
    /// The address to which the name has led.
    pub address: Option<IpAddr>,
}

/// A message from the process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// A step has ruled a cause out.
    Passed(Text),
    /// A step has found something wrong.
    Failed(Text),
    /// A step has done neither.
    Noted(Text),
    /// A number of GET requests were sent to a peer.
    Sent(String, u32),
    /// The last message.
    Finished(Box<Reading>),
}

/// The result of reading a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reading {
    /// The subject was found.
    Path(ClusterPath),
    /// The subject does not exist there, or the selection is invalid. It has the error message.
    NotFound(String),
    /// The cluster could not be read. It has the error message.
    Unreadable(String),
}

/// The facts about a path in a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterPath {
    /// The hops, the symptom and the conditions.
    pub window: Window,
    /// The things that could not be seen.
    pub gaps: Vec<Coverage>,
    /// Whether it starts at a running proxy, such as an Ingress, which accepts connections whatever the state of its backends.
    pub has_proxy: bool,
    /// The reason why the URL is not known to reach this cluster, as a sentence without its full stop.
    pub doubt: Option<Box<Text>>,
    /// Whether the URL has another address than its route, and the user has not chosen the cluster.
    pub is_elsewhere: bool,
}
