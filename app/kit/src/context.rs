//! The state that the kit keeps for a view, and the requests that a view can make.

use std::{
    collections::HashMap,
    path::PathBuf,
    time::{Duration, Instant},
};

use qd_core::{Filter, Timestamp, Wake};
use qd_ui::Role;

use crate::{
    ActionMenu, Confirm, Detail, DetailView, ExternalEditor, FilterPrompt, Form, Line, PaneEvent, Prompt, Row, Sort,
    StatusLine, Tab, Table, TimeCursor, View, verbs::VerbSupport,
};

/// A widget that takes all keys while it is open.
pub(crate) enum Modal<A> {
    Menu(ActionMenu),
    Page(DetailView),
    Filter(FilterPrompt),
    TimePrompt(Prompt),
    Prompt(Prompt, A),
    Confirm(Confirm, A),
    Form(Form, A),
}

pub(crate) struct TabState<T> {
    pub(crate) table: Table,
    pub(crate) is_panel: bool,
    /// The filter that the kit applies, with its text.
    pub(crate) filter: Option<(String, Filter)>,
    /// The rows after filtering and sorting.
    pub(crate) rows: Vec<Row<T>>,
    /// The number of rows before filtering.
    pub(crate) total: usize,
    /// The [`View::rows_version`] of `rows`.
    pub(crate) version: Option<u64>,
    pub(crate) selected: Option<Row<T>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DetailState {
    Closed,
    Open,
    Focused,
}

/// The kit's side of a pane. Changes of the tab, the selection and the filter reach the rows when the view's method
/// returns.
pub struct Context<V: View> {
    /// The detail view, for its section, wrapping and scroll position.
    pub detail: DetailView,
    pub(crate) detail_state: DetailState,
    pub(crate) tabs: Vec<TabState<V::Item>>,
    pub(crate) main_tab: usize,
    pub(crate) panel: Option<usize>,
    pub(crate) modal: Option<Modal<V::Action>>,
    pub(crate) editor: Option<(ExternalEditor, V::Action)>,
    pub(crate) status: StatusLine,
    /// Submitted inputs by prompt label.
    pub(crate) history: HashMap<String, Vec<String>>,
    pub(crate) requested_filter: Option<String>,
    pub(crate) events: Vec<PaneEvent>,
    pub(crate) due: Option<Instant>,
    pub(crate) time: TimeCursor,
    /// The version of the time cursor that the view has seen.
    pub(crate) time_version: u64,
    pub(crate) wake: Wake,
    pub(crate) base_dir: PathBuf,
    pub(crate) verb_support: Option<VerbSupport>,
    /// Whether the pane has a compact form.
    may_be_compact: bool,
    /// The rows inside the pane's frame at its last draw.
    pub(crate) height: u16,
}

/// The height from which a pane has its full form. A zoomed pane has it on a screen of 24 rows.
pub const FULL_FORM_ROWS: u16 = 20;

impl<V: View> Context<V> {
    pub(crate) fn new(tabs: &[Tab], time: TimeCursor, wake: Wake) -> Self {
        let state = |tab: &Tab| {
            let mut table = Table::default();
            table.is_following = tab.follows;
            TabState {
                table,
                is_panel: tab.is_panel,
                filter: None,
                rows: Vec::new(),
                total: 0,
                version: None,
                selected: None,
            }
        };
        Self {
            detail: DetailView::default(),
            detail_state: DetailState::Closed,
            tabs: tabs.iter().map(state).collect(),
            main_tab: 0,
            panel: None,
            modal: None,
            editor: None,
            status: StatusLine::default(),
            history: HashMap::new(),
            requested_filter: None,
            events: Vec::new(),
            due: None,
            time_version: time.versioned().0,
            time,
            wake,
            base_dir: ".".into(),
            verb_support: None,
            may_be_compact: false,
            height: 0,
        }
    }

    pub(crate) fn state(&self) -> &TabState<V::Item> {
        &self.tabs[self.tab()]
    }

    pub(crate) fn state_mut(&mut self) -> &mut TabState<V::Item> {
        let tab = self.tab();
        &mut self.tabs[tab]
    }

    /// Returns the index of the open panel, or else of the current tab.
    #[must_use]
    pub fn tab(&self) -> usize {
        self.panel.unwrap_or(self.main_tab)
    }

