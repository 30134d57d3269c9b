//! The command registry: every action's name, help text, category, arguments and confirmation level. It drives parsing,
//! the `:` line, the palette, `?`, menus, `qd action`, the man page and completions. It is constant; see
//! [`crate::enabled`] for availability.

use std::collections::HashMap;
use std::sync::LazyLock;

use crate::{action::Action, error::ActionError, parse::ParsedArgs};

mod arranging;
pub(crate) mod console;
mod plugins;
mod sessions;
mod table;

/// An action's section in menus and the manual.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Category {
    /// Opening, closing, naming and moving panes.
    Panes,
    /// Panes that float over the others.
    Floating,
    /// Moving the focus.
    Focus,
    /// The sizes of panes.
    Layout,
    /// Tabs.
    Tabs,
    /// Sending input to programs.
    Input,
    /// Scrolling.
    Scroll,
    /// The copy mode.
    Copy,
    /// Key modes.
    Modes,
    /// Pickers, prompts and help.
    Pickers,
    /// The session as a whole.
    Session,
    /// Time, the recording, pipes and alerts.
    Console,
    /// Appearance and configuration.
    Settings,
    /// Output for scripts.
    Inspect,
}

impl Category {
    /// Returns the section's heading.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::Panes => "Panes",
            Self::Floating => "Floating panes",
            Self::Focus => "Focus",
            Self::Layout => "Layout",
            Self::Tabs => "Tabs",
            Self::Input => "Input",
            Self::Scroll => "Scrollback",
            Self::Copy => "Copy mode",
            Self::Modes => "Modes",
            Self::Pickers => "Pickers and prompts",
            Self::Session => "Session",
            Self::Console => "Time and pipes",
            Self::Settings => "Settings",
            Self::Inspect => "Inspection",
        }
    }
}

/// The confirmation that an action needs when started from a key or the palette.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Danger {
    /// No confirmation.
    None,
    /// Stops running work, so the user must confirm.
    Confirm,
    /// Highly destructive, so the user must type the name.
    TypeName,
}

/// Whether an argument is required.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Required {
    /// Required.
    Yes,
    /// Optional.
    No,
}

/// The syntax of an argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ArgForm {
    /// One positional value.
    Positional,
    /// Any number of positional values.
    Repeated,
    /// `--name VALUE` or `--name=VALUE`.
    Flag,
    /// `--name VALUE`, repeatable.
    RepeatedFlag,
    /// `--name` alone.
    Switch,
    /// Everything after `--`.
    Trailing,
}

/// The type of an argument's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ArgKind {
    /// Nothing (a switch).
    Nothing,
    /// Any text. Several positional words are joined with spaces.
    Text,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// A whole number.
    Number,
    /// A byte, 0 to 255.
    Byte,
    /// A key, like `Ctrl-c`.
    Chord,
    /// A pane's id.
    Pane,
    /// A tab's name.
    TabName,
    /// A tab's id.
    Tab,
    /// A number of cells, or a percentage.
    Measure,
    /// A colour, like `#1e1e2e`.
    Color,
    /// A path.
    Path,
    /// A theme's name.
    Theme,
    /// A kind of pane.
    PaneKind,
    /// `KEY=VALUE`.
    Pair,
    /// A program and its arguments.
    Command,
}

/// An argument of an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arg {
    /// Its name, without dashes.
    pub name: &'static str,
    /// One-sentence help text.
    pub doc: &'static str,
    /// Whether it is required.
    pub required: Required,
    /// The type of its value.
    pub kind: ArgKind,
    /// Its syntax.
    pub form: ArgForm,
    /// A one-letter form, `-d` for `--direction`.
    pub short: Option<char>,
}

