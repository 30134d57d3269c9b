//! `qd kv redis`: connects, and runs a command.

pub(crate) mod args;
mod keys;
mod nodes;

use std::io::{self, IsTerminal};

use qd_command::{Cli, Failure, ResultExt, filter::FilterArgs, output};
use qd_kv_external::redis::{Address, Client, Config, Error, KeyChange, Mode, NodeChange, Plan, Report, ScanDetail};
use qd_kv_view::Writes;
use serde_json::json;

use args::{ConfigCommand, DEFAULT_ADDRESS, RedisArgs, RedisCommand};

/// A command's client and common flags.
struct Invocation<'a> {
    client: Client,
    args: &'a RedisArgs,
}

impl RedisArgs {
    fn config(&self) -> Result<Config, Failure> {
        let is_word =
            |text: &&String| *text != "localhost" && text.chars().all(|c| c.is_ascii_alphabetic() || c == '-');
        if let Some(word) = self.address.as_ref().filter(is_word) {
            return Err(Failure::usage(format!(
                "invalid command `{word}`: see `qd kv redis --help`, or write a host as {word}:6379"
            )));
        }
        let port = self.port.map(|port| port.to_string());
        let flag = self.redis.clone().flatten();
        let address = match Vec::from_iter([&self.address, &flag, &port].into_iter().flatten())[..] {
            // An unset shell variable must not redirect a change to the local server.
            [] if self.yes => {
                return Err(Failure::usage(format!(
                    "nothing was changed: --yes needs an address, such as --redis {DEFAULT_ADDRESS}"
                )));
            }
            [] => DEFAULT_ADDRESS,
            [address] => address,
            _ => return Err(Failure::usage("give only one of ADDRESS, --redis and --port")),
        };
        let mut config = Config::parse(address).map_err(Failure::usage)?;
        match self.user.as_deref().map(|user| user.split_once(':').ok_or(user)) {
            Some(Ok((user, password))) => {
                (config.login.user, config.login.password) = (Some(user.into()), Some(password.into()))
            }
            Some(Err(user)) => config.login.user = Some(user.into()),
            None => {}
        }
        config.db = self.db.unwrap_or(config.db);
        config.tls = config.tls.or(self.tls.then(Default::default));
        let node = self.node.as_deref().filter(|node| *node != "all");
        config.send_login_to.extend(node.and_then(Address::parse_tcp));
        let option = |name: &str| self.options().into_iter().find(|(it, _)| *it == name)?.1;
        super::configure(config, &option, &std::env::current_dir().unwrap_or_default()).map_err(Failure::usage)
    }

    /// Returns the pane's options for the flags that a URL cannot express.
    fn options(&self) -> Vec<(&'static str, Option<String>)> {
        let absolute = |path: &Option<String>| {
            path.as_ref()
                .map(|path| std::path::absolute(path).map_or(path.clone(), |path| path.display().to_string()))
        };
        vec![
            ("ca", absolute(&self.tls_ca)),
            ("cert", absolute(&self.tls_cert)),
            ("key", absolute(&self.tls_key)),
            ("password-file", absolute(&self.password_file)),
            ("server-name", self.sni.clone()),
            ("master", self.master.clone()),
            ("send-login-to", self.send_login_to.clone()),
        ]
    }

    pub(crate) fn run(&self, cli: &Cli) -> Result<(), Failure> {
        let config = self.config()?;
        if self.command.is_none() && qd_command::pane::should_open(self.json) {
            let has_tls = config.tls.is_some() && matches!(config.address, Address::Tcp(..));
            let mut options = self.options();
            // Options are saved, so the pane asks for the password itself.
            options.extend([
                (
                    "redis",
                    Some(format!("{}{}", if has_tls { "rediss://" } else { "" }, config.address)),
                ),
                ("db", (config.db != 0).then(|| config.db.to_string())),
                ("user", config.login.user),
            ]);
            return qd_command::pane::open(cli, "kv", &options, None, None);
        }
        Invocation {
            client: Client::new(config),
            args: self,
        }
        .run(self.command.as_ref().unwrap_or(&RedisCommand::Status))
    }
}

fn parse_primary(words: &[String]) -> Result<Option<Address>, Failure> {
    let text = words.join(":");
    if text.replace(' ', ":").eq_ignore_ascii_case("no:one") {
        return Ok(None);
    }
    let address = Address::parse_tcp(&text).filter(|_| text.contains(':'));
    address
        .map(Some)
        .ok_or_else(|| Failure::usage(format!("invalid primary `{text}`: expected HOST:PORT or `no one`")))
}

fn confirm(plan: &Plan) -> Result<(), Failure> {
    let text = &plan.description;
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Err(Failure::usage(format!(
            "nothing was changed: cannot ask without a terminal; add --yes to {text}"
        )));
    }
    let prompt = (plan.confirmation.as_ref()).map_or("[y/N]".to_owned(), |it| format!("Type `{it}` to confirm:"));
    eprint!("{} ", qd_os::text::escape_line(&format!("{text}? {prompt}")));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).context("cannot read the answer")?;
    let is_confirmed = match &plan.confirmation {
        Some(text) => answer.trim() == text,
        None => matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"),
    };
    is_confirmed
        .then_some(())
        .ok_or_else(|| Failure::failed("cancelled; nothing was changed"))
}

