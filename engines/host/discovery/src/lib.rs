//! Services, changes of the machine, log files and details of processes, and signals to them.
//!
//! [`services`] only examines a sample. The other functions read /proc and can block while a mount hangs, so call them
//! on a worker thread. Only [`ContainerNames`] opens a connection, to a Docker daemon that is already running.
//! While the root view is on, [`inspect`], [`log_sources`] and [`signal`] run in its helper.

mod changes;
mod containers;
mod details;
mod logs;
mod process;
mod services;

pub use changes::{CHANGE_NOTICE_PREFIX, ChangeCollector, ChangeConfig};
pub use containers::{ContainerNames, kubelet_log};
pub use details::{FileKind, Limit, Namespace, OpenFile, ProcessDetails, Thread, inspect};
pub use logs::{LogKind, LogSource, is_log_name, log_sources};
pub use process::{Error, signal};
pub use rustix::process::Signal;
pub use services::{Service, ServiceKind, services};
