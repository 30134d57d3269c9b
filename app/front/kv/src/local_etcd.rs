//! The option, the hidden command and the target through which the KV pane uses a local etcd's own certificates.

use qd_command::EarlyCommand;
use qd_kv_external::etcd::{k3s_endpoint, serve_root_worker};
use qd_pane::choice::{Launch, Target, TargetFinder, options, test_root};

/// The pane's option.
pub(crate) const OPTION: &str = "local-certs";
pub(crate) const EFFECT: &str = "use its certificates, as root";

/// `qd etcd-worker`.
pub(crate) const WORKER: EarlyCommand = EarlyCommand::new(|| {
    let is_worker = std::env::args_os().skip(1).eq([qd_root::Worker::Etcd.subcommand()]);
    is_worker.then(serve_root_worker)
});

/// Finds the etcd inside k3s, which is no process of its own.
pub(crate) const K3S: TargetFinder = TargetFinder::new("kv", |_| {
    if test_root().is_some() {
        return Vec::new();
    }
    Vec::from_iter(k3s_endpoint().map(|endpoint| {
        let launch = Launch::Options(options(&[("etcd", endpoint), (OPTION, "true")]));
        Target::new("etcd of k3s", endpoint, EFFECT, launch)
    }))
});
