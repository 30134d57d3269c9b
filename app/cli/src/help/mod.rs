//! The overview that `qd --help` prints, and the parts of the help that describe shortcuts and common flags.

mod kv;

use clap::{Arg, Command, builder::Styles};
use qd_command::words;

use crate::{
    guess::{
        flags::is_spelled,
        shortcuts::{self, Shortcut},
    },
    manual::page_of_command,
};

const EXAMPLE_COUNT: usize = 5;
/// A build shows the first of these that it can run.
const EXAMPLES: &[(&str, &str)] = &[
    ("", "Open the console; Ctrl-Space then shows its keys"),
    ("why localhost:8080", "Find out why a service is slow or fails"),
    ("top", "Watch the processes and vitals; q quits"),
    ("logs nginx", "Read the log of a service, container or file"),
    ("demo", "Solve an incident in a small shop, without root"),
    ("attach ssh://web1", "Open the console on another host"),
    ("new -s work", "Start a session with a name"),
    ("run -- make", "Run a command in a new pane"),
    ("ls", "List the sessions"),
];

/// A title, and commands with their descriptions.
type Group = (&'static str, &'static [(&'static str, &'static str)]);

/// Commands and shortcuts by task. A command that is missing here is listed last, with its own description.
const GROUPS: &[Group] = &[
    (
        "Diagnose",
        &[
            ("why", "Explain why a URL, port or service is slow or fails"),
            ("findings", "Print this machine's problems and their causes"),
            ("compare", "Check whether a deploy made a service worse"),
            ("map", "Show a service with its requests, store and logs"),
            ("manage", "Edit, test, restart or roll back a service"),
            ("top", "Watch the processes and vitals"),
            ("ps", "List processes"),
            ("host", "Show disks, sockets, services and recent changes"),
            ("traffic", "Show each service's requests, errors and latency"),
            ("kernel", "Show the kernel's log, crashes and modules"),
            ("probe", "Trace system events, or profile the CPU"),
            ("report", "Print a redacted Markdown report for a ticket"),
            ("mcp", "Serve read-only tools to an AI assistant"),
        ],
    ),
    (
        "Read logs and history",
        &[
            ("logs", "View, follow and query logs"),
            ("grep", "Search files, with grep's flags"),
            ("search", "Search files, with ripgrep's flags"),
            ("records", "Print the events that a session recorded"),
            ("replay", "Open a recording or an incident bundle"),
        ],
    ),
    (
        "Operate",
        &[
            ("fleet", "Diagnose many hosts and run commands, through ssh"),
            ("container", "List, run and control containers"),
            ("image", "Pull, list and unpack OCI images"),
            ("kube", "View, diagnose and change a Kubernetes cluster"),
            ("vm", "Run microVMs, and control libvirt and QEMU guests"),
            ("db", "Show the sessions and locks of PostgreSQL or MySQL"),
            ("kv", "Use Redis, etcd, TiKV or the built-in store"),
            ("proxy", "Run and inspect an HTTP and TCP proxy"),
        ],
    ),
    (
        "Use sessions",
        &[
            ("attach", "Attach to a session, here or through ssh"),
            ("detach", "Leave a session, which keeps running"),
            ("ls", "List running sessions"),
            ("welcome", "Choose a running or saved session"),
            ("watch", "Attach read-only"),
            ("options", "Start a session with other settings"),
            ("upgrade", "Move running sessions to this build"),
            ("kill", "Stop sessions and their programs"),
            ("kill-all-sessions", "Stop all sessions"),
            ("delete-session", "Delete a session's saved state"),
            ("delete-all-sessions", "Delete the saved state of all stopped sessions"),
        ],
    ),
    (
        "Script a session",
        &[
            ("run", "Run a command in a new pane"),
            ("edit", "Open a file in your editor, in a new pane"),
            ("action", "Run an action, as a key binding would"),
            ("subscribe", "Stream session events as JSON lines"),
            ("pipe", "Send a message to subscribers, hooks and plugins"),
        ],
    ),
    (
        "Build and run",
        &[
            ("build", "Run a project's tasks, with a cache"),
            ("lint", "Check and format Python, with ruff's flags"),
            ("diagnostics", "List the errors of compilers and linters"),
            ("worker", "Run Workers, with wrangler's configuration"),
            ("pod", "Run WASI pods, alone or as a Kubernetes node"),
            ("oci", "Run the OCI runtime, with runc's flags"),
        ],
    ),
    (
        "Set up",
        &[
            ("demo", "Solve an incident in a small shop, and try the panes"),
            ("doctor", "Check this host and terminal, and suggest fixes"),
            ("setup", "Check the configuration, or print completions"),
            ("manual", "Read or search the manual"),
            ("help", "Print the help of a command"),
        ],
    ),
];

const FOOTER: &str = "Listings take -o json, -n N, --sort FIELD and --filter FILTER.\n\
    Many commands of other tools work too: `qd help shortcuts` lists them.\n\
    The manual is built in: `qd manual` lists its pages.\n";

