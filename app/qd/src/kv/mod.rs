//! `qd kv`: the replicated store from the command line: serving it, using it, operating it, measuring it.

mod args;
mod bench;
mod data;
mod locate;
mod operate;
mod output;
mod serve;
mod snapshot;
mod store;
mod watch;

pub(crate) use args::KvCommand;
use args::{MoveArgs, RegionArgs};
use operate::order;
use qd_kv_serve::Order;

use crate::{Failure, cli::Cli};

/// `qd kv …`.
pub(crate) fn run(cli: &Cli, mut command: KvCommand) -> Result<(), Failure> {
    locate::fill_address(cli, &mut command)?;
    dispatch(command).map_err(|mut failure| {
        // Errors quote keys and messages from the cluster.
        failure.text = qd_os::text::escape_controls(&failure.text).into_owned();
        failure
    })
}

fn dispatch(c: KvCommand) -> Result<(), Failure> {
    match c {
        KvCommand::Serve(a) => serve::run(&a),
        KvCommand::Bench(a) => bench::run(&a),
        KvCommand::Get(a) => data::get(&a),
        KvCommand::Put(a) => data::put(&a),
        KvCommand::Delete(a) => data::delete(&a),
        KvCommand::Scan(a) => data::scan(&a),
        KvCommand::Cas(a) => data::cas(&a),
        KvCommand::Txn(a) => data::txn(&a),
        KvCommand::Watch(a) => watch::run(&a),
        KvCommand::Snapshot(c) => snapshot::run(&c),
        KvCommand::Status(w) => operate::status(&w),
        KvCommand::Members(w) => operate::members(&w),
        KvCommand::Regions(w) => operate::regions(&w),
        KvCommand::TransferLeader(RegionArgs { region, node, at }) => {
            order(&at, &Order::TransferLeader { region, node })
        }
        KvCommand::AddLearner(RegionArgs { region, node, at }) => order(&at, &Order::AddLearner { region, node }),
        KvCommand::AddPeer(RegionArgs { region, node, at }) => order(&at, &Order::AddPeer { region, node }),
        KvCommand::Promote(RegionArgs { region, node, at }) => order(&at, &Order::Promote { region, node }),
        KvCommand::RemovePeer(RegionArgs { region, node, at }) => order(&at, &Order::RemovePeer { region, node }),
        KvCommand::MovePeer(MoveArgs { region, from, to, at }) => order(&at, &Order::MovePeer { region, from, to }),
        KvCommand::RemoveNode(a) => order(&a.at, &Order::RemoveNode { node: a.node }),
        KvCommand::Merge(a) => order(&a.at, &Order::Merge { region: a.region }),
        KvCommand::Compact(a) => order(&a.at, &Order::Compact { before: a.before }),
        KvCommand::Mvcc(a) => operate::mvcc(&a),
        KvCommand::Export(a) => snapshot::export(&a),
        KvCommand::Import(a) => snapshot::import(&a),
        KvCommand::UnsafeRecover(a) => serve::unsafe_recover(&a),
        KvCommand::Split(a) => operate::split(&a),
        KvCommand::Check(a) => operate::check(&a),
        KvCommand::Node(a) => operate::node(&a),
    }
}

/// A runtime for a command: what it waits for is elsewhere.
fn runtime(workers: usize) -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .thread_name("qd-kv")
        .enable_all()
        .build()
        .map_err(|e| Failure::failed(format!("the runtime could not be started: {e}")))
}
