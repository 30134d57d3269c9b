//! The Kubernetes API client: kubeconfig, errors, watches and log streams.
//!
//! A [`Client`] is pinned to one context and never writes a kubeconfig. Requests take API paths such as
//! `/api/v1/namespaces/default/pods/web`, and exchange raw JSON. [`Client::watch`] keeps a collection current across
//! outages, and [`LogLocation`] follows a container's log.

mod client;
mod cluster;
mod config;
mod connection;
mod credentials;
mod error;
mod logs;
mod percent;
mod tls;
mod transport;
mod watch;

pub use client::{Client, PatchType};
pub use cluster::{ClusterId, ClusterRef};
pub use config::{ClientConfig, DISTRIBUTION_KUBECONFIGS};
pub use error::Error;
pub use logs::{
    LineStream, LogLocation, LogSelector, PodLog, PodLogs, choose_container, current_containers, install_secrets,
};
pub use percent::percent_encode;
pub use watch::{List, ListQuery, TableColumn, Watch, WatchEvent};
