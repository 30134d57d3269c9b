//! Connects the kit's generic pane to the session.

use std::{sync::Arc, time::Instant};

use qd_core::{Record, Timestamp};
use qd_frame::Frame;
use qd_kit::{ActionSpec, ResourcePane, Scroll, View};
use qd_mux::{Action, Mode};
use qd_tty::{InputEvent, Rect, Size};
use qd_ui::ResolvedTheme;

use crate::{
    Cursor, Export, Focus, LogExcerpts, Pane, PaneEvent, Refused, Screen, SessionHooks,
    capability::{Controls, Lifecycle, Monitor, Recordable, RootViewAware, RowList, Scrollback, Searchable},
    companions::Companions,
    incident::Incident,
    pane::unsupported,
};

/// Runs a request on an up-to-date pane, then applies what the view changed.
fn with_update<V: View, T>(pane: &mut ResourcePane<V>, request: impl FnOnce(&mut ResourcePane<V>) -> T) -> T {
    pane.update();
    let result = request(pane);
    pane.refresh();
    result
}

impl<V: SessionHooks> Pane for ResourcePane<V> {
    fn kind(&self) -> &str {
        V::KIND
    }

    fn draw(&mut self, frame: &mut Frame, area: Rect, theme: &ResolvedTheme, focus: Focus) -> Cursor {
        ResourcePane::draw(self, frame, area, theme, focus)
    }

    fn resize(&mut self, size: Size) {
        self.view.resize(size);
    }

    fn input(&mut self, event: &InputEvent) -> bool {
        match event {
            InputEvent::FocusGained => self.view.focus_changed(Focus::Focused),
            InputEvent::FocusLost => self.view.focus_changed(Focus::Unfocused),
            _ => {}
        }
        ResourcePane::input(self, event)
    }

    fn act(&mut self, action: &Action) -> Result<(), Refused> {
        with_update(self, |pane| {
            pane.view.act(action, &mut pane.cx).unwrap_or_else(|| {
                let scroll = Scroll::from_action(action).ok_or_else(|| unsupported(V::KIND, action))?;
                ResourcePane::scroll(pane, scroll);
                Ok(())
            })
        })
    }

    fn copy_text(&self) -> String {
        self.view.copy_text(&self.cx).unwrap_or_else(|| Pane::screen_text(self))
    }

    fn status(&self) -> String {
        ResourcePane::status(self)
    }

    fn events(&mut self) -> Vec<PaneEvent> {
        self.view.poll_events(&mut self.cx);
        self.take_events()
    }

    fn restart(&mut self) -> Result<(), Refused> {
        with_update(self, |pane| pane.view.restart(&mut pane.cx).map_err(Refused))
    }

    fn is_dead(&self) -> bool {
        false
    }

    fn screen_text(&self) -> String {
        self.view
            .text(false, &self.cx)
            .unwrap_or_else(|| ResourcePane::screen_text(self))
    }

    fn full_text(&self) -> String {
        self.view
            .text(true, &self.cx)
            .unwrap_or_else(|| ResourcePane::screen_text(self))
    }

    fn home(&self) -> Mode {
        if self.mode() == Mode::Raw { Mode::Raw } else { Mode::Nav }
    }

    fn due(&self) -> Option<Instant> {
        ResourcePane::due(self)
    }

    fn screen(&mut self) -> Option<&mut dyn Screen> {
        V::LINKS.screen.get_mut(&mut self.view).screen(&mut self.cx)
    }

    fn controls(&self) -> &dyn Controls {
        self
    }

    fn controls_mut(&mut self) -> &mut dyn Controls {
        self
    }

    fn row_list(&self) -> &dyn RowList {
        self
    }

    fn row_list_mut(&mut self) -> &mut dyn RowList {
        self
    }

    fn searchable(&mut self) -> &mut dyn Searchable {
        self
    }

    fn recordable(&self) -> &dyn Recordable {
        self
    }

    fn monitor(&self) -> &dyn Monitor {
        self
    }

    fn root_view(&self) -> &dyn RootViewAware {
        self
    }

    fn root_view_mut(&mut self) -> &mut dyn RootViewAware {
        self
    }

    fn lifecycle(&self) -> &dyn Lifecycle {
        V::LINKS.lifecycle.get(&self.view)
    }

    fn lifecycle_mut(&mut self) -> &mut dyn Lifecycle {
        V::LINKS.lifecycle.get_mut(&mut self.view)
    }

