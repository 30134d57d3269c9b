//! Parses the names that rotation gives to the files of a log.

use std::path::{Path, PathBuf};

use qd_logs_source::Age;

/// The extensions of compressed files. The source can read only `gz`.
const COMPRESSED_EXTENSIONS: [&str; 10] = ["gz", "zst", "xz", "bz2", "lz4", "lz", "lzma", "br", "zip", "Z"];

/// The parts of a name such as `app.log.2.gz` or `app-2026-05-01.log`.
#[derive(Debug)]
pub(super) struct RotatedName {
    /// The path before the rotation.
    pub(super) log: PathBuf,
    /// The position that the name implies, if it has a number or a date.
    pub(super) age: Option<Age>,
    /// Whether the name can also be that of another log, as `worker.2.log` can.
    pub(super) is_ambiguous: bool,
}

impl RotatedName {
    pub(super) fn parse(path: &Path) -> Option<Self> {
        let uncompressed = without_compression(path);
        let name = uncompressed.file_name()?.to_str()?;
        let qd_logs_source::RotatedName { log, age } = qd_logs_source::RotatedName::parse(name);
        let age = (age != Age::Current).then_some(age);
        (age.is_some() || is_compressed(path)).then(|| Self {
            is_ambiguous: matches!(age, Some(Age::Numbered(_))) && !name.starts_with(&log),
            log: path.with_file_name(log),
            age,
        })
    }
}

pub(super) fn is_compressed(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    COMPRESSED_EXTENSIONS.iter().any(|known| extension == *known)
}

pub(super) fn is_gzip(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "gz")
}

pub(super) fn without_compression(path: &Path) -> PathBuf {
    if is_compressed(path) {
        path.with_extension("")
    } else {
        path.to_owned()
    }
}
