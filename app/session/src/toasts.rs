//! Shows messages and the tour in the chrome, so that they never cover a pane's content.

use qd_mux::{Mode, Placement};
use qd_tty::Rect;
use qd_ui::{Toasts, bars::HintBar, pane_frame::PaneFrame, width};

use crate::{client::Client, messages::Level, session::Session};

/// A shorter stretch of border cannot hold a useful message.
const MIN_BORDER_COLUMNS: u16 = 16;

impl Session {
    /// Logs a message and shows it to the current client.
    pub(crate) fn report(&mut self, level: Level, text: &str) {
        self.messages.push(level, text);
        self.toasts.push(level.into(), summary(text));
        self.touch_chrome();
    }

    /// Logs a message and shows it to every client.
    pub(crate) fn broadcast(&mut self, level: Level, text: &str) {
        self.report(level, text);
        for parked_view in self
            .clients
            .values_mut()
            .filter_map(|client| client.parked_view.as_mut())
        {
            parked_view.toasts.push(level.into(), summary(text));
        }
    }

    /// Shows a message without logging it. `:messages` still lists it, since the toast may be cut.
    pub(crate) fn toast(&mut self, level: Level, text: &str) {
        self.messages.push_unlogged(level, text);
        self.toasts.push(level.into(), summary(text));
        self.touch_chrome();
    }

    /// Returns the toasts, or the tour's hint while there are none.
    pub(crate) fn visible_toasts(&self) -> &Toasts {
        let tour = self.ops.tour.as_ref().filter(|_| self.toasts.is_empty());
        tour.map_or(&self.toasts, |tour| &tour.hint)
    }

    /// Chooses the rows for a client's toasts, and clears those that are in a bar. `border` is the free part of the
    /// panes' bottom border.
    pub(crate) fn reserve_toast_rows(&mut self, client: &mut Client, border: Option<Rect>) -> Vec<Rect> {
        let (screen, toasts) = (self.screen_of(client), self.visible_toasts());
        let mut rows = Vec::from_iter(border);
        if toasts.fit_in(&rows, &client.theme) {
            return rows;
        }
        let visible = |bar: Option<Rect>| bar.map(|bar| bar.intersect(screen)).filter(|bar| !bar.is_empty());
        match (visible(self.model.bottom_bar()), visible(self.model.tab_bar())) {
            (Some(bar), _) if client.is_interactive() && !self.needs_hints() => {
                let (mode, mode_role) = self.mode_word();
                let columns = |text: &str| u16::try_from(width(&client.theme.text(text)) + 2).unwrap_or(u16::MAX);
                let mut status = self.status_items(client);
                let status_columns = status
                    .iter()
                    .map(|item| columns(&item.text))
                    .fold(0, u16::saturating_add);
                let row = qd_kit::indent(bar, columns(qd_ui::bars::mode_label(mode)) + 1);
                // The status items stay if they take no space from the text.
                let beside_status = Rect {
                    w: row.w.saturating_sub(status_columns),
                    ..row
                };
                if toasts.fit_in(
                    &Vec::from_iter(border.into_iter().chain([beside_status])),
                    &client.theme,
                ) {
                    rows.push(beside_status);
                } else {
                    rows.push(row);
                    status.clear();
                }
                let without_hints = HintBar {
                    mode,
                    mode_role,
                    hints: &[],
                    right: &status,
                };
                self.mouse.hint_hits = without_hints.draw(&mut client.frame, bar, &client.theme);
            }
            _ if border.is_some() => {}
            // The tour can wait until the menu or overlay closes.
            (Some(_), _) if self.toasts.is_empty() => {}
            (_, Some(tab_bar)) => {
                client
                    .frame
                    .fill(tab_bar, client.theme.blank(qd_ui::Role::BarBackground));
                rows.push(tab_bar);
            }
            (Some(_), None) => {}
            (None, None) => rows.push(qd_kit::row_at(screen, screen.h.saturating_sub(1).into())),
        }
        rows
    }

    /// Returns whether a menu, prompt or overlay depends on the hint bar.
    fn needs_hints(&self) -> bool {
        let is_menu = !self.model.mode().is_base() && !matches!(self.model.mode(), Mode::Copy | Mode::Lock);
        is_menu || !self.overlays.is_empty() || self.is_pane_prompting()
    }
}

/// Returns the first line of a message. A diagnostic's location, which is on its second line, is appended.
fn summary(text: &str) -> String {
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let first = lines.next().unwrap_or_default();
    match lines.next() {
        Some(second) => {
            // Without its directory, the location leaves space for the line number.
            let file = second.strip_prefix("--> ").and_then(|path| path.rsplit('/').next());
            format!("{first} ({}; :messages)", file.unwrap_or(second))
        }
        None => first.to_owned(),
    }
}

/// Returns the widest part of the last row of `area` that holds only bottom borders, without its outer corners.
pub(crate) fn bottom_border(placements: &[Placement], area: Rect) -> Option<Rect> {
    let y = area.bottom().checked_sub(1).filter(|_| !area.is_empty())?;
    let is_border = |x: u16| {
        let topmost = placements.iter().rfind(|pane| pane.outer.contains(x, y));
        topmost.is_some_and(|pane| pane.framed && !PaneFrame::is_compact(pane.outer) && pane.outer.bottom() == y + 1)
    };
    let (mut widest, mut start) = (Rect::default(), area.x);
    for x in area.x..area.right() {
        if !is_border(x) {
            start = x + 1;
        } else if x + 1 - start > widest.w {
            widest = Rect::new(start, y, x + 1 - start, 1);
        }
    }
    (widest.w >= MIN_BORDER_COLUMNS).then(|| Rect::new(widest.x + 1, y, widest.w - 2, 1))
}

#[cfg(test)]
mod tests {
    use qd_mux::PaneId;
    use qd_tty::Size;

    use super::*;

    fn pane(outer: Rect, framed: bool) -> Placement {
        Placement {
            pane: PaneId(1),
            outer,
            inner: outer,
            focused: false,
            framed,
            floating: false,
            folded: false,
            content: Size::new(outer.w, outer.h),
        }
    }

    #[test]
    fn the_border_row_excludes_content() {
        let area = Rect::new(0, 1, 80, 22);
        let (left, right) = (Rect::new(0, 1, 30, 22), Rect::new(30, 1, 50, 22));
        let border = |panes: &[Placement]| bottom_border(panes, area);
        assert_eq!(
            border(&[pane(left, true), pane(right, true)]),
            Some(Rect::new(1, 22, 78, 1))
        );
        assert_eq!(
            border(&[pane(left, true), pane(right, false)]),
            Some(Rect::new(1, 22, 28, 1))
        );
        assert_eq!(border(&[pane(area, false)]), None);
        let floating = pane(Rect::new(20, 10, 20, 13), false);
        assert_eq!(border(&[pane(area, true), floating]), Some(Rect::new(41, 22, 38, 1)));
        let collapsed = pane(Rect::new(0, 22, 80, 1), true);
        assert_eq!(border(&[pane(Rect::new(0, 1, 80, 21), true), collapsed]), None);
    }
}
