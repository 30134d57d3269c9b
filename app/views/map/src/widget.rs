//! The map's selection, its scrolling and its headline.

use qd_frame::Frame;
use qd_kit::{ActionSpec, Canvas, Focus, indent, row_at};
use qd_services::map::{Graph, Node};
use qd_tty::{Attrs, InputEvent, MouseButton, MouseKind, Rect, Size};
use qd_ui::{Role, wrap};

use crate::{
    draw::{Drawing, MARGIN},
    health::{health_mark, health_role},
    label::to_u16,
    layout::Layout,
    tree::{self, Branch},
};

/// The rows of a headline above a map. Without a map, it may take all rows.
const MAX_HEADLINE_ROWS: usize = 2;
/// The map asks for at most this part of the screen's rows, since the panes below it hold the details.
const SCREEN_SHARE: u16 = 3;
/// From this height of the screen, a blank row follows the headline.
const MIN_SPACIOUS_ROWS: u16 = 32;

/// The map keeps this many rows that it no longer needs. Each change of its height resizes all panes of the tab.
const MAX_SPARE_ROWS: u16 = 2;

/// A movement of the selection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Towards the callers.
    Left,
    /// Towards the callees.
    Right,
    /// To the node above.
    Up,
    /// To the node below.
    Down,
}

/// A map with a selected node.
#[derive(Debug, Default)]
pub struct ServiceMap {
    graph: Graph,
    branches: Vec<Branch>,
    /// The index of the selected branch, which is never a repeat.
    selected: usize,
    /// The layout of the last draw.
    layout: Layout,
    /// The space for which `layout` was chosen.
    layout_space: Size,
    /// The part of the layout that was drawn.
    viewport: Rect,
    /// The column and row of the pane at which the viewport was drawn.
    origin: (u16, u16),
    wanted_rows: u16,
    /// The screen for which `wanted_rows` was chosen.
    screen: Size,
}

impl ServiceMap {
    /// Returns the actions that move the selection. Pass their values to [`ServiceMap::step`].
    #[must_use]
    pub fn actions() -> Vec<ActionSpec<Direction>> {
        let moves = [
            ActionSpec::new("Right", "select a service that it calls", Direction::Right).hint("select"),
            ActionSpec::new("Left", "select a service that calls it", Direction::Left),
            ActionSpec::new("j, Down", "move down to the next service", Direction::Down),
            ActionSpec::new("k, Up", "move up to the previous service", Direction::Up),
        ];
        moves.map(ActionSpec::keys_only).into()
    }

    /// Replaces the contents. The selection stays on its ID, or else returns to the centre.
    pub fn set_graph(&mut self, graph: Graph) {
        let selected = self.selected().map(|node| node.id.clone());
        self.branches = tree::grow(&graph);
        self.graph = graph;
        // A key may arrive before the next draw.
        self.layout = Layout::fitting(&self.graph, &self.branches, self.layout_space);
        self.selected = 0;
        if let Some(id) = selected {
            self.select(&id);
        }
    }

    /// Returns the contents.
    #[must_use]
    pub fn graph(&self) -> &Graph {
        &self.graph
    }

    /// Returns the selected node. There is none while the graph lacks its centre.
    #[must_use]
    pub fn selected(&self) -> Option<&Node> {
        Some(&self.graph.nodes[self.branches.get(self.selected)?.node])
    }

    /// Selects a node, if it is on the map.
    pub fn select(&mut self, id: &str) {
        let has_id = |branch: &Branch| !branch.is_repeat && self.graph.nodes[branch.node].id == id;
        self.selected = self.branches.iter().position(has_id).unwrap_or(self.selected);
    }

