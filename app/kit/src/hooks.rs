//! The optional traits of a [`View`]. Their default methods also describe a view that lacks the trait.

#![expect(
    unused_variables,
    reason = "the default methods name their parameters for implementors"
)]

use qd_core::{TimeContext, Timestamp};
use qd_mux::Mode;
use qd_tty::{InputEvent, KeyEvent, Rect, Size};

use crate::{
    Canvas, Chart, Choice, Context, Cursor, Edited, FilterPrompt, Focus, Form, InputError, Line, Prompt, Row,
    RowSource, Scroll, Sort, TableAreas, View,
    capability::{Absent, Capability},
};

/// The hooks of a view that stores or sorts its rows itself.
pub trait RowHooks<V: View = Self> {
    /// Returns the rows of a tab that is too long for [`View::rows`]. The view filters them, and they are not sorted.
    fn row_source(&self, tab: usize) -> Option<&dyn RowSource<V::Item>> {
        None
    }

    /// Returns one row for each item of a tab whose [`View::rows`] are folded or form a tree. The kit lists these
    /// instead while the tab is filtered or sorted.
    fn flat_rows(&self, tab: usize) -> Option<Vec<Row<V::Item>>> {
        None
    }

    /// Returns whether the rows may be reordered, which those of a tree may not.
    fn is_sortable(&self, tab: usize) -> bool {
        self.row_source(tab).is_none()
    }

    /// Reacts to a click on a heading or a reversal of the order. Returns true if the view has sorted the rows itself,
    /// as it must for a [`RowHooks::row_source`]. It may choose another order with [`Context::mark_sort`].
    fn sort_by(&mut self, tab: usize, sort: Sort, cx: &mut Context<V>) -> bool {
        false
    }
}

impl<V: View> RowHooks<V> for Absent {}

/// The hooks of a view that filters its rows itself.
pub trait FilterHooks<V: View = Self> {
    /// Returns the filter of a tab that the view filters itself, which may be empty. With `None` the kit filters it.
    fn filter(&self, tab: usize) -> Option<String> {
        None
    }

    /// Replaces the filter that [`FilterHooks::filter`] returns. It is called for every key in the filter prompt. Fails
    /// when the text is invalid. The previous filter must then stay active.
    fn set_filter(&mut self, text: &str, cx: &mut Context<V>) -> Result<(), InputError> {
        Err("this pane has no rows to filter".into())
    }

    /// Returns whether [`FilterHooks::set_filter`] accepts `sort:` and `limit:` without applying them. The user is then
    /// warned.
    fn ignores_filter_order(&self) -> bool {
        false
    }

    /// Completes the end of a filter that the view applies itself.
    fn complete_filter(&self, text: &str, cx: &Context<V>) -> Vec<Choice> {
        Vec::new()
    }

    /// Returns the help line of the filter prompt.
    fn filter_help(&self, tab: usize) -> &'static str {
        FilterPrompt::HELP
    }
}

impl<V: View> FilterHooks<V> for Absent {}

/// The hooks of a view that follows the time cursor.
pub trait TimeHooks<V: View = Self> {
    /// Moves to the time cursor, or back to live data, after something else moved the cursor.
    fn time_changed(&mut self, at: Option<Timestamp>, cx: &mut Context<V>) {}

    /// Returns the time that typed times such as `-10m` are relative to. In a replay it is the end of the recording.
    fn present(&self) -> TimeContext {
        crate::now()
    }

    /// Returns the timestamp of the selection.
    fn selected_time(&self, cx: &Context<V>) -> Option<Timestamp> {
        cx.selected_row()?.time
    }
}

impl<V: View> TimeHooks<V> for Absent {}

