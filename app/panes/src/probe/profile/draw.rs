//! Draws the flame graph and the description of the selected frame.

use qd_frame::{ColorDepth, Style};
use qd_kit::{Canvas, Line, format, indent, row_at};
use qd_probe_profile::{CallTree, FrameKind, NodeId, percent};
use qd_tty::{Attrs, Color, Rect, Underline};
use qd_ui::{Glyphs, ResolvedTheme, Role, theme::rgb_of, width};

use super::{
    graph::{Block, FlameGraph},
    search::Search,
};

/// Below this height, the description has one row instead of two.
const TWO_ROW_HEIGHT: u16 = 8;
/// The part of a frame's colour, in percent, that remains when it recedes into the background.
const MUTED_PERCENT: u32 = 28;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Emphasis {
    Selected,
    Match,
    Normal,
    /// A caller of the zoomed frame, a run of narrow frames, or a frame that a search does not match.
    Muted,
}

/// The blocks on the screen, for the mouse.
#[derive(Default)]
pub(super) struct DrawnGraph {
    pub(super) area: Rect,
    pub(super) blocks: Vec<Block>,
}

/// Formats a share with one decimal.
pub(super) fn share(part: u64, whole: u64) -> String {
    match percent(part, whole) {
        value if part > 0 && value < 0.05 => "<0.1%".to_owned(),
        value => format!("{value:.1}%"),
    }
}

/// Returns the role that colours a kind of frame.
pub(super) fn role(kind: FrameKind) -> Role {
    match kind {
        FrameKind::User => Role::TextWarn,
        FrameKind::Kernel => Role::TextInfo,
        FrameKind::Jit => Role::TextOk,
        FrameKind::Unnamed => Role::TextDim,
    }
}

/// Returns `percent` of the first colour and the rest of the second, or `None` for the terminal's own colours.
fn mix(first: Color, second: Color, percent: u32) -> Option<Color> {
    let (a, b) = (rgb_of(first)?, rgb_of(second)?);
    let channel = |a: u8, b: u8| ((u32::from(a) * percent + u32::from(b) * (100 - percent)) / 100) as u8;
    Some(Color::rgb(channel(a.0, b.0), channel(a.1, b.1), channel(a.2, b.2)))
}

/// Returns a filled style, or `None` if the theme's colours are unknown. A name always gets the same shade.
fn filled(theme: &ResolvedTheme, name: &str, base: Role, emphasis: Emphasis) -> Option<Style> {
    let (plain, color) = (theme.style(Role::Background), |role| theme.style(role).fg);
    if plain.bg.is_default() || !matches!(theme.depth(), ColorDepth::True | ColorDepth::Indexed256) {
        return None;
    }
    let hash = name
        .bytes()
        .fold(0_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let second = if base == Role::TextWarn {
        Role::TextError
    } else {
        Role::Text
    };
    let spread = if base == Role::TextWarn { 75 } else { 30 };
    let shade = mix(color(second), color(base), (hash >> 8) % spread)?;
    let (fg, bg, attrs) = match emphasis {
        Emphasis::Selected => (plain.bg, color(Role::Text), Attrs::BOLD),
        Emphasis::Match => (plain.bg, shade, Attrs::BOLD),
        Emphasis::Normal => (plain.bg, shade, Attrs::empty()),
        Emphasis::Muted => (color(Role::Text), mix(shade, plain.bg, MUTED_PERCENT)?, Attrs::empty()),
    };
    Some(theme.adapt(Style { fg, bg, attrs, ..plain }))
}

/// Returns a style for sixteen colours or none, in which the underline shows a frame's extent.
fn outlined(theme: &ResolvedTheme, base: Role, emphasis: Emphasis) -> Style {
    let mut style = theme.on(base, Role::Background);
    style.attrs = match emphasis {
        Emphasis::Selected => Attrs::REVERSE | Attrs::BOLD,
        Emphasis::Match => Attrs::BOLD.with_underline(Underline::Single),
        Emphasis::Normal | Emphasis::Muted => Attrs::empty().with_underline(Underline::Single),
    };
    style
}

/// Shortens a C++ or Rust name that does not fit, by dropping its arguments and then its leading path.
fn shorten(name: &str, columns: usize) -> String {
    if width(name) <= columns || name.starts_with('[') {
        return name.to_owned();
    }
    let (mut bare, mut nesting, mut previous) = (String::new(), 0_usize, ' ');
    for c in name.chars() {
        match c {
            '<' | '(' => nesting += 1,
            '>' | ')' if nesting > 0 && previous != '-' => nesting -= 1,
            _ if nesting == 0 => bare.push(c),
            _ => {}
        }
        previous = c;
    }
    let mut rest = bare.trim_end_matches(" const").trim_matches(':');
    while width(rest) > columns
        && let Some((_, tail)) = rest.split_once("::").filter(|(_, tail)| !tail.starts_with('{'))
    {
        rest = tail;
    }
    if rest.is_empty() || nesting > 0 { name } else { rest }.to_owned()
}

struct Painter<'a> {
    tree: &'a CallTree,
    graph: &'a FlameGraph,
    search: &'a Search,
}

