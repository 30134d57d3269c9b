//! Prints a layout so that reading it gives the same layout back.

use qd_mux::{Axis, Coordinates, Dim, FloatVisibility, LayoutSpec, Node, OnExit, PaneCountRange, PaneSpec, TabSpec};

use crate::{
    layout::read::is_setting,
    write::{name, quote},
};

/// The layout as KDL text.
#[must_use]
pub fn write_layout(layout: &LayoutSpec) -> String {
    let mut out = "layout {\n".to_owned();
    for tab in &layout.tabs {
        write_tab("tab", tab, &mut out);
    }
    if let Some(tab) = &layout.new_tab {
        write_tab("new_tab_template", tab, &mut out);
    }
    for rule in &layout.rules {
        out.push_str(&format!("    {}", rule.kind.word()));
        rule.settings
            .iter()
            .for_each(|(key, value)| property(&mut out, key, value));
        out.push('\n');
    }
    for swap in &layout.swap_tiled {
        out.push_str("    swap_tiled_layout");
        property(&mut out, "name", &swap.name);
        out.push_str(" {\n");
        for (fit, root) in &swap.forms {
            out.push_str("        tab");
            counts(*fit, &mut out);
            write_root(root, 2, &mut out);
            out.push_str("        }\n");
        }
        out.push_str("    }\n");
    }
    for swap in &layout.swap_floating {
        out.push_str("    swap_floating_layout");
        property(&mut out, "name", &swap.name);
        out.push_str(" {\n");
        for (fit, panes) in &swap.forms {
            out.push_str("        floating_panes");
            counts(*fit, &mut out);
            out.push_str(" {\n");
            for at in panes {
                out.push_str("            pane");
                coordinates(at, &mut out);
                out.push('\n');
            }
            out.push_str("        }\n");
        }
        out.push_str("    }\n");
    }
    out.push_str("}\n");
    out
}

fn counts(fit: PaneCountRange, out: &mut String) {
    if fit.least > 0 {
        out.push_str(&format!(" min_panes={}", fit.least));
    }
    if fit.most < usize::MAX {
        out.push_str(&format!(" max_panes={}", fit.most));
    }
}

fn coordinates(at: &Coordinates, out: &mut String) {
    for (key, value) in [("x", at.x), ("y", at.y), ("width", at.width), ("height", at.height)] {
        if let Some(v) = value {
            property(out, key, &v.to_string());
        }
    }
}

fn write_tab(word: &str, tab: &TabSpec, out: &mut String) {
    out.push_str("    ");
    out.push_str(word);
    if let Some(name) = &tab.name {
        property(out, "name", name);
    }
    if tab.focus {
        out.push_str(" focus=#true");
    }
    if tab.sight == FloatVisibility::Hidden {
        out.push_str(" hide_floating_panes=#true");
    }
    write_root(&tab.root, 1, out);
    if !tab.floats.is_empty() {
        out.push_str("        floating_panes {\n");
        for f in &tab.floats {
            out.push_str("            pane");
            coordinates(&f.at, out);
            if f.pinned {
                out.push_str(" pinned=#true");
            }
            if f.focus {
                out.push_str(" focus=#true");
            }
            write_spec(&f.spec, &"    ".repeat(3), out);
        }
        out.push_str("        }\n");
    }
    out.push_str("    }\n");
}

/// Writes the rest of a tab's line and its panes, leaving the block open.
fn write_root(root: &Node, depth: usize, out: &mut String) {
    match root {
        Node::Split { axis, children, .. } => {
            direction(out, *axis);
            out.push_str(" {\n");
            children.iter().for_each(|child| write_part(child, depth + 1, out));
        }
        other => {
            out.push_str(" {\n");
            write_part(other, depth + 1, out);
        }
    }
}

