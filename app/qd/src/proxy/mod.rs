//! `qd proxy`: runs a proxy in a pane or headless, and inspects running ones.

mod args;
mod inspect;
mod run;

pub(crate) use args::ProxyArgs;

use args::ProxyCommand;

use crate::{Failure, cli::Cli};

pub(crate) fn run(cli: &Cli, a: ProxyArgs) -> Result<(), Failure> {
    match &a.verb {
        None => run::run(cli, &a),
        Some(ProxyCommand::Check(c)) => run::check(c),
        Some(ProxyCommand::Stat(w)) => inspect::stat(w),
        Some(ProxyCommand::Top(t)) => inspect::top(t),
        Some(ProxyCommand::Routes(w)) => inspect::routes(w),
        Some(ProxyCommand::Endpoints(w)) => inspect::endpoints(w),
        Some(ProxyCommand::Tap(t)) => inspect::tap(t),
        Some(ProxyCommand::Har(h)) => inspect::har(h),
        Some(ProxyCommand::Purge(p)) => inspect::purge(p),
    }
}
