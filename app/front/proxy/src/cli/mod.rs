//! `qd proxy`: runs a proxy in a pane or headless, and inspects running ones.

mod args;
mod inspect;
mod run;
mod tap;

use qd_command::{Cli, Failure, control};

use crate::pane::DEFAULT_NAME;
use args::{ListArgs, ProxyArgs, ProxyCommand, TapArgs, TopArgs};

#[derive(clap::Subcommand)]
pub(crate) enum ProxyCommands {
    /// Run a proxy in front of a service, or inspect a running one.
    ///
    /// Example: `qd proxy --listen 127.0.0.1:8080 --to 127.0.0.1:3000`. Inside a session it opens in a pane. Elsewhere,
    /// or with --headless, it runs until SIGTERM or SIGINT, logs each request if standard output is a terminal, and
    /// reloads its configuration on SIGHUP.
    Proxy(Box<ProxyArgs>),
}

impl qd_command::Command for ProxyCommands {
    fn run(self, cli: &Cli) -> Result<(), Failure> {
        let Self::Proxy(a) = self;
        if let Some(verb) = &a.verb {
            start_addressed_proxy(cli, verb)?;
        }
        match &a.verb {
            None => run::run(cli, &a),
            Some(ProxyCommand::Check(c)) => run::check(c),
            Some(ProxyCommand::Stat(w)) => inspect::stat(w),
            Some(ProxyCommand::Top(t)) => inspect::top(t),
            Some(ProxyCommand::Routes(w)) => inspect::routes(w),
            Some(ProxyCommand::Endpoints(w)) => inspect::endpoints(w),
            Some(ProxyCommand::Tap(t)) => tap::tap(t),
            Some(ProxyCommand::Har(h)) => inspect::har(h),
            Some(ProxyCommand::Purge(p)) => inspect::purge(p),
        }
    }

    fn socket_kind(path: &[&str], flag: Option<&str>) -> Option<&'static str> {
        matches!((path, flag), (["proxy", _], Some("name"))).then_some("proxy")
    }
}

/// Starts the lazy pane of the proxy whose control socket the command uses, if any.
fn start_addressed_proxy(cli: &Cli, command: &ProxyCommand) -> Result<(), Failure> {
    let name = match command {
        ProxyCommand::Check(_) => return Ok(()),
        ProxyCommand::Stat(which)
        | ProxyCommand::Top(TopArgs { which, .. })
        | ProxyCommand::Tap(TapArgs { which, .. })
        | ProxyCommand::Routes(ListArgs { which, .. })
        | ProxyCommand::Endpoints(ListArgs { which, .. }) => match which.admin {
            Some(_) => return Ok(()),
            None => &which.name,
        },
        ProxyCommand::Har(args) => &args.name,
        ProxyCommand::Purge(args) => &args.name,
    };
    control::start_lazy_pane_of(cli.session_name(), inspect::PROXIES.kind, DEFAULT_NAME, name.as_deref())
}
