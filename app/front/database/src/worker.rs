//! The command `qd database-worker`, which the root helper starts.

use std::process::ExitCode;

use qd_command::EarlyCommand;
use qd_root::Worker;

/// The worker's command, for the front's extensions. It reads no option and no configuration.
pub(crate) const WORKER: EarlyCommand = EarlyCommand::new(|| {
    let is_named = std::env::args_os().skip(1).eq([Worker::Database.subcommand()]);
    is_named.then(|| {
        let result = qd_database::monitor::serve_root_worker(qd_watch::read_all_service_secrets);
        ExitCode::from(u8::from(result.inspect_err(|error| eprintln!("{error}")).is_err()))
    })
});
