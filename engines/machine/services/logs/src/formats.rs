//! The user's log formats, which the scanners of all readers use.

use std::{
    path::Path,
    sync::{LazyLock, OnceLock},
};

use encoding_rs::Encoding;
use qd_catalog::{StickyDirectories, find_untrusted_part};
use qd_core::Timestamp;
use qd_logs_entry::{ParserConfig, Scanner};

type Loader = fn() -> Result<ParserConfig, FormatsError>;

static LOADER: OnceLock<Loader> = OnceLock::new();
static LOADED: LazyLock<Result<ParserConfig, FormatsError>> =
    LazyLock::new(|| LOADER.get().map_or_else(|| Ok(ParserConfig::default()), |load| load()));

/// The reason why the user's log formats are left out.
#[derive(Debug, thiserror::Error)]
pub enum FormatsError {
    /// A format or a setting is invalid.
    #[error(transparent)]
    Invalid(#[from] qd_logs_entry::Error),
    /// This process is root's, and another user can change the file with this path.
    #[error("root does not load them from {0}, which another user can change")]
    Untrusted(String),
}

/// Sets the function that loads the user's log formats. The first reader calls it once, on a thread that may wait.
pub fn set_formats_loader(load: fn() -> Result<ParserConfig, FormatsError>) {
    LOADER.get_or_init(|| load);
}

/// Fails if this process is root's and another user can change a file with log formats.
///
/// A format decides which parts of a log count as errors and are quoted.
pub fn check_formats_file(path: &Path) -> Result<(), FormatsError> {
    let is_trusted = || {
        matches!(
            find_untrusted_part(path, StickyDirectories::Accept, &mut |uid| uid == 0),
            Ok(None)
        )
    };
    if rustix::process::geteuid().is_root() && !is_trusted() {
        return Err(FormatsError::Untrusted(path.display().to_string()));
    }
    Ok(())
}

/// Returns a sentence on why the user's log formats are not used, if they are not.
#[must_use]
pub fn formats_notice() -> Option<String> {
    let error = LOADED.as_ref().err()?;
    Some(format!("The log formats of the configuration are not used: {error}."))
}

/// Returns the encoding that the user has set for the log at `path`.
pub(crate) fn encoding(path: &str) -> Option<&'static Encoding> {
    LOADED.as_ref().ok()?.encoding(Path::new(path))
}

/// Creates a scanner for the log at `path`. Unless the user has set its format, that is detected in `sample`.
pub(crate) fn scanner(path: &str, sample: &[u8], modified: Timestamp) -> Scanner {
    let configured = LOADED
        .as_ref()
        .ok()
        .map(|config| config.scanner(Path::new(path), sample, modified));
    (configured.and_then(Result::ok)).unwrap_or_else(|| Scanner::new(sample, modified))
}
