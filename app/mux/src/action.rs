//! Actions: one value for each thing a user can do by key, palette, `:` line, mouse or `qd action`. The model applies
//! them and the registry documents them. Every action has a text form ([`Action::words`]) that parses back to it.

use qd_tty::Chord;
use serde::{Deserialize, Serialize};

use crate::{
    arrange::{Arrange, PaneOp},
    console::ConsoleOp,
    ids::{Direction, PaneId, Side, TabId},
    mode::Mode,
    plugin::PluginOp,
    sessions::SessionOp,
    spec::{OnExit, PaneSpec},
};

/// Whether a resize grows or shrinks a pane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Change {
    /// The pane grows.
    Increase,
    /// The pane shrinks.
    Decrease,
}

/// The output format of a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum Format {
    /// Text with the main columns.
    #[default]
    Text,
    /// Text with all columns.
    Wide,
    /// JSON.
    Json,
}

/// The part of a pane to dump.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum Extent {
    /// The visible screen.
    #[default]
    Screen,
    /// The screen and the scrollback.
    Full,
}

/// Whether dumped text keeps its colours and attributes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum Styling {
    /// Text only.
    #[default]
    Plain,
    /// With SGR sequences and hyperlinks.
    Ansi,
}

/// The key style of copy mode, which also decides whether a selection includes the cursor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum CopyKeys {
    /// The selection includes the character under the cursor.
    #[default]
    Vi,
    /// The point is before the character under the cursor.
    Emacs,
}

macro_rules! copy_ops {
    ($($variant:ident $name:literal $doc:literal;)*) => {
        /// A copy mode operation.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum CopyOp {
            $(#[doc = $doc] $variant,)*
        }

        impl CopyOp {
            /// All operations.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The action's name: `copy-left`, `copy-word-right`, ….
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// Returns the one-sentence help text.
            #[must_use]
            pub const fn doc(self) -> &'static str {
                match self { $(Self::$variant => $doc,)* }
            }
        }
    };
}