/// Returns the shortcuts whose commands this build has.
pub(crate) fn available_shortcuts(root: &Command) -> impl Iterator<Item = &'static Shortcut> {
    let all = shortcuts::READING.iter().chain(shortcuts::EXACT);
    all.filter(|(_, target)| !target.is_empty() && is_available(root, target))
}

/// Returns whether the first word of a line is a command or shortcut of this build.
fn is_available(root: &Command, line: &str) -> bool {
    let word = line.split(' ').next().unwrap_or_default();
    let mut all = shortcuts::READING
        .iter()
        .chain(shortcuts::EXACT)
        .filter(|it| !it.0.contains(' '));
    ["", "help", "--version"].contains(&word)
        || root.find_subcommand(word).is_some()
        || all.any(|(names, target)| names.split('|').any(|name| name == word) && is_available(root, target))
}

/// Returns the first clause of a description.
fn summary(text: Option<&impl ToString>) -> String {
    let text = text.map(ToString::to_string).unwrap_or_default();
    text.split(['(', ':', ';', ','])
        .next()
        .unwrap_or_default()
        .trim()
        .to_owned()
}

fn row(name: &str, width: usize, text: &str) -> String {
    let styles = Styles::default();
    let literal = styles.get_literal();
    format!("  {literal}{name:width$}{literal:#}  {text}\n")
}

/// Returns the section `Commands:` of a help text, with names padded to `width`.
fn command_list(parent: &Command, groups: &[Group], width: usize, is_listed: impl Fn(&str) -> bool) -> String {
    let styles = Styles::default();
    let header = styles.get_header();
    let command_row = |name: &str, text: &str| {
        let aliases = parent
            .find_subcommand(name)
            .into_iter()
            .flat_map(Command::get_visible_aliases);
        match Vec::from_iter(aliases).as_slice() {
            [] => row(name, width, text),
            [alias] => row(name, width, &format!("{text} [alias: {alias}]")),
            all => row(name, width, &format!("{text} [aliases: {}]", all.join(", "))),
        }
    };
    let mut out = format!("{header}Commands:{header:#}");
    for (title, entries) in groups {
        let entries = entries.iter().filter(|(name, _)| is_listed(name));
        let rows = String::from_iter(entries.map(|(name, text)| command_row(name, text)));
        if !rows.is_empty() {
            out += &format!("\n {header}{title}{header:#}\n{rows}");
        }
    }
    let is_grouped = |name: &str| groups.iter().flat_map(|group| group.1).any(|entry| entry.0 == name);
    let others = parent
        .get_subcommands()
        .filter(|command| !command.is_hide_set() && !is_grouped(command.get_name()));
    out.extend(others.map(|command| command_row(command.get_name(), &summary(command.get_about()))));
    out
}

/// Makes the help of a command with many subcommands list them by task.
pub(crate) fn with_groups(command: Command) -> Command {
    if command.get_name() != "kv" {
        return command;
    }
    let styles = Styles::default();
    let header = styles.get_header();
    let list = command_list(&command, kv::GROUPS, kv::NAME_WIDTH, |_| true);
    command.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}\n{}\n{header}Options:{header:#}\n{{options}}{{after-help}}",
        kv::FOOTER
    ))
}

/// Returns the text of `qd --help`, with styles.
pub(crate) fn overview(root: &Command) -> String {
    let styles = Styles::default();
    let header = styles.get_header();
    let mut out = format!("An operations console for the terminal.\n\n{header}Examples:{header:#}\n");
    let examples = EXAMPLES
        .iter()
        .filter(|it| is_available(root, it.0))
        .take(EXAMPLE_COUNT);
    out.extend(examples.map(|(line, text)| row(&format!("qd {line}"), 21, text)));
    out += &format!("\n{header}Usage:{header:#} qd [OPTIONS] [COMMAND]\n\n");
    out += &command_list(root, GROUPS, 19, |name| is_available(root, name));
    out += &format!("\n{header}Options:{header:#}\n");
    for arg in root.get_arguments().filter(|arg| !arg.is_hide_set()) {
        let short = arg.get_short().map(|letter| format!("-{letter},")).unwrap_or_default();
        let value = arg
            .get_value_names()
            .and_then(<[_]>::first)
            .filter(|_| arg.get_action().takes_values());
        let value = value.map(|name| format!(" <{name}>")).unwrap_or_default();
        let long = arg.get_long().unwrap_or_default();
        out += &row(&format!("{short:4}--{long}{value}"), 21, &summary(arg.get_help()));
    }
    out.extend([
        &row("-h, --help", 21, "Print help"),
        &row("-V, --version", 21, "Print version"),
        "\n",
        FOOTER,
    ]);
    if let Some(note) = root.get_after_help().map(ToString::to_string) {
        out.extend(
            qd_ui::wrap(&note, 80)
                .into_iter()
                .map(|line| format!("\n{}", note[line].trim_end())),
        );
    }
    out
}

/// Returns each shortcut as it is typed, with its command.
pub(crate) fn shortcut_rows(root: &Command) -> impl Iterator<Item = (String, String)> {
    available_shortcuts(root)
        .map(|(phrase, target)| (format!("qd {}", phrase.replace('*', "NAME")), format!("qd {target}")))
}

