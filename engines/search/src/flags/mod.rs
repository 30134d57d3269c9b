//! The flag tables and the argument parser.

pub(crate) mod low;
mod parse;
mod table;
mod values;

pub(crate) use low::LowArgs;
#[cfg(test)]
pub(crate) use parse::parse;
pub(crate) use parse::read;
pub(crate) use table::{Completion, Flag, Group, all};
