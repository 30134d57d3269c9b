//! The registry's table, in the order of the manual.

use std::sync::LazyLock;

use super::{Arg, ArgForm, ArgKind, Category, Command, Danger, Reader, Required};
use crate::{
    action::{Action, CopyOp},
    error::ActionError,
    parse::{ParsedArgs, read},
};

pub(super) const DIRECTIONS: ArgKind = ArgKind::OneOf(&["left", "right", "up", "down"]);
const SIDES: ArgKind = ArgKind::OneOf(&["left", "right"]);
const CHANGES: ArgKind = ArgKind::OneOf(&["increase", "decrease"]);
const MODES: ArgKind = ArgKind::OneOf(&[
    "raw", "nav", "input", "leader", "window", "tab", "new", "copy", "resize", "move", "session", "lock",
]);

pub(super) const fn arg(
    name: &'static str,
    kind: ArgKind,
    required: Required,
    form: ArgForm,
    doc: &'static str,
) -> Arg {
    Arg {
        name,
        doc,
        required,
        kind,
        form,
        short: None,
    }
}

pub(super) const fn required_arg(name: &'static str, kind: ArgKind, doc: &'static str) -> Arg {
    arg(name, kind, Required::Yes, ArgForm::Positional, doc)
}

pub(super) const fn optional_arg(name: &'static str, kind: ArgKind, doc: &'static str) -> Arg {
    arg(name, kind, Required::No, ArgForm::Positional, doc)
}

pub(super) const fn repeated_arg(name: &'static str, kind: ArgKind, doc: &'static str) -> Arg {
    arg(name, kind, Required::Yes, ArgForm::Repeated, doc)
}

pub(super) const fn flag(name: &'static str, short: Option<char>, kind: ArgKind, doc: &'static str) -> Arg {
    Arg {
        short,
        ..arg(name, kind, Required::No, ArgForm::Flag, doc)
    }
}

pub(super) const fn switch(name: &'static str, short: Option<char>, doc: &'static str) -> Arg {
    Arg {
        short,
        ..arg(name, ArgKind::Nothing, Required::No, ArgForm::Switch, doc)
    }
}

pub(super) const KIND: Arg = flag("kind", None, ArgKind::PaneKind, "Pane kind (default: terminal).");
pub(super) const CWD: Arg = flag("cwd", None, ArgKind::Path, "The directory to start in.");
pub(super) const CLOSE: Arg = switch(
    "close-on-exit",
    Some('c'),
    "Close the pane when its program exits (default for shells).",
);
pub(super) const HOLD: Arg = switch(
    "hold-on-exit",
    None,
    "Keep the pane open when its program exits (default for commands).",
);
pub(super) const PAIRS: Arg = arg(
    "arg",
    ArgKind::Pair,
    Required::No,
    ArgForm::RepeatedFlag,
    "Setting for the pane's kind, as KEY=VALUE.",
);
pub(super) const COMMAND: Arg = arg(
    "command",
    ArgKind::Command,
    Required::No,
    ArgForm::Trailing,
    "The program to run instead of the shell.",
);
pub(super) const JSON: Arg = switch("json", Some('j'), "Print JSON.");
const ALL_COLUMNS: Arg = switch("all", Some('a'), "Show all columns; JSON always includes them.");
/// One of zellij's switches for a group of columns.
const fn columns(name: &'static str) -> Arg {
    switch(name, None, "The same as --all.")
}
const DIRECTION: Arg = required_arg("direction", DIRECTIONS, "Direction.");
pub(super) const TEXT: Arg = required_arg("text", ArgKind::Text, "The text.");
pub(super) const NAME: Arg = required_arg("name", ArgKind::Text, "New name; an empty one resets it.");

const NEW_TAB: &[Arg] = &[
    flag("name", Some('n'), ArgKind::Text, "The tab's name."),
    flag("pane-name", None, ArgKind::Text, "Name of the tab's pane."),
    KIND,
    CWD,
    CLOSE,
    HOLD,
    super::arranging::SUSPENDED,
    PAIRS,
    super::arranging::LAYOUT,
    super::arranging::LAYOUT_STRING,
    COMMAND,
];

