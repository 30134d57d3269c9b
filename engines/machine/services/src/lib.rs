//! The services of a machine: their names, processes, settings, peers and work.
//!
//! A [`ServiceFinder`] groups the processes of a sample into [`Service`]s, without I/O. [`display_name`] is the name
//! that every pane and command shows, and [`select`] resolves the name that a user typed. The module
//! [`settings`] and the methods named `read_*` use files, and can block.

mod clusters;
mod console;
mod containers;
mod daemons;
mod endpoints;
mod entity;
mod facts;
mod finder;
mod judged;
pub mod map;
mod names;
pub mod quotes;
pub mod release;
pub mod routes;
mod secrets;
mod select;
mod servers;
mod service;
pub mod settings;
mod stores;
mod uncalled;
mod work;

pub use clusters::{read_clusters, read_etcd_ports};
pub use console::{is_console, is_store_viewer};
pub use containers::{ContainerNames, kubelet_log};
pub use daemons::{ContainerDaemon, DaemonKind, container_daemons};
pub use entity::{ancestors, container_entity, main_process, service_entity};
pub use finder::{ServiceFinder, Services};
pub use judged::JudgedDeploy;
pub use names::display_name;
pub use secrets::{are_secrets_current, read_launch_secrets, read_secrets, read_started_secrets};
pub use select::{NameMatch, SelectError, select};
pub use servers::{Server, ServiceKind, servers};
pub use service::{Instance, Peer, Service, bound_endpoint};
pub use stores::{is_store_address, queue_names};
pub use work::{Figure, Outcomes, Work, WorkSource};
