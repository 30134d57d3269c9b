//! The services of this machine with their logs, as the fronts find them.

use std::io;

pub use qd_service_catalog::{Service, ServiceCatalog, ServiceKind};

/// Returns whether journald runs on this machine.
pub fn has_journal() -> bool {
    crate::choice::system_path("run/systemd/journal").is_dir()
}

crate::extension! {
    /// A search for services. It may block.
    ServiceFinder {
        /// Adds its results.
        find: fn(&mut ServiceCatalog),
    }
}

crate::extension! {
    /// A reader of the secrets in the environments and settings of this machine's services. It may block for seconds.
    SecretReader {
        /// Makes this process mask their values in the services' output.
        read: fn(),
    }
}

/// Runs the [`SecretReader`] of each front.
pub fn read_secrets(fronts: crate::Fronts) {
    fronts.extensions::<SecretReader>().for_each(|reader| (reader.read)());
}

/// The part of a log that a [`LogReader`] writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogExtent {
    /// This many of the last lines. The read times out after a few seconds.
    Last(u64),
    /// All present lines.
    Present,
    /// All present lines, and then new ones.
    Followed,
}

crate::extension! {
    /// A blocking reader for the locations of a [`crate::log_scheme::LogScheme`].
    LogReader {
        /// The text before `://`.
        scheme: &'static str,
        /// Writes a location's lines in the CRI format.
        read: fn(&str, LogExtent, &mut dyn io::Write) -> io::Result<()>,
    }
}
