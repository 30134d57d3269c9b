//! Turns a source of bytes or records into entries.

mod decode;
mod open;
mod prefix;
mod reader;

pub use open::{Source, SourceError};
pub use prefix::LineParser;
pub use reader::{LogReader, ReadState};