    /// Moves the selection to the nearest node in a direction, if there is one.
    pub fn step(&mut self, direction: Direction) {
        let Some(current) = self.branches.get(self.selected) else {
            return;
        };
        let row = |index: usize| i32::from(self.layout.tiles[index].area.y);
        let distance = |index: usize| {
            let branch = &self.branches[index];
            let across = branch.column - current.column;
            let down = row(index) - row(self.selected);
            let is_connected = branch.parent == Some(self.selected) || current.parent == Some(index);
            let is_ahead = match direction {
                Direction::Left => across < 0,
                Direction::Right => across > 0,
                Direction::Up => down < 0,
                Direction::Down => down > 0,
            };
            (is_ahead && !branch.is_repeat).then_some((across.abs(), !is_connected, down.abs(), index))
        };
        if let Some((.., nearest)) = (0..self.branches.len()).filter_map(distance).min() {
            self.selected = nearest;
        }
    }

    /// Handles a click or the wheel, with positions relative to the area that was drawn. Returns whether it did.
    pub fn input(&mut self, event: &InputEvent) -> bool {
        let InputEvent::Mouse(mouse) = event else {
            return false;
        };
        match mouse.kind {
            MouseKind::WheelUp => self.step(Direction::Up),
            MouseKind::WheelDown => self.step(Direction::Down),
            MouseKind::Press(MouseButton::Left) => {
                let Some(id) = self.node_at(mouse.col, mouse.row).map(|node| node.id.clone()) else {
                    return false;
                };
                self.select(&id);
            }
            _ => return false,
        }
        true
    }

    fn node_at(&self, column: u16, row: u16) -> Option<&Node> {
        let x = column.checked_sub(self.origin.0)?.saturating_add(self.viewport.x);
        let y = row.checked_sub(self.origin.1)?.saturating_add(self.viewport.y);
        let mut tiles = self.layout.tiles.iter();
        let index = tiles.position(|tile| tile.area.contains(x.saturating_sub(MARGIN), y))?;
        Some(&self.graph.nodes[self.branches[index].node])
    }

    /// Returns the rows that the contents need on the screen of the last draw.
    #[must_use]
    pub fn wanted_rows(&self) -> u16 {
        self.wanted_rows
    }

    /// Draws the headline, and below it the part of the map around the selection.
    pub fn draw(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus) {
        // The session also draws a hidden pane, on a frame of the pane's own size. That says nothing about the screen.
        let is_on_screen = area != canvas.frame.area();
        let screen = if is_on_screen { canvas.frame.size() } else { self.screen };
        let mut top = self.draw_headline(canvas, area);
        if top > 0 && screen.rows >= MIN_SPACIOUS_ROWS && !self.branches.is_empty() {
            top += 1;
        }
        let columns = area.w.saturating_sub(2 * MARGIN);
        if is_on_screen {
            self.choose_rows(screen, top, columns);
        }

        let top = top.min(area.h);
        let body = Rect::new(area.x, area.y + top, area.w, area.h - top);
        let space = Size::new(columns, body.h);
        if std::mem::replace(&mut self.layout_space, space) != space {
            self.layout = Layout::fitting(&self.graph, &self.branches, space);
        }
        self.origin = (0, top);
        if !body.is_empty() && !self.branches.is_empty() {
            self.draw_nodes(canvas, body, focus);
        }
    }

    fn choose_rows(&mut self, screen: Size, headline_rows: u16, columns: u16) {
        let allowed = (screen.rows / SCREEN_SHARE).saturating_sub(headline_rows).max(1);
        let preferred = Layout::fitting(&self.graph, &self.branches, Size::new(columns, allowed));
        let needed = headline_rows.saturating_add(preferred.size.rows.min(allowed));
        let is_enough = (needed..=needed.saturating_add(MAX_SPARE_ROWS)).contains(&self.wanted_rows);
        if screen != self.screen || !is_enough {
            self.wanted_rows = needed;
        }
        self.screen = screen;
    }

