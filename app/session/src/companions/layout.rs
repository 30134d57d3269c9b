//! The arrangement of a leader and its companions: the leader at the top, and the others in rows or stacks below it.

use qd_mux::{Axis, Dim, Node, PaneSpec};
use qd_pane::companions::Role;
use qd_tty::Size;

/// The width from which there are two columns.
pub(super) const TWO_COLUMNS_WIDTH: u16 = 120;
/// The least average height of a row of panes, with its frame. Below that, a table has hardly more than its heading.
pub(super) const MIN_PANE_ROWS: u16 = 9;
const FRAME_ROWS: u16 = 2;
/// The shares of the height. A shell starts as one line, so its row is the shortest.
const ROW_WEIGHT: f32 = 3.0;
const SHELL_ROW_WEIGHT: f32 = 2.0;

/// The facts that decide a tab's arrangement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LayoutRequest {
    pub(super) size: Size,
    /// The rows of the leader's contents.
    pub(super) leader_rows: u16,
    /// The roles that have a tiled pane, in order.
    pub(super) roles: Vec<Role>,
    pub(super) most_relevant: Option<Role>,
}

fn slot() -> Node {
    Node::Pane {
        spec: PaneSpec::default(),
        size: None,
        focus: false,
    }
}

fn split(axis: Axis, children: Vec<Node>) -> Node {
    Node::Split {
        axis,
        size: None,
        children,
    }
}

impl LayoutRequest {
    /// Returns the arrangement, and the roles of its slots after the first, which is the leader's.
    pub(super) fn solve(&self) -> (Node, Vec<Role>) {
        let wanted_height = self.leader_rows.max(1).saturating_add(FRAME_ROWS);
        let leader_height = wanted_height.min(self.size.rows / 2).max(1);
        let is_wide = self.size.cols >= TWO_COLUMNS_WIDTH;
        let rows = self.rows(is_wide);
        let fitting_rows = self.size.rows.saturating_sub(leader_height) / MIN_PANE_ROWS;
        let (below, groups) = if rows.len() <= usize::from(fitting_rows) {
            (grid(&rows), rows)
        } else {
            let columns = self.columns(is_wide);
            let stacks = columns.iter().map(|roles| self.stack(roles));
            (split(Axis::Row, stacks.collect()), columns)
        };
        let leader = slot().sized(Some(Dim::Cells(leader_height)));
        (split(Axis::Column, vec![leader, below]), groups.concat())
    }

    /// Returns the roles of each row.
    fn rows(&self, is_wide: bool) -> Vec<Vec<Role>> {
        // Two panes side by side would be tall and mostly empty.
        let has_pairs = is_wide && self.roles.len() > 2;
        let mut rows = Vec::new();
        let mut rest = &self.roles[..];
        while let Some(first) = rest.first() {
            // One of an odd number gets a row to itself, and logs have the longest lines.
            let is_alone = *first == Role::Logs && rest.len() % 2 == 1;
            let count = if has_pairs && !is_alone { rest.len().min(2) } else { 1 };
            let (row, after) = rest.split_at(count);
            rows.push(row.to_vec());
            rest = after;
        }
        rows
    }

    /// Returns the roles of each stack.
    fn columns(&self, is_wide: bool) -> Vec<Vec<Role>> {
        let count = if is_wide { 2 } else { 1 };
        let column = |first| self.roles.iter().copied().skip(first).step_by(count).collect();
        (0..count).map(column).collect()
    }

    fn stack(&self, roles: &[Role]) -> Node {
        let relevant = roles.iter().position(|role| Some(*role) == self.most_relevant);
        Node::Stack {
            size: None,
            open: relevant.unwrap_or(0),
            children: roles.iter().map(|_| slot()).collect(),
        }
    }
}

fn grid(rows: &[Vec<Role>]) -> Node {
    let weight = |row: &Vec<Role>| {
        if row.contains(&Role::Shell) {
            SHELL_ROW_WEIGHT
        } else {
            ROW_WEIGHT
        }
    };
    let total: f32 = rows.iter().map(weight).sum();
    let node = |row: &Vec<Role>| {
        let share = Dim::Percent(100.0 * weight(row) / total);
        split(Axis::Row, row.iter().map(|_| slot()).collect()).sized(Some(share))
    };
    split(Axis::Column, rows.iter().map(node).collect())
}
