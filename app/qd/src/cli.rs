//! The command line's grammar. Its doc comments are the help, the man page and the completions.

use std::{ffi::OsString, path::PathBuf};

use clap::{Args, Parser, Subcommand, ValueEnum};

/// An operations console for the terminal: shells and engines in a session that outlives the connection.
///
/// Without a command, qd attaches to the session `main` (or the one named with --session) and makes it when it is not
/// there. Everything you type goes to the focused pane; Ctrl-Space opens the menu.
#[derive(Debug, Clone, Parser)]
#[command(name = "qd", version, max_term_width = 100)]
pub(crate) struct Cli {
    /// The session; inside one, that session.
    #[arg(short, long, global = true, value_name = "NAME")]
    pub(crate) session: Option<String>,
    /// The configuration file, instead of $XDG_CONFIG_HOME/quarterdeck/config.kdl.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The layout a new session opens: a file, one of your layouts, or a built-in one.
    #[arg(short, long, global = true, value_name = "LAYOUT", alias = "new-session-with-layout")]
    pub(crate) layout: Option<String>,
    /// Draw with ASCII only.
    #[arg(long, global = true)]
    pub(crate) ascii: bool,
    /// Attach although this terminal is inside a session already.
    #[arg(long, global = true)]
    pub(crate) nested: bool,
    /// The options of `qd options`, as configuration text.
    #[arg(skip)]
    pub(crate) options: Option<String>,
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

/// Rewrites zellij's `ls -s` and `run -s`, whose `-s` takes no value. With a value, `-s` is `--session` here too.
pub(crate) fn expand_short_flags(mut args: Vec<OsString>) -> Vec<OsString> {
    let mut at = 1;
    while let Some(flag) = args
        .get(at)
        .and_then(|arg| arg.to_str())
        .filter(|arg| arg.starts_with('-'))
    {
        at += 1 + usize::from(["-s", "--session", "-l", "--layout", "--config"].contains(&flag));
    }
    let long = match args.get(at).and_then(|arg| arg.to_str()) {
        Some("ls" | "list-sessions") => "--short",
        Some("run" | "r") => "--start-suspended",
        _ => return args,
    };
    let is_list = long == "--short";
    let is_flag = |arg: &OsString| arg.as_encoded_bytes().starts_with(b"-");
    let takes_value = [
        "-d",
        "-n",
        "-x",
        "-y",
        "-s",
        "--direction",
        "--name",
        "--cwd",
        "--width",
        "--height",
        "--pinned",
    ];
    at += 1;
    while let Some(flag) = args
        .get(at)
        .and_then(|arg| arg.to_str())
        .filter(|arg| arg.starts_with('-') && *arg != "--")
    {
        let has_value = args.get(at + 1).is_some_and(|next| !is_flag(next));
        let is_group = is_list && flag.contains('s') && flag[1..].chars().all(|c| "nrs".contains(c));
        if has_value {
            at += usize::from(takes_value.contains(&flag));
        } else if is_group {
            args[at] = flag.replace('s', "q").into();
        } else if flag == "-s" {
            args[at] = long.into();
        }
        at += 1;
    }
    args
}

/// What to do.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum Command {
    /// Attach to a session.
    #[command(visible_alias = "a")]
    Attach(AttachArgs),
    /// Look at a session without touching it; q leaves.
    Watch {
        /// The session.
        name: Option<String>,
        /// The qd program on the other host, for a session named ssh://user@host/session.
        #[arg(long, value_name = "PROGRAM", default_value = "qd")]
        remote_qd: String,
    },
    /// Choose a session from a list: those that run, and those that were.
    Welcome,
    /// List the sessions.
    #[command(visible_alias = "list-sessions")]
    Ls(LsArgs),
    /// End sessions and everything that runs in them.
    #[command(visible_alias = "kill-session", alias = "k")]
    Kill(KillArgs),
    /// End all sessions, after asking.
    #[command(alias = "ka")]
    KillAllSessions {
        /// Do not ask.
        #[arg(short, long)]
        yes: bool,
    },
    /// Delete the saved state of a session, so that it cannot be restored. Its recording stays.
    #[command(alias = "d")]
    DeleteSession {
        /// The session.
        name: String,
        /// End the session first if it is running.
        #[arg(short, long)]
        force: bool,
    },
    /// Delete the saved state of all sessions that are not running, after asking.
    #[command(alias = "da")]
    DeleteAllSessions {
        /// Do not ask.
        #[arg(short, long)]
        yes: bool,
        /// End and delete running sessions too.
        #[arg(short, long)]
        force: bool,
    },
    /// Start a session with options that override the configuration; `qd options --help` lists them.
    #[command(disable_help_flag = true)]
    Options {
        /// Options and their values, such as --theme nord.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "OPTION")]
        words: Vec<String>,
    },
    /// Move running sessions to this build, keeping their shells, VMs, ports and requests.
    ///
    /// If a pane would lose something, the upgrade is refused and names the pane.
    Upgrade(UpgradeArgs),
    /// Hear what happens in a session, as lines of JSON.
    Subscribe(SubscribeArgs),
    /// Tell those who listen (`qd subscribe`, hooks) something: a text, or each line of standard input.
    Pipe(PipeArgs),
    /// Run a command in a new pane.
    #[command(alias = "r")]
    Run(RunArgs),
    /// Open a file in your editor, in a new pane; the same as `qd action edit`.
    #[command(alias = "e")]
    Edit {
        /// The file, and flags such as --line-number N, --floating, --in-place or --direction SIDE.
        #[arg(
            trailing_var_arg = true,
            allow_hyphen_values = true,
            required = true,
            value_name = "FILE"
        )]
        words: Vec<String>,
    },
    /// Do anything a key can do: `qd action list-commands` names all actions, and `qd action NAME --help` describes one.
    #[command(alias = "ac")]
    Action {
        /// The action and its arguments.
        #[arg(
            trailing_var_arg = true,
            allow_hyphen_values = true,
            required = true,
            value_name = "ACTION"
        )]
        words: Vec<String>,
    },
    /// Run, check and query logs: Vector's pipelines, and files of any size.
    #[cfg(feature = "logs")]
    #[command(subcommand)]
    Logs(crate::logs::LogsCommand),
    /// Run a proxy in front of a service, and look into one that runs.
    ///
    /// `qd proxy --listen 127.0.0.1:8080 --to 127.0.0.1:3000` is a whole proxy. In a session's terminal it opens in a pane;
    /// elsewhere, and with --headless, it runs until SIGTERM or SIGINT, prints a line for each request when standard output
    /// is a terminal, and reads its configuration again on SIGHUP.
    #[cfg(feature = "proxy")]
    Proxy(Box<crate::proxy::ProxyArgs>),
    /// Run a replicated store that TiKV's clients speak to, and use, operate and measure one.
    #[cfg(feature = "kv")]
    #[command(subcommand)]
    Kv(crate::kv::KvCommand),
    /// Search files for a pattern; the flags are ripgrep's, `qd search --help` has them.
    ///
    /// Under the name `rg` (a link to this program) it takes ripgrep's place.
    #[cfg(feature = "search")]
    #[command(disable_help_flag = true)]
    Search {
        /// The flags, the pattern and the paths.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENT")]
        arguments: Vec<std::ffi::OsString>,
    },
    /// Open an incident bundle, or the recording of a session, as a read-only session.
    Replay {
        /// The bundle, or a session's name.
        file: String,
        /// The moment to begin at, such as 12:03:41, or 5m before its end.
        #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
        at: Option<String>,
    },
    /// Check this machine and this terminal, and say how to put right what is wrong.
    Doctor,
    /// What the panes of a session said in the last 24 hours, also before it was restarted.
    Records(crate::records::RecordsArgs),
    /// Run microVMs from Firecracker's configuration, and speak with those that run.
    ///
    /// `qd vm demo` boots a guest that needs no files. Under the name `firecracker` (a link to this program) it takes
    /// Firecracker's flags.
    #[cfg(all(feature = "vm", target_arch = "x86_64"))]
    #[command(subcommand)]
    Vm(crate::vm::VmCommand),
    /// Check or print the configuration, completions and the man page.
    Setup(SetupArgs),
    /// Join standard input and output to a session.
    #[command(hide = true)]
    Bridge(BridgeArgs),
    /// Keep what must outlive a session's server.
    #[command(hide = true)]
    Hold(ServerArgs),
    /// Print the formats in which this build takes engines over from another.
    #[command(hide = true)]
    HandoverFormats,
    /// Serve a session.
    #[command(hide = true)]
    Server(ServerArgs),
}

