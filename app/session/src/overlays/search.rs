//! The overlay that searches everything: the focused pane's directory, scrollback, open logs and shell history.

use std::{path::PathBuf, sync::Arc};

use qd_frame::Frame;
use qd_mux::Model;
use qd_pane::{Focus, Pane, PaneEvent};
use qd_search_source::{Kind, Source, Texts};
use qd_tty::{InputEvent, KeyEvent, MouseEvent, Rect, Size};
use qd_ui::{Outcome, Overlay, ResolvedTheme, Role};

use crate::{
    chrome::{OpenOverlay, Purpose, draw_box, tab_label},
    error::Result,
    panes::Panes,
};

/// The picker: the search pane's view in a box.
pub(crate) struct SearchOverlay {
    pane: Box<dyn Pane + Send>,
    inner: Rect,
}

fn outcome(is_used: bool) -> Outcome {
    // `Changed` makes the session handle the pane's events before the overlay closes.
    if is_used { Outcome::Changed } else { Outcome::Ignored }
}

impl Overlay for SearchOverlay {
    fn key(&mut self, e: &KeyEvent) -> Outcome {
        outcome(self.pane.input(&InputEvent::Key(*e)))
    }

    fn mouse(&mut self, e: &MouseEvent) -> Outcome {
        let inside = self.inner.contains(e.col, e.row);
        let e = MouseEvent {
            col: e.col.saturating_sub(self.inner.x),
            row: e.row.saturating_sub(self.inner.y),
            ..*e
        };
        outcome(inside && self.pane.input(&InputEvent::Mouse(e)))
    }

    fn paste(&mut self, text: &str) -> Outcome {
        outcome(self.pane.input(&InputEvent::Paste(text.as_bytes().to_vec())))
    }

    fn draw(&mut self, area: Rect, frame: &mut Frame, theme: &ResolvedTheme) {
        // The bars stay visible for their hints.
        let room = Rect::new(area.x, area.y + area.h.min(1), area.w, area.h.saturating_sub(2));
        let outer = match room {
            // A small screen has no columns to spare for a margin.
            r if r.w >= 100 && r.h >= 16 => Rect::new(r.x + 2, r.y, r.w - 4, r.h),
            r => r,
        };
        let boxed = outer.w >= 24 && outer.h >= 8;
        frame.fill(outer, theme.blank(Role::Background));
        self.inner = outer;
        if boxed {
            draw_box(frame, outer, "search everything", &self.pane.status(), theme);
            self.inner = Rect::new(outer.x + 1, outer.y + 1, outer.w - 2, outer.h - 2);
        }
        self.pane.resize(Size::new(self.inner.w, self.inner.h));
        let cursor = self.pane.draw(frame, self.inner, theme, Focus::Focused);
        frame.set_cursor(cursor);
    }

    fn mode(&self) -> &'static str {
        if self.pane.controls().prompts() { "INPUT" } else { "NAV" }
    }

    fn hints(&self) -> Vec<(String, String)> {
        self.pane.controls().hints()
    }
}

impl SearchOverlay {
    /// Starts a search of the open panes, the files below `root`, and `past`.
    pub(crate) fn open(root: PathBuf, past: Arc<dyn Source>, model: &Model, panes: &mut Panes) -> Result<OpenOverlay> {
        let (mut sources, mut commands) = (Vec::new(), Vec::new());
        for (id, slot) in panes.iter_mut().filter(|(_, slot)| slot.crash().is_none()) {
            let tab = model.pane_tab(id).and_then(|tab| model.tab(tab));
            let tab = tab.map(|tab| tab_label(tab, model)).unwrap_or_default();
            let title = format!("{} (pane {id}, {tab})", model.pane(id).map_or("", |info| info.label()));
            sources.extend(slot.guarded(|pane| pane.searchable().source(id, &title)).flatten());
            commands.extend(slot.guarded(|pane| pane.terminal()?.commands(id, &title)).flatten());
        }
        if !commands.is_empty() {
            sources.push(Arc::new(Texts::new(Kind::History, commands)));
        }
        let pane = panes.registry().search(sources, past, root)?;
        let inner = Rect::default();
        Ok(Purpose::View.with(Self { pane, inner }))
    }

    /// Takes the events for the focused pane, and returns whether the user is done.
    pub(crate) fn poll(&mut self) -> (Vec<PaneEvent>, bool) {
        let mut events = self.pane.events();
        // The title is the picker's, not the pane's below it.
        events.retain(|event| !matches!(event, PaneEvent::Title(_)));
        (events, self.pane.controls().wants_to_close())
    }
}
