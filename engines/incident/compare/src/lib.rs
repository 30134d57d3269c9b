//! Reads the history of a service's work from its logs, and compares two of its periods.
//!
//! [`WorkReader`] turns entries into a history, and [`ProxyLog`] assigns a proxy's entries to the services behind it.
//! Neither does I/O on a log. [`WorkLogs`] finds and reads a service's logs, and [`DeployCheck`] judges them.
//! Both can block.

mod canary;
mod check;
mod common;
mod files;
mod logs;
mod neighbours;
mod pair;
mod proxy;
mod report;
mod work;

pub use crate::{
    canary::{HostHistory, compare_canary, find_canary},
    check::{CheckConfig, DeployCheck, Judgement, Subject, deploys::deploy_at, is_settled},
    common::CommonFields,
    files::{FileSide, compare_files},
    logs::{Machine, WorkLogs, is_local_host, log_source},
    neighbours::find_neighbours,
    pair::compare_services,
    proxy::{Addresses, Attribution, ProxyLog, is_proxy},
    report::Report,
    work::{LoggedWork, WorkReader},
};