impl Invocation<'_> {
    fn run(&self, command: &RedisCommand) -> Result<(), Failure> {
        use RedisCommand as C;
        let all = &FilterArgs::default();
        match command {
            C::Status => self.status(),
            C::Health => self.health(),
            C::Check => self.check(),
            C::Members(only) => self.members(only),
            C::Get { key, limit } => self.get(key, *limit),
            C::Describe(key) => self.describe(key),
            C::Scan(args) => self.scan(args),
            C::Prefixes(args) => self.prefixes(args),
            C::Bigkeys(args) => self.top_keys(args, ScanDetail::Sizes),
            C::Hotkeys(args) => self.top_keys(args, ScanDetail::Frequencies),
            C::Slowlog { only, time } => self.list(Report::SlowLog, &only.within(time)?, None),
            C::Clients(only) => self.list(Report::Clients, only, None),
            C::Commands(only) => self.list(Report::Commands, only, None),
            C::Latency(only) => self.list(Report::Latency, only, None),
            C::Channels(only) => self.list(Report::Channels, only, None),
            C::Users(only) => self.list(Report::Users, only, None),
            C::AclLog(only) => self.list(Report::Denials, only, None),
            C::Info { name } => self.list(Report::Info, all, name.as_deref().filter(|name| *name != "all")),
            C::Config(ConfigCommand::Get { name }) => self.list(Report::Config, all, name.as_deref()),
            C::Ping { count } => self.ping(*count),
            C::Monitor { duration } => self.monitor(*duration),
            C::Put { key, value, ttl } => self.change_key(key, &KeyChange::Set(key.value(value.as_deref())?, *ttl)),
            C::Delete(key) => self.change_key(key, &KeyChange::Delete),
            C::Expire { key, ttl } => self.change_key(key, &KeyChange::Expire(*ttl)),
            C::Persist(key) => self.change_key(key, &KeyChange::Persist),
            C::DeleteMatching { pattern } => self.apply(
                self.client
                    .plan_deletion(self.database()?, &super::patterns::parse_glob(pattern)),
            ),
            C::Config(ConfigCommand::Set { name, value }) => {
                self.change(&NodeChange::SetConfig(name.clone(), value.clone()))
            }
            C::Config(ConfigCommand::Rewrite) => self.change(&NodeChange::RewriteConfig),
            C::KillClient { client } => self.change(&NodeChange::KillClient(client.clone())),
            C::KillScript => self.change(&NodeChange::KillScript),
            C::Save => self.change(&NodeChange::Save),
            C::RewriteAof => self.change(&NodeChange::RewriteAof),
            C::ResetSlowlog => self.change(&NodeChange::ResetSlowLog),
            C::Unpause => self.change(&NodeChange::Unpause),
            C::Failover => self.change(&NodeChange::Failover),
            C::Replicaof { primary } => self.change(&NodeChange::ReplicaOf(parse_primary(primary)?)),
        }
    }

    fn failure(&self, error: Error) -> Failure {
        Failure::failed(format!("redis {}: {error}", self.client.config().address))
    }

    /// Reads the topology. Fails with the repair if no command can reach the named node.
    fn connect(&self) -> Result<(), Failure> {
        let status = if self.args.node.is_some() {
            self.client.poll()
        } else {
            self.client.connect()
        };
        match (status.seed_error(), status.verdict().problems.first()) {
            (None | Some(Error::Unavailable(_) | Error::Server { .. }), _) | (_, None) => Ok(()),
            (_, Some(problem)) => Err(Failure::failed(format!(
                "redis {}; {}",
                problem.sentence, problem.repair
            ))),
        }
    }

    /// Connects, and returns the node of `--node`, or else that of the address.
    fn named_node(&self) -> Result<Address, Failure> {
        self.connect()?;
        let status = self.client.status();
        let Some(name) = &self.args.node else {
            return Ok(status.seed.clone());
        };
        let address = Config::parse(name).map_err(Failure::usage)?.address;
        let node = status
            .node(&address)
            .ok_or_else(|| Failure::usage(format!("node {address} not found: `members` lists them")))?;
        Ok(node.address.clone())
    }

    fn change(&self, change: &NodeChange) -> Result<(), Failure> {
        let mut node = self.named_node()?;
        let (status, is_failover) = (self.client.status(), matches!(change, NodeChange::Failover));
        match status.mode {
            _ if self.args.node.is_some() => {}
            Some(Mode::Sentinel) if is_failover => node = status.key_nodes().map_err(|it| self.failure(it))?.remove(0),
            Some(Mode::Sentinel) => {
                return Err(Failure::usage(format!(
                    "{node} is a Sentinel: name the node to change with --node"
                )));
            }
            Some(Mode::Cluster) if matches!(change, NodeChange::KillClient(_)) => {
                return Err(Failure::usage(
                    "each node has its own client IDs: name the node with --node",
                ));
            }
            _ if is_failover => drop(self.client.poll()),
            _ => {}
        }
        self.apply(self.client.plan_node(&node, change))
    }

    fn apply(&self, plan: Result<Plan, Error>) -> Result<(), Failure> {
        let plan = plan.map_err(|error| self.failure(error))?;
        if !self.args.yes {
            confirm(&plan)?;
        }
        self.client.set_writes(Writes::On);
        self.client
            .apply(&plan)
            .map_err(|error| Failure::failed(format!("cannot {}: {error}", plan.description)))?;
        if self.args.json {
            output::print_json(&json!({"applied": true, "change": plan.description}));
        } else {
            output::print_data(&format!("done: {}\n", plan.description));
        }
        Ok(())
    }
}
