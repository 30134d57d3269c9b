//! The trait that a pane implements.

use std::borrow::Cow;

use qd_core::Handle;
use qd_tty::Rect;

use crate::{ActionSpec, Column, Context, Detail, Line, Row, ViewHooks, guard::Access, verbs::SelectedService};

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

    /// Creates a tab that is drawn by [`crate::BodyHooks::draw_body`].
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

/// The areas that [`crate::OverviewHooks::draw_around_table`] leaves to the kit. An empty one is not drawn.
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
/// A table pane needs `title`, `tabs`, `rows`, `actions` and `perform`. Own filters, charts, prompts and custom tabs
/// are optional traits, which [`ViewHooks`] lists. All methods run on the session's thread and must not block.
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
    /// The optional traits that the view implements. One that is not listed here is never called.
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE;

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
}
