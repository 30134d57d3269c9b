//! The input and the output of an investigation.

use std::{net::IpAddr, time::Instant};

use qd_diagnosis::{Coverage, Symptom, Text, Window, list};

use super::RouteDoubt;
use crate::ObjectName;

/// The thing whose path is investigated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// A workload, pod, Service, Ingress or HTTPRoute.
    Object {
        /// The kind in lower case and in the singular.
        kind: &'static str,
        /// The name.
        name: String,
    },
    /// The host of an Ingress or HTTPRoute, or the name or address of a Service, load balancer, node port or pod.
    Address {
        /// A name, or an IP address without brackets.
        host: String,
        /// The port, which for a URL is that of its scheme by default.
        port: u16,
        /// The path and query of an HTTP URL. Without it, the port is not known to speak HTTP.
        path: Option<String>,
    },
}

/// The kinds that can be investigated, each with the other names that kubectl accepts.
const KINDS: &[(&str, &[&str])] = &[
    ("deployment", &["deployments", "deploy"]),
    ("statefulset", &["statefulsets", "sts"]),
    ("daemonset", &["daemonsets", "ds"]),
    ("replicaset", &["replicasets", "rs"]),
    ("job", &["jobs"]),
    ("cronjob", &["cronjobs", "cj"]),
    ("pod", &["pods", "po"]),
    ("service", &["services", "svc"]),
    ("ingress", &["ingresses", "ing"]),
    ("httproute", &["httproutes"]),
];

impl Subject {
    /// Parses `KIND/NAME` as kubectl does: `deployment/web`, `deploy/web` or `deployment.apps/web`. Returns `None` for
    /// any other text, and for a kind that has no path.
    #[must_use]
    pub fn from_object(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once('/')?;
        let kind = kind.to_ascii_lowercase();
        let groups = [".apps", ".batch", ".networking.k8s.io", ".gateway.networking.k8s.io"];
        let without_group = groups.iter().rev().find_map(|group| kind.strip_suffix(group));
        let kind = without_group.unwrap_or(&kind);
        let (kind, _) = KINDS
            .iter()
            .find(|(own, aliases)| *own == kind || aliases.contains(&kind))?;
        let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || ".-".contains(c));
        is_name.then(|| Self::Object {
            kind,
            name: name.to_owned(),
        })
    }

    /// Creates the subject for an HTTP URL. `path` starts with `/`, and may have a query.
    pub fn from_url(host: impl Into<String>, port: u16, path: impl Into<String>) -> Self {
        Self::Address {
            host: host.into(),
            port,
            path: Some(path.into()),
        }
    }

    /// Creates the subject for an address of any protocol.
    pub fn from_address(host: impl Into<String>, port: u16) -> Self {
        Self::Address {
            host: host.into(),
            port,
            path: None,
        }
    }
}

/// The result of the requests that the caller has sent to the subject itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Measurement {
    /// It has sent none, or they did not reach the cluster. The investigation may send its own.
    #[default]
    Unknown,
    /// They succeeded in good time.
    Served,
    /// They failed or were slow. The pods' log lines are compared with the times in [`Symptom::requests`].
    Harmed(Symptom),
}

/// The question for [`investigate`](super::investigate).
#[derive(Debug, Clone)]
pub struct Request {
    /// The start of the path.
    pub subject: Subject,
    /// The namespace that the user gave. Without one, an address is looked up in all namespaces. An object is looked up
    /// in that of the context, and then in the only other one that has it.
    pub namespace: Option<String>,
    /// Whether nothing may be sent to a Service. The API server is read in any case.
    pub is_passive: bool,
    /// The most GETs of the path. The default is a few for a front page, and otherwise one, since a GET can run a job.
    pub requests: Option<u32>,
    /// The time at which the answer is given from what has been read.
    pub deadline: Instant,
    /// The result of the caller's own requests.
    pub measurement: Measurement,
    /// The address to which the subject's host name has led the caller.
    pub resolved_address: Option<IpAddr>,
}