/// `qd attach`.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct AttachArgs {
    /// The session; the only one there is, when not given. One on another host is ssh://user@host/session.
    pub(crate) name: Option<String>,
    /// Make the session when it is not there.
    #[arg(short, long)]
    pub(crate) create: bool,
    /// Make the session when it is not there, and do not attach.
    #[arg(short = 'b', long)]
    pub(crate) create_background: bool,
    /// Detach all other clients.
    #[arg(short = 'x', long)]
    pub(crate) exclusive: bool,
    /// Make it as it was, though it was ended on purpose.
    #[arg(short, long)]
    pub(crate) restore: bool,
    /// The program on the other host. The default is looked for on its PATH, then in ~/.local/bin.
    #[arg(long, value_name = "PROGRAM", default_value = "qd")]
    pub(crate) remote_qd: String,
    /// If the other host has no qd, copy this binary to its ~/.local/bin without asking.
    #[arg(long, conflicts_with = "remote_qd")]
    pub(crate) install: bool,
    /// Like --install, but copy FILE, such as a build for another architecture.
    #[arg(long, value_name = "FILE", conflicts_with = "remote_qd")]
    pub(crate) install_from: Option<PathBuf>,
}

/// `qd ls`.
#[derive(Debug, Clone, Args)]
pub(crate) struct LsArgs {
    /// Only the names; also -s.
    #[arg(short = 'q', long)]
    pub(crate) short: bool,
    /// As JSON.
    #[arg(long, conflicts_with = "short")]
    pub(crate) json: bool,
    /// In reverse order.
    #[arg(short, long)]
    pub(crate) reverse: bool,
    /// Without colours, as the list always is.
    #[arg(short, long, hide = true)]
    pub(crate) no_formatting: bool,
}