copy_ops! {
    Left "copy-left" "Move the copy cursor one character to the left.";
    Right "copy-right" "Move the copy cursor one character to the right.";
    Up "copy-up" "Move the copy cursor one line up.";
    Down "copy-down" "Move the copy cursor one line down.";
    WordLeft "copy-word-left" "Move the copy cursor to the start of the previous word.";
    WordRight "copy-word-right" "Move the copy cursor to the start of the next word.";
    WordEnd "copy-word-end" "Move the copy cursor to the end of the word.";
    BigWordLeft "copy-big-word-left" "Move the copy cursor to the start of the previous space-delimited word.";
    BigWordRight "copy-big-word-right" "Move the copy cursor to the start of the next space-delimited word.";
    BigWordEnd "copy-big-word-end" "Move the copy cursor to the end of the space-delimited word.";
    LineStart "copy-line-start" "Move the copy cursor to the start of the line.";
    FirstCharacter "copy-first-character" "Move the copy cursor to the first non-blank character of the line.";
    LineEnd "copy-line-end" "Move the copy cursor to the end of the line.";
    ParagraphUp "copy-paragraph-up" "Move the copy cursor to the blank line before the text above.";
    ParagraphDown "copy-paragraph-down" "Move the copy cursor to the blank line after the text below.";
    Bracket "copy-matching-bracket" "Move the copy cursor to the matching bracket.";
    FindRight "copy-find-right" "Move the copy cursor right to the character you type next.";
    FindLeft "copy-find-left" "Move the copy cursor left to the character you type next.";
    TillRight "copy-till-right" "Move the copy cursor right to just before the character you type next.";
    TillLeft "copy-till-left" "Move the copy cursor left to just after the character you type next.";
    FindAgain "copy-find-again" "Repeat the last character search.";
    FindAgainBack "copy-find-again-back" "Repeat the last character search in the opposite direction.";
    Top "copy-top" "Move the copy cursor to the oldest line.";
    Bottom "copy-bottom" "Move the copy cursor to the newest line.";
    ScreenTop "copy-screen-top" "Move the copy cursor to the first line on the screen.";
    ScreenMiddle "copy-screen-middle" "Move the copy cursor to the middle line on the screen.";
    ScreenBottom "copy-screen-bottom" "Move the copy cursor to the last line on the screen.";
    HalfPageUp "copy-half-page-up" "Move the copy cursor half a page up.";
    HalfPageDown "copy-half-page-down" "Move the copy cursor half a page down.";
    PageUp "copy-page-up" "Move the copy cursor a page up.";
    PageDown "copy-page-down" "Move the copy cursor a page down.";
    ScrollUp "copy-scroll-up" "Scroll up one line; the copy cursor stays on the screen.";
    ScrollDown "copy-scroll-down" "Scroll down one line; the copy cursor stays on the screen.";
    SetMark "copy-set-mark" "Set a mark at the copy cursor, named by the letter you type next.";
    GoToMark "copy-go-to-mark" "Go to the mark named by the letter you type next; ' is where the last jump began.";
    ToggleSelection "copy-toggle-selection" "Start or stop selecting by character.";
    ToggleWordSelection "copy-toggle-word-selection" "Start or stop selecting by word.";
    ToggleLineSelection "copy-toggle-line-selection" "Start or stop selecting by line.";
    ToggleRectangle "copy-toggle-rectangle" "Start or stop selecting a rectangle.";
    SwapEnds "copy-swap-ends" "Move the copy cursor to the other end of the selection.";
    Yank "copy-yank" "Copy the selection and leave copy mode.";
    YankAppend "copy-yank-append" "Append the selection to the copied text and leave copy mode.";
    YankLine "copy-yank-line" "Copy the line and leave copy mode.";
    YankLineEnd "copy-yank-line-end" "Copy the rest of the line and leave copy mode.";
    YankOutput "copy-last-output" "Copy the last command's output (needs OSC 133 prompt marks from the shell).";
    SelectOutput "copy-select-output" "Select the output of the command under the copy cursor.";
    Hints "copy-hints" "Label each visible link and path with a letter; type it to open, or with Shift to copy.";
    SearchPrompt "copy-search-prompt" "Prompt for text and search forward.";
    SearchBackPrompt "copy-search-back-prompt" "Prompt for text and search backward.";
    SearchNext "copy-search-next" "Go to the next match.";
    SearchPrevious "copy-search-previous" "Go to the previous match.";
    ToggleCase "copy-toggle-case" "Toggle case-sensitive search.";
    ToggleRegex "copy-toggle-regex" "Toggle regular expression search.";
    ToggleWords "copy-toggle-words" "Toggle whole-word search.";
    ToggleWrap "copy-toggle-wrap" "Toggle search wrap-around.";
    SearchWord "copy-search-word" "Search forward for the word under the copy cursor.";
    SearchWordBack "copy-search-word-back" "Search backward for the word under the copy cursor.";
    PreviousPrompt "copy-previous-prompt" "Go to the previous shell prompt.";
    NextPrompt "copy-next-prompt" "Go to the next shell prompt.";
    Cancel "copy-cancel" "Clear the selection and leave copy mode.";
}

