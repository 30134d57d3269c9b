//! The rules by which local logs are read, for readers of other hosts' logs that must give the same results.

use std::path::Path;

use encoding_rs::Encoding;
use qd_logs_entry::decode;
use qd_logs_source::FileId;
pub use qd_logs_source::journal::journal_omission;

pub use crate::directory::is_log;
pub use crate::journal::journal_text;
pub use crate::origin::{HostZone, denied_directories_script, modified_script, parent_patterns, parse_modified};
use crate::{Tail, View, rotation};

/// Returns whether a file that starts with `head` is read as UTF-16. `label` names the encoding that the user chose.
pub fn is_utf16(head: &[u8], label: Option<&str>) -> bool {
    let chosen = label.and_then(|label| Encoding::for_label(label.as_bytes()));
    decode::encoding(head, chosen).is_ok_and(|encoding| encoding.is_some_and(decode::is_utf16))
}

/// Returns the first bytes of a file's unpacked text, to compare with [`TailPosition::head`].
pub fn read_head(path: &Path) -> Vec<u8> {
    rotation::read_head(path, None)
}

/// The position of a [`Tail`] in a file.
#[derive(Debug, Clone)]
pub struct TailPosition {
    /// The source's ID.
    pub source: u32,
    /// The number of its truncations.
    pub generation: u32,
    /// Its name when it was opened.
    pub name: String,
    /// Its device and inode.
    pub identity: FileId,
    /// Its first bytes.
    pub head: Vec<u8>,
    /// The offset of the first unread line.
    pub offset: u64,
}

impl View {
    /// Returns the positions of this view's tail in plain files and their rotated copies.
    pub fn tail_positions(&self, tail: &Tail) -> Vec<TailPosition> {
        let sources = self.shared().sources.all();
        let files = sources
            .iter()
            .filter(|source| source.is_in_place() || source.copied.is_some());
        Vec::from_iter(files.filter_map(|source| {
            let ((generation, offset), head) = (tail.next_offset(source)?, source.head());
            (source.index().generation == generation).then(|| TailPosition {
                source: source.id,
                generation,
                name: source.name.clone(),
                identity: source.identity(),
                head,
                offset,
            })
        }))
    }
}
