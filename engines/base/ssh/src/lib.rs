//! The transport of `qd attach`, remote logs and the fleet: the system's ssh, with one shared connection per host.
//!
//! Keys, agents, host keys and jump hosts are left to ssh and the user's configuration. Nothing here changes how host
//! keys are checked.

mod aliases;
mod connection;
mod destination;
mod executable;
pub mod ranges;
mod sharing;
mod symbols;
mod url;

pub use aliases::{expand_hosts, is_pattern, matches_pattern};
pub use connection::{CONNECT_TIMEOUT, Connection, Purpose, is_noise, is_refusal, set_agent};
pub use destination::Destination;
pub use executable::Executable;
pub use sharing::socket_dir;
pub use url::{SCHEME, Url, has_wildcard, quote_glob};

/// An invalid name of a host, or an unusable executable.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A host, a range or a pattern cannot be used.
    #[error("invalid host `{}`: {reason}", qd_os::text::escape_line(text))]
    Host {
        /// The text as it was given.
        text: String,
        /// The cause.
        reason: String,
    },
    /// A file cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    Read {
        /// The file.
        path: std::path::PathBuf,
        /// The cause.
        error: std::io::Error,
    },
    /// A file is not an executable for a supported platform.
    #[error("{} is not a Linux executable for x86_64 or aarch64", .0.display())]
    NotExecutable(std::path::PathBuf),
}

impl Error {
    fn host(text: &str, reason: impl Into<String>) -> Self {
        let (text, reason) = (text.to_owned(), reason.into());
        Self::Host { text, reason }
    }
}