/// A user action. Each is documented in the registry ([`crate::command`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the registry documents each by name, which a test checks")]
pub enum Action {
    NewPane {
        spec: PaneSpec,
        direction: Option<Direction>,
    },
    /// A layout action without arguments.
    Op(PaneOp),
    /// A layout action with arguments.
    Arrange(Arrange),
    ClosePane,
    RerunPane,
    RenamePane(String),
    MoveFocus(Direction),
    MoveFocusOrTab(Direction),
    FocusNextPane,
    FocusPreviousPane,
    FocusLastPane,
    FocusPane(PaneId),
    Resize {
        change: Change,
        direction: Option<Direction>,
    },
    EqualizePanes,
    MovePane(Option<Direction>),
    ToggleFullscreen,
    TogglePaneFrames,
    BreakPane,
    BreakPaneLeft,
    BreakPaneRight,
    NewTab {
        name: Option<String>,
        cwd: Option<String>,
        spec: Option<PaneSpec>,
    },
    CloseTab,
    RenameTab(String),
    GoToTab(u32),
    GoToTabName(String),
    GoToNextTab,
    GoToPreviousTab,
    ToggleTab,
    MoveTab(Side),
    SwitchMode(Mode),
    SendLeader,
    Write(Vec<u8>),
    WriteChars(String),
    SendKeys(Vec<Chord>),
    Paste(String),
    ScrollUp,
    ScrollDown,
    PageScrollUp,
    PageScrollDown,
    HalfPageScrollUp,
    HalfPageScrollDown,
    ScrollToTop,
    ScrollToBottom,
    Copy(CopyOp),
    SearchScrollback(String),
    GoToLine(u64),
    ClearScrollback,
    PaneMenu,
    DumpScreen {
        path: Option<String>,
        full: Extent,
        styling: Styling,
    },
    DumpLayout,
    ListPanes(Format),
    ListTabs(Format),
    ListClients(Format),
    ListCommands(Format),
    Detach,
    Quit,
    Session(SessionOp),
    /// An action on the time cursor, the recording, pipes or alerts.
    Console(ConsoleOp),
    Palette,
    CommandLine,
    Help,
    Messages,
    PanePicker,
    TabPicker,
    SessionPicker,
    ThemePicker,
    LeaderPicker,
    LastPicker,
    SearchEverything,
    SetTheme(String),
    CycleHints,
    ReloadConfig,
    NewPanePicker,
    RenamePanePrompt,
    RenameTabPrompt,
    Plugin(PluginOp),
}

/// The pane or tab that an action applies to. `None` means the focused pane or the active tab.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Target {
    /// The pane.
    pub pane: Option<PaneId>,
    /// The tab.
    pub tab: Option<TabId>,
}

/// An action and its target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invocation {
    /// The action.
    pub action: Action,
    /// The pane or tab that it applies to.
    pub target: Target,
}

impl From<Action> for Invocation {
    fn from(action: Action) -> Self {
        Self {
            action,
            target: Target::default(),
        }
    }
}

/// Builds the command-line arguments of an action.
pub(crate) struct ArgWriter(Vec<String>);

impl ArgWriter {
    pub(crate) fn flag(&mut self, name: &str, value: Option<&str>) {
        if let Some(v) = value {
            self.0.push(format!("--{name}={v}"));
        }
    }

    pub(crate) fn word(&mut self, w: impl ToString) {
        self.0.push(w.to_string());
    }

    /// Appends text, after `--` if it looks like a flag.
    pub(crate) fn text(&mut self, w: &str) {
        if w.len() > 1 && w.starts_with('-') {
            self.word("--");
        }
        self.word(w);
    }

    pub(crate) fn format(&mut self, f: Format) {
        match f {
            Format::Text => {}
            Format::Wide => self.word("--all"),
            Format::Json => self.word("--json"),
        }
    }

    /// Appends the flags for a pane spec, except its name and command.
    pub(crate) fn spec(&mut self, s: &PaneSpec) {
        if s.kind != PaneSpec::TERMINAL {
            self.flag("kind", Some(&s.kind));
        }
        self.flag("cwd", s.cwd.as_deref());
        for (k, v) in &s.args {
            self.flag("arg", Some(&format!("{k}={v}")));
        }
        if s.look.borderless {
            self.word("--borderless=true");
        }
        self.flag("fg", s.look.fg.map(|c| c.to_string()).as_deref());
        self.flag("bg", s.look.bg.map(|c| c.to_string()).as_deref());
        if s.look.unsynced {
            self.word("--exclude-from-sync");
        }
        if s.on_exit != s.usual_on_exit() {
            self.word(match s.on_exit {
                OnExit::Close => "--close-on-exit",
                OnExit::Hold => "--hold-on-exit",
            });
        }
    }

    pub(crate) fn command(&mut self, s: &PaneSpec) {
        if let Some(argv) = &s.command {
            self.word("--");
            self.0.extend(argv.iter().cloned());
        }
    }
}

