//! Descriptions: what a pane should run, and how the panes of a tab should lie when a layout is opened. Plain data that
//! the layout files are read into and dumped from; nothing here has an identity or a size in cells of its own.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    ids::Axis,
    place::{Coordinates, PaneLook},
};

/// What happens to a pane when its program ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnExit {
    /// It closes.
    #[default]
    Close,
    /// It stays, shows the exit status, and can be run again.
    Hold,
}

/// What a pane runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PaneSpec {
    /// `terminal`, or an engine's kind of pane.
    pub kind: String,
    /// The name a person gave it.
    pub name: Option<String>,
    /// The program and its arguments; `None` is the person's shell.
    pub command: Option<Vec<String>>,
    /// The working directory; `None` is the session's choice.
    pub cwd: Option<String>,
    /// What happens when the program ends.
    pub on_exit: OnExit,
    /// The configuration of an engine's pane; of a terminal [`PaneSpec::SUSPENDED`], [`PaneSpec::EDIT`] and
    /// [`PaneSpec::LINE`].
    pub args: BTreeMap<String, String>,
    /// How it looks.
    #[serde(default)]
    pub look: PaneLook,
}

impl PaneSpec {
    /// The kind of a pane with a program in it.
    pub const TERMINAL: &'static str = "terminal";
    /// The argument of a pane that runs nothing until Enter is pressed; its value is `true`.
    pub const SUSPENDED: &'static str = "start_suspended";
    /// The argument of a pane that is left out of the recording; its value is `false`.
    pub const RECORD: &'static str = "record";
    /// The argument of a terminal that opens a file in the person's editor.
    pub const EDIT: &'static str = "edit";
    /// The line at which it does.
    pub const LINE: &'static str = "line";

    /// A pane that runs a program; it holds when the program ends.
    #[must_use]
    pub fn command(argv: Vec<String>) -> Self {
        Self {
            command: Some(argv).filter(|v| !v.is_empty()),
            on_exit: OnExit::Hold,
            ..Self::default()
        }
    }

    /// What `on_exit` is when nothing is said: a shell's pane closes, a command's holds.
    #[must_use]
    pub fn usual_on_exit(&self) -> OnExit {
        if self.command.is_some() {
            OnExit::Hold
        } else {
            OnExit::Close
        }
    }

    /// What to call it when neither a person nor the program gave a name: the command's words, `shell`, or the kind.
    #[must_use]
    pub fn fallback_title(&self) -> String {
        match &self.command {
            Some(argv) => argv.join(" "),
            None if self.args.contains_key(Self::EDIT) => self.args[Self::EDIT].clone(),
            None if self.kind == Self::TERMINAL => "shell".to_owned(),
            None => self.kind.clone(),
        }
    }
}

impl Default for PaneSpec {
    /// The person's shell.
    fn default() -> Self {
        Self {
            kind: Self::TERMINAL.to_owned(),
            name: None,
            command: None,
            cwd: None,
            on_exit: OnExit::Close,
            args: BTreeMap::new(),
            look: PaneLook::default(),
        }
    }
}

/// A size along the axis of the split that holds it.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Dim {
    /// A part of the split, in percent.
    Percent(f32),
    /// A fixed number of cells, the pane's frame included.
    Cells(u16),
}

/// A part of a tab.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Node {
    /// One pane.
    Pane {
        /// What it runs.
        spec: PaneSpec,
        /// Its size within the split; `None` shares what is left.
        size: Option<Dim>,
        /// It gets the tab's focus.
        focus: bool,
    },
    /// Several parts in a line.
    Split {
        /// How they lie.
        axis: Axis,
        /// The split's size within the split that holds it; `None` shares what is left.
        size: Option<Dim>,
        /// The parts, in order.
        children: Vec<Node>,
    },
    /// Panes in one place, of which one is open and the others show their titles.
    Stack {
        /// The stack's size within the split that holds it; `None` shares what is left.
        size: Option<Dim>,
        /// Which of them is open, from 0; one with the focus is anyway.
        open: usize,
        /// The panes, from the top.
        children: Vec<Node>,
    },
    /// Where panes go that have no place of their own; opens none itself.
    Rest,
}

impl Node {
    /// Its size within the split that holds it.
    #[must_use]
    pub const fn size(&self) -> Option<Dim> {
        match self {
            Self::Pane { size, .. } | Self::Split { size, .. } | Self::Stack { size, .. } => *size,
            Self::Rest => None,
        }
    }

