//! Renders HTTP bodies for display.
//!
//! [`show`] decodes a captured body (gzip, deflate, br, zstd), formats it by type, redacts secrets and escapes control
//! bytes. Bodies are untrusted and often truncated, so nesting and output are bounded and nothing panics. A body that
//! does not parse falls back to a simpler view, and finally to hex.

mod decode;
mod export;
mod form;
mod json;
mod msgpack;
mod multipart;
mod out;
mod proto;
mod redact;
mod search;
mod stream;
#[cfg(test)]
mod tests;
mod text;
mod view;
mod websocket;

pub use decode::{DecodedBody, MAX_ENCODINGS, StopReason, decode};
pub use export::{RedactedBody, redact_body};
pub use out::Limits;
pub use redact::{REDACTION_MARKER, Rules};
pub use search::searched_text;
pub use stream::{StreamFraming, StreamLog, StreamRecorder};
pub use view::{Body, Kind, View, show};
pub use websocket::show_websocket;
