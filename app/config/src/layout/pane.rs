//! Parses a layout's panes: commands, sizes, stacks, floating panes and plugins.

use qd_mux::{Axis, Coordinates, Dim, FloatSpec, Node as Part, OnExit, PaneSpec, PaneStyle, ParseWordError};

use crate::{
    diagnostic::{Report, did_you_mean},
    layout::{
        read::{FLOATING, SETTINGS, check_settings, joined, setting},
        template::is_part,
    },
    options::switch,
    tree::{Node, Value},
};

/// The meaning of an unfilled `children` node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Leftover {
    /// Ignored.
    Dropped,
    /// Receives the panes that have no slot.
    Rest,
}

/// Reads the parts of one tab.
pub(super) struct PaneReader<'a, 'r> {
    pub(super) report: &'a mut Report<'r>,
    pub(super) leftover: Leftover,
    /// The floating panes that were found among the parts.
    pub(super) floats: Vec<FloatSpec>,
    /// The bars that were found among the parts, and how many of them came before the first tiled pane.
    pub(super) bars: Vec<Part>,
    top_bars: usize,
    has_tiles: bool,
}

impl<'a, 'r> PaneReader<'a, 'r> {
    pub(super) const fn new(report: &'a mut Report<'r>, leftover: Leftover) -> Self {
        Self {
            report,
            leftover,
            floats: Vec::new(),
            bars: Vec::new(),
            top_bars: 0,
            has_tiles: false,
        }
    }
}

impl PaneReader<'_, '_> {
    /// The parts in a block as one part; `None` when there are none (bars are set aside).
    pub(super) fn group(&mut self, node: &Node, axis: Axis, size: Option<Dim>, cwd: Option<&str>) -> Option<Part> {
        let mut children = Vec::new();
        for child in node.children.iter().filter(|c| is_part(c)) {
            match child.name.as_str() {
                "pane" => children.extend(self.pane(child, cwd)),
                "plugin" => {
                    let spec = crate::plugins::spec(child, None);
                    children.extend(self.tile(Part::Pane {
                        spec,
                        size: None,
                        focus: false,
                    }));
                }
                // An unfilled template placeholder.
                "children" if self.leftover == Leftover::Dropped => self.has_tiles = true,
                "children" => children.push(Part::Rest),
                "floating_panes" => {
                    let floats = self.floats(child, cwd);
                    self.floats.extend(floats);
                }
                name => {
                    let help = did_you_mean(name, SETTINGS.iter().copied().chain(["pane", "children"]));
                    self.report.error(
                        child.name_span.clone(),
                        format!("unknown node “{name}” in a pane or tab"),
                        help,
                    );
                }
            }
        }
        // The placeholder keeps its own split, however many panes it receives.
        if children.len() < 2 && children != [Part::Rest] {
            return children.pop().map(|only| only.sized(size));
        }
        Some(Part::Split { axis, size, children })
    }

    fn pane(&mut self, node: &Node, cwd: Option<&str>) -> Option<Part> {
        let engine = setting(node, "kind").is_some_and(|e| e.value.word() != PaneSpec::TERMINAL);
        check_settings(node, SETTINGS, "pane", self.report);
        let size = self.size(node);
        let cwd = joined(cwd, self.text(node, "cwd"));
        let has_parts = node.children.iter().any(is_part) && node.children.iter().all(|c| c.name != "plugin");
        if has_parts && !engine {
            if self.flag(node, "stacked") {
                return self.stack(node, size, cwd.as_deref());
            }
            let axis = self.axis(node);
            return self.group(node, axis, size, cwd.as_deref());
        }
        let spec = self.spec(node, cwd);
        let focus = self.flag(node, "focus");
        self.tile(Part::Pane { spec, size, focus })
    }

    /// Parses a stack. The pane marked `expanded` or `focus` is expanded, or else the last.
    fn stack(&mut self, node: &Node, size: Option<Dim>, cwd: Option<&str>) -> Option<Part> {
        let parts = node.children.iter().filter(|c| is_part(c));
        let open = parts.clone().position(|c| {
            setting(c, "expanded")
                .or_else(|| setting(c, "focus"))
                .is_some_and(|e| switch(e).is_some_and(|t| t.is_on()))
        });
        let children = match self.group(node, Axis::Column, None, cwd)? {
            Part::Split { children, .. } => children,
            only => vec![only],
        };
        if let [Part::Pane { .. }] = children[..] {
            return children.into_iter().next().map(|only| only.sized(size));
        }
        Some(Part::Stack {
            size,
            open: open.unwrap_or(children.len() - 1),
            children,
        })
    }

