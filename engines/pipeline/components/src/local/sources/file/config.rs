//! The keys of the `file` source: Vector's, with its defaults and aliases.

use std::path::PathBuf;

pub use qd_pipeline_codecs::multiline::{Mode, MultilineConfig};
use qd_pipeline_config::common::Acknowledgements;
use serde::Deserialize;

use crate::local::sources::keys::OptionalPath;

/// The options of the `file` source.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileConfig {
    /// Globs of the files to read; `**` matches any number of directories.
    pub include: Vec<PathBuf>,
    /// Globs of files to skip. They take precedence over `include`.
    #[serde(default)]
    pub exclude: Vec<PathBuf>,
    /// The field for the file's path.
    #[serde(default = "file_key")]
    pub file_key: OptionalPath,
    /// Old form of `read_from` and `ignore_checkpoints`.
    #[serde(default)]
    pub start_at_beginning: Option<bool>,
    /// Whether to ignore saved checkpoints. They are still written.
    #[serde(default)]
    pub ignore_checkpoints: Option<bool>,
    /// Where to start in files that have no checkpoint at startup. Files found later are read from the beginning.
    #[serde(default)]
    pub read_from: ReadFrom,
    /// Files last modified more than this many seconds before startup are read from their end.
    #[serde(default, alias = "ignore_older")]
    pub ignore_older_secs: Option<u64>,
    /// Longer lines are truncated and counted.
    #[serde(default = "max_line_bytes")]
    pub max_line_bytes: usize,
    /// The field for the host name.
    pub host_key: Option<OptionalPath>,
    /// The checkpoint directory (default: the global `data_dir`).
    #[serde(default)]
    pub data_dir: Option<PathBuf>,
    /// The field for the line's byte offset.
    #[serde(default)]
    pub offset_key: Option<OptionalPath>,
    /// The minimum interval between searches for files, in milliseconds.
    #[serde(default = "cooldown", alias = "glob_minimum_cooldown")]
    pub glob_minimum_cooldown_ms: u64,
    /// The strategy for identifying files.
    #[serde(default, alias = "fingerprinting")]
    pub fingerprint: Fingerprint,
    /// Whether to suppress errors for files that vanish before they are opened.
    #[serde(default)]
    pub ignore_not_found: bool,
    /// Old form of `multiline`: the pattern of a first line.
    #[serde(default)]
    pub message_start_indicator: Option<String>,
    /// Old form of `multiline.timeout_ms`.
    #[serde(default = "multi_line_timeout")]
    pub multi_line_timeout: u64,
    /// Rules for joining lines into one event.
    #[serde(default)]
    pub multiline: Option<MultilineConfig>,
    /// Bytes read from one file before switching to the next. If unset, or if only one file has data, a larger amount
    /// is used, which is the same for every file.
    #[serde(default)]
    pub max_read_bytes: Option<usize>,
    /// Whether to finish older files before reading newer ones.
    #[serde(default)]
    pub oldest_first: bool,
    /// Deletes a file once it is fully read and has not changed for this many seconds.
    #[serde(default, alias = "remove_after")]
    pub remove_after_secs: Option<u64>,
    /// The line terminator.
    #[serde(default = "line_delimiter")]
    pub line_delimiter: String,
    /// The character set of the files.
    #[serde(default)]
    pub encoding: Option<EncodingConfig>,
    /// Whether checkpoints wait for delivery. Applied by the pipeline.
    #[serde(default)]
    pub acknowledgements: Acknowledgements,
    /// Vector's newer event layout. Only `false` is supported.
    #[serde(default)]
    pub log_namespace: Option<bool>,
    /// Options of the source's own metrics.
    #[serde(default)]
    pub internal_metrics: InternalMetricsOptions,
    /// Seconds to keep reading a file that no longer matches any glob.
    #[serde(default)]
    pub rotate_wait_secs: Option<u64>,
}

fn file_key() -> OptionalPath {
    OptionalPath::field("file")
}

fn max_line_bytes() -> usize {
    102_400
}

fn cooldown() -> u64 {
    1000
}

fn multi_line_timeout() -> u64 {
    1000
}

fn line_delimiter() -> String {
    "\n".to_owned()
}

/// The starting position in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReadFrom {
    /// At the first byte.
    #[default]
    Beginning,
    /// After the last byte.
    End,
}

/// The strategy for identifying files. A file is always keyed by device, inode and first bytes; the strategy decides
/// whether copies count as the same content.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(tag = "strategy", rename_all = "snake_case")]
pub enum Fingerprint {
    /// By content: copies (copytruncate, gzip) are not reread, and a file is not read until it has `lines` lines.
    Checksum {
        /// Leading bytes to skip when counting lines.
        #[serde(default)]
        ignored_header_bytes: usize,
        /// The minimum number of lines.
        #[serde(default = "one")]
        lines: usize,
    },
    /// By device and inode: a copy is a different file.
    #[serde(rename = "device_and_inode")]
    DevInode,
}

fn one() -> usize {
    1
}

impl Default for Fingerprint {
    fn default() -> Self {
        Fingerprint::Checksum {
            ignored_header_bytes: 0,
            lines: 1,
        }
    }
}

/// The character set of files.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EncodingConfig {
    /// A label of the Encoding Standard: `utf-16le`, `windows-1252`.
    pub charset: String,
}

/// Options of the source's own metrics.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InternalMetricsOptions {
    /// Whether metrics carry the file's path.
    #[serde(default)]
    pub include_file_tag: bool,
}
