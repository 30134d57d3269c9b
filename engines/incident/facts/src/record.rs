//! Writes the facts behind a command's answer to a file, for a bug report or a test.

use std::{
    fs::File,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
};

use qd_diagnosis::Window;
use qd_redact::Redactor;

/// The file of a recording cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot create {}: {source}", path.display())]
pub struct RecordError {
    path: PathBuf,
    source: io::Error,
}

/// Redacts windows, and writes them as a JSON array to the new file that `QD_WHY_RECORD` names, if that is set.
pub fn record<'a>(windows: impl IntoIterator<Item = &'a Window>) -> Result<(), RecordError> {
    let Some(path) = std::env::var_os("QD_WHY_RECORD") else {
        return Ok(());
    };
    let rules = Redactor::configured().for_quotations();
    let redacted = Vec::from_iter(windows.into_iter().map(|window| crate::redact(window, &rules)));
    let file = File::options().write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|mut file| file.write_all(&serde_json::to_vec(&redacted)?))
        .map_err(|source| RecordError {
            path: path.into(),
            source,
        })
}
