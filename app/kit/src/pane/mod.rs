//! The generic pane: keeps a view's rows, selection, filter and title up to date.

mod areas;
mod commands;
mod draw;
mod input;
mod sorting;
mod tab_bar;
mod zoom;

use std::{
    sync::Mutex,
    time::{Duration, Instant},
};

use qd_core::{EngineState, Filter, Timestamp, Wake, filter::SortOrder};
use qd_frame::Frame;
use qd_mux::Mode;
use qd_tty::{Rect, Size};

use crate::{
    Column, Context, Focus, InputError, PaneEvent, Row, RowSource, Sort, Tab, TimeCursor, View,
    context::{DetailState, Modal, TabState},
    format,
    hooks::HookAccess,
    row::sort,
};

/// The editor's exit is noticed within two of these intervals.
const EDITOR_POLL: Duration = Duration::from_millis(125);

/// The tab, row key and visible detail section.
type Selection = (usize, Option<String>, Option<usize>);

/// A pane that shows a [`View`].
pub struct ResourcePane<V: View> {
    /// The view.
    pub view: V,
    /// The kit's state. After changing it, call [`ResourcePane::refresh`].
    pub cx: Context<V>,
    /// The first key of a two-key binding.
    prefix: Option<String>,
    selection: Selection,
    /// The tab and key of the row for which the open menu lists actions.
    menu_row: Option<(usize, String)>,
    /// The same for the palette. The next key clears it.
    palette_row: Mutex<Option<(usize, String)>>,
    /// The width and [`View::detail_version`] of the detail view's contents.
    detail_key: Option<(u16, u64)>,
    /// The title, mode and hints that the session has been notified of.
    announced: (String, Mode, Vec<(String, String)>),
    /// Where the pane, and each name in its tab bar, was last drawn.
    area: Rect,
    tab_areas: Vec<(usize, Rect)>,
    /// Where the text of the details, and the prompt, were last drawn.
    detail_area: Option<Rect>,
    prompt_area: Option<Rect>,
    /// A copy of the cells that were last drawn.
    screen: Frame,
    fills_screen: bool,
    /// Set while the details cover the table.
    zoom: Option<zoom::Zoom>,
}

fn rows_of<'a, V: View>(view: &'a V, tab: usize, stored: &'a dyn RowSource<V::Item>) -> &'a dyn RowSource<V::Item> {
    view.row_hooks().row_source(tab).unwrap_or(stored)
}

/// Returns the rows that filters and sorting apply to.
fn flat_rows<V: View>(view: &V, tab: usize) -> Vec<Row<V::Item>> {
    view.row_hooks().flat_rows(tab).unwrap_or_else(|| view.rows(tab))
}

/// Returns the order of a filter's first `sort:` term. A field without a column gets an index that marks no heading.
fn filter_sort(text: &str, columns: &[Column]) -> Option<Sort> {
    let key = qd_core::filter::parse(text).ok()?.sort.into_iter().next()?;
    let has_field = |column: &Column| column.field_names().any(|name| name.eq_ignore_ascii_case(&key.field));
    let column = columns.iter().position(has_field).unwrap_or(usize::MAX);
    Some(Sort::new(column, key.order == SortOrder::Descending))
}

impl<V: View> ResourcePane<V> {
    /// Creates a pane on the view's first tab. `wake` makes the session draw again.
    pub fn new(view: V, time: TimeCursor, wake: Wake) -> Self {
        Self {
            cx: Context::new(view.tabs(), time, wake),
            view,
            prefix: None,
            selection: Selection::default(),
            menu_row: None,
            palette_row: Mutex::default(),
            detail_key: None,
            announced: (String::new(), Mode::Nav, Vec::new()),
            area: Rect::default(),
            tab_areas: Vec::new(),
            detail_area: None,
            prompt_area: None,
            fills_screen: false,
            zoom: None,
            screen: Frame::new(Size::new(0, 0)),
        }
    }

    fn tab(&self) -> &Tab {
        &self.view.tabs()[self.cx.tab()]
    }

    /// Returns whether the engine has stopped or failed. Keys that are typed while it starts are not lost.
    fn is_engine_down(&self) -> bool {
        let is_up = |state: &EngineState| state.is_running() || matches!(state, EngineState::Starting);
        self.view.engine().is_some_and(|engine| !is_up(&engine.state()))
    }

    fn is_detail_visible(&self) -> bool {
        self.cx.is_detail_open() || self.tab().has_fixed_detail
    }

    fn is_body_focused(&self) -> bool {
        self.cx.modal.is_none() && !self.tab().is_table() && !self.cx.is_detail_focused()
    }

    /// Lets the view collect new data and follow the time cursor.
    pub fn update(&mut self) {
        self.update_with_focus(Focus::Focused);
    }

    fn update_with_focus(&mut self, focus: Focus) {
        self.view.update(&mut self.cx);
        let (version, at) = self.cx.time.versioned();
        if std::mem::replace(&mut self.cx.time_version, version) != version {
            self.view.time_hooks_mut().time_changed(at, &mut self.cx);
        }
        self.poll_editor();
        self.refresh_with_focus(focus);
    }