    /// Returns the rows that the headline needs, of which the area may have fewer.
    fn draw_headline(&self, canvas: &mut Canvas<'_>, area: Rect) -> u16 {
        let Some(headline) = &self.graph.headline else {
            return 0;
        };
        let health = headline.health;
        let mut area = indent(area, MARGIN);
        if let Some(mark) = health_mark(health) {
            area = canvas.text(area, &format!("{mark} "), health_role(health));
        }
        let mut style = canvas.theme.on(Role::Text, Role::Background);
        if health.is_problem() {
            style = canvas.theme.on(health_role(health), Role::Background);
            style.attrs |= Attrs::BOLD;
        }
        let text = &headline.text;
        let mut rows = wrap(text, area.w.saturating_sub(MARGIN).max(1).into());
        if !self.branches.is_empty() && rows.len() > MAX_HEADLINE_ROWS {
            rows.truncate(MAX_HEADLINE_ROWS);
            // The last row takes the rest, and so ends in an ellipsis.
            rows[MAX_HEADLINE_ROWS - 1].end = text.len();
        }
        for (index, row) in rows.iter().enumerate() {
            canvas.styled(row_at(area, index), text[row.clone()].trim_end(), style);
        }
        to_u16(rows.len())
    }

    fn draw_nodes(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus) {
        let size = Size::new(self.layout.size.cols.saturating_add(2 * MARGIN), self.layout.size.rows);
        // The last row then counts the hidden nodes.
        let is_scrolled = size.cols > area.w || size.rows > area.h;
        let has_footer = is_scrolled && area.h > 2;
        self.scroll_to_selection(size, Size::new(area.w, area.h - u16::from(has_footer)));

        let mut frame = Frame::new(size);
        let mut whole = Canvas {
            frame: &mut frame,
            theme: canvas.theme,
        };
        whole.clear(Rect::new(0, 0, size.cols, size.rows));
        let drawing = Drawing {
            graph: &self.graph,
            branches: &self.branches,
            layout: &self.layout,
            selected: self.selected,
            focus,
        };
        drawing.draw(&mut whole);
        for row in 0..self.viewport.h.min(size.rows) {
            let cells = frame.row(self.viewport.y + row).iter().skip(self.viewport.x.into());
            let targets = canvas.frame.row_mut(area.y + row).iter_mut().skip(area.x.into());
            for (target, cell) in targets.zip(cells).take(area.w.into()) {
                *target = *cell;
            }
        }
        if has_footer {
            let footer = row_at(area, usize::from(area.h - 1));
            canvas.text(indent(footer, MARGIN), &self.hidden_counts(), Role::TextInfo);
        }
    }

    fn scroll_to_selection(&mut self, content: Size, visible: Size) {
        let tile = self.layout.tiles[self.selected].area;
        // The start of the tile wins if not all of it fits.
        let offset = |current: u16, start: u16, length: u16, visible: u16, total: u16| {
            let least = start.saturating_add(length).saturating_sub(visible);
            current.max(least).min(start).min(total.saturating_sub(visible))
        };
        self.viewport = Rect::new(
            offset(self.viewport.x, tile.x, tile.w + 2 * MARGIN, visible.cols, content.cols),
            offset(self.viewport.y, tile.y, tile.h, visible.rows, content.rows),
            visible.cols,
            visible.rows,
        );
    }

    /// Returns how many nodes start beyond each side of the viewport, such as `↓ 3 more`.
    fn hidden_counts(&self) -> String {
        let view = self.viewport;
        let sides: [(&str, &dyn Fn(Rect) -> bool); 4] = [
            ("\u{2190}", &|tile| tile.x < view.x),
            ("\u{2191}", &|tile| tile.y < view.y),
            ("\u{2193}", &|tile| tile.y >= view.y.saturating_add(view.h)),
            ("\u{2192}", &|tile| {
                tile.x.saturating_add(tile.w) >= view.x.saturating_add(view.w)
            }),
        ];
        let counts = sides.into_iter().filter_map(|(arrow, is_beyond)| {
            let count = self.layout.tiles.iter().filter(|tile| is_beyond(tile.area)).count();
            (count > 0).then(|| format!("{arrow} {count} more"))
        });
        Vec::from_iter(counts).join("   ")
    }
}
