//! The man page, generated from the clap definitions, the action registry and the table of configuration options.

use std::io::{self, Write};

use clap_mangen::{
    Man,
    roff::{Roff, bold, roman},
};
use qd_pane::Fronts;

const FILES: [(&str, &str); 3] = [
    ("$XDG_CONFIG_HOME/quarterdeck/", "config.kdl, layouts/ and themes/."),
    (
        "$XDG_STATE_HOME/quarterdeck/",
        "Recordings, saved views, saved sessions and engine data.",
    ),
    (
        "$XDG_RUNTIME_DIR/quarterdeck/",
        "Sockets of sessions, proxies and VMs. If the variable is unset, /tmp/quarterdeck-UID.",
    ),
];

fn entry(page: &mut Roff, term: &str, text: &str) {
    page.control("TP", []).text([bold(term)]).text([roman(text)]);
}

fn commands(page: &mut Roff, parent: &clap::Command, path: &str) {
    for command in parent.get_subcommands().filter(|c| !c.is_hide_set()) {
        let path = format!("{path} {}", command.get_name());
        let about = command
            .get_long_about()
            .or(command.get_about())
            .map(ToString::to_string);
        page.control("SS", [path.as_str()])
            .text([roman(about.unwrap_or_default())]);
        for arg in command.get_arguments().filter(|a| !a.is_hide_set()) {
            let names = arg
                .get_short()
                .map(|s| format!("-{s},"))
                .into_iter()
                .chain(arg.get_long().map(|l| format!("--{l}")));
            let values = arg
                .get_value_names()
                .filter(|_| arg.get_action().takes_values())
                .unwrap_or_default();
            let term: Vec<String> = names.chain(values.iter().map(ToString::to_string)).collect();
            let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
            entry(page, &term.join(" "), &help);
        }
        commands(page, command, &path);
    }
}

/// Writes qd(1) as roff.
pub(crate) fn write(fronts: Fronts, out: &mut dyn Write) -> io::Result<()> {
    let man = Man::new(crate::command(fronts));
    for section in [
        Man::render_title,
        Man::render_name_section,
        Man::render_synopsis_section,
        Man::render_description_section,
        Man::render_options_section,
    ] {
        section(&man, out)?;
    }
    let mut page = Roff::new();
    let all = crate::help::with_common_flags(crate::command(fronts));
    commands(page.control("SH", ["COMMANDS"]), &all, "qd");
    page.control("SH", ["SHORTCUTS"]);
    crate::help::shortcut_rows(&all).for_each(|(typed, command)| entry(&mut page, &typed, &command));
    page.control("SH", ["PANE KEYS"]);
    qd_mux::VERBS
        .iter()
        .for_each(|verb| entry(&mut page, verb.key, verb.name));
    page.control("SH", ["ACTIONS"])
        .text([roman("For qd action, the : line and key bindings.")]);
    qd_mux::registry()
        .iter()
        .for_each(|action| entry(&mut page, &action.usage(), action.doc));
    page.control("SH", ["CONFIGURATION"]);
    qd_config::options().for_each(|(name, doc)| entry(&mut page, name, doc));
    page.control("SH", ["FILES"]);
    FILES.iter().for_each(|(path, what)| entry(&mut page, path, what));
    page.to_writer(out)
}