    fn poll_editor(&mut self) {
        let is_idle = self.cx.modal.is_none();
        let Some((editor, _)) = &mut self.cx.editor else { return };
        let Some(result) = is_idle.then(|| editor.poll()).flatten() else {
            return self.cx.redraw_in(EDITOR_POLL);
        };
        if let Some((_, action)) = self.cx.editor.take()
            && let Err(error) =
                result.and_then(|edited| self.view.dialog_hooks_mut().edited(action, edited, &mut self.cx))
        {
            self.cx.error(error);
        }
    }

    /// Applies the view's requests and brings the rows, the selection and the title up to date.
    pub fn refresh(&mut self) {
        self.refresh_with_focus(Focus::Focused);
    }

    fn refresh_with_focus(&mut self, focus: Focus) {
        if let Some(text) = self.cx.requested_filter.take()
            && let Err(error) = self.set_filter(&text)
        {
            self.cx.error(error.message);
        }
        self.zoom = self.zoom.filter(|_| self.cx.is_detail_focused());
        self.menu_row = match self.cx.modal {
            Some(Modal::Menu(_)) => self.menu_row.take().or_else(|| self.current_row()),
            _ => None,
        };
        for tab in [Some(self.cx.main_tab), self.cx.panel].into_iter().flatten() {
            self.refresh_rows(tab);
        }
        let key = self.cx.selected_row().map(|row| row.key.clone());
        let selection = (
            self.cx.tab(),
            key,
            self.is_detail_visible().then_some(self.cx.detail.section),
        );
        if selection != self.selection {
            (self.selection, self.detail_key) = (selection, None);
            self.cx.detail.rewind();
            self.view.selection_changed(&mut self.cx);
        }
        // Only the focused pane's hints are shown, and listing them can cost as much as drawing.
        let hints = match focus {
            Focus::Focused => self.hints(),
            Focus::Unfocused => self.announced.2.clone(),
        };
        let current = (qd_os::text::escape_line(&self.view.title(&self.cx)), self.mode(), hints);
        if current != self.announced {
            self.cx.emit(PaneEvent::Title(current.0.clone()));
            self.announced = current;
        }
    }

    fn current_row(&self) -> Option<(usize, String)> {
        Some((self.cx.tab(), self.cx.selected_row()?.key.clone()))
    }

    fn take_palette_row(&mut self) -> Option<(usize, String)> {
        self.palette_row.get_mut().ok()?.take()
    }

    fn refresh_rows(&mut self, tab: usize) {
        let (view, columns) = (&self.view, &self.view.tabs()[tab].columns);
        let TabState {
            table,
            filter,
            rows,
            total,
            version,
            selected,
            ..
        } = &mut self.cx.tabs[tab];
        let current = view.rows_version(tab);
        if !columns.is_empty()
            && view.row_hooks().row_source(tab).is_none()
            && (current.is_none() || current != *version)
        {
            let is_flat = filter.is_some() || table.sort_column.is_some();
            *rows = if is_flat { flat_rows(view, tab) } else { view.rows(tab) };
            *version = current;
            *total = rows.len();
            if let Some((_, filter)) = filter {
                rows.retain(|row| filter.matches(&row.fields(columns)));
                sort(rows, |a, b| filter.compare(&a.fields(columns), &b.fields(columns)));
                rows.truncate(
                    filter
                        .limit()
                        .and_then(|limit| limit.try_into().ok())
                        .unwrap_or(usize::MAX),
                );
            }
            table.sort_column = table.sort_column.filter(|_| view.row_hooks().is_sortable(tab));
            if let Some(order) = table.sort_column.and(table.sort(columns))
                && let Some(column) = columns.get(order.column)
            {
                sort(rows, |a, b| a.compare(b, order, column.kind));
            }
        }
        let rows = rows_of(view, tab, &*rows);
        match self.menu_row.as_ref().filter(|(shown, _)| *shown == tab) {
            Some((_, key)) => table.sync_on(key, rows),
            None => table.sync(rows),
        }
        *selected = rows.row(table.index()).map(std::borrow::Cow::into_owned);
    }

    /// Returns the current tab's filter, which may be empty, or `None` if it cannot be filtered.
    #[must_use]
    pub fn filter(&self) -> Option<String> {
        let own = || {
            self.cx
                .state()
                .filter
                .as_ref()
                .map(|(text, _)| text.clone())
                .unwrap_or_default()
        };
        self.view
            .filter_hooks()
            .filter(self.cx.tab())
            .or_else(|| self.tab().is_table().then(own))
    }

