//! `qd kv`: serves, queries, administers and benchmarks the replicated key-value store.

mod admin;
mod args;
mod attached;
mod bench;
mod check;
mod data;
mod etcd;
mod import;
mod installed;
mod join;
mod json_input;
mod locate;
mod overwrites;
mod real_stores;
mod redis;
mod serve;
mod snapshot;
mod state_log;
mod status;
mod store;
mod volume;
mod watch;

use admin::run_command;
use args::{KvCommand, MoveArgs, RegionArgs};
use qd_command::{Cli, Failure};
use qd_kv_serve::AdminCommand;

#[derive(clap::Subcommand)]
pub(crate) enum KvCommands {
    /// Inspect and administer Redis, etcd or TiKV, or run the built-in TiKV-compatible store
    #[command(subcommand)]
    Kv(KvCommand),
}

impl qd_command::Command for KvCommands {
    fn run(self, cli: &Cli) -> Result<(), Failure> {
        let Self::Kv(mut command) = self;
        if let Some(args) = redis::translate(&command)? {
            return args.run(cli);
        }
        locate::check_etcd_is_named(&command)?;
        locate::fill_address(cli, &mut command)?;
        match command {
            KvCommand::Serve(a) => serve::run(&a),
            KvCommand::Redis(a) => a.run(cli),
            KvCommand::Bench(a) => bench::run(&a),
            KvCommand::Get(a) => data::get(&a),
            KvCommand::Put(a) => data::put(&a),
            KvCommand::Delete(a) => data::delete(&a),
            KvCommand::Scan(a) => data::scan(&a),
            KvCommand::Cas(a) => data::cas(&a),
            KvCommand::Txn(a) => data::txn(&a),
            KvCommand::Watch(a) => watch::run(&a),
            KvCommand::Snapshot(c) => snapshot::run(&c),
            KvCommand::Status(w) => status::status(&w),
            KvCommand::Health(w) => status::health(&w),
            KvCommand::Usage(a) => status::usage(&a),
            KvCommand::Etcd(c) => etcd::run(&c),
            KvCommand::Members(w) if w.store.etcd.is_some() => status::etcd_members(&w),
            KvCommand::Members(w) => admin::members(&w),
            KvCommand::Regions(w) => admin::regions(&w),
            KvCommand::TransferLeader(a) => a.run(|region, node| AdminCommand::TransferLeader { region, node }),
            KvCommand::AddLearner(a) => a.run(|region, node| AdminCommand::AddLearner { region, node }),
            KvCommand::AddPeer(a) => a.run(|region, node| AdminCommand::AddPeer { region, node }),
            KvCommand::Promote(a) => a.run(|region, node| AdminCommand::Promote { region, node }),
            KvCommand::RemovePeer(a) => a.run(|region, node| AdminCommand::RemovePeer { region, node }),
            KvCommand::MovePeer(MoveArgs { region, from, to, at }) => {
                run_command(&at, &AdminCommand::MovePeer { region, from, to })
            }
            KvCommand::RemoveNode(a) => run_command(&a.at, &AdminCommand::RemoveNode { node: a.node }),
            KvCommand::Merge(a) => run_command(&a.at, &AdminCommand::Merge { region: a.region }),
            KvCommand::Compact(a) if a.change.store.etcd.is_some() => etcd::apply(&a.change, &|_| {
                Ok(vec![qd_kv_view::Action::Compact { before: a.before }])
            }),
            KvCommand::Compact(a) => run_command(&a.change.store.at, &AdminCommand::Compact { before: a.before }),
            KvCommand::Mvcc(a) => admin::mvcc(&a),
            KvCommand::Export(a) => snapshot::export(&a),
            KvCommand::Import(a) => import::run(&a),
            KvCommand::UnsafeRecover(a) => serve::unsafe_recover(&a),
            KvCommand::UnsafeTrust(a) => serve::unsafe_trust(&a),
            KvCommand::Split(a) => admin::split(&a),
            KvCommand::Check(a) => check::run(&a),
            KvCommand::Node(a) => admin::node(&a),
        }
    }
}

impl RegionArgs {
    fn run(&self, command: fn(u64, u64) -> AdminCommand) -> Result<(), Failure> {
        run_command(&self.at, &command(self.region, self.node))
    }
}

fn runtime(workers: usize) -> Result<tokio::runtime::Runtime, Failure> {
    qd_command::runtime("qd-kv", workers)
}
