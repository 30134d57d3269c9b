//! The action graph, its content-addressed cache and its executor.

mod action;

pub use action::{Action, Command, FileSet, Location, LogMode, Operation, Outputs, Placement};