    /// Returns the index of the current tab, even while a panel is open.
    #[must_use]
    pub fn main_tab(&self) -> usize {
        self.main_tab
    }

    /// Switches to a tab or opens a panel, and closes the details.
    pub fn show_tab(&mut self, tab: usize) {
        let Some(state) = self.tabs.get(tab).filter(|_| tab != self.tab()) else {
            return;
        };
        (self.main_tab, self.panel) = if state.is_panel {
            (self.main_tab, Some(tab))
        } else {
            (tab, None)
        };
        self.close_detail();
    }

    /// Forgets the current table's selection, order, scroll position and filter, for rows with other columns.
    pub fn reset_table(&mut self) {
        let state = self.state_mut();
        (state.table, state.filter, state.version) = (Table::default(), None, None);
    }

    /// Closes the panel.
    pub fn close_panel(&mut self) {
        self.panel = None;
    }

    /// Returns the listed rows of the current table. It is empty for a [`crate::RowHooks::row_source`].
    #[must_use]
    pub fn rows(&self) -> &[Row<V::Item>] {
        &self.state().rows
    }

    /// Returns the height that the table of [`Context::rows`] needs, with its header and the headings of its sections.
    #[must_use]
    pub fn table_height(&self) -> u16 {
        let headings = crate::row::section_headings(self.rows()).flatten().count();
        crate::canvas::to_u16(1 + headings + self.rows().len())
    }

    /// Returns the selected row.
    #[must_use]
    pub fn selected_row(&self) -> Option<&Row<V::Item>> {
        self.state().selected.as_ref()
    }

    /// Returns the item of the selected row.
    #[must_use]
    pub fn selected(&self) -> Option<&V::Item> {
        Some(&self.selected_row()?.item)
    }

    /// Selects the row with this key in the current table, and leaves follow mode.
    pub fn select(&mut self, key: impl Into<String>) {
        self.state_mut().table.select(key.into());
    }

    /// Like [`Context::mark_sort`], with numbers descending and texts ascending.
    pub fn mark_sort_column(&mut self, tab: usize, column: Option<usize>) {
        if let Some(state) = self.tabs.get_mut(tab) {
            (state.table.sort_column, state.table.is_descending, state.version) = (column, None, None);
        }
    }

    /// Sets the order of a tab. For a [`crate::RowHooks::row_source`], which the view sorts, it only marks the heading.
    pub fn mark_sort(&mut self, tab: usize, sort: Option<Sort>) {
        self.mark_sort_column(tab, sort.map(|sort| sort.column));
        if let Some(state) = self.tabs.get_mut(tab) {
            state.table.is_descending = sort.map(|sort| sort.is_descending);
        }
    }

    /// Returns the index of the selected row in the current table.
    #[must_use]
    pub fn selected_index(&self) -> usize {
        self.state().table.index()
    }

    /// Returns whether a tab's selection follows the newest row.
    #[must_use]
    pub fn is_following(&self, tab: usize) -> bool {
        self.tabs.get(tab).is_some_and(|state| state.table.is_following)
    }

    /// Makes a tab's selection follow the newest row.
    pub fn follow(&mut self, tab: usize) {
        if let Some(state) = self.tabs.get_mut(tab) {
            state.table.is_following = true;
        }
    }

    /// Replaces the filter of the tab that is current when the view's method returns.
    pub fn set_filter(&mut self, text: impl Into<String>) {
        self.requested_filter = Some(text.into());
    }

    /// Returns whether the details were opened.
    #[must_use]
    pub fn is_detail_open(&self) -> bool {
        self.detail_state != DetailState::Closed
    }

    /// Returns whether the details have the focus.
    #[must_use]
    pub fn is_detail_focused(&self) -> bool {
        self.detail_state == DetailState::Focused
    }

    /// Opens the details and leaves follow mode, so that the row stays selected.
    pub fn open_detail(&mut self) {
        self.state_mut().table.is_following = false;
        self.detail_state = DetailState::Open;
    }

    /// Opens the details and moves the focus there.
    pub fn focus_detail(&mut self) {
        self.open_detail();
        self.detail_state = DetailState::Focused;
    }

    /// Closes the details.
    pub fn close_detail(&mut self) {
        self.detail_state = DetailState::Closed;
    }