/// `qd kill`.
#[derive(Debug, Clone, Args)]
pub(crate) struct KillArgs {
    /// The sessions.
    #[arg(required_unless_present = "all")]
    pub(crate) names: Vec<String>,
    /// All sessions.
    #[arg(long, conflicts_with = "names")]
    pub(crate) all: bool,
}

/// `qd subscribe`.
#[derive(Debug, Clone, Args)]
pub(crate) struct SubscribeArgs {
    /// Only this event; may be given several times.
    #[arg(short, long = "event", value_name = "EVENT")]
    pub(crate) events: Vec<String>,
    /// Also the screen of this pane whenever it changes; may be given several times.
    #[arg(long, value_name = "ID")]
    pub(crate) pane_id: Vec<u32>,
    /// List the events with what each tells.
    #[arg(long)]
    pub(crate) list: bool,
}

/// `qd pipe`.
#[derive(Debug, Clone, Parser)]
pub(crate) struct PipeArgs {
    /// What the messages are called.
    #[arg(short, long, default_value = "pipe")]
    pub(crate) name: String,
    /// The text; the lines of standard input, when not given.
    pub(crate) payload: Option<String>,
}

/// `qd bridge`.
#[derive(Debug, Clone, Args)]
pub(crate) struct BridgeArgs {
    /// The session.
    pub(crate) name: String,
    /// Make it when it is not there.
    #[arg(long)]
    pub(crate) create: bool,
    /// Make it as it was.
    #[arg(long)]
    pub(crate) restore: bool,
}

/// `qd upgrade`.
#[derive(Debug, Clone, Args)]
pub(crate) struct UpgradeArgs {
    /// The sessions; all of them, when none is given.
    pub(crate) names: Vec<String>,
    /// Another program than this one.
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) exe: Option<PathBuf>,
    /// Upgrade even if a pane would lose connections or a VM; requests get 2 seconds to finish instead of 28.
    #[arg(short, long)]
    pub(crate) force: bool,
}

