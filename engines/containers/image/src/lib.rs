//! The store of OCI images: pulls, verifies and unpacks them.
//!
//! [`Store::get`] returns an [`Image`], which provides a root directory for containers, the merged entries for VMs, and
//! the module for WebAssembly pods. README.md describes the format on disk and the locks.

mod archive;
mod image;
mod local;
mod manifest;
mod merge;
mod pin;
mod progress;
mod pull;
mod reference;
mod registry;
mod store;
mod subid;
#[cfg(test)]
mod tests;
mod unpack;
mod user;

use std::{io, path::Path};

pub use image::{Image, Rootfs, WasmModule};
pub use manifest::{Platform, RunConfig};
pub use merge::{Entry, EntryKind, MergedTree};
pub use progress::{Progress, ProgressCallback, terminal_progress};
pub use pull::{PullOptions, PullPolicy, registry_host};
pub use registry::{Credentials, Mirror};
pub use store::{ImageSummary, Store};
pub use subid::{IdMap, UserNamespace, remove_as_subordinate};
pub use user::User;

/// A failed operation. Its message is complete, and may quote text from an image or a registry.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A malformed image reference.
    #[error("invalid image reference `{reference}`: {reason}")]
    InvalidReference {
        /// The text as given.
        reference: String,
        /// The rule that it breaks.
        reason: &'static str,
    },
    /// The named image is not in the store, and was not to be pulled.
    #[error("image {0} not found in the local store")]
    NotFound(String),
    /// The named image is locked by a container, pod or VM.
    #[error("cannot remove {0}: the image is in use; stop what runs it first")]
    InUse(String),
    /// The named image is needed by the named container, which is stopped.
    #[error("cannot remove {0}: the image is in use by the stopped container {1}; run `qd container rm {1}` first")]
    Pinned(String, String),
    /// A failed pull of the named image.
    #[error("cannot pull {0}: {1}")]
    Pull(String, Box<Error>),
    /// A failure in the layer with this digest.
    #[error("layer {0}: {1}")]
    Layer(String, Box<Error>),
    /// A network or server failure that may pass.
    #[error("{0}")]
    Unavailable(String),
    /// Invalid, unsupported or refused input.
    #[error("{0}")]
    Invalid(String),
    /// A failed file operation, and its description.
    #[error("{0}: {1}")]
    Io(String, io::Error),
}

type Result<T, E = Error> = std::result::Result<T, E>;

/// Adds the operation and its object to an I/O error.
trait Context<T> {
    fn context(self, operation: &str, path: &Path) -> Result<T>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, operation: &str, path: &Path) -> Result<T> {
        self.map_err(|e| Error::Io(format!("cannot {operation} {}", path.display()), e.into()))
    }
}

/// Turns a missing file into `None`.
fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|e| Error::Invalid(e.to_string()))?
}
