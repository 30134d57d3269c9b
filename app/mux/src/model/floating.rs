//! Moving, resizing and navigating floating panes. A pane keeps its coordinates as given until it is moved, which
//! converts them to cells.

use qd_tty::{Rect, Size};

use super::{Effect, Model, Tab};
use crate::{
    action::Change,
    error::ApplyError,
    ids::{Axis, Direction, PaneId},
    place::Coordinates,
};

/// Moves `sides` of a rectangle, or all of it if `sides` is empty. The result stays inside `area` and does not shrink
/// below `least`.
pub(super) fn dragged(was: Rect, sides: &[Direction], by: (i32, i32), area: Rect, least: Size) -> Rect {
    let (x0, x1) = (i32::from(area.x), i32::from(area.right()));
    let (y0, y1) = (i32::from(area.y), i32::from(area.bottom()));
    let (mut left, mut right) = (i32::from(was.x), i32::from(was.right()));
    let (mut top, mut bottom) = (i32::from(was.y), i32::from(was.bottom()));
    let least_w = i32::from(least.cols.min(was.w));
    let least_h = i32::from(least.rows.min(was.h));
    if sides.is_empty() {
        let dx = by.0.clamp((x0 - left).min(0), (x1 - right).max(0));
        let dy = by.1.clamp((y0 - top).min(0), (y1 - bottom).max(0));
        (left, right, top, bottom) = (left + dx, right + dx, top + dy, bottom + dy);
    }
    for side in sides {
        match side {
            Direction::Left => left = (left + by.0).min(right - least_w).max(x0),
            Direction::Right => right = (right + by.0).max(left + least_w).min(x1),
            Direction::Up => top = (top + by.1).min(bottom - least_h).max(y0),
            Direction::Down => bottom = (bottom + by.1).max(top + least_h).min(y1),
        }
    }
    let cells = |n: i32| u16::try_from(n.max(0)).unwrap_or(u16::MAX);
    Rect::new(cells(left), cells(top), cells(right - left), cells(bottom - top))
}

/// Returns the cells moved by one key press.
pub(super) fn step(area: Rect, axis: Axis) -> i32 {
    let length = if axis == Axis::Row { area.w } else { area.h };
    i32::from(length.saturating_add(10) / 20).max(1)
}

/// Returns a rectangle's centre, doubled to stay integral.
fn middle(r: Rect) -> (i32, i32) {
    (i32::from(r.x) * 2 + i32::from(r.w), i32::from(r.y) * 2 + i32::from(r.h))
}

impl Model {
    /// Returns the nearest floating pane on `side`, by centre distance. Sideways offset counts double.
    pub(super) fn float_beside(&self, tab: &Tab, pane: PaneId, side: Direction) -> Option<PaneId> {
        let area = self.area_of(tab);
        let at = |p| tab.float_rect(p, area).map(middle);
        let home = at(pane)?;
        let away = |to: (i32, i32)| {
            let (dx, dy) = (to.0 - home.0, to.1 - home.1);
            // A cell is about twice as high as wide.
            let (along, across) = match side {
                Direction::Left => (-dx, dy * 2),
                Direction::Right => (dx, dy * 2),
                Direction::Up => (-dy * 2, dx),
                Direction::Down => (dy * 2, dx),
            };
            (along > 0).then_some(along + 2 * across.abs())
        };
        let others = tab.layer(pane).into_iter().filter(|p| *p != pane);
        others
            .filter_map(|p| Some((away(at(p)?)?, p)))
            .min_by_key(|(far, _)| *far)
            .map(|(_, p)| p)
    }

    pub(super) fn put_float(&mut self, index: usize, pane: PaneId, rect: Rect) -> Vec<Effect> {
        let area = self.area_of(&self.tabs[index]);
        let tab = &mut self.tabs[index];
        let same = tab.float_rect(pane, area) == Some(rect);
        let Some(f) = tab.floats.iter_mut().find(|f| f.pane == pane && !same) else {
            return Vec::new();
        };
        f.at = Coordinates::exactly(rect, area);
        tab.floats_arranged = None;
        vec![Effect::Relayout]
    }

    /// Moves a floating pane one step.
    pub(super) fn step_float(
        &mut self,
        index: usize,
        pane: PaneId,
        side: Direction,
    ) -> Result<Vec<Effect>, ApplyError> {
        let area = self.area_of(&self.tabs[index]);
        let was = self.tabs[index].float_rect(pane, area).ok_or(ApplyError::NotFloating)?;
        let by = step(area, side.axis()) * if side.is_forward() { 1 } else { -1 };
        let by = if side.axis() == Axis::Row { (by, 0) } else { (0, by) };
        let moved = self.put_float(index, pane, dragged(was, &[], by, area, self.min_pane_size()));
        if moved.is_empty() {
            Err(ApplyError::AtEdge)
        } else {
            Ok(moved)
        }
    }

    /// Moves the sides of a floating pane one step, all of them or one.
    pub(super) fn resize_float(
        &mut self,
        index: usize,
        pane: PaneId,
        change: Change,
        side: Option<Direction>,
    ) -> Result<Vec<Effect>, ApplyError> {
        let (area, least) = (self.area_of(&self.tabs[index]), self.min_pane_size());
        let was = self.tabs[index].float_rect(pane, area).ok_or(ApplyError::NotFloating)?;
        let outward = if change == Change::Increase { 1 } else { -1 };
        let mut rect = was;
        for side in side.map_or(Direction::ALL.to_vec(), |s| vec![s]) {
            let by = step(area, side.axis()) * outward * if side.is_forward() { 1 } else { -1 };
            let by = if side.axis() == Axis::Row { (by, 0) } else { (0, by) };
            rect = dragged(rect, &[side], by, area, least);
        }
        let resized = self.put_float(index, pane, rect);
        if resized.is_empty() {
            return Err(ApplyError::NoRoomToResize {
                need_cols: least.cols,
                need_rows: least.rows,
            });
        }
        Ok(resized)
    }
}