impl Painter<'_> {
    fn emphasis(&self, block: &Block, id: NodeId) -> Emphasis {
        let is_caller = block.depth < self.tree.node(self.graph.zoomed()).depth;
        if block.is_narrow {
            let has_match = block.nodes.iter().any(|id| self.search.samples_within(*id) > 0);
            if has_match { Emphasis::Match } else { Emphasis::Muted }
        } else if id == self.graph.selected {
            Emphasis::Selected
        } else if self.search.is_match(self.tree.node(id).function) {
            Emphasis::Match
        } else if is_caller || self.search.is_active() {
            Emphasis::Muted
        } else {
            Emphasis::Normal
        }
    }

    fn block(&self, canvas: &mut Canvas<'_>, area: Rect, block: &Block) {
        let (Some(&id), Some(row)) = (block.nodes.first(), block.depth.checked_sub(self.graph.top)) else {
            return;
        };
        let cells = indent(row_at(area, row), block.x);
        let cells = Rect::new(cells.x, cells.y, cells.w.min(block.width), cells.h);
        let (theme, emphasis) = (canvas.theme, self.emphasis(block, id));
        let (name, kind) = FrameKind::split(&self.tree.function(id).name);
        let is_group = id == NodeId::ROOT || self.tree.is_process(id);
        let base = if is_group { Role::SyntaxKeyword } else { role(kind) };
        let style = filled(theme, name, base, emphasis).unwrap_or_else(|| outlined(theme, base, emphasis));
        let marks = theme.marks();
        // The first cell separates neighbours and shows the emphasis without colour.
        let edge = match emphasis {
            Emphasis::Selected => "\u{25b8}",
            Emphasis::Match => "*",
            _ if theme.glyphs() == Glyphs::Unicode => "\u{258f}",
            _ => marks.vertical,
        };
        let columns = usize::from(cells.w.saturating_sub(1));
        let label = if block.is_narrow {
            marks.dot.repeat(columns)
        } else {
            let samples = share(self.tree.node(id).total_samples, self.tree.samples());
            let tag = match kind {
                FrameKind::Kernel => " [k]",
                FrameKind::Jit => " [j]",
                FrameKind::User | FrameKind::Unnamed => "",
            };
            let labels = [format!("{name}{tag} {samples}"), format!("{name}{tag}")];
            let fitting = labels.into_iter().find(|label| width(label) <= columns);
            fitting.unwrap_or_else(|| shorten(name, columns))
        };
        let rest = canvas.styled(cells, edge, style);
        // In a very narrow frame, an ellipsis would take the place of most of the name.
        let label = if columns < 4 {
            label.chars().take(columns).collect()
        } else {
            label
        };
        let rest = canvas.styled(rest, &label, style);
        canvas.styled(rest, &" ".repeat(rest.w.into()), style);
    }

    fn description(&self) -> [Line; 2] {
        let (tree, id) = (self.tree, self.graph.selected);
        let (node, (name, kind)) = (tree.node(id), FrameKind::split(&tree.function(id).name));
        let note = match kind {
            _ if tree.is_process(id) => " (process)",
            FrameKind::User => "",
            FrameKind::Kernel => " (kernel)",
            FrameKind::Jit => " (JIT)",
            FrameKind::Unnamed => " (no symbol)",
        };
        let mut figures = vec![
            format::plural(node.total_samples, "sample"),
            format!("{} of all", share(node.total_samples, tree.samples())),
        ];
        if let Some(caller) = node.parent.filter(|_| node.depth > 1) {
            figures.push(format!(
                "{} of caller",
                share(node.total_samples, tree.node(caller).total_samples)
            ));
        }
        figures.push(format!("self {}", share(node.self_samples, tree.samples())));
        [
            vec![(name.to_owned(), Role::Text), (note.to_owned(), Role::TextDim)],
            vec![(figures.join(" \u{b7} "), Role::TextInfo)],
        ]
    }
}