/// The hooks that add figures, warnings and charts around a table.
pub trait OverviewHooks<V: View = Self> {
    /// Returns headline figures, most important first. As many as fit appear at the right of the tab bar, or of the
    /// status line in a pane without one.
    fn metrics(&self, cx: &Context<V>) -> Vec<String> {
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
    fn draw_around_table(&self, canvas: &mut Canvas<'_>, area: Rect, cx: &Context<V>) -> Option<TableAreas> {
        None
    }

    /// Returns the index of the row that [`OverviewHooks::draw_around_table`] has drawn at a position of the frame, for
    /// clicks.
    fn row_at_position(&self, x: u16, y: u16, cx: &Context<V>) -> Option<usize> {
        None
    }

    /// Returns lines for the space below a table, which has this size.
    fn overview(&self, size: Size, cx: &Context<V>) -> Vec<Line> {
        Vec::new()
    }

    /// Returns the charts below a table, most important first.
    fn charts(&self, cx: &Context<V>) -> Vec<Chart> {
        Vec::new()
    }
}

impl<V: View> OverviewHooks<V> for Absent {}

/// The hooks of a view that opens prompts, forms or the editor.
pub trait DialogHooks<V: View = Self> {
    /// Runs the action of a [`Context::prompt`] with the submitted text. On an error, the prompt stays open and shows
    /// it.
    fn submit(&mut self, action: &V::Action, text: &str, cx: &mut Context<V>) -> Result<(), InputError> {
        Ok(())
    }

    /// Completes the text before the caret of a prompt.
    fn complete(&self, action: &V::Action, text: &str) -> Vec<Choice> {
        Vec::new()
    }

    /// Reacts to a change of a prompt's text, for example with a preview or an error.
    fn prompt_changed(&mut self, action: &V::Action, prompt: &mut Prompt, cx: &mut Context<V>) {}

    /// Handles a key before the prompt does. Returns true if it did, which counts as a change of the text.
    fn prompt_key(&mut self, key: &KeyEvent, action: &mut V::Action, prompt: &mut Prompt) -> bool {
        false
    }

    /// Returns a help line that replaces the prompt's own at every draw.
    fn prompt_help(&self, action: &V::Action) -> Option<String> {
        None
    }

    /// Cleans up after the user cancelled a prompt, a question or a form.
    fn cancel(&mut self, action: &V::Action, cx: &mut Context<V>) {}

    /// Runs the action of a [`Context::form`]. On an error, the form stays open and shows it.
    fn submit_form(&mut self, action: &V::Action, form: &Form, cx: &mut Context<V>) -> Result<(), String> {
        Ok(())
    }

    /// Receives the text of a [`Context::edit`] after the editor has exited. An error appears in the status line.
    fn edited(&mut self, action: V::Action, edited: Edited, cx: &mut Context<V>) -> Result<(), String> {
        Ok(())
    }
}

impl<V: View> DialogHooks<V> for Absent {}

/// The hooks of a view with a [custom tab](crate::Tab::custom).
pub trait BodyHooks<V: View = Self> {
    /// Draws a custom tab on a cleared area.
    fn draw_body(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus, cx: &mut Context<V>) -> Cursor {
        None
    }

    /// Moves within a custom tab.
    fn scroll_body(&mut self, scroll: Scroll, cx: &mut Context<V>) {}

    /// Handles input before the actions do, while a custom tab has the focus. Mouse positions are relative to the pane.
    fn body_input(&mut self, event: &InputEvent, cx: &mut Context<V>) -> bool {
        false
    }

    /// Returns the mode of a custom tab: `Raw` or `Input` while [`BodyHooks::body_input`] takes all keys.
    fn body_mode(&self) -> Mode {
        Mode::Nav
    }

    /// Returns the hints for the keys of [`BodyHooks::body_input`], which replace those of the actions.
    fn body_hints(&self) -> Option<&'static [(&'static str, &'static str)]> {
        None
    }
}

impl<V: View> BodyHooks<V> for Absent {}

/// The list of the optional traits that a view implements, such as `ViewHooks::NONE.filter().dialog()`.
pub struct ViewHooks<V: View> {
    rows: Capability<V, dyn RowHooks<V>>,
    filter: Capability<V, dyn FilterHooks<V>>,
    time: Capability<V, dyn TimeHooks<V>>,
    overview: Capability<V, dyn OverviewHooks<V>>,
    dialog: Capability<V, dyn DialogHooks<V>>,
    body: Capability<V, dyn BodyHooks<V>>,
}

