//! Samples as tables of typed values, for the pane and the command line.
//!
//! A [`TableKind`] defines columns, and a [`Table`] holds the rows that match a [`Query`]. Cells are computed on
//! request, so a long table costs little more than its sort keys. Text is not escaped.

mod column;
mod columns;
mod edge;
mod item;
mod kind;
mod query;
mod resource;
mod row;
mod services;
mod table;
mod tree;

pub use column::{Column, Format, Visibility};
pub use edge::{edge_json, edge_text};
pub use item::{Item, command_line, culprit_label, is_in_cgroup, socket_state_name};
pub use kind::TableKind;
pub use query::{Query, Scope, Sort, UnknownColumn};
pub use resource::{Metric, Resource, resources};
pub use row::Row;
pub use table::Table;
