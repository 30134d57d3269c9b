//! The overlay that searches everything: the focused pane's directory, scrollback, open logs and shell history.

use std::{any::Any, sync::Arc};

use qd_frame::Frame;
use qd_mux::PaneId;
use qd_pane::{Focus, Pane, PaneEvent};
use qd_search_live::{Kind, Source, Texts};
use qd_tty::{InputEvent, KeyEvent, MouseEvent, Rect, Size};
use qd_ui::{Outcome, Overlay, ResolvedTheme, Role};

use crate::{overlays::Purpose, session::Session, slots::guarded};

/// The picker: the search pane's view in a box.
pub(crate) struct SearchOverlay {
    pane: Box<dyn Pane + Send>,
    inner: Rect,
}

impl SearchOverlay {
    fn done(&mut self, used: bool) -> Outcome {
        // `Changed` makes the session handle the pane's events before the overlay closes.
        if used { Outcome::Changed } else { Outcome::Ignored }
    }
}

impl Overlay for SearchOverlay {
    fn key(&mut self, e: &KeyEvent) -> Outcome {
        let used = self.pane.input(&InputEvent::Key(*e));
        self.done(used)
    }

    fn mouse(&mut self, e: &MouseEvent) -> Outcome {
        let inside = self.inner.contains(e.col, e.row);
        let e = MouseEvent {
            col: e.col.saturating_sub(self.inner.x),
            row: e.row.saturating_sub(self.inner.y),
            ..*e
        };
        let used = inside && self.pane.input(&InputEvent::Mouse(e));
        self.done(used)
    }

    fn paste(&mut self, text: &str) -> Outcome {
        let used = self.pane.input(&InputEvent::Paste(text.as_bytes().to_vec()));
        self.done(used)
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
            let title = "search everything";
            let status = self.pane.status();
            let f = qd_ui::pane_frame::PaneFrame {
                title,
                right: &status,
                state: qd_ui::pane_frame::FrameState::Focused,
                scroll: None,
                ticks: &[],
            };
            f.draw(frame, outer, theme);
            self.inner = Rect::new(outer.x + 1, outer.y + 1, outer.w - 2, outer.h - 2);
        }
        self.pane.resize(Size::new(self.inner.w, self.inner.h));
        let cursor = self.pane.draw(frame, self.inner, theme, Focus::Focused);
        frame.set_cursor(cursor);
    }

    fn mode(&self) -> &'static str {
        if self.pane.prompts() { "INPUT" } else { "NAV" }
    }

    fn hints(&self) -> Vec<(String, String)> {
        self.pane.hints()
    }
}

impl Session {
    pub(crate) fn open_search(&mut self) -> Result<(), String> {
        let root = self.focused_dir();
        let mut sources: Vec<Arc<dyn Source>> = Vec::new();
        let mut commands = Vec::new();
        let ids: Vec<PaneId> = self.slots.keys().copied().collect();
        for id in ids {
            let tab = self.model.pane_tab(id);
            let tab = self.model.tabs().iter().find(|t| Some(t.id) == tab);
            let tab = tab.map(|t| t.name.clone()).unwrap_or_default();
            let label = self.model.pane(id).map(|p| p.label().to_owned()).unwrap_or_default();
            let title = format!("{label} (pane {id}, {tab})");
            let Some(s) = self.slots.get_mut(&id) else { continue };
            if s.crashed.is_none() {
                sources.extend(guarded(s, |pane| pane.source(id, &title)).flatten());
                let run = guarded(s, |pane| pane.terminal().and_then(|t| t.commands(id, &title)));
                commands.extend(run.flatten());
            }
        }
        if !commands.is_empty() {
            sources.push(Arc::new(Texts::new(Kind::History, commands)));
        }
        let pane = self
            .factories
            .search(sources, crate::ops::past_sessions(self), root)
            .map_err(|e| e.to_string())?;
        let overlay = SearchOverlay {
            pane,
            inner: Rect::default(),
        };
        self.open_overlay(Box::new(overlay), Purpose::Everything);
        Ok(())
    }

    /// Handles the overlay's events, and closes it when the user is done.
    pub(crate) fn poll_search(&mut self) {
        let Some(top) = self.overlays.last_mut() else { return };
        let any: &mut dyn Any = &mut *top.overlay;
        let Some(search) = any.downcast_mut::<SearchOverlay>() else {
            return;
        };
        let events = search.pane.events();
        let leave = search.pane.wants_to_close();
        self.touch_chrome();
        if leave {
            self.overlays.pop();
            self.touch_all();
        }
        let Some(focused) = self.model.focused() else { return };
        for e in events {
            // The title is the picker's, not the pane's below it.
            if !matches!(e, PaneEvent::Title(_)) {
                self.on_pane_event(focused, e);
            }
        }
    }
}
