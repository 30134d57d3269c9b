//! Removes the values from SQL, so that it can be shown and stored.
//!
//! [`fold`] takes a statement, and [`mask_message`] a line of a log that may quote one.

mod messages;
mod shape;

pub use self::{
    messages::mask_message,
    shape::{Dialect, EMPTY_SHAPE, cut_before_values, fold, is_statement},
};
