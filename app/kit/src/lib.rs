//! The pane kit: widgets, and a generic pane that combines them. It depends on no engine.
//!
//! A pane implements [`View`], which supplies tabs, rows, details and actions. [`ResourcePane`] adds navigation,
//! filtering, sorting, menus, help, prompts and drawing. The widgets also work on their own, for overlays.

mod action;
mod canvas;
pub mod capability;
mod chart;
mod column_fit;
mod confirm;
mod context;
mod detail;
mod editor;
mod event;
pub mod files;
mod filter;
mod form;
pub mod format;
pub mod guard;
mod hooks;
mod marks;
mod mention;
mod pane;
pub mod paths;
mod prompt;
mod row;
pub mod scratch;
pub mod service;
mod status;
mod table;
pub mod text_table;
mod time;
pub mod verbs;
mod view;

pub use action::{ActionMenu, ActionSpec};
pub use canvas::{Canvas, Line, field, indent, line, row_at, split};
pub use chart::{Chart, Series, Unit};
pub use confirm::Confirm;
pub use context::{Context, FULL_FORM_ROWS};
pub use detail::{Detail, DetailView};
pub use editor::{Edited, ExternalEditor, editor_at, editor_command, file_argument};
pub use event::{Cursor, Focus, Outcome, PaneEvent, Refused, Scroll};
pub use filter::FilterPrompt;
pub use form::{Field, FieldKind, Form};
pub use hooks::{BodyHooks, DialogHooks, FilterHooks, OverviewHooks, RowHooks, TimeHooks, ViewHooks};
pub use marks::Marks;
pub use mention::mentioned_files;
pub use pane::ResourcePane;
pub use prompt::{Choice, InputError, Prompt};
pub use row::{Column, Row, RowSource};
pub use status::StatusLine;
pub use table::{Sort, Table};
pub use time::{TimeCursor, now};
pub use view::{Tab, TableAreas, View};