    fn scrollback(&self) -> &dyn Scrollback {
        self
    }
}

impl<V: SessionHooks> Controls for ResourcePane<V> {
    fn actions(&self) -> Vec<ActionSpec<()>> {
        ResourcePane::actions(self)
    }

    fn unclassified_actions(&self) -> Vec<String> {
        ResourcePane::unclassified_actions(self)
    }

    fn run_action(&mut self, label: &str) -> bool {
        ResourcePane::run_action(self, label)
    }

    fn prompts(&self) -> bool {
        self.mode() == Mode::Input
    }

    fn has_unfinished_input(&self) -> bool {
        ResourcePane::has_unfinished_input(self)
    }

    fn hints(&self) -> Vec<(String, String)> {
        ResourcePane::hints(self)
    }
}

impl<V: SessionHooks> RowList for ResourcePane<V> {
    fn reveal(&mut self, record: &Record) -> Result<(), Refused> {
        with_update(self, |pane| pane.view.reveal(record, &mut pane.cx))
    }

    fn selected_time(&self) -> Option<Timestamp> {
        ResourcePane::selected_time(self)
    }

    fn selected_pid(&self) -> Option<u32> {
        self.selected_cell("pid")?.trim().parse().ok()
    }

    fn current_filter(&self) -> Option<String> {
        V::current_filter(self)
    }

    fn apply_filter(&mut self, text: &str) -> Result<(), Refused> {
        with_update(self, |pane| V::apply_filter(pane, text))
    }
}

impl<V: SessionHooks> Searchable for ResourcePane<V> {
    fn go_to(&mut self, part: Option<u32>, line: u64) -> Result<(), Refused> {
        with_update(self, |pane| {
            V::LINKS.search.get_mut(&mut pane.view).go_to(part, line, &mut pane.cx)
        })
    }

    fn source(&mut self, id: qd_mux::PaneId, title: &str) -> Option<Arc<dyn qd_search_source::Source>> {
        V::LINKS.search.get_mut(&mut self.view).source(id, title)
    }
}

impl<V: SessionHooks> Recordable for ResourcePane<V> {
    fn secret_texts(&self) -> Vec<String> {
        V::LINKS.recording.get(&self.view).secret_texts(&self.cx)
    }

    fn unrecorded_areas(&self) -> Vec<Rect> {
        V::LINKS.recording.get(&self.view).unrecorded_areas(self)
    }

    fn har(&self, from: Timestamp, to: Timestamp) -> Option<Export> {
        V::LINKS.recording.get(&self.view).har(from, to)
    }

    fn log_excerpts(&self, from: Option<Timestamp>, to: Timestamp) -> LogExcerpts {
        V::LINKS.recording.get(&self.view).log_excerpts(from, to)
    }

    fn is_replayed(&self) -> bool {
        V::LINKS.recording.get(&self.view).is_replayed()
    }
}

impl<V: SessionHooks> Monitor for ResourcePane<V> {
    fn problem_count(&self) -> usize {
        V::LINKS.monitor.get(&self.view).problem_count()
    }

    fn companions(&self) -> Option<Arc<Companions>> {
        V::LINKS.monitor.get(&self.view).companions()
    }

    fn incidents(&self) -> Option<Arc<[Incident]>> {
        V::LINKS.monitor.get(&self.view).incidents()
    }

    fn hidden_row_count(&self) -> usize {
        V::LINKS.monitor.get(&self.view).hidden_row_count(&self.cx)
    }
}

impl<V: SessionHooks> RootViewAware for ResourcePane<V> {
    fn is_restricted(&self) -> bool {
        V::LINKS.root_view.get(&self.view).is_restricted()
    }

    fn root_view_changed(&mut self) -> Result<(), Refused> {
        with_update(self, |pane| {
            V::LINKS
                .root_view
                .get_mut(&mut pane.view)
                .root_view_changed(&mut pane.cx)
        })
    }
}

impl<V: SessionHooks> Scrollback for ResourcePane<V> {
    fn has_selection(&self) -> bool {
        V::LINKS.screen.get(&self.view).has_selection()
    }

    fn is_scrolled(&self) -> bool {
        V::LINKS.screen.get(&self.view).is_scrolled()
    }

    fn scroll(&self) -> Option<qd_ui::pane_frame::Scroll> {
        V::LINKS.screen.get(&self.view).scroll(&self.cx)
    }
}