impl Request {
    /// Creates a request that may send GETs, and has no namespace and no measurement.
    #[must_use]
    pub fn new(subject: Subject, deadline: Instant) -> Self {
        Self {
            subject,
            namespace: None,
            is_passive: false,
            requests: None,
            deadline,
            measurement: Measurement::Unknown,
            resolved_address: None,
        }
    }
}

/// The result of a [`Step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepStatus {
    /// It rules a cause out.
    Passed,
    /// It found something wrong.
    Failed,
    /// It neither shows nor excludes a problem.
    Neutral,
}

/// A finished check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// Its result.
    pub status: StepStatus,
    /// The observation, as one line. It is redacted, and has no `{subject}`.
    pub text: Text,
}

/// The caller's view of a running investigation.
pub trait Observer: Sync {
    /// Returns whether one GET may be sent through the API server to `peer`, such as `service/web in shop`. It is called
    /// before each GET, and nothing else is sent to a workload.
    fn permit(&self, peer: &str) -> bool;

    /// Receives a step as soon as it has finished.
    fn step(&self, step: &Step);
}

/// The result of an investigation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Trace {
    /// The hops, the symptom and the conditions, for [`qd_diagnosis::diagnose`]. It also has the gaps.
    pub window: Window,
    /// The object at which the path starts.
    pub entry: ObjectName,
    /// Whether the entry's ingress controller is on the path, which it is only while it has no ready pod.
    pub has_stopped_controller: bool,
    /// Present if the entry has the URL's host, but the URL is not known to lead to this cluster.
    pub doubt: Option<RouteDoubt>,
    /// The steps that the observer has received.
    pub steps: Vec<Step>,
    /// The things that could not be seen. A hidden one turns "no problem" into "cannot tell".
    pub gaps: Vec<Coverage>,
    /// The peer of each GET that was permitted and sent.
    pub sent: Vec<String>,
}

/// The reason why there is no path to investigate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The named object does not exist.
    #[error("{object} not found in namespace {}{}", .object.namespace, hint(.similar, .namespaces))]
    NotFound {
        /// The object that was looked for.
        object: ObjectName,
        /// The objects of that namespace with similar names, such as `deployment/web-api`.
        similar: Vec<String>,
        /// The other namespaces that have the object.
        namespaces: Vec<String>,
    },
    /// No Ingress, route, Service or pod that the user may read has the address.
    #[error("context `{context}` does not serve {address}")]
    NotServed {
        /// The name of the context.
        context: String,
        /// The host and port.
        address: String,
    },
    /// The user lacks a permission without which the subject cannot be found.
    #[error("forbidden: cannot {verb} {resource} in {}; ask for that permission, or choose a namespace with -n", scope(.namespace))]
    Forbidden {
        /// The verb, such as `list`.
        verb: &'static str,
        /// The resource, such as `ingresses`.
        resource: &'static str,
        /// The namespace; empty for all of them.
        namespace: String,
    },
    /// The API server cannot be reached, rejects the credentials or fails.
    #[error(transparent)]
    Unreachable(qd_kube_client::Error),
    /// The deadline passed before the subject was found.
    #[error("cannot read the cluster at {server}: timed out")]
    TimedOut {
        /// The API server's URL.
        server: String,
    },
}

fn hint(similar: &[String], namespaces: &[String]) -> String {
    match (similar, namespaces) {
        ([], []) => String::new(),
        (_, [namespace]) => format!("; namespace {namespace} has it: add -n {namespace}"),
        (_, []) => format!("; did you mean {}?", list(similar.iter().cloned())),
        _ => format!("; choose with -n among {}", list(namespaces.iter().cloned())),
    }
}

pub(super) fn scope(namespace: &str) -> String {
    match namespace {
        "" => "all namespaces".to_owned(),
        _ => format!("namespace {namespace}"),
    }
}
