//! The flag tables and the argument parser.

pub(crate) mod low;
mod parse;
mod table;
mod values;

pub(crate) use low::LowArgs;
pub(crate) use parse::{parse, read};
pub(crate) use table::{Completion, Flag, Group, all};