/// Draws the graph, and below it the selected frame's name and shares.
pub(super) fn draw(
    canvas: &mut Canvas<'_>,
    area: Rect,
    tree: &CallTree,
    graph: &mut FlameGraph,
    search: &Search,
) -> DrawnGraph {
    let footer_rows = if area.h >= TWO_ROW_HEIGHT {
        3
    } else {
        u16::from(area.h > 1)
    };
    let body = Rect::new(area.x, area.y, area.w, area.h - footer_rows);
    let mut blocks = graph.layout(tree, body.w, body.h);
    if !blocks
        .iter()
        .any(|block| !block.is_narrow && block.nodes == [graph.selected])
    {
        blocks.push(Block {
            nodes: vec![graph.selected],
            is_narrow: false,
            depth: tree.node(graph.selected).depth,
            x: graph.selected_column(tree, body.w),
            width: 1,
        });
    }
    let painter = Painter { tree, graph, search };
    for block in &blocks {
        painter.block(canvas, body, block);
    }

    let footer = |index: usize| row_at(area, usize::from(body.h) + index);
    let [name, figures] = painter.description();
    if footer_rows == 1 {
        let samples = share(tree.node(graph.selected).total_samples, tree.samples());
        let rest = canvas.text(indent(footer(0), 1), &samples, Role::TextInfo);
        canvas.line(indent(rest, 1), &name);
    } else {
        canvas.text(
            footer(0),
            &canvas.theme.marks().horizontal.repeat(area.w.into()),
            Role::TextDim,
        );
        let depth = blocks.iter().map(|block| block.depth + 1).max().unwrap_or_default();
        let hidden = [
            ("\u{2191}", graph.top),
            ("\u{2193}", depth.saturating_sub(graph.top + usize::from(body.h))),
        ];
        let hidden = hidden.iter().filter(|(_, rows)| *rows > 0);
        let hidden: String = hidden.map(|(arrow, rows)| format!(" {arrow} {rows} more ")).collect();
        canvas.text_right(footer(0), &hidden, Role::TextDim);
        canvas.line(indent(footer(1), 1), &name);
        canvas.line(indent(footer(2), 1), &figures);
    }
    DrawnGraph { area: body, blocks }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_keep_the_function() {
        let name = "std::vector<std::pair<int, int> >::push_back(int const&) const";
        assert_eq!(shorten(name, 80), name);
        assert_eq!(shorten(name, 22), "std::vector::push_back");
        assert_eq!(shorten(name, 5), "push_back");
        assert_eq!(shorten("<a::B as core::ops::Fn<fn() -> u8>>::call", 10), "call");
        assert_eq!(shorten("tokio::park::run::{{closure}}", 10), "run::{{closure}}");
        assert_eq!(shorten("Less::operator<(Key)", 10), "Less::operator<(Key)");
    }
}
