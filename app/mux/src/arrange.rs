//! Actions on how panes lie: floating, stacked, in place of each other, in groups, arranged by layouts. Those without
//! arguments are a list with their names and sentences, as the copy operations are; the others are [`Arrange`]. Data only:
//! the model applies them.

use serde::{Deserialize, Serialize};

use crate::{
    action::{Format, Spelling},
    ids::{Direction, PaneId, TabId},
    model::Frames,
    place::{Coordinates, Follow, Rgb, Spot, Until},
    registry::Category,
    spec::PaneSpec,
};

macro_rules! pane_ops {
    ($($category:ident $variant:ident $name:literal $doc:literal;)*) => {
        /// What can be done to panes and their arrangement without saying more.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum PaneOp {
            $(#[doc = $doc] $variant,)*
        }

        impl PaneOp {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The action's name: `toggle-floating-panes`, ….
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// One sentence on what it does.
            #[must_use]
            pub const fn doc(self) -> &'static str {
                match self { $(Self::$variant => $doc,)* }
            }

            /// Where it stands in menus and manuals.
            #[must_use]
            pub const fn category(self) -> Category {
                match self { $(Self::$variant => Category::$category,)* }
            }
        }
    };
}

pane_ops! {
    Floating ToggleFloatingPanes "toggle-floating-panes" "Show the floating panes of a tab, or hide them; where there is none, open one.";
    Floating ShowFloatingPanes "show-floating-panes" "Show the floating panes of a tab.";
    Floating HideFloatingPanes "hide-floating-panes" "Hide the floating panes of a tab, but for those that are pinned.";
    Floating ToggleFloating "toggle-pane-embed-or-floating" "Let a pane float over the others, or put it back among them.";
    Floating TogglePinned "toggle-pane-pinned" "Keep a floating pane in sight when the others are hidden, or not.";
    Panes MoveBackwards "move-pane-backwards" "Swap a pane with the one before it.";
    Panes ToggleInGroup "toggle-pane-in-group" "Mark a pane, so that what is done to one of the marked is done to all; or take its mark away.";
    Panes ToggleMarking "toggle-group-marking" "Mark every pane that gets the focus, or stop and take all marks away.";
    Panes UndoRenamePane "undo-rename-pane" "Take a pane's name away.";
    Panes ToggleSync "toggle-active-sync-tab" "Type into all panes of a tab at once, or into the focused one alone.";
    Layout ToggleStack "toggle-stack" "Stack a pane with those beside it, or lay its stack out again.";
    Layout ToggleBorderless "toggle-pane-borderless" "Take a pane's frame away, or give it back.";
    Layout ToggleWholeScreen "toggle-no-ui-fullscreen" "Let a pane fill the whole screen, the bars too, or put it back.";
    Layout NextLayout "next-swap-layout" "Arrange the panes of a tab by its next layout.";
    Layout PreviousLayout "previous-swap-layout" "Arrange the panes of a tab by its layout before.";
    Tabs UndoRenameTab "undo-rename-tab" "Take a tab's name away.";
    Scroll EditScrollback "edit-scrollback" "Open a pane's text in your editor, in place of the pane until it closes.";
    Settings SetDarkTheme "set-dark-theme" "Change to the dark theme of the configuration.";
    Settings SetLightTheme "set-light-theme" "Change to the light theme of the configuration.";
    Settings ToggleTheme "toggle-theme" "Change between the dark and the light theme of the configuration.";
    Session SaveSession "save-session" "Write the session to disk now, for resurrection.";
    Inspect AreFloatingPanesVisible "are-floating-panes-visible" "Write true or false; the exit status is 1 when they are not.";
    Inspect QueryTabNames "query-tab-names" "Write the names of the tabs, one a line.";
}

/// A new pane, with where it goes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opening {
    /// What it runs.
    pub spec: PaneSpec,
    /// Where it goes.
    pub spot: Spot,
    /// Whether the focus goes there.
    pub follow: Follow,
    /// Until when the command line waits for it.
    pub until: Option<Until>,
}

/// Where a layout comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LayoutSource {
    /// The one the session began with.
    Usual,
    /// A layout's name, or a file.
    Named(String),
    /// Its text.
    Text(String),
}

/// Which tabs a layout is laid over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    /// All: the first over the first, and so on; further ones open new tabs.
    Session,
    /// The active one, by the layout's first tab.
    ActiveTab,
}

/// What becomes of panes that a layout has no place for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Surplus {
    /// They are closed.
    Close,
    /// They are put beside the others.
    Keep,
}

/// What can be done to panes and their arrangement, with arguments. The registry documents each by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    missing_docs,
    reason = "the registry documents each by name, and a test sees to it that it does"
)]
pub enum Arrange {
    /// `new-pane`, when it says more than [`crate::Action::NewPane`] can.
    Open(Opening),
    /// The same with a file in the person's editor, as [`PaneSpec::EDIT`] says.
    Edit(Opening),
    Coordinates {
        at: Coordinates,
        pinned: Option<bool>,
        borderless: Option<bool>,
    },
    Borderless(bool),
    FrameStyle(Frames),
    /// Without any colour, the pane's own are taken away.
    Color {
        fg: Option<Rgb>,
        bg: Option<Rgb>,
    },
    /// Without any pane, those that are marked.
    Stack(Vec<PaneId>),
    SelectLayout(String),
    OverrideLayout {
        from: LayoutSource,
        surplus: Surplus,
        scope: Scope,
    },
    Join {
        pane: PaneId,
        direction: Option<Direction>,
    },
    Swap(PaneId),
    Pipe(Option<String>),
    /// `new-tab`, from a layout.
    NewTab {
        name: Option<String>,
        cwd: Option<String>,
        from: LayoutSource,
    },
    /// `go-to-tab-name --create`.
    GoToOrMakeTab(String),
    GoToTabId(TabId),
    CloseTabId(TabId),
    RenameTabId(TabId, String),
    CurrentTab(Format),
}

