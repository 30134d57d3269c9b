//! Actions. One list of [`ActionSpec`]s gives a pane its key bindings, menu, palette entries, help and hints.

use std::borrow::Cow;

use qd_core::filter::FieldType;
use qd_tty::Rect;
use qd_ui::{Role, width};

use crate::{Canvas, Column, Focus, Row, Scroll, Table, canvas::to_u16};

/// An action with its keys and descriptions.
#[derive(Debug, Clone)]
pub struct ActionSpec<A> {
    /// The key bindings, separated by `, `. Each is one key or two with a blank between: `g g, Home`. May be empty.
    pub keys: &'static str,
    /// An imperative phrase for the menu, the palette and help.
    pub label: Cow<'static, str>,
    /// A word or two for the hint bar, which omits actions without one.
    pub hint: Option<&'static str>,
    /// Replaces the label in the hint bar after the first key of a two-key binding.
    pub short_label: Option<&'static str>,
    /// The reason why the action is unavailable now.
    pub disabled: Option<String>,
    /// Whether the menu and the palette list it.
    pub is_in_menu: bool,
    /// The value that is passed to [`View::perform`](crate::View::perform).
    pub action: A,
}

impl<A> ActionSpec<A> {
    /// Creates an available action that the menu lists.
    pub fn new(keys: &'static str, label: impl Into<Cow<'static, str>>, action: A) -> Self {
        Self {
            keys,
            label: label.into(),
            hint: None,
            short_label: None,
            disabled: None,
            is_in_menu: true,
            action,
        }
    }

    /// Shows the action in the hint bar while it is available.
    #[must_use]
    pub fn hint(mut self, hint: &'static str) -> Self {
        self.hint = Some(hint);
        self
    }

    /// Sets the word that names the second key of a two-key binding.
    #[must_use]
    pub fn short(mut self, label: &'static str) -> Self {
        self.short_label = Some(label);
        self
    }

    /// Leaves the action out of the menu and the palette, as suits cursor movements.
    #[must_use]
    pub fn keys_only(mut self) -> Self {
        self.is_in_menu = false;
        self
    }

    /// Disables the action if there is a reason. The first reason is kept.
    #[must_use]
    pub fn disabled(mut self, reason: Option<impl Into<String>>) -> Self {
        self.disabled = self.disabled.or(reason.map(Into::into));
        self
    }

    /// Disables the action with a reason unless the condition holds.
    #[must_use]
    pub fn require(self, condition: bool, reason: &str) -> Self {
        self.disabled((!condition).then_some(reason))
    }

    /// Converts the action's value.
    pub fn map<B>(self, convert: impl FnOnce(A) -> B) -> ActionSpec<B> {
        let Self {
            keys,
            label,
            hint,
            short_label,
            disabled,
            is_in_menu,
            action,
        } = self;
        ActionSpec {
            keys,
            label,
            hint,
            short_label,
            disabled,
            is_in_menu,
            action: convert(action),
        }
    }

    /// Returns the key bindings.
    pub fn bindings(&self) -> impl Iterator<Item = &'static str> + use<A> {
        self.keys.split(", ").filter(|keys| !keys.is_empty())
    }

    /// Returns the first key binding, or an empty text.
    #[must_use]
    pub fn first_binding(&self) -> &'static str {
        self.bindings().next().unwrap_or_default()
    }
}

/// A menu of actions. Unavailable ones come last, each with its reason.
#[derive(Debug, Default)]
pub struct ActionMenu {
    table: Table,
    rows: Vec<Row<()>>,
}

impl ActionMenu {
    /// Replaces the entries. The selection stays on its label.
    pub fn set<A>(&mut self, actions: &[ActionSpec<A>]) {
        let mut listed: Vec<_> = actions.iter().filter(|spec| spec.is_in_menu).collect();
        crate::row::sort(&mut listed, |a, b| a.disabled.is_some().cmp(&b.disabled.is_some()));
        let row = |spec: &ActionSpec<A>| {
            let row = Row::new(&*spec.label, ()).text(&*spec.label);
            match &spec.disabled {
                Some(reason) => row.text(format!("unavailable: {reason}")).role(Role::TextDim),
                None => row.text(spec.first_binding()).accent(Role::TextInfo),
            }
        };
        self.rows = listed.into_iter().map(row).collect();
        self.table.sync(&self.rows);
    }

    /// Returns the label of the selected action.
    #[must_use]
    pub fn selected(&self) -> Option<&str> {
        Some(&self.rows.get(self.table.index())?.key)
    }

    /// Moves the selection.
    pub fn scroll(&mut self, scroll: Scroll) {
        self.table.scroll(scroll, &self.rows);
    }

    /// Selects the action at a screen position. Returns false if there is none.
    pub fn click(&mut self, x: u16, y: u16) -> bool {
        let is_hit = self.table.click(x, y, &self.rows);
        self.table.sync(&self.rows);
        is_hit
    }

    /// Draws the menu below a header.
    pub fn draw(&mut self, canvas: &mut Canvas<'_>, area: Rect) {
        canvas.header(area, (&[], 0), "actions \u{b7} Enter runs, Esc closes", Focus::Focused);
        let widest = self.rows.iter().map(|row| width(&row.key) + 2).max().unwrap_or(0);
        let labels = to_u16(widest).min(area.w / 5 * 3);
        let columns =
            [labels, area.w.saturating_sub(labels + 2)].map(|width| Column::new("", width, FieldType::Text, ""));
        let body = Rect::new(area.x, area.y + 1, area.w, area.h.saturating_sub(1));
        self.table.draw(canvas, body, &columns, &self.rows, Focus::Focused);
    }
}