impl<V: View> ViewHooks<V> {
    /// The list of a view that implements none of the traits.
    pub const NONE: Self = Self {
        rows: Capability::new(|_| &Absent, |_| Absent::exclusive()),
        filter: Capability::new(|_| &Absent, |_| Absent::exclusive()),
        time: Capability::new(|_| &Absent, |_| Absent::exclusive()),
        overview: Capability::new(|_| &Absent, |_| Absent::exclusive()),
        dialog: Capability::new(|_| &Absent, |_| Absent::exclusive()),
        body: Capability::new(|_| &Absent, |_| Absent::exclusive()),
    };

    /// Adds the view's [`RowHooks`].
    #[must_use]
    pub const fn rows(mut self) -> Self
    where
        V: RowHooks<V>,
    {
        self.rows = Capability::new(|view| view, |view| view);
        self
    }

    /// Adds the view's [`FilterHooks`].
    #[must_use]
    pub const fn filter(mut self) -> Self
    where
        V: FilterHooks<V>,
    {
        self.filter = Capability::new(|view| view, |view| view);
        self
    }

    /// Adds the view's [`TimeHooks`].
    #[must_use]
    pub const fn time(mut self) -> Self
    where
        V: TimeHooks<V>,
    {
        self.time = Capability::new(|view| view, |view| view);
        self
    }

    /// Adds the view's [`OverviewHooks`].
    #[must_use]
    pub const fn overview(mut self) -> Self
    where
        V: OverviewHooks<V>,
    {
        self.overview = Capability::new(|view| view, |view| view);
        self
    }

    /// Adds the view's [`DialogHooks`].
    #[must_use]
    pub const fn dialog(mut self) -> Self
    where
        V: DialogHooks<V>,
    {
        self.dialog = Capability::new(|view| view, |view| view);
        self
    }

    /// Adds the view's [`BodyHooks`].
    #[must_use]
    pub const fn body(mut self) -> Self
    where
        V: BodyHooks<V>,
    {
        self.body = Capability::new(|view| view, |view| view);
        self
    }
}

/// The kit's access to the traits that a view lists in [`View::HOOKS`].
pub(crate) trait HookAccess: View {
    fn row_hooks(&self) -> &dyn RowHooks<Self> {
        Self::HOOKS.rows.get(self)
    }

    fn row_hooks_mut(&mut self) -> &mut dyn RowHooks<Self> {
        Self::HOOKS.rows.get_mut(self)
    }

    fn filter_hooks(&self) -> &dyn FilterHooks<Self> {
        Self::HOOKS.filter.get(self)
    }

    fn filter_hooks_mut(&mut self) -> &mut dyn FilterHooks<Self> {
        Self::HOOKS.filter.get_mut(self)
    }

    fn time_hooks(&self) -> &dyn TimeHooks<Self> {
        Self::HOOKS.time.get(self)
    }

    fn time_hooks_mut(&mut self) -> &mut dyn TimeHooks<Self> {
        Self::HOOKS.time.get_mut(self)
    }

    fn overview_hooks(&self) -> &dyn OverviewHooks<Self> {
        Self::HOOKS.overview.get(self)
    }

    fn dialog_hooks(&self) -> &dyn DialogHooks<Self> {
        Self::HOOKS.dialog.get(self)
    }

    fn dialog_hooks_mut(&mut self) -> &mut dyn DialogHooks<Self> {
        Self::HOOKS.dialog.get_mut(self)
    }

    fn body_hooks(&self) -> &dyn BodyHooks<Self> {
        Self::HOOKS.body.get(self)
    }

    fn body_hooks_mut(&mut self) -> &mut dyn BodyHooks<Self> {
        Self::HOOKS.body.get_mut(self)
    }
}

impl<V: View> HookAccess for V {}
