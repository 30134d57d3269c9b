//! Draws the flame graph and the description of the selected frame.

use qd_frame::{ColorDepth, Style};
use qd_kit::{Canvas, format, indent, row_at};
use qd_probe_profile::{CallTree, FrameKind, NodeId, percent};
use qd_tty::{Attrs, Color, Rect, Underline};
use qd_ui::{Glyphs, ResolvedTheme, Role, contrast_ratio, theme::rgb_of, width, wrap};

use super::{
    graph::{Block, FlameGraph},
    search::Search,
};

/// Below this height, the description has only one row.
const MIN_DESCRIPTION_HEIGHT: u16 = 8;
/// A long name may take one row in this many.
const ROWS_PER_NAME_ROW: u16 = 6;
/// The part of a frame's colour, in percent, that remains when it recedes into the background.
const MUTED_PERCENT: u32 = 24;
const WHITE: (u8, u8, u8) = (255, 255, 255);
const BLACK: (u8, u8, u8) = (0, 0, 0);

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
    let (second, spread) = match base {
        Role::TextWarn => (Role::TextError, 75),
        _ => (Role::Text, 12),
    };
    let shade = mix(color(second), color(base), (hash >> 8) % spread)?;
    // Ordinary frames are toned down, so that the selection stands out in white, or in black on a light theme.
    let surface = rgb_of(plain.bg)?;
    let is_dark = contrast_ratio(surface, WHITE) > contrast_ratio(surface, BLACK);
    let ((red, green, blue), least) = if is_dark { (WHITE, 76) } else { (BLACK, 88) };
    let toned = mix(shade, plain.bg, least + (hash >> 16) % 13)?;
    let (fg, bg, attrs) = match emphasis {
        Emphasis::Selected => (plain.bg, Color::rgb(red, green, blue), Attrs::BOLD),
        Emphasis::Match => (plain.bg, shade, Attrs::BOLD),
        Emphasis::Normal => (plain.bg, toned, Attrs::empty()),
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

/// Shortens a name that does not fit, by dropping its arguments, its leading path and underscores.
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
    let bare = bare.replace("::::", "::");
    let mut rest = bare.trim_end_matches(" const").trim_matches(':');
    // A template's name starts with its return type.
    while let Some((_, tail)) = rest.split_once(' ').filter(|(_, tail)| tail.contains("::")) {
        rest = tail;
    }
    while width(rest) > columns
        && let Some((_, tail)) = rest.split_once("::").filter(|(_, tail)| !tail.starts_with('{'))
    {
        rest = tail;
    }
    if width(rest) > columns {
        rest = rest.trim_start_matches('_');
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
            let name = shorten(name, columns);
            let labels = [format!("{name}{tag} {samples}"), format!("{name}{tag}")];
            labels.into_iter().find(|label| width(label) <= columns).unwrap_or(name)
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

    /// Returns the selected frame's name with its kind, and its samples and shares.
    fn description(&self) -> [String; 2] {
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
            let of_caller = share(node.total_samples, tree.node(caller).total_samples);
            figures.push(format!("{of_caller} of caller"));
        }
        figures.push(format!("self {}", share(node.self_samples, tree.samples())));
        [format!("{name}{note}"), figures.join(" \u{b7} ")]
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
    let [name, figures] = Painter { tree, graph, search }.description();
    let name_rows = wrap(&name, area.w.saturating_sub(1).max(1).into()).len();
    let name_rows = name_rows.clamp(1, (area.h / ROWS_PER_NAME_ROW).max(1).into());
    let footer_rows = if area.h >= MIN_DESCRIPTION_HEIGHT {
        name_rows as u16 + 2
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
    if footer_rows <= 1 {
        let samples = share(tree.node(graph.selected).total_samples, tree.samples());
        let rest = canvas.text(indent(footer(0), 1), &samples, Role::TextInfo);
        canvas.text(indent(rest, 1), &name, Role::Text);
    } else {
        let rule = canvas.theme.marks().horizontal.repeat(area.w.into());
        canvas.text(footer(0), &rule, Role::TextDim);
        let depth = blocks.iter().map(|block| block.depth + 1).max().unwrap_or_default();
        let hidden = [
            ("\u{2191}", graph.top),
            ("\u{2193}", depth.saturating_sub(graph.top + usize::from(body.h))),
        ];
        let hidden = hidden.iter().filter(|(_, rows)| *rows > 0);
        let hidden: String = hidden.map(|(arrow, rows)| format!(" {arrow} {rows} more ")).collect();
        canvas.text_right(footer(0), &hidden, Role::TextDim);
        if graph.zoomed() != NodeId::ROOT {
            let zoomed = share(tree.node(graph.zoomed()).total_samples, tree.samples());
            let room = Rect {
                w: area.w.saturating_sub(width(&hidden) as u16 + 1),
                ..footer(0)
            };
            let text = format!(" zoomed to {zoomed} \u{b7} Esc goes back ");
            canvas.text(indent(room, 1), &text, Role::TextDim);
        }
        let h = name_rows as u16;
        let name_area = indent(Rect { h, ..footer(1) }, 1);
        if name_rows == 1 {
            canvas.text(name_area, &name, Role::Text);
        } else {
            canvas.paragraph(name_area, &name, Role::Text);
        }
        canvas.text(indent(footer(1 + name_rows), 1), &figures, Role::TextInfo);
    }
    DrawnGraph { area: body, blocks }
}

#[cfg(test)]
mod tests {
    use qd_frame::Frame;
    use qd_tty::Size;
    use qd_ui::Theme;

    use super::*;

    fn tree() -> CallTree {
        let suffixes = ["", "_[k]", "_[j]"];
        let line = |n: usize| format!("app;[lib{}];function{n}{} {}\n", n % 2, suffixes[n % 3], 1 + n * n);
        CallTree::from_folded(String::from_iter((0..40).map(line)).as_bytes()).unwrap()
    }

    fn render(theme: &ResolvedTheme, size: Size, filter: &str) -> Frame {
        let (tree, mut graph, mut frame) = (tree(), FlameGraph::default(), Frame::new(size));
        graph.move_vertically(&tree, 3);
        let (area, search) = (frame.area(), Search::new(filter, &tree).unwrap());
        let mut canvas = Canvas {
            frame: &mut frame,
            theme,
        };
        canvas.clear(area);
        draw(&mut canvas, area, &tree, &mut graph, &search);
        frame
    }

    #[test]
    fn every_frame_is_readable_in_every_theme() {
        for name in Theme::builtin_names() {
            for (depth, filter) in [ColorDepth::True, ColorDepth::Indexed256]
                .into_iter()
                .flat_map(|d| [(d, ""), (d, "3")])
            {
                let theme = ResolvedTheme::new(&Theme::builtin(name).unwrap(), depth, Glyphs::Unicode);
                if theme.style(Role::Background).bg.is_default() {
                    continue;
                }
                let frame = render(&theme, Size::new(158, 12), filter);
                for cell in (0..12).flat_map(|y| frame.row(y)) {
                    let ratio = contrast_ratio(rgb_of(cell.fg).unwrap(), rgb_of(cell.bg).unwrap());
                    assert!(ratio >= 4.5, "{name} {depth:?}: {ratio}");
                }
            }
        }
    }

    #[test]
    fn frames_are_separated_without_colour_at_any_size() {
        let theme = ResolvedTheme::new(&Theme::builtin("nord").unwrap(), ColorDepth::Mono, Glyphs::Ascii);
        for (columns, rows) in (1..12).flat_map(|columns| (1..14).map(move |rows| (columns, rows))) {
            assert!(render(&theme, Size::new(columns, rows), "").to_text().contains('>'));
        }
        let frame = render(&theme, Size::new(30, 10), "lib0");
        assert_eq!(frame.text(2).trim_end(), "|[lib1] 51.9%   *[lib0] 48.1%");
    }

    #[test]
    fn long_names_keep_the_function() {
        let name = "std::vector<std::pair<int, int> >::push_back(int const&) const";
        assert_eq!(shorten(name, 80), name);
        assert_eq!(shorten(name, 22), "std::vector::push_back");
        assert_eq!(shorten(name, 5), "push_back");
        assert_eq!(shorten("a::B a::(anonymous namespace)::run<int>(int)", 20), "a::run");
        assert_eq!(shorten("<a::B as core::ops::Fn<fn() -> u8>>::call", 10), "call");
        assert_eq!(shorten("tokio::park::run::{{closure}}", 10), "run::{{closure}}");
        assert_eq!(shorten("Less::operator<(Key)", 10), "Less::operator<(Key)");
    }
}