impl Action {
    /// Returns the kebab-case name used in the registry, on the command line and in keymaps. It matches zellij's if
    /// there is one.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::NewPane { .. } => "new-pane",
            Self::Op(op) => op.name(),
            Self::Arrange(a) => a.name(),
            Self::ClosePane => "close-pane",
            Self::RerunPane => "rerun-pane",
            Self::RenamePane(_) => "rename-pane",
            Self::MoveFocus(_) => "move-focus",
            Self::MoveFocusOrTab(_) => "move-focus-or-tab",
            Self::FocusNextPane => "focus-next-pane",
            Self::FocusPreviousPane => "focus-previous-pane",
            Self::FocusLastPane => "focus-last-pane",
            Self::FocusPane(_) => "focus-pane-id",
            Self::Resize { .. } => "resize",
            Self::EqualizePanes => "equalize-panes",
            Self::MovePane(_) => "move-pane",
            Self::ToggleFullscreen => "toggle-fullscreen",
            Self::TogglePaneFrames => "toggle-pane-frames",
            Self::BreakPane => "break-pane",
            Self::BreakPaneLeft => "break-pane-left",
            Self::BreakPaneRight => "break-pane-right",
            Self::NewTab { .. } => "new-tab",
            Self::CloseTab => "close-tab",
            Self::RenameTab(_) => "rename-tab",
            Self::GoToTab(_) => "go-to-tab",
            Self::GoToTabName(_) => "go-to-tab-name",
            Self::GoToNextTab => "go-to-next-tab",
            Self::GoToPreviousTab => "go-to-previous-tab",
            Self::ToggleTab => "toggle-tab",
            Self::MoveTab(_) => "move-tab",
            Self::SwitchMode(_) => "switch-mode",
            Self::SendLeader => "send-leader",
            Self::Write(_) => "write",
            Self::WriteChars(_) => "write-chars",
            Self::SendKeys(_) => "send-keys",
            Self::Paste(_) => "paste",
            Self::ScrollUp => "scroll-up",
            Self::ScrollDown => "scroll-down",
            Self::PageScrollUp => "page-scroll-up",
            Self::PageScrollDown => "page-scroll-down",
            Self::HalfPageScrollUp => "half-page-scroll-up",
            Self::HalfPageScrollDown => "half-page-scroll-down",
            Self::ScrollToTop => "scroll-to-top",
            Self::ScrollToBottom => "scroll-to-bottom",
            Self::Copy(op) => op.name(),
            Self::SearchScrollback(_) => "search",
            Self::GoToLine(_) => "go-to-line",
            Self::ClearScrollback => "clear",
            Self::PaneMenu => "pane-menu",
            Self::DumpScreen { .. } => "dump-screen",
            Self::DumpLayout => "dump-layout",
            Self::ListPanes(_) => "list-panes",
            Self::ListTabs(_) => "list-tabs",
            Self::ListClients(_) => "list-clients",
            Self::ListCommands(_) => "list-commands",
            Self::Detach => "detach",
            Self::Quit => "quit",
            Self::Session(op) => op.name(),
            Self::Console(op) => op.name(),
            Self::Plugin(op) => op.name(),
            Self::Palette => "palette",
            Self::CommandLine => "command-line",
            Self::Help => "help",
            Self::Messages => "messages",
            Self::PanePicker => "pane-picker",
            Self::TabPicker => "tab-picker",
            Self::SessionPicker => "session-picker",
            Self::ThemePicker => "theme-picker",
            Self::LeaderPicker => "leader-picker",
            Self::LastPicker => "last-picker",
            Self::SearchEverything => "search-everything",
            Self::SetTheme(_) => "set-theme",
            Self::CycleHints => "cycle-hints",
            Self::ReloadConfig => "reload-config",
            Self::NewPanePicker => "new-pane-picker",
            Self::RenamePanePrompt => "rename-pane-prompt",
            Self::RenameTabPrompt => "rename-tab-prompt",
        }
    }

    /// Returns the name and arguments, which [`Action::parse`] turns back into this action.
    #[must_use]
    pub fn words(&self) -> Vec<String> {
        let mut out = ArgWriter(vec![self.name().to_owned()]);
        self.write_args(&mut out);
        out.0
    }

    fn write_args(&self, out: &mut ArgWriter) {
        match self {
            Self::NewPane { spec, direction } => {
                out.flag("direction", direction.map(Direction::word));
                out.flag("name", spec.name.as_deref());
                out.spec(spec);
                out.command(spec);
            }
            Self::NewTab { name, cwd, spec } => {
                out.flag("name", name.as_deref());
                if let Some(spec) = spec {
                    out.flag("pane-name", spec.name.as_deref());
                    let cwd = spec.cwd.clone().or_else(|| cwd.clone());
                    out.spec(&PaneSpec { cwd, ..spec.clone() });
                    out.command(spec);
                } else {
                    out.flag("cwd", cwd.as_deref());
                }
            }
            Self::Arrange(a) => a.write_args(out),
            Self::RenamePane(s)
            | Self::RenameTab(s)
            | Self::GoToTabName(s)
            | Self::WriteChars(s)
            | Self::Paste(s)
            | Self::SearchScrollback(s)
            | Self::SetTheme(s) => out.text(s),
            Self::Session(op) => op.write_args(out),
            Self::Console(op) => op.write_args(out),
            Self::Plugin(op) => op.write_args(out),
            Self::MoveFocus(d) | Self::MoveFocusOrTab(d) => out.word(d),
            Self::FocusPane(id) => out.word(id),
            Self::Resize { change, direction } => {
                out.word(match change {
                    Change::Increase => "increase",
                    Change::Decrease => "decrease",
                });
                direction.iter().for_each(|d| out.word(d));
            }
            Self::MovePane(d) => d.iter().for_each(|d| out.word(d)),
            Self::GoToTab(n) => out.word(n),
            Self::GoToLine(n) => out.word(n),
            Self::MoveTab(side) => out.word(side),
            Self::SwitchMode(m) => out.word(m),
            Self::Write(bytes) => bytes.iter().for_each(|b| out.word(b)),
            Self::SendKeys(chords) => chords.iter().for_each(|c| out.word(c)),
            Self::DumpScreen { path, full, styling } => {
                if *styling == Styling::Ansi {
                    out.word("--ansi");
                }
                if *full == Extent::Full {
                    out.word("--full");
                }
                path.iter().for_each(|p| out.text(p));
            }
            Self::ListPanes(f) | Self::ListTabs(f) | Self::ListClients(f) | Self::ListCommands(f) => out.format(*f),
            Self::Op(_)
            | Self::ClosePane
            | Self::RerunPane
            | Self::FocusNextPane
            | Self::FocusPreviousPane
            | Self::FocusLastPane
            | Self::EqualizePanes
            | Self::ToggleFullscreen
            | Self::TogglePaneFrames
            | Self::BreakPane
            | Self::BreakPaneLeft
            | Self::BreakPaneRight
            | Self::CloseTab
            | Self::GoToNextTab
            | Self::GoToPreviousTab
            | Self::ToggleTab
            | Self::SendLeader
            | Self::ScrollUp
            | Self::ScrollDown
            | Self::PageScrollUp
            | Self::PageScrollDown
            | Self::HalfPageScrollUp
            | Self::HalfPageScrollDown
            | Self::ScrollToTop
            | Self::ScrollToBottom
            | Self::Copy(_)
            | Self::ClearScrollback
            | Self::PaneMenu
            | Self::DumpLayout
            | Self::Detach
            | Self::Quit
            | Self::Palette
            | Self::CommandLine
            | Self::Help
            | Self::Messages
            | Self::PanePicker
            | Self::TabPicker
            | Self::SessionPicker
            | Self::ThemePicker
            | Self::LeaderPicker
            | Self::LastPicker
            | Self::SearchEverything
            | Self::CycleHints
            | Self::ReloadConfig
            | Self::NewPanePicker
            | Self::RenamePanePrompt
            | Self::RenameTabPrompt => {}
        }
    }
}

impl Invocation {
    /// Returns the whole command line: name, target flags and arguments.
    #[must_use]
    pub fn words(&self) -> Vec<String> {
        let mut words = self.action.words();
        let mut flags = Vec::new();
        flags.extend(self.target.pane.map(|p| format!("--pane-id={p}")));
        flags.extend(self.target.tab.map(|t| format!("--tab-id={t}")));
        words.splice(1..1, flags);
        words
    }
}