fn write_part(part: &Node, depth: usize, out: &mut String) {
    let indent = "    ".repeat(depth);
    out.push_str(&indent);
    if *part == Node::Rest {
        out.push_str("children\n");
        return;
    }
    out.push_str("pane");
    match part.size() {
        Some(Dim::Percent(p)) => property(out, "size", &format!("{p}%")),
        Some(Dim::Cells(cells)) => out.push_str(&format!(" size={cells}")),
        None => {}
    }
    match part {
        Node::Split { axis, children, .. } => {
            direction(out, *axis);
            out.push_str(" {\n");
            children.iter().for_each(|child| write_part(child, depth + 1, out));
            out.push_str(&format!("{indent}}}\n"));
        }
        Node::Stack { open, children, .. } => {
            out.push_str(" stacked=#true {\n");
            for (i, child) in children.iter().enumerate() {
                let from = out.len();
                write_part(child, depth + 1, out);
                if i == *open && *child != Node::Rest {
                    let pane = from + indent.len() + "    pane".len();
                    out.insert_str(pane, " expanded=#true");
                }
            }
            out.push_str(&format!("{indent}}}\n"));
        }
        Node::Rest => {}
        Node::Pane { spec, focus, .. } => {
            if *focus {
                out.push_str(" focus=#true");
            }
            write_spec(spec, &indent, out);
        }
    }
}

fn write_spec(spec: &PaneSpec, indent: &str, out: &mut String) {
    let plugin = spec.plugin_location();
    if spec.kind != PaneSpec::TERMINAL && plugin.is_none() {
        property(out, "kind", &spec.kind);
    }
    if let Some(name) = &spec.name {
        property(out, "name", name);
    }
    let (command, args) = match spec.command.as_deref() {
        Some([command, args @ ..]) => (Some(command), args),
        _ => (None, &[][..]),
    };
    if let Some(command) = command {
        property(out, "command", command);
    }
    if let Some(cwd) = &spec.cwd {
        property(out, "cwd", cwd);
    }
    if spec.on_exit != spec.usual_on_exit() {
        let on = if spec.on_exit == OnExit::Close {
            "#true"
        } else {
            "#false"
        };
        out.push_str(&format!(" close_on_exit={on}"));
    }
    if spec.look.borderless {
        out.push_str(" borderless=#true");
    }
    if let Some(fg) = spec.look.fg {
        property(out, "default_fg", &fg.to_string());
    }
    if let Some(bg) = spec.look.bg {
        property(out, "default_bg", &bg.to_string());
    }
    if spec.look.unsynced {
        out.push_str(" exclude_from_sync=#true");
    }
    let terminal = spec.kind == PaneSpec::TERMINAL;
    let mut block = String::new();
    if !args.is_empty() {
        let words: Vec<String> = args.iter().map(|a| quote(a)).collect();
        block.push_str(&format!("{indent}    args {}\n", words.join(" ")));
    }
    for (key, value) in &spec.args {
        if key == PaneSpec::SUSPENDED && value == "true" {
            out.push_str(" start_suspended=#true");
            continue;
        }
        if key == PaneSpec::RECORD && value == "false" {
            out.push_str(" record=#false");
            continue;
        }
        if key == PaneSpec::EDIT && terminal {
            property(out, "edit", value);
            continue;
        }
        if plugin.is_some() {
            if key != PaneSpec::LOCATION {
                block.push_str(&format!("{indent}        {} {}\n", name(key), quote(value)));
            }
            continue;
        }
        // In an engine's block a key is a node, unless it is the name of one of the pane's own settings.
        if terminal || is_setting(key) || matches!(key.as_str(), "plugin" | "pane" | "children") {
            block.push_str(&format!("{indent}    args {}={}\n", name(key), quote(value)));
        } else {
            block.push_str(&format!("{indent}    {} {}\n", name(key), quote(value)));
        }
    }
    if let Some(location) = plugin {
        let settings = if block.is_empty() {
            block
        } else {
            format!(" {{\n{block}{indent}    }}")
        };
        block = format!("{indent}    plugin location={}{settings}\n", quote(location));
    }
    if block.is_empty() {
        out.push('\n');
    } else {
        out.push_str(&format!(" {{\n{block}{indent}}}\n"));
    }
}

fn property(out: &mut String, key: &str, value: &str) {
    out.push_str(&format!(" {key}={}", quote(value)));
}

fn direction(out: &mut String, axis: Axis) {
    let word = match axis {
        Axis::Row => "vertical",
        Axis::Column => "horizontal",
    };
    property(out, "split_direction", word);
}
