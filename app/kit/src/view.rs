//! The trait that a pane implements.

use std::borrow::Cow;

use qd_core::{Handle, TimeContext, Timestamp};
use qd_mux::Mode;
use qd_tty::{InputEvent, KeyEvent, Rect, Size};

use crate::{
    ActionSpec, Canvas, Chart, Choice, Column, Context, Cursor, Detail, Edited, FilterPrompt, Focus, Form, InputError,
    Line, Prompt, Row, RowSource, Scroll, Sort, guard::Access, verbs::SelectedService,
};

/// One screen of a pane: a table, or content that the view draws itself.
#[derive(Debug, Clone)]
pub struct Tab {
    pub(crate) name: &'static str,
    pub(crate) columns: Cow<'static, [Column]>,
    pub(crate) is_panel: bool,
    pub(crate) follows: bool,
    pub(crate) has_fixed_detail: bool,
    pub(crate) is_table_first: bool,
}

impl Tab {
    /// Creates a table tab. The main column takes the spare width, and the last ones are dropped first.
    #[must_use]
    pub const fn table(name: &'static str, columns: &'static [Column]) -> Self {
        Self {
            name,
            columns: Cow::Borrowed(columns),
            is_panel: false,
            follows: false,
            has_fixed_detail: false,
            is_table_first: false,
        }
    }

    /// Creates a tab that is drawn by [`View::draw_body`].
    #[must_use]
    pub const fn custom(name: &'static str) -> Self {
        Self::table(name, &[])
    }

    /// Makes it a panel, which has no number and opens below the current tab.
    #[must_use]
    pub const fn panel(mut self) -> Self {
        self.is_panel = true;
        self
    }

    /// Makes the selection follow the newest row until the user moves it.
    #[must_use]
    pub const fn following(mut self) -> Self {
        self.follows = true;
        self
    }

    /// Keeps the detail view open below the table.
    #[must_use]
    pub const fn with_fixed_detail(mut self) -> Self {
        self.has_fixed_detail = true;
        self
    }

    /// Has no effect: a tab bar without room for all names scrolls.
    #[must_use]
    pub const fn short(self, _name: &'static str) -> Self {
        self
    }

    /// Gives the overview only the rows that the table does not need. An empty table is then not drawn at all.
    #[must_use]
    pub const fn table_first(mut self) -> Self {
        self.is_table_first = true;
        self
    }

    /// Replaces the columns.
    pub fn set_columns(&mut self, columns: Vec<Column>) {
        self.columns = columns.into();
    }

    /// Returns the name.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    pub(crate) fn is_table(&self) -> bool {
        !self.columns.is_empty()
    }
}

/// The areas that [`View::draw_around_table`] leaves to the kit. An empty one is not drawn.
#[derive(Debug, Clone, Copy)]
pub struct TableAreas {
    /// The area of the table.
    pub table: Rect,
    /// The area of the details, while they are open.
    pub detail: Rect,
}

impl TableAreas {
    /// Creates the areas.
    #[must_use]
    pub const fn new(table: Rect, detail: Rect) -> Self {
        Self { table, detail }
    }
}