/// Builds an action from its arguments.
pub(crate) enum Reader {
    /// An action without arguments.
    Plain(Action),
    /// A parser for an action with arguments.
    With(fn(&mut ParsedArgs<'_>) -> Result<Action, ActionError>),
}

/// An entry of the registry.
pub struct Command {
    /// The action's name.
    pub name: &'static str,
    /// One-sentence help text.
    pub doc: &'static str,
    /// Its section in menus and the manual.
    pub category: Category,
    /// Its arguments.
    pub args: &'static [Arg],
    /// The confirmation that it needs.
    pub danger: Danger,
    pub(crate) reader: Reader,
}

impl std::fmt::Debug for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Command")
            .field("name", &self.name)
            .field("args", &self.args)
            .finish_non_exhaustive()
    }
}

impl Command {
    /// The text of `qd action NAME --help`.
    #[must_use]
    pub fn help(&self) -> String {
        let label = |arg: &Arg| match (arg.form, arg.short) {
            (ArgForm::Positional | ArgForm::Repeated | ArgForm::Trailing, _) => arg.name.to_uppercase(),
            (_, Some(short)) => format!("-{short}, --{}", arg.name),
            (_, None) => format!("--{}", arg.name),
        };
        let width = self.args.iter().map(|arg| label(arg).len()).max().unwrap_or(0);
        let mut text = format!("{}\n\nUsage: qd action {}\n", self.doc, self.usage());
        if !self.args.is_empty() {
            text.push('\n');
        }
        for arg in self.args {
            let values = match arg.kind {
                ArgKind::OneOf(words) => format!(" One of {}.", words.join(", ")),
                _ => String::new(),
            };
            text.push_str(&format!("  {:width$}  {}{values}\n", label(arg), arg.doc));
        }
        text
    }

    /// Returns the usage line: `resize <CHANGE> [DIRECTION]`.
    #[must_use]
    pub fn usage(&self) -> String {
        let mut out = self.name.to_owned();
        for a in self.args {
            let upper = a.name.to_uppercase().replace('-', "_");
            let text = match a.form {
                ArgForm::Positional => upper,
                ArgForm::Repeated => format!("{upper}…"),
                ArgForm::Flag => format!("--{} {upper}", a.name),
                ArgForm::RepeatedFlag => format!(
                    "--{} {}…",
                    a.name,
                    if a.kind == ArgKind::Pair { "KEY=VALUE" } else { &upper }
                ),
                ArgForm::Switch => format!("--{}", a.name),
                ArgForm::Trailing => format!("-- {upper}…"),
            };
            out.push_str(&match a.required {
                Required::Yes => format!(" <{text}>"),
                Required::No => format!(" [{text}]"),
            });
        }
        out
    }

    /// Whether it can be run without arguments.
    #[must_use]
    pub fn runs_bare(&self) -> bool {
        self.args.iter().all(|a| a.required == Required::No)
    }
}

/// Returns all actions, in the order of the manual.
#[must_use]
pub fn registry() -> &'static [Command] {
    &table::ALL
}

/// Looks up an action by name.
#[must_use]
pub fn command(name: &str) -> Option<&'static Command> {
    static BY_NAME: LazyLock<HashMap<&'static str, &'static Command>> =
        LazyLock::new(|| registry().iter().map(|c| (c.name, c)).collect());
    BY_NAME.get(name).copied()
}

/// Returns the most similar action name, if any is close.
#[must_use]
pub fn closest(name: &str) -> Option<&'static str> {
    closest_of(name, registry().iter().map(|c| c.name))
}

/// Returns the entry of `known` closest to `word`, by prefix and edit distance.
pub(crate) fn closest_of<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase().replace('_', "-");
    let likeness = |k: &str| {
        let bonus = if !word.is_empty() && (k.starts_with(&word) || word.starts_with(k)) {
            0.3
        } else {
            0.0
        };
        strsim::jaro_winkler(&word, k).max(strsim::normalized_damerau_levenshtein(&word, k)) + bonus
    };
    let best = known.map(|k| (likeness(k), k)).max_by(|a, b| a.0.total_cmp(&b.0))?;
    (best.0 >= 0.75).then_some(best.1)
}