    /// The panes of a block of floating ones.
    fn floats(&mut self, node: &Node, cwd: Option<&str>) -> Vec<FloatSpec> {
        let mut found = Vec::new();
        for child in &node.children {
            if child.name != "pane" {
                let help = did_you_mean(&child.name, ["pane"]);
                let message = format!("unknown node “{}” in floating_panes", child.name);
                self.report.error(child.name_span.clone(), message, help);
                continue;
            }
            check_settings(child, &[SETTINGS, FLOATING].concat(), "floating pane", self.report);
            let at = self.coordinates(child);
            let cwd = joined(cwd, self.text(child, "cwd"));
            found.push(FloatSpec {
                spec: self.spec(child, cwd),
                at,
                pinned: self.flag(child, "pinned"),
                focus: self.flag(child, "focus"),
            });
        }
        found
    }

    pub(super) fn coordinates(&mut self, node: &Node) -> Coordinates {
        Coordinates {
            x: self.worded(node, "x"),
            y: self.worded(node, "y"),
            width: self.worded(node, "width"),
            height: self.worded(node, "height"),
        }
    }

    /// Parses a setting with `FromStr`.
    fn worded<T: std::str::FromStr<Err = ParseWordError>>(&mut self, node: &Node, name: &str) -> Option<T> {
        let entry = setting(node, name)?;
        match entry.value.word().parse() {
            Ok(v) => Some(v),
            Err(e) => {
                let message = format!("invalid value “{}” for “{name}”", e.value);
                let help = format!("expected {}", e.expected);
                self.report.error(entry.span.clone(), message, Some(help));
                None
            }
        }
    }

    fn spec(&mut self, node: &Node, cwd: Option<String>) -> PaneSpec {
        if let Some(plugin) = node.children.iter().find(|c| c.name == "plugin") {
            return self.plugin_spec(node, plugin, cwd);
        }
        let mut spec = PaneSpec {
            cwd,
            name: self.text(node, "name"),
            ..PaneSpec::default()
        };
        if let Some(kind) = self.text(node, "kind") {
            spec.kind = kind;
        }
        if let Some(command) = self.text(node, "command") {
            let args = node.children.iter().filter(|c| c.name == "args").flat_map(Node::args);
            spec.command = Some(std::iter::once(command).chain(args.map(|e| e.value.word())).collect());
        } else if let Some(args) = node
            .children
            .iter()
            .find(|c| c.name == "args" && c.args().next().is_some())
        {
            self.report.error(args.span.clone(), "“args” without a “command”", None);
        }
        for (key, entry) in node.children.iter().filter(|c| c.name == "args").flat_map(Node::props) {
            spec.args.insert(key.to_owned(), entry.value.word());
        }
        if spec.kind != PaneSpec::TERMINAL {
            self.engine_args(node, &mut spec);
        }
        spec.on_exit = spec.usual_on_exit();
        if setting(node, "close_on_exit").is_some() {
            spec.on_exit = if self.flag(node, "close_on_exit") {
                OnExit::Close
            } else {
                OnExit::Hold
            };
        }
        self.rest(node, &mut spec);
        spec
    }

    /// Passes the nodes that are not pane settings to the engine as arguments.
    fn engine_args(&mut self, node: &Node, spec: &mut PaneSpec) {
        for child in node.children.iter().filter(|c| is_part(c)) {
            let mut values = child.args();
            match (values.next(), values.next(), child.children.is_empty()) {
                (Some(value), None, true) => {
                    // A repeated setting, such as drives, becomes a newline-separated list.
                    let word = value.value.word();
                    let joined = match spec.args.remove(&child.name) {
                        Some(before) => format!("{before}\n{word}"),
                        None => word,
                    };
                    spec.args.insert(child.name.clone(), joined);
                }
                _ => {
                    let message = format!("“{}” of a pane of kind “{}” takes one value", child.name, spec.kind);
                    self.report.error(child.span.clone(), message, None);
                }
            }
        }
    }