/// The contents and actions of a [`ResourcePane`](crate::ResourcePane).
///
/// A table pane needs `title`, `tabs`, `rows`, `actions` and `perform`. All methods run on the session's thread and
/// must not block.
#[expect(
    unused_variables,
    reason = "the default methods name their parameters for implementors"
)]
pub trait View: Sized + 'static {
    /// The item that a row stands for.
    type Item: Clone;
    /// An action. One that is confirmed or typed later should carry its target, since the selection may move.
    type Action: Clone;
    /// The pane's kind in layouts.
    const KIND: &'static str;

    /// Returns the title for the pane's frame.
    fn title(&self, cx: &Context<Self>) -> String;

    /// Returns the tabs and panels. Their number must not change, and the first must not be a panel.
    fn tabs(&self) -> &[Tab];

    /// Returns the actions, with unavailable ones disabled.
    ///
    /// Of several with the same key, the first available one runs. They take precedence over the kit's own.
    fn actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Self::Action>>;

    /// Runs an action. An error appears in the status line.
    fn perform(&mut self, action: Self::Action, cx: &mut Context<Self>) -> Result<(), String>;

    /// Returns whether an action reads or changes something. `qd --read-only` refuses all but [`Access::Read`].
    ///
    /// An action that only opens a pane reads, since the session checks that pane.
    fn access(&self, action: &Self::Action) -> Option<Access> {
        None
    }

    // State

    /// Returns the engine. While it is not running, the pane shows its state and `r` restarts it.
    fn engine(&self) -> Option<&dyn Handle> {
        None
    }

    /// Restarts the engine. Fails when it cannot be started.
    fn restart(&mut self, cx: &mut Context<Self>) -> Result<(), String> {
        self.engine()
            .map(Handle::restart)
            .ok_or_else(|| "this pane has nothing to restart".to_owned())
    }

    /// Collects responses and new data. It is called before every draw.
    fn update(&mut self, cx: &mut Context<Self>) {}

    /// Moves to the time cursor, or back to live data, after something else moved the cursor.
    fn time_changed(&mut self, at: Option<Timestamp>, cx: &mut Context<Self>) {}

    /// Returns the time that typed times such as `-10m` are relative to. In a replay it is the end of the recording.
    fn present(&self) -> TimeContext {
        crate::now()
    }

    /// Returns the timestamp of the selection.
    fn selected_time(&self, cx: &Context<Self>) -> Option<Timestamp> {
        cx.selected_row()?.time
    }

    /// Returns the service that the selection belongs to. The kit then adds the [verbs](crate::verbs) of a service.
    fn selected_service(&self, cx: &Context<Self>) -> Option<SelectedService> {
        None
    }

    /// Leaves one level on Esc, after panels and details have closed. Returns false if there is none to leave.
    fn back(&mut self, cx: &mut Context<Self>) -> bool {
        false
    }

    // Tables

    /// Returns the rows of a table tab. The kit sorts and filters them.
    fn rows(&self, tab: usize) -> Vec<Row<Self::Item>> {
        Vec::new()
    }

    /// Returns a number that changes with a tab's rows. Without one, they are rebuilt for every draw.
    fn rows_version(&self, tab: usize) -> Option<u64> {
        None
    }

    /// Returns the rows of a tab that is too long for [`View::rows`]. The view filters them, and they are not sorted.
    fn row_source(&self, tab: usize) -> Option<&dyn RowSource<Self::Item>> {
        None
    }

    /// Returns whether the rows may be reordered, which those of a tree may not.
    fn is_sortable(&self, tab: usize) -> bool {
        self.row_source(tab).is_none()
    }

    /// Reacts to a click on a heading or a reversal of the order. Returns true if the view has sorted the rows itself,
    /// as it must for a [`View::row_source`]. It may choose another order with [`Context::mark_sort`].
    fn sort_by(&mut self, tab: usize, sort: Sort, cx: &mut Context<Self>) -> bool {
        false
    }

    /// Reacts to a change of the tab, the selected row, or the visible detail section.
    fn selection_changed(&mut self, cx: &mut Context<Self>) {}

    /// Returns the text of a table without rows.
    fn empty_text(&self, tab: usize) -> String {
        "no rows yet".to_owned()
    }

    /// Returns the details of the selection for a view of this width. By default they are the row's cells.
    fn detail(&self, width: u16, cx: &Context<Self>) -> Option<Detail> {
        let (row, tab) = (cx.selected_row()?, self.tabs().get(cx.tab())?);
        let fields = tab
            .columns
            .iter()
            .enumerate()
            .map(|(index, column)| crate::field(&column.name, row.cell_text(index)));
        Some(Detail::new(row.cell_text(0), fields.collect()))
    }

    /// Returns a number that changes with the details of one row and section. Without one, they are rebuilt for every
    /// draw.
    fn detail_version(&self, cx: &Context<Self>) -> Option<u64> {
        None
    }

    // Filters

    /// Returns the filter of a tab that the view filters itself, which may be empty. With `None` the kit filters it.
    fn filter(&self, tab: usize) -> Option<String> {
        None
    }

    /// Replaces the filter that [`View::filter`] returns. It is called for every key in the filter prompt. Fails when
    /// the text is invalid. The previous filter must then stay active.
    fn set_filter(&mut self, text: &str, cx: &mut Context<Self>) -> Result<(), InputError> {
        Err("this pane has no rows to filter".into())
    }

    /// Returns whether [`View::set_filter`] accepts `sort:` and `limit:` without applying them. The user is then warned.
    fn ignores_filter_order(&self) -> bool {
        false
    }

    /// Completes the end of a filter that the view applies itself.
    fn complete_filter(&self, text: &str, cx: &Context<Self>) -> Vec<Choice> {
        Vec::new()
    }

    /// Returns the help line of the filter prompt.
    fn filter_help(&self, tab: usize) -> &'static str {
        FilterPrompt::HELP
    }

    /// Returns a filter for rows like the selected one. By default it matches the second column.
    fn row_filter(&self, cx: &Context<Self>) -> Option<String> {
        let field = self.tabs().get(cx.tab())?.columns.get(1)?.field_names().next()?;
        let value = &cx.selected_row()?.cells.get(1)?.value;
        Some(format!(
            "{field}:{}",
            crate::format::filter_value(&value.as_ref().text())
        ))
    }

    // Around the table

    /// Returns the text at the right end of the pane's frame.
    fn status(&self, cx: &Context<Self>) -> String {
        String::new()
    }

    /// Returns the status line. With `None` the pane has none, except while it shows a message.
    fn summary(&self, cx: &Context<Self>) -> Option<Line> {
        Some(Vec::new())
    }

    /// Returns headline figures, most important first. As many as fit appear at the right of the tab bar, or of the
    /// status line in a pane without one.
    fn metrics(&self, cx: &Context<Self>) -> Vec<String> {
        Vec::new()
    }

    /// Returns warnings to show above the status line.
    fn banners(&self) -> Vec<Line> {
        Vec::new()
    }

    /// Returns advice and remarks that need no attention now. The frame counts them, and `i` shows them unless the view
    /// binds that key.
    fn notices(&self) -> Vec<String> {
        Vec::new()
    }

    /// Draws a table tab's own layout on a cleared area, in place of the overview and the charts. With `None`, or
    /// while a panel is open, the kit arranges the tab.
    fn draw_around_table(&self, canvas: &mut Canvas<'_>, area: Rect, cx: &Context<Self>) -> Option<TableAreas> {
        None
    }

    /// Returns the index of the row that [`View::draw_around_table`] has drawn at a position of the frame, for clicks.
    fn row_at_position(&self, x: u16, y: u16, cx: &Context<Self>) -> Option<usize> {
        None
    }

    /// Returns lines for the space below a table, which has this size.
    fn overview(&self, size: Size, cx: &Context<Self>) -> Vec<Line> {
        Vec::new()
    }

    /// Returns the charts below a table, most important first.
    fn charts(&self, cx: &Context<Self>) -> Vec<Chart> {
        Vec::new()
    }

    // Prompts, forms and the editor

    /// Runs the action of a [`Context::prompt`] with the submitted text. On an error, the prompt stays open and shows
    /// it.
    fn submit(&mut self, action: &Self::Action, text: &str, cx: &mut Context<Self>) -> Result<(), InputError> {
        Ok(())
    }

    /// Completes the text before the caret of a prompt.
    fn complete(&self, action: &Self::Action, text: &str) -> Vec<Choice> {
        Vec::new()
    }

    /// Reacts to a change of a prompt's text, for example with a preview or an error.
    fn prompt_changed(&mut self, action: &Self::Action, prompt: &mut Prompt, cx: &mut Context<Self>) {}

    /// Handles a key before the prompt does. Returns true if it did, which counts as a change of the text.
    fn prompt_key(&mut self, key: &KeyEvent, action: &mut Self::Action, prompt: &mut Prompt) -> bool {
        false
    }

    /// Returns a help line that replaces the prompt's own at every draw.
    fn prompt_help(&self, action: &Self::Action) -> Option<String> {
        None
    }

    /// Cleans up after the user cancelled a prompt, a question or a form.
    fn cancel(&mut self, action: &Self::Action, cx: &mut Context<Self>) {}

    /// Runs the action of a [`Context::form`]. On an error, the form stays open and shows it.
    fn submit_form(&mut self, action: &Self::Action, form: &Form, cx: &mut Context<Self>) -> Result<(), String> {
        Ok(())
    }

    /// Receives the text of a [`Context::edit`] after the editor has exited. An error appears in the status line.
    fn edited(&mut self, action: Self::Action, edited: Edited, cx: &mut Context<Self>) -> Result<(), String> {
        Ok(())
    }

    // Custom tabs

    /// Draws a custom tab on a cleared area.
    fn draw_body(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus, cx: &mut Context<Self>) -> Cursor {
        None
    }

    /// Moves within a custom tab.
    fn scroll_body(&mut self, scroll: Scroll, cx: &mut Context<Self>) {}

    /// Handles input before the actions do, while a custom tab has the focus. Mouse positions are relative to the pane.
    fn body_input(&mut self, event: &InputEvent, cx: &mut Context<Self>) -> bool {
        false
    }

    /// Returns the mode of a custom tab: `Raw` or `Input` while [`View::body_input`] takes all keys.
    fn body_mode(&self) -> Mode {
        Mode::Nav
    }

    /// Returns the hints for the keys of [`View::body_input`], which replace those of the actions.
    fn body_hints(&self) -> Option<&'static [(&'static str, &'static str)]> {
        None
    }
}