/// `qd run`.
#[derive(Debug, Clone, Args)]
pub(crate) struct RunArgs {
    /// Where the new pane goes.
    #[arg(short, long, value_name = "left|right|up|down")]
    pub(crate) direction: Option<String>,
    /// The pane's name.
    #[arg(short, long)]
    pub(crate) name: Option<String>,
    /// The command's working directory.
    #[arg(long, value_name = "DIR")]
    pub(crate) cwd: Option<String>,
    /// Close the pane when the command ends.
    #[arg(short, long)]
    pub(crate) close_on_exit: bool,
    /// Run the command only when Enter is pressed in its pane; also -s.
    #[arg(long)]
    pub(crate) start_suspended: bool,
    /// Let the pane float over the others.
    #[arg(short, long)]
    pub(crate) floating: bool,
    /// Put the pane in the place of the focused one until it closes.
    #[arg(short, long, conflicts_with = "floating")]
    pub(crate) in_place: bool,
    /// Put the pane on the focused one's stack.
    #[arg(long, conflicts_with_all = ["floating", "in_place"])]
    pub(crate) stacked: bool,
    /// A floating pane's first column, in cells or percent.
    #[arg(short, long, value_name = "CELLS|PERCENT%")]
    pub(crate) x: Option<String>,
    /// A floating pane's first row.
    #[arg(short, long, value_name = "CELLS|PERCENT%")]
    pub(crate) y: Option<String>,
    /// A floating pane's width.
    #[arg(long, value_name = "CELLS|PERCENT%")]
    pub(crate) width: Option<String>,
    /// A floating pane's height.
    #[arg(long, value_name = "CELLS|PERCENT%")]
    pub(crate) height: Option<String>,
    /// Keep a floating pane on top when the others are hidden.
    #[arg(long, value_name = "true|false")]
    pub(crate) pinned: Option<String>,
    /// Draw no frame around the pane.
    #[arg(long, value_name = "true|false")]
    pub(crate) borderless: Option<String>,
    /// Wait until the command ends, and end with its status.
    #[arg(short, long)]
    pub(crate) wait: bool,
    /// The command and its arguments.
    #[arg(trailing_var_arg = true, required = true)]
    pub(crate) command: Vec<String>,
}

/// A shell that completions can be written for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shell {
    /// GNU bash.
    Bash,
    /// Z shell.
    Zsh,
    /// fish.
    Fish,
    /// Elvish.
    Elvish,
}

/// `qd setup`.
#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct SetupArgs {
    /// Check the configuration, and say what is found where.
    #[arg(long)]
    pub(crate) check: bool,
    /// Print the commented default configuration.
    #[arg(long)]
    pub(crate) dump_config: bool,
    /// Print the configuration that is in force, keys and all.
    #[arg(long)]
    pub(crate) dump_effective: bool,
    /// Print a built-in layout.
    #[arg(long, value_name = "LAYOUT")]
    pub(crate) dump_layout: Option<String>,
    /// Print the completions for a shell.
    #[arg(long, value_name = "SHELL")]
    pub(crate) generate_completion: Option<Shell>,
    /// Print the man page.
    #[arg(long)]
    pub(crate) generate_man: bool,
    /// Print what lets a shell mark its prompts and outputs: to jump between them, and to copy the last output.
    #[arg(long, value_name = "SHELL")]
    pub(crate) shell_integration: Option<Shell>,
}

/// `qd hold` and `qd server`.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ServerArgs {
    /// Open the layout at once, at this size.
    #[arg(long, value_name = "COLSxROWS")]
    pub(crate) detached: Option<String>,
    /// Open the session of this name that was ended.
    #[arg(long)]
    pub(crate) restore: bool,
    /// Open the list of sessions only.
    #[arg(long)]
    pub(crate) welcome: bool,
    /// Show this recording.
    #[arg(long)]
    pub(crate) replay: Option<PathBuf>,
    /// At this time.
    #[arg(long)]
    pub(crate) at: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_s_without_a_value_is_zellijs() {
        for (given, expected) in [
            ("qd ls -s", "qd ls -q"),
            ("qd ls -ns", "qd ls -nq"),
            (
                "qd -s work run -n top -s -f -- top -s",
                "qd -s work run -n top --start-suspended -f -- top -s",
            ),
            ("qd run -s work -- top", "qd run -s work -- top"),
            ("qd run ls -s", "qd run ls -s"),
            ("qd -s ls -s", "qd -s ls -s"),
        ] {
            let args = expand_short_flags(given.split(' ').map(OsString::from).collect());
            assert_eq!(args.join(" ".as_ref() as &std::ffi::OsStr), expected);
        }
    }
}