type Read = fn(&mut ParsedArgs<'_>) -> Result<Action, ActionError>;

pub(super) const fn plain(category: Category, name: &'static str, action: Action, doc: &'static str) -> Command {
    Command {
        name,
        doc,
        category,
        args: &[],
        danger: Danger::None,
        reader: Reader::Plain(action),
    }
}

pub(super) const fn with(
    category: Category,
    name: &'static str,
    args: &'static [Arg],
    read: Read,
    doc: &'static str,
) -> Command {
    Command {
        name,
        doc,
        category,
        args,
        danger: Danger::None,
        reader: Reader::With(read),
    }
}

pub(super) fn confirm(command: Command) -> Command {
    Command {
        danger: Danger::Confirm,
        ..command
    }
}

/// All entries. Those for copy mode are generated from [`CopyOp`].
pub(super) static ALL: LazyLock<Vec<Command>> = LazyLock::new(|| {
    let mut all = panes();
    all.extend(tabs());
    all.extend(super::arranging::commands());
    all.extend(input());
    all.extend(
        CopyOp::ALL
            .iter()
            .map(|op| plain(Category::Copy, op.name(), Action::Copy(*op), op.doc())),
    );
    all.extend(session());
    all.extend(super::sessions::sessions());
    all.extend(super::plugins::commands());
    all.extend(super::console::console());
    all
});

fn panes() -> Vec<Command> {
    use Category::{Focus, Layout, Panes};
    vec![
        with(
            Panes,
            "new-pane",
            super::arranging::NEW_PANE,
            read::new_pane,
            "Split a pane and open a shell, a command or an engine's view.",
        ),
        confirm(plain(
            Panes,
            "close-pane",
            Action::ClosePane,
            "Close a pane and stop its program.",
        )),
        plain(
            Panes,
            "rerun-pane",
            Action::RerunPane,
            "Rerun the command of a pane that has exited.",
        ),
        with(Panes, "rename-pane", &[NAME], read::rename_pane, "Rename a pane."),
        with(
            Panes,
            "move-pane",
            const {
                &[optional_arg(
                    "direction",
                    DIRECTIONS,
                    "Direction (default: swap with the next pane).",
                )]
            },
            read::move_pane,
            "Swap a pane with its neighbour.",
        ),
        plain(Panes, "break-pane", Action::BreakPane, "Move a pane to a new tab."),
        plain(
            Panes,
            "break-pane-left",
            Action::BreakPaneLeft,
            "Move a pane to the tab on the left.",
        ),
        plain(
            Panes,
            "break-pane-right",
            Action::BreakPaneRight,
            "Move a pane to the tab on the right.",
        ),
        with(
            Focus,
            "move-focus",
            &[DIRECTION],
            read::move_focus,
            "Move the focus to the pane on that side.",
        ),
        with(
            Focus,
            "move-focus-or-tab",
            &[DIRECTION],
            read::move_focus_or_tab,
            "Move the focus to the pane on that side, or to the adjacent tab at the screen's edge.",
        ),
        plain(
            Focus,
            "focus-next-pane",
            Action::FocusNextPane,
            "Move the focus to the next pane of the tab.",
        ),
        plain(
            Focus,
            "focus-previous-pane",
            Action::FocusPreviousPane,
            "Move the focus to the previous pane of the tab.",
        ),
        plain(
            Focus,
            "focus-last-pane",
            Action::FocusLastPane,
            "Move the focus to the previously focused pane.",
        ),
        with(
            Focus,
            "focus-pane-id",
            const { &[required_arg("pane", ArgKind::Pane, "Pane ID, from list-panes.")] },
            read::focus_pane,
            "Focus a pane in any tab by ID.",
        ),
        with(
            Layout,
            "resize",
            const {
                &[
                    required_arg("change", CHANGES, "Whether the pane grows or shrinks."),
                    optional_arg("direction", DIRECTIONS, "Border to move (default: all)."),
                ]
            },
            read::resize,
            "Resize a pane.",
        ),
        plain(
            Layout,
            "equalize-panes",
            Action::EqualizePanes,
            "Give all panes of a tab equal sizes.",
        ),
        plain(
            Layout,
            "toggle-fullscreen",
            Action::ToggleFullscreen,
            "Toggle fullscreen (zoom) for a pane.",
        ),
        plain(
            Layout,
            "toggle-pane-frames",
            Action::TogglePaneFrames,
            "Show or hide pane frames.",
        ),
    ]
}

fn tabs() -> Vec<Command> {
    use Category::Tabs;
    vec![
        with(
            Tabs,
            "new-tab",
            NEW_TAB,
            read::new_tab,
            "Open a new tab with a shell, a command or an engine's view.",
        ),
        confirm(plain(
            Tabs,
            "close-tab",
            Action::CloseTab,
            "Close a tab and stop its programs.",
        )),
        with(Tabs, "rename-tab", &[NAME], read::rename_tab, "Rename a tab."),
        with(
            Tabs,
            "go-to-tab",
            const {
                &[required_arg(
                    "index",
                    ArgKind::Number,
                    "Position in the tab bar, from 1.",
                )]
            },
            read::go_to_tab,
            "Go to a tab by position.",
        ),
        with(
            Tabs,
            "go-to-tab-name",
            const {
                &[
                    switch("create", Some('c'), "Create the tab if it does not exist."),
                    required_arg("name", ArgKind::TabName, "The tab's name."),
                ]
            },
            read::go_to_tab_name,
            "Go to a tab by name.",
        ),
        plain(
            Tabs,
            "go-to-next-tab",
            Action::GoToNextTab,
            "Go to the next tab, or from the last to the first.",
        ),
        plain(
            Tabs,
            "go-to-previous-tab",
            Action::GoToPreviousTab,
            "Go to the previous tab, or from the first to the last.",
        ),
        plain(
            Tabs,
            "toggle-tab",
            Action::ToggleTab,
            "Go to the previously active tab.",
        ),
        with(
            Tabs,
            "move-tab",
            const { &[required_arg("side", SIDES, "Direction.")] },
            read::move_tab,
            "Move a tab left or right, wrapping around.",
        ),
    ]
}

fn input() -> Vec<Command> {
    use Category::{Input, Modes, Scroll};
    vec![
        with(
            Modes,
            "switch-mode",
            const { &[required_arg("mode", MODES, "The mode.")] },
            read::switch_mode,
            "Switch to another key mode.",
        ),
        plain(
            Input,
            "send-leader",
            Action::SendLeader,
            "Send the leader key itself to the pane.",
        ),
        with(
            Input,
            "write",
            const { &[repeated_arg("byte", ArgKind::Byte, "A byte, 0 to 255.")] },
            read::write,
            "Send bytes to the pane.",
        ),
        with(
            Input,
            "write-chars",
            &[TEXT],
            read::write_chars,
            "Send text to the pane verbatim.",
        ),
        with(
            Input,
            "send-keys",
            const {
                &[repeated_arg(
                    "key",
                    ArgKind::Chord,
                    "A key, such as a, Enter or Ctrl-c.",
                )]
            },
            read::send_keys,
            "Send keys to the pane, in the encoding that its program enabled.",
        ),
        with(
            Input,
            "paste",
            &[TEXT],
            read::paste,
            "Paste text into the pane, using bracketed paste if its program enabled it.",
        ),
        plain(Scroll, "scroll-up", Action::ScrollUp, "Scroll one line back."),
        plain(Scroll, "scroll-down", Action::ScrollDown, "Scroll one line forward."),
        plain(Scroll, "page-scroll-up", Action::PageScrollUp, "Scroll one page back."),
        plain(
            Scroll,
            "page-scroll-down",
            Action::PageScrollDown,
            "Scroll one page forward.",
        ),
        plain(
            Scroll,
            "half-page-scroll-up",
            Action::HalfPageScrollUp,
            "Scroll half a page back.",
        ),
        plain(
            Scroll,
            "half-page-scroll-down",
            Action::HalfPageScrollDown,
            "Scroll half a page forward.",
        ),
        plain(
            Scroll,
            "scroll-to-top",
            Action::ScrollToTop,
            "Scroll to the oldest line.",
        ),
        plain(
            Scroll,
            "scroll-to-bottom",
            Action::ScrollToBottom,
            "Scroll to the newest line.",
        ),
        with(Scroll, "search", &[TEXT], read::search, "Search the pane's scrollback."),
        with(
            Scroll,
            "go-to-line",
            const {
                &[required_arg(
                    "line",
                    ArgKind::Number,
                    "Line number, from 1; terminals count all lines ever printed, logs the lines shown.",
                )]
            },
            read::go_to_line,
            "Scroll to a line and move the cursor there.",
        ),
        plain(
            Scroll,
            "clear",
            Action::ClearScrollback,
            "Clear the pane's screen and scrollback.",
        ),
        plain(
            Input,
            "pane-menu",
            Action::PaneMenu,
            "Open the pane's action menu, such as for a VM, flow or log.",
        ),
    ]
}

fn session() -> Vec<Command> {
    use Category::{Inspect, Pickers, Session, Settings};
    vec![
        plain(Pickers, "palette", Action::Palette, "Choose a command."),
        plain(Pickers, "command-line", Action::CommandLine, "Type a command."),
        plain(Pickers, "help", Action::Help, "Show all keys and commands."),
        plain(Pickers, "messages", Action::Messages, "Show recent messages."),
        plain(Pickers, "pane-picker", Action::PanePicker, "Choose a pane in any tab."),
        plain(Pickers, "tab-picker", Action::TabPicker, "Choose a tab."),
        plain(Pickers, "session-picker", Action::SessionPicker, "Choose a session."),
        plain(Pickers, "theme-picker", Action::ThemePicker, "Choose a theme."),
        plain(
            Pickers,
            "leader-picker",
            Action::LeaderPicker,
            "Choose the key that opens the menu.",
        ),
        plain(
            Pickers,
            "new-pane-picker",
            Action::NewPanePicker,
            "Choose what a new pane shows.",
        ),
        plain(
            Pickers,
            "last-picker",
            Action::LastPicker,
            "Reopen the last picker where you left it.",
        ),
        plain(
            Pickers,
            "search-everything",
            Action::SearchEverything,
            "Search files, the scrollback of all panes, open logs and shell history.",
        ),
        plain(
            Pickers,
            "rename-pane-prompt",
            Action::RenamePanePrompt,
            "Prompt for a new pane name.",
        ),
        plain(
            Pickers,
            "rename-tab-prompt",
            Action::RenameTabPrompt,
            "Prompt for a new tab name.",
        ),
        plain(
            Session,
            "detach",
            Action::Detach,
            "Detach, leaving the session running.",
        ),
        confirm(plain(
            Session,
            "quit",
            Action::Quit,
            "End the session and every program in it.",
        )),
        with(
            Settings,
            "set-theme",
            const { &[required_arg("theme", ArgKind::Theme, "The theme's name.")] },
            read::set_theme,
            "Change the theme.",
        ),
        plain(
            Settings,
            "cycle-hints",
            Action::CycleHints,
            "Cycle the hint bar through full, short and off.",
        ),
        plain(
            Settings,
            "reload-config",
            Action::ReloadConfig,
            "Reload the configuration.",
        ),
        with(
            Inspect,
            "dump-screen",
            const {
                &[
                    switch("full", Some('f'), "Include the scrollback."),
                    switch("ansi", Some('a'), "Keep a terminal's colours and attributes."),
                    flag("path", None, ArgKind::Path, "The same as FILE."),
                    optional_arg("file", ArgKind::Path, "Output file (default: standard output)."),
                ]
            },
            read::dump_screen,
            "Print or save a pane's text.",
        ),
        plain(
            Inspect,
            "dump-layout",
            Action::DumpLayout,
            "Print the session as a layout.",
        ),
        with(
            Inspect,
            "list-panes",
            const {
                &[
                    JSON,
                    ALL_COLUMNS,
                    columns("tab"),
                    columns("command"),
                    columns("state"),
                    columns("geometry"),
                ]
            },
            read::list_panes,
            "List the panes of all tabs.",
        ),
        with(
            Inspect,
            "list-tabs",
            const {
                &[
                    JSON,
                    ALL_COLUMNS,
                    columns("state"),
                    columns("dimensions"),
                    columns("panes"),
                    columns("layout"),
                ]
            },
            read::list_tabs,
            "List the tabs.",
        ),
        with(
            Inspect,
            "list-clients",
            &[JSON],
            read::list_clients,
            "List the clients.",
        ),
        with(
            Inspect,
            "list-commands",
            &[JSON],
            read::list_commands,
            "List the actions with their arguments.",
        ),
    ]
}
