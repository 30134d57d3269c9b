//! Registry entries for plugins.

use super::{
    Arg, ArgForm, ArgKind, Category, Command,
    arranging::{CLOSE_REPLACED, FLOATING, HEIGHT, IN_PLACE, NO_FOCUS, SIDE, WIDTH, X, Y},
    table::{flag, optional_arg, plain, required_arg, switch, with},
};
use crate::{
    action::Action,
    parse::{ParsedArgs, plugins as read},
    plugin::PluginOp,
};

const fn pairs(name: &'static str, short: Option<char>, doc: &'static str) -> Arg {
    Arg {
        form: ArgForm::RepeatedFlag,
        ..flag(name, short, ArgKind::Pair, doc)
    }
}

const LOCATION: Arg = required_arg("location", ArgKind::Path, "The plugin: file:PATH, or an alias.");
const CONFIGURATION: Arg = pairs(
    "configuration",
    Some('c'),
    "The plugin's settings, separated by commas.",
);
const SETTING: Arg = pairs("arg", None, "One setting of the plugin, which may contain commas.");
const CWD: Arg = flag("cwd", None, ArgKind::Path, "The directory that the plugin can access.");
const TITLE: Arg = flag("title", None, ArgKind::Text, "The name of the plugin's pane.");

/// The arguments of `launch-or-focus-plugin`. The other commands lack the first.
const LAUNCH: &[Arg] = &[
    switch(
        "move-to-focused-tab",
        Some('m'),
        "Move a running plugin to the active tab.",
    ),
    LOCATION,
    CONFIGURATION,
    SETTING,
    CWD,
    TITLE,
    SIDE,
    FLOATING,
    IN_PLACE,
    CLOSE_REPLACED,
    X,
    Y,
    WIDTH,
    HEIGHT,
    NO_FOCUS,
    switch(
        "skip-plugin-cache",
        Some('s'),
        "No effect: a changed file is always compiled again.",
    ),
];

const MESSAGE: &[Arg] = &[
    optional_arg("payload", ArgKind::Text, "The message's content."),
    flag(
        "name",
        Some('n'),
        ArgKind::Text,
        "The message's name (default: the plugin's location).",
    ),
    pairs("args", Some('a'), "The message's arguments, separated by commas."),
    flag(
        "plugin",
        Some('p'),
        ArgKind::Path,
        "The receiver, which is started if necessary (default: all plugins).",
    ),
    flag("id", None, ArgKind::Pane, "The receiver's pane, from list-plugins."),
    switch("launch-new", None, "Start another instance of the plugin."),
    switch(
        "floating",
        Some('f'),
        "Start the plugin in a floating pane, not in the background.",
    ),
    CONFIGURATION,
    SETTING,
    CWD,
    TITLE,
];

pub(super) fn commands() -> Vec<Command> {
    let launch = |name, args, doc| with(Category::Panes, name, args, read::launch, doc);
    let revoke = |args: &mut ParsedArgs<'_>| Ok(PluginOp::Revoke(args.text()).into());
    vec![
        launch("load-plugin", &LAUNCH[1..], "Run a zellij plugin in a new pane."),
        launch("launch-plugin", &LAUNCH[1..], "The same as load-plugin."),
        launch(
            "launch-or-focus-plugin",
            LAUNCH,
            "Focus a plugin, or start it if it is not running.",
        ),
        launch(
            "start-or-reload-plugin",
            &LAUNCH[1..],
            "Restart a plugin from its file, or start it.",
        ),
        with(
            Category::Input,
            "message-plugin",
            MESSAGE,
            read::message,
            "Send a message to plugins.",
        ),
        plain(
            Category::Inspect,
            "list-plugins",
            Action::Plugin(PluginOp::List),
            "List the running plugins and the granted permissions.",
        ),
        with(
            Category::Session,
            "revoke-plugin-permissions",
            &[LOCATION],
            revoke,
            "Revoke a plugin's permissions and restart it.",
        ),
    ]
}
