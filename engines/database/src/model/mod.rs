//! The data that the engine reads. A value that the server does not report is `None`, and never zero.

mod session;
mod snapshot;
mod views;

pub use session::*;
pub use snapshot::*;
pub use views::*;