/// Returns the text of `qd help shortcuts`.
pub(crate) fn shortcut_list(root: &Command) -> String {
    const WIDTH: usize = 42;
    let row = |(typed, command): (String, String)| match typed.len() + 1 {
        ..WIDTH => format!("{typed:WIDTH$}{command}\n"),
        _ => format!("{typed}\n{:WIDTH$}{command}\n", ""),
    };
    [("SHORTCUT".to_owned(), "COMMAND".to_owned())]
        .into_iter()
        .chain(shortcut_rows(root))
        .map(row)
        .collect()
}

/// Returns the parser whose help is shown. It has the common flags, and each command names its page of the manual.
pub(crate) fn described(root: Command) -> Command {
    with_common_flags(root).mut_subcommands(|command| name_manual_page(command, ""))
}

/// Returns the last line of the help of a command such as `kv get`.
pub(crate) fn manual_line(path: &str) -> Option<String> {
    page_of_command(path).map(|page| format!("Manual: qd manual {page}"))
}

fn name_manual_page(command: Command, parent: &str) -> Command {
    let path = format!("{parent} {}", command.get_name()).trim_start().to_owned();
    let Some(line) = manual_line(&path) else {
        return command;
    };
    let text = match command.get_after_help() {
        Some(notes) => format!("{}\n\n{line}", notes.ansi().to_string().trim_end()),
        None => line,
    };
    command
        .after_help(text)
        .mut_subcommands(|child| name_manual_page(child, &path))
}

/// Adds the common flags that are translated before parsing. The result describes commands, and must not parse them.
pub(crate) fn with_common_flags(root: Command) -> Command {
    let globals = Vec::from_iter(root.get_arguments().filter(|arg| arg.is_global_set()).cloned());
    root.mut_subcommands(|command| hide_shadowed_letters(add_common_flags(command, "", &[]), &globals))
}

/// Lists a global flag by its long name alone wherever a command's own flag has its letter.
fn hide_shadowed_letters(command: Command, globals: &[Arg]) -> Command {
    let is_shadowed = |global: &&Arg| {
        global.get_short().is_some()
            && command.get_arguments().any(|arg| arg.get_short() == global.get_short())
            && command.get_arguments().all(|arg| arg.get_id() != global.get_id())
    };
    let long_forms = Vec::from_iter(globals.iter().filter(is_shadowed).map(|arg| arg.clone().short(None)));
    command
        .args(long_forms)
        .mut_subcommands(|child| hide_shadowed_letters(child, globals))
}

fn add_common_flags(command: Command, parent: &str, inherited: &[Arg]) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let has = |flag: &str| {
        command
            .get_arguments()
            .chain(inherited)
            .any(|arg| is_spelled(arg, flag))
    };
    let is_listing = has("--filter") && !words::is_changing(&path);
    let is_stream =
        has("--follow") || has("--count") || ["subscribe", "tap", "watch", "view"].contains(&command.get_name());
    let mut added = Vec::new();
    if has("--json") && !has("-o") && !has("--output") {
        let arg = Arg::new("common-output").short('o').long("output").value_name("FORMAT");
        added.push(arg.value_parser(["json", "text"]).help("Output format"));
    }
    if is_listing && !has("-n") && !has("--limit") && !has("--tail") {
        added.push(
            Arg::new("common-limit")
                .short('n')
                .long("limit")
                .value_name("N")
                .help("Print at most N rows"),
        );
    }
    if is_listing && !is_stream && !has("--sort") {
        let help = "Sort by these fields; +FIELD is ascending and -FIELD descending";
        added.push(Arg::new("common-sort").long("sort").value_name("FIELD").help(help));
    }
    let globals = Vec::from_iter(
        command
            .get_arguments()
            .chain(inherited)
            .filter(|arg| arg.is_global_set())
            .cloned(),
    );
    command
        .args(added)
        .mut_subcommands(|child| add_common_flags(child, &path, &globals))
}

/// Adds the first name of each one-word shortcut as a command, for the completions.
pub(crate) fn with_shortcuts(root: Command) -> Command {
    let shortcut = |(phrase, target): &Shortcut| {
        let name = phrase
            .split('|')
            .next()
            .filter(|name| !phrase.contains(' ') && root.find_subcommand(name).is_none())?;
        let mut words = target.split(' ');
        let first = root.find_subcommand(words.next()?);
        let command = std::iter::successors(first, |parent| parent.find_subcommand(words.next()?)).last();
        // Subcommands would double the script, which every new shell reads.
        let args = command.into_iter().flat_map(Command::get_arguments).cloned();
        let args = args.map(|arg| arg.conflicts_with(clap::builder::Resettable::<clap::Id>::Reset));
        Some(Command::new(name).about(format!("The same as qd {target}")).args(args))
    };
    let added = Vec::from_iter(available_shortcuts(&root).filter_map(shortcut));
    root.subcommands(added)
}