    /// Parses the settings common to all kinds of pane.
    fn rest(&mut self, node: &Node, spec: &mut PaneSpec) {
        if setting(node, PaneSpec::RECORD).is_some() && !self.flag(node, PaneSpec::RECORD) {
            spec.args.insert(PaneSpec::RECORD.to_owned(), "false".to_owned());
        }
        if self.flag(node, "start_suspended") {
            spec.args.insert(PaneSpec::SUSPENDED.to_owned(), "true".to_owned());
        }
        if let Some(file) = self.text(node, "edit").filter(|_| spec.kind == PaneSpec::TERMINAL) {
            spec.args.insert(PaneSpec::EDIT.to_owned(), file);
        }
        spec.look = PaneStyle {
            borderless: self.flag(node, "borderless"),
            fg: self.worded(node, "default_fg"),
            bg: self.worded(node, "default_bg"),
            unsynced: self.flag(node, "exclude_from_sync"),
        };
    }

    /// Returns the spec of a `pane` node that holds a `plugin` node.
    fn plugin_spec(&mut self, pane: &Node, plugin: &Node, cwd: Option<String>) -> PaneSpec {
        let mut spec = crate::plugins::spec(plugin, None);
        spec.cwd = joined(cwd.as_deref(), spec.cwd);
        spec.name = self.text(pane, "name");
        self.rest(pane, &mut spec);
        spec
    }

    /// Returns a tiled pane, or sets it aside if it is a bar.
    fn tile(&mut self, part: Part) -> Option<Part> {
        if part.is_bar() {
            self.bars.push(part);
            self.top_bars += usize::from(!self.has_tiles);
            return None;
        }
        self.has_tiles = true;
        Some(part)
    }

    /// Puts the bars above and below a tab's tiled panes. Built-in bars need no mention unless there are others.
    pub(super) fn with_bars(&mut self, root: Part) -> Part {
        let mut children = std::mem::take(&mut self.bars);
        if children
            .iter()
            .all(|bar| matches!(bar, Part::Pane { spec, .. } if spec.is_builtin_bar()))
        {
            return root;
        }
        children.insert(self.top_bars, root);
        Part::Split {
            axis: Axis::Column,
            size: None,
            children,
        }
    }

    pub(super) fn axis(&mut self, node: &Node) -> Axis {
        let Some(entry) = setting(node, "split_direction") else {
            return Axis::Column;
        };
        match entry.value.word().to_ascii_lowercase().as_str() {
            "vertical" => Axis::Row,
            "horizontal" => Axis::Column,
            word => {
                let help = did_you_mean(word, ["vertical", "horizontal"])
                    .unwrap_or_else(|| "write \"vertical\" (side by side) or \"horizontal\"".to_owned());
                self.report.error(
                    entry.span.clone(),
                    format!("invalid split direction “{word}”"),
                    Some(help),
                );
                Axis::Column
            }
        }
    }

    fn size(&mut self, node: &Node) -> Option<Dim> {
        let entry = setting(node, "size")?;
        let dim = match &entry.value {
            Value::Integer(i) => cells(*i),
            Value::Text(s) => match s.strip_suffix('%') {
                Some(p) => p
                    .trim()
                    .parse::<f32>()
                    .ok()
                    .filter(|p| *p > 0.0 && *p <= 100.0)
                    .map(Dim::Percent),
                None => s.parse::<i128>().ok().and_then(cells),
            },
            _ => None,
        };
        if dim.is_none() {
            let help = Some("write a number of cells, or a percentage such as \"50%\"".to_owned());
            self.report.error(entry.span.clone(), "invalid size", help);
        }
        dim
    }

    pub(super) fn text(&mut self, node: &Node, name: &str) -> Option<String> {
        let entry = setting(node, name)?;
        match &entry.value {
            Value::Text(s) => Some(s.clone()),
            Value::Integer(_) | Value::Float(_) => Some(entry.value.word()),
            Value::Bool(_) | Value::Null => {
                self.report
                    .error(entry.span.clone(), format!("“{name}” must be text"), None);
                None
            }
        }
    }

    pub(super) fn flag(&mut self, node: &Node, name: &str) -> bool {
        let Some(entry) = setting(node, name) else { return false };
        let value = switch(entry);
        if value.is_none() {
            let help = Some("write #true or #false".to_owned());
            self.report
                .error(entry.span.clone(), format!("“{name}” must be a boolean"), help);
        }
        value.is_some_and(|t| t.is_on())
    }
}

fn cells(count: i128) -> Option<Dim> {
    u16::try_from(count).ok().filter(|c| *c > 0).map(Dim::Cells)
}
