//! Specs for panes, tabs and layouts: the plain data that layout files are parsed into and dumped from. They have no
//! IDs and no screen positions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    ids::Axis,
    place::{Coordinates, PaneStyle},
};

/// The policy for a pane whose program exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnExit {
    /// Close the pane.
    #[default]
    Close,
    /// Keep the pane open, show the exit status and allow a rerun.
    Hold,
}

/// The program or engine that a pane runs, and its settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PaneSpec {
    /// `terminal`, or an engine's kind of pane.
    pub kind: String,
    /// The user-given name.
    pub name: Option<String>,
    /// The program and its arguments. `None` runs the user's shell.
    pub command: Option<Vec<String>>,
    /// The working directory. `None` uses the session's default.
    pub cwd: Option<String>,
    /// Whether to close the pane when the program exits.
    pub on_exit: OnExit,
    /// Settings for an engine pane. A terminal accepts [`PaneSpec::SUSPENDED`], [`PaneSpec::EDIT`] and
    /// [`PaneSpec::LINE`].
    pub args: BTreeMap<String, String>,
    /// Frame, colours and input synchronization.
    #[serde(default)]
    pub look: PaneStyle,
}

impl PaneSpec {
    /// The kind of a terminal pane.
    pub const TERMINAL: &'static str = "terminal";
    /// The argument of a pane that runs nothing until Enter is pressed; its value is `true`.
    pub const SUSPENDED: &'static str = "start_suspended";
    /// The argument of a pane that is left out of the recording; its value is `false`.
    pub const RECORD: &'static str = "record";
    /// The argument that names a file to open in the user's editor.
    pub const EDIT: &'static str = "edit";
    /// The argument that gives the line to open that file at.
    pub const LINE: &'static str = "line";

    /// Returns a spec that runs a command and stays open when it exits.
    #[must_use]
    pub fn command(argv: Vec<String>) -> Self {
        Self {
            command: Some(argv).filter(|v| !v.is_empty()),
            on_exit: OnExit::Hold,
            ..Self::default()
        }
    }

    /// Returns the default for `on_exit`: close for a shell, hold for a command.
    #[must_use]
    pub fn usual_on_exit(&self) -> OnExit {
        if self.command.is_some() {
            OnExit::Hold
        } else {
            OnExit::Close
        }
    }

    /// Returns the default title: the command line, the edited file, `shell` or the kind.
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
    /// Runs the user's shell.
    fn default() -> Self {
        Self {
            kind: Self::TERMINAL.to_owned(),
            name: None,
            command: None,
            cwd: None,
            on_exit: OnExit::Close,
            args: BTreeMap::new(),
            look: PaneStyle::default(),
        }
    }
}

/// A size along the axis of the split that holds it.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Dim {
    /// A percentage of the split.
    Percent(f32),
    /// A fixed number of cells, the pane's frame included.
    Cells(u16),
}

/// A node of a tab's layout.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Node {
    /// One pane.
    Pane {
        /// The program or engine to run.
        spec: PaneSpec,
        /// Its size within the split; `None` shares what is left.
        size: Option<Dim>,
        /// Whether it gets the tab's focus.
        focus: bool,
    },
    /// Several nodes in a row or column.
    Split {
        /// The direction of the split.
        axis: Axis,
        /// The split's size within the split that holds it; `None` shares what is left.
        size: Option<Dim>,
        /// The parts, in order.
        children: Vec<Node>,
    },
    /// A stack: one pane is expanded, and the others show their titles.
    Stack {
        /// The stack's size within the split that holds it; `None` shares what is left.
        size: Option<Dim>,
        /// Index of the expanded pane, from 0. A focused pane takes precedence.
        open: usize,
        /// The panes, from the top.
        children: Vec<Node>,
    },
    /// A placeholder for panes without a slot of their own. Opens no pane itself.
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

    fn for_each_pane(&mut self, visit: &mut impl FnMut(&mut PaneSpec)) {
        match self {
            Self::Pane { spec, .. } => visit(spec),
            Self::Split { children, .. } | Self::Stack { children, .. } => {
                for child in children {
                    child.for_each_pane(visit);
                }
            }
            Self::Rest => {}
        }
    }

    /// Returns this node with another size.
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
    /// The program or engine to run.
    pub spec: PaneSpec,
    /// Position and size.
    pub at: Coordinates,
    /// Whether it stays visible when the floating panes are hidden.
    pub pinned: bool,
    /// Whether it gets the tab's focus.
    pub focus: bool,
}

/// The initial visibility of a tab's floating panes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum FloatVisibility {
    /// Visible.
    #[default]
    Shown,
    /// Hidden, except pinned panes.
    Hidden,
}

/// A tab to open.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct TabSpec {
    /// The tab's name. `None` gives it a numbered one.
    pub name: Option<String>,
    /// Whether it becomes the active tab.
    pub focus: bool,
    /// The tiled panes.
    pub root: Node,
    /// The floating panes, lowest first.
    #[serde(default)]
    pub floats: Vec<FloatSpec>,
    /// Whether the floating panes are visible.
    #[serde(default)]
    pub sight: FloatVisibility,
}

impl TabSpec {
    /// Sets the working directory of all panes that have none.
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

/// The range of pane counts that an arrangement supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PaneCountRange {
    /// Minimum, inclusive.
    pub least: usize,
    /// Maximum, inclusive.
    pub most: usize,
}

impl PaneCountRange {
    /// Whether `count` is in the range.
    #[must_use]
    pub const fn holds(self, count: usize) -> bool {
        self.least <= count && count <= self.most
    }
}

/// An arrangement that an open tab can switch to, with variants for different pane counts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SwapLayout<T> {
    /// Its name.
    pub name: String,
    /// The variants. The first that fits is used.
    pub forms: Vec<(PaneCountRange, T)>,
}

impl<T> SwapLayout<T> {
    /// Returns the variant for `count` panes.
    #[must_use]
    pub fn form(&self, count: usize) -> Option<&T> {
        self.forms.iter().find(|(fit, _)| fit.holds(count)).map(|(_, t)| t)
    }
}

/// A parsed layout file.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct LayoutSpec {
    /// In the order of the tab bar.
    pub tabs: Vec<TabSpec>,
    /// The template for new tabs.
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
    /// Sets the working directory of all panes that have none.
    pub fn set_cwd(&mut self, cwd: Option<&String>) {
        for tab in &mut self.tabs {
            tab.set_cwd(cwd);
        }
    }

    /// Calls `visit` with every pane, including those of the template for new tabs and of swap layouts.
    pub fn for_each_pane(&mut self, visit: &mut impl FnMut(&mut PaneSpec)) {
        for tab in self.tabs.iter_mut().chain(&mut self.new_tab) {
            tab.root.for_each_pane(visit);
            tab.floats.iter_mut().for_each(|float| visit(&mut float.spec));
        }
        for (_, root) in self.swap_tiled.iter_mut().flat_map(|swap| &mut swap.forms) {
            root.for_each_pane(visit);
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