    /// Replaces the current tab's filter. An empty text removes it. Fails when the text is invalid. The previous filter
    /// then stays active.
    pub fn set_filter(&mut self, text: &str) -> Result<(), InputError> {
        if self.view.filter_hooks().filter(self.cx.tab()).is_some() || !self.tab().is_table() {
            self.view.filter_hooks_mut().set_filter(text, &mut self.cx)?;
            self.cx.detail.rewind();
            if self.view.filter_hooks().ignores_filter_order() {
                self.cx.warn_of_filter_order(text);
            }
        } else {
            let (columns, rows) = (&self.tab().columns, flat_rows(&self.view, self.cx.tab()));
            let filter = Filter::checked(
                text,
                &Column::schema_with_rows(columns, &rows),
                &self.view.time_hooks().present(),
            )?;
            if !filter.warnings().is_empty() && !rows.iter().any(|row| filter.matches(&row.fields(columns))) {
                return Err(filter.warnings().to_vec().into());
            }
            self.cx.state_mut().filter = Some((text.trim().to_owned(), filter)).filter(|(text, _)| !text.is_empty());
        }
        let is_applied = self.view.filter_hooks().filter(self.cx.tab()).is_none()
            || !self.view.filter_hooks().ignores_filter_order();
        let order = filter_sort(text, &self.tab().columns).filter(|_| is_applied);
        let state = self.cx.state_mut();
        (state.version, state.table.filter_sort) = (None, order);
        state.table.reset_widths();
        Ok(())
    }

    /// Switches to the tab with this name, ignoring case. If there is none, the error lists the valid names.
    pub fn show_tab_named(&mut self, name: &str) -> Result<(), String> {
        let tabs = || self.view.tabs().iter().enumerate().filter(|(_, tab)| !tab.is_panel);
        let Some((index, _)) = tabs().find(|(_, tab)| tab.name.eq_ignore_ascii_case(name)) else {
            let names: Vec<_> = tabs().map(|(_, tab)| tab.name.to_lowercase()).collect();
            return Err(format!(
                "invalid view `{name}` for a {} pane: expected {}",
                V::KIND,
                names.join(", ")
            ));
        };
        self.cx.show_tab(index);
        Ok(())
    }

    /// Returns the selected row's text in the column with this name.
    #[must_use]
    pub fn selected_cell(&self, column: &str) -> Option<&str> {
        let index = self.tab().columns.iter().position(|other| other.name == column)?;
        Some(self.cx.selected_row()?.cell_text(index))
    }

    /// Returns the timestamp of the selection.
    #[must_use]
    pub fn selected_time(&self) -> Option<Timestamp> {
        self.view.time_hooks().selected_time(&self.cx)
    }

    /// Returns the text at the right end of the pane's frame.
    #[must_use]
    pub fn status(&self) -> String {
        if let Some(engine) = self.view.engine().filter(|engine| !engine.state().is_running()) {
            return engine.state().as_str().to_owned();
        }
        let state = self.cx.state();
        let filter =
            |(text, _): &(String, Filter)| format::filter_status(text, state.rows.len() as u64, state.total as u64);
        let notices = match self.view.overview_hooks().notices().len() {
            0 => String::new(),
            count => format!("{} (i)", format::plural(count as u64, "notice")),
        };
        let parts = state
            .filter
            .iter()
            .map(filter)
            .chain([self.view.status(&self.cx), notices]);
        Vec::from_iter(parts.filter(|part| !part.is_empty())).join(" \u{b7} ")
    }

    /// Returns `Input` while text is typed, `Raw` while a program has the keys, and `Nav` otherwise.
    #[must_use]
    pub fn mode(&self) -> Mode {
        match &self.cx.modal {
            None if self.is_body_focused() => self.view.body_hooks().body_mode(),
            None | Some(Modal::Menu(_) | Modal::Page(_)) => Mode::Nav,
            Some(Modal::Confirm(confirm, _)) if !confirm.is_typing() => Mode::Nav,
            Some(_) => Mode::Input,
        }
    }

    /// Returns whether a prompt, form, question or external editor is waiting for the user.
    #[must_use]
    pub fn has_unfinished_input(&self) -> bool {
        let is_asking = !matches!(self.cx.modal, None | Some(Modal::Menu(_) | Modal::Page(_)));
        is_asking || self.cx.editor.is_some()
    }

    /// Takes the events for the session.
    pub fn take_events(&mut self) -> Vec<PaneEvent> {
        std::mem::take(&mut self.cx.events)
    }

    /// Returns when the pane needs to be drawn again.
    #[must_use]
    pub fn due(&self) -> Option<Instant> {
        self.cx.due
    }

    /// Returns the text that was last drawn.
    #[must_use]
    pub fn screen_text(&self) -> String {
        self.screen.to_text()
    }

    /// Leaves one level. Returns false if there is none.
    fn back(&mut self) -> bool {
        let filter = self.filter().unwrap_or_default();
        if self.zoom.is_some() {
            self.toggle_zoom();
        } else if self.cx.detail_state != DetailState::Closed {
            self.cx.close_detail();
        } else if self.cx.panel.is_some() && filter.is_empty() {
            self.cx.close_panel();
        } else if self.cx.panel.is_none() && self.view.back(&mut self.cx) {
        } else if !filter.is_empty() {
            self.cx.set_filter("");
        } else if self.cx.main_tab != 0 {
            self.cx.show_tab(0);
        } else {
            return false;
        }
        true
    }
}
