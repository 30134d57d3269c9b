//! What the commands of all fronts are built from: global flags, errors, output, filters, and requests to sessions and
//! engines. It knows neither the server nor any front.

pub mod action;
mod cli;
mod confirm;
pub mod control;
mod extensions;
mod failure;
pub mod filter;
pub mod guard;
mod input;
pub mod output;
pub mod pane;
mod process;
pub mod redact;
pub mod remote;
pub mod rows;
pub mod service;
pub mod session;
pub mod time;
pub mod words;

pub use cli::{Cli, parse_millis, parse_seconds};
pub use confirm::confirm;
pub use extensions::{
    Check, CheckResult, Command, Commands, DropIn, EarlyCommand, FlagMeaning, KeyWriter, LocationResolver, RootHandler,
    ServiceLogLookup, ShortFlag, StoreClient,
};
pub use failure::{EXIT_INCOMPLETE, Failure, ResultExt};
pub use input::refuse_unused_input;
pub use process::{
    RawModeGuard, is_hangup_ignored, raise_descriptor_limit, runtime, set_server_name, stop_flag, stop_signals,
};