impl Arrange {
    /// Its name in the registry.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Open(_) => "new-pane",
            Self::Edit(_) => "edit",
            Self::Coordinates { .. } => "change-floating-pane-coordinates",
            Self::Borderless(_) => "set-pane-borderless",
            Self::FrameStyle(_) => "set-pane-frame-style",
            Self::Color { .. } => "set-pane-color",
            Self::Stack(_) => "stack-panes",
            Self::SelectLayout(_) => "select-layout",
            Self::OverrideLayout { .. } => "override-layout",
            Self::Join { .. } => "join-pane",
            Self::Swap(_) => "swap-pane",
            Self::Pipe(_) => "pipe-pane",
            Self::NewTab { .. } => "new-tab",
            Self::GoToOrMakeTab(_) => "go-to-tab-name",
            Self::GoToTabId(_) => "go-to-tab-by-id",
            Self::CloseTabId(_) => "close-tab-by-id",
            Self::RenameTabId(..) => "rename-tab-by-id",
            Self::CurrentTab(_) => "current-tab-info",
        }
    }

    pub(crate) fn spell(&self, out: &mut Spelling) {
        match self {
            Self::Open(o) => {
                out.opening(o);
                out.flag("name", o.spec.name.as_deref());
                out.spec(&o.spec);
                out.command(&o.spec);
            }
            Self::Edit(o) => {
                out.opening(o);
                let mut spec = o.spec.clone();
                let file = spec.args.remove(PaneSpec::EDIT).unwrap_or_default();
                out.flag("line-number", spec.args.remove(PaneSpec::LINE).as_deref());
                out.flag("cwd", spec.cwd.as_deref());
                out.text(&file);
            }
            Self::Coordinates { at, pinned, borderless } => {
                out.coordinates(at);
                out.switch_value("pinned", *pinned);
                out.switch_value("borderless", *borderless);
            }
            Self::Borderless(on) => {
                if *on {
                    out.word("--borderless");
                }
            }
            Self::FrameStyle(Frames::On) => out.word("full"),
            Self::FrameStyle(Frames::Off) => out.word("none"),
            Self::Color { fg, bg } => {
                out.flag("fg", fg.map(|c| c.to_string()).as_deref());
                out.flag("bg", bg.map(|c| c.to_string()).as_deref());
                if fg.is_none() && bg.is_none() {
                    out.word("--reset");
                }
            }
            Self::Stack(panes) => panes.iter().for_each(|p| out.word(p)),
            Self::SelectLayout(name) => out.text(name),
            Self::OverrideLayout { from, surplus, scope } => {
                if *surplus == Surplus::Keep {
                    out.word("--retain-existing-terminal-panes");
                }
                if *scope == Scope::ActiveTab {
                    out.word("--apply-only-to-active-tab");
                }
                match from {
                    LayoutSource::Usual => {}
                    LayoutSource::Text(text) => out.flag("layout-string", Some(text)),
                    LayoutSource::Named(name) => out.text(name),
                }
            }
            Self::Join { pane, direction } => {
                out.flag("direction", direction.map(Direction::word));
                out.word(pane);
            }
            Self::Swap(pane) => out.word(pane),
            Self::Pipe(command) => command.iter().for_each(|c| out.text(c)),
            Self::NewTab { name, cwd, from } => {
                out.flag("name", name.as_deref());
                out.flag("cwd", cwd.as_deref());
                match from {
                    LayoutSource::Usual => {}
                    LayoutSource::Text(text) => out.flag("layout-string", Some(text)),
                    LayoutSource::Named(name) => out.flag("layout", Some(name)),
                }
            }
            Self::GoToOrMakeTab(name) => {
                out.word("--create");
                out.text(name);
            }
            Self::GoToTabId(tab) | Self::CloseTabId(tab) => out.word(tab),
            Self::RenameTabId(tab, name) => {
                out.word(tab);
                out.text(name);
            }
            Self::CurrentTab(f) => out.format(*f),
        }
    }
}

impl Spelling {
    /// What is said of a new pane's place.
    fn opening(&mut self, o: &Opening) {
        match &o.spot {
            Spot::Tiled(side) => self.flag("direction", side.map(Direction::word)),
            Spot::Floating { at, pinned } => {
                self.word("--floating");
                self.coordinates(at);
                self.switch_value("pinned", Some(true).filter(|_| *pinned));
            }
            Spot::InPlace { close_replaced } => {
                self.word("--in-place");
                if *close_replaced {
                    self.word("--close-replaced-pane");
                }
            }
            Spot::Stacked => self.word("--stacked"),
        }
        if o.follow == Follow::No {
            self.word("--no-focus");
        }
        match o.until {
            Some(Until::Closed) => self.word("--blocking"),
            Some(Until::Exit) => self.word("--block-until-exit"),
            Some(Until::Success) => self.word("--block-until-exit-success"),
            Some(Until::Failure) => self.word("--block-until-exit-failure"),
            None => {}
        }
    }

    fn coordinates(&mut self, at: &Coordinates) {
        for (name, value) in [("x", at.x), ("y", at.y), ("width", at.width), ("height", at.height)] {
            self.flag(name, value.map(|m| m.to_string()).as_deref());
        }
    }

    fn switch_value(&mut self, name: &str, value: Option<bool>) {
        self.flag(name, value.map(|v| v.to_string()).as_deref());
    }
}
