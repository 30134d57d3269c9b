//! Parses log text into entries: format detection, timestamps, levels, typed fields and multi-line grouping.
//!
//! It opens no file and starts no thread. A [`Scanner`] reads text in memory, and `qd-logs-view` reads whole files
//! with the same parsers.
//!
//! ```
//! use qd_core::{Severity, Timestamp};
//! use qd_logs_entry::Scanner;
//!
//! let text = b"2026-03-04T15:00:00Z ERROR cannot reach the database\n";
//! let mut levels = Vec::new();
//! Scanner::new(text, Timestamp(0)).scan(text, &mut |entry| levels.push(entry.level()));
//! assert_eq!(levels, [Some(Severity::Error)]);
//! ```

pub mod decode;
mod entry;
mod error;
mod format;
#[doc(hidden)]
pub mod internal;
mod records;
mod resolve;
mod route;
mod rules;
mod scanner;
mod secret_columns;
mod settings;
mod stamp;

pub use entry::Entry;
pub use entry::json::{field_json, value_json};
pub use entry::request::REQUEST_FIELDS;
pub use error::{Error, Result};
pub use format::syntax::WrittenTime;
pub use format::{Extractor, Field, FieldValue, Format, OpenTraces, Parsed};
pub use records::RecordConverter;
pub use route::fold_ids;
pub use rules::{ParserConfig, SourceRule};
pub use scanner::{ScannedEntry, Scanner};
pub use stamp::DateOrder;