    /// The same at another size.
    #[must_use]
    pub fn sized(mut self, wanted: Option<Dim>) -> Self {
        match &mut self {
            Self::Pane { size, .. } | Self::Split { size, .. } | Self::Stack { size, .. } => *size = wanted,
            Self::Rest => {}
        }
        self
    }
}

impl Default for Node {
    /// One shell.
    fn default() -> Self {
        Self::Pane {
            spec: PaneSpec::default(),
            size: None,
            focus: false,
        }
    }
}

/// A floating pane to open.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct FloatSpec {
    /// What it runs.
    pub spec: PaneSpec,
    /// Where it lies.
    pub at: Coordinates,
    /// It stays in sight when the floating panes are hidden.
    pub pinned: bool,
    /// It gets the tab's focus.
    pub focus: bool,
}

/// Whether the floating panes of a new tab are seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Sight {
    /// They are.
    #[default]
    Shown,
    /// They are not, but for those that are pinned.
    Hidden,
}

/// A tab to open.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct TabSpec {
    /// Its name; `None` numbers it.
    pub name: Option<String>,
    /// It becomes the active tab.
    pub focus: bool,
    /// Its panes.
    pub root: Node,
    /// The panes that float over them, the lowest first.
    #[serde(default)]
    pub floats: Vec<FloatSpec>,
    /// Whether those are seen.
    #[serde(default)]
    pub sight: Sight,
}

impl TabSpec {
    /// Gives this directory to all panes that name none.
    pub fn set_cwd(&mut self, cwd: Option<&String>) {
        fn within(node: &mut Node, cwd: Option<&String>) {
            match node {
                Node::Pane { spec, .. } => spec.cwd = spec.cwd.take().or_else(|| cwd.cloned()),
                Node::Split { children, .. } | Node::Stack { children, .. } => {
                    children.iter_mut().for_each(|c| within(c, cwd));
                }
                Node::Rest => {}
            }
        }
        within(&mut self.root, cwd);
        for f in &mut self.floats {
            f.spec.cwd = f.spec.cwd.take().or_else(|| cwd.cloned());
        }
    }
}

/// Which numbers of panes an arrangement is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fit {
    /// The fewest.
    pub least: usize,
    /// The most.
    pub most: usize,
}

impl Fit {
    /// Any number.
    pub const ANY: Self = Self {
        least: 0,
        most: usize::MAX,
    };

    /// Whether so many panes are among them.
    #[must_use]
    pub const fn holds(self, count: usize) -> bool {
        self.least <= count && count <= self.most
    }
}

/// An arrangement of the panes of a tab that can be taken while it runs, with a form for each number of panes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SwapLayout<T> {
    /// Its name.
    pub name: String,
    /// Its forms; the first that fits counts.
    pub forms: Vec<(Fit, T)>,
}

impl<T> SwapLayout<T> {
    /// The form for so many panes.
    #[must_use]
    pub fn form(&self, count: usize) -> Option<&T> {
        self.forms.iter().find(|(fit, _)| fit.holds(count)).map(|(_, t)| t)
    }
}

/// Tabs to open.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct LayoutSpec {
    /// In the order of the tab bar.
    pub tabs: Vec<TabSpec>,
    /// What tabs that are opened later begin with.
    #[serde(default)]
    pub new_tab: Option<TabSpec>,
    /// Arrangements of tiled panes.
    #[serde(default)]
    pub swap_tiled: Vec<SwapLayout<Node>>,
    /// Arrangements of floating panes.
    #[serde(default)]
    pub swap_floating: Vec<SwapLayout<Vec<Coordinates>>>,
    /// Pipes and alerts.
    #[serde(default)]
    pub rules: Vec<crate::Rule>,
}

impl LayoutSpec {
    /// Gives this directory to all panes that name none.
    pub fn set_cwd(&mut self, cwd: Option<&String>) {
        for tab in &mut self.tabs {
            tab.set_cwd(cwd);
        }
    }

    /// One tab with one pane.
    #[must_use]
    pub fn single(spec: PaneSpec) -> Self {
        let root = Node::Pane {
            spec,
            size: None,
            focus: true,
        };
        Self {
            tabs: vec![TabSpec {
                focus: true,
                root,
                ..TabSpec::default()
            }],
            ..Self::default()
        }
    }
}
