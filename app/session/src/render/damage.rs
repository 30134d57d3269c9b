//! Redraws the rows that an echo has changed, instead of its whole pane.

use std::ops::Range;

use qd_mux::{PaneInfo, Placement};
use qd_pane::Cursor;
use qd_tty::Rect;
use qd_ui::pane_frame::PaneFrame;

use super::tint;
use crate::{
    client::Client,
    slots::{Slot, guarded},
};

/// Draws only the changed rows of a terminal, if the client has the rest. Returns those rows of the frame, and the
/// cursor.
pub(super) fn draw_damage(
    s: &mut Slot,
    p: &Placement,
    c: &mut Client,
    info: &PaneInfo,
) -> Option<(Range<u16>, Cursor)> {
    let (generation, rows) = s.damage.clone()?;
    let has_rest = generation == s.generation && c.drawn.get(&p.pane) == Some(&(generation - 1));
    let is_shown = s.crashed.is_none() && rows.end <= p.inner.h && !(p.framed && PaneFrame::is_compact(p.outer));
    if !(has_rest && is_shown && p.focused) {
        return None;
    }
    let area = Rect::new(p.inner.x, p.inner.y + rows.start, p.inner.w, rows.end - rows.start);
    let cursor = guarded(s, |pane| Some(pane.terminal()?.draw_rows(&mut c.frame, p.inner, rows)))??;
    tint(&mut c.frame, area, &info.spec.look, None);
    Some((area.y..area.bottom(), cursor))
}