    /// Shows a message until the next key.
    pub fn info(&mut self, text: impl Into<String>) {
        self.status.show(text, Role::TextOk);
    }

    /// Shows an error until the next key.
    pub fn error(&mut self, text: impl Into<String>) {
        self.status.show(text, Role::TextError);
    }

    /// Shows a report from work in the background until the next key. It replaces the previous report, but not the
    /// message or error that answered the last key.
    pub fn announce(&mut self, report: Result<String, String>) {
        match report {
            Ok(text) => self.status.announce(text, Role::TextOk),
            Err(text) => self.status.announce(text, Role::TextError),
        }
    }

    /// Shows a warning if a filter has `sort:` or `limit:`. It is for lists that cannot apply them.
    pub fn warn_of_filter_order(&mut self, filter: &str) {
        if let Some(notice) = FilterPrompt::order_notice(filter) {
            self.error(notice);
        }
    }

    /// Removes the message or error.
    pub fn clear_message(&mut self) {
        self.status.clear();
    }

    /// Shows a result's message or error.
    pub fn report(&mut self, result: Result<String, String>) {
        match result {
            Ok(text) => self.info(text),
            Err(text) => self.error(text),
        }
    }

    /// Opens the action menu.
    pub fn open_menu(&mut self) {
        self.modal = Some(Modal::Menu(ActionMenu::default()));
    }

    /// Shows scrollable text in place of the pane's contents.
    pub fn show_page(&mut self, title: &str, lines: Vec<Line>) {
        let mut page = DetailView::default();
        page.is_wrapped = true;
        page.set(Detail::new(format!("{title} \u{b7} Esc closes"), lines));
        self.modal = Some(Modal::Page(page));
    }

    /// Sets the directory at which the relative paths of [`Prompt::for_path`] start.
    pub fn set_base_dir(&mut self, dir: PathBuf) {
        self.base_dir = dir;
    }

    /// Opens a prompt. Its text goes to [`crate::DialogHooks::submit`].
    pub fn prompt(&mut self, mut prompt: Prompt, action: V::Action) {
        prompt.history = self.history.get(&prompt.label).cloned().unwrap_or_default();
        self.modal = Some(Modal::Prompt(prompt, action));
    }

    /// Asks a question. If it is confirmed, the action goes to [`View::perform`].
    pub fn confirm(&mut self, confirm: Confirm, action: V::Action) {
        self.modal = Some(Modal::Confirm(confirm, action));
    }

    /// Opens a form. Its values go to [`crate::DialogHooks::submit_form`].
    pub fn form(&mut self, form: Form, action: V::Action) {
        self.modal = Some(Modal::Form(form, action));
    }

    /// Returns whether a menu, page, prompt, question or form is open.
    #[must_use]
    pub fn has_dialog(&self) -> bool {
        self.modal.is_some()
    }

    /// Opens text in the user's editor, in a file with this name. The result goes to
    /// [`crate::DialogHooks::edited`]. Fails when the file cannot be written.
    pub fn edit(&mut self, name: &'static str, text: Vec<u8>, action: V::Action) -> Result<(), String> {
        let (editor, event) = ExternalEditor::open(name, text)?;
        self.editor = Some((editor, action));
        self.events.push(event);
        self.info("opened in the editor; save and quit to continue");
        Ok(())
    }

    /// Gives the pane a compact form while it is low. `size` is its size until it is drawn.
    pub fn allow_compact_form(&mut self, size: qd_tty::Size) {
        (self.may_be_compact, self.height) = (true, size.rows);
    }

    /// Returns whether the pane is one of several small ones on a service's tab. Its first tab then has no tab bar,
    /// and the view should leave out whatever takes the place of rows.
    #[must_use]
    pub fn is_compact(&self) -> bool {
        self.may_be_compact && self.height < FULL_FORM_ROWS
    }

    /// Sends an event to the session.
    pub fn emit(&mut self, event: impl Into<PaneEvent>) {
        self.events.push(event.into());
    }

    /// Requests another draw after at most this delay. Every draw resets the request.
    pub fn redraw_in(&mut self, delay: Duration) {
        self.due = self.due.into_iter().chain([Instant::now() + delay]).min();
    }

    /// Returns the session's time cursor.
    #[must_use]
    pub fn time(&self) -> Option<Timestamp> {
        self.time.get()
    }
}
