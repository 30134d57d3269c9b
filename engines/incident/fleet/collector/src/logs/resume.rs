//! Finds what logs have gained since a checkpoint, also if they were rotated meanwhile.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    fs::Metadata,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use qd_logs_view::remote::{TailPosition, read_head};

use super::is_compressed;
use crate::protocol::{Checkpoint, FilePosition};

impl From<TailPosition> for FilePosition {
    fn from(position: TailPosition) -> Self {
        Self {
            path: position.name,
            inode: position.identity.inode,
            head_bytes: position.head.len(),
            head_crc: crc32c::crc32c(&position.head),
            offset: position.offset,
            is_rotated: false,
        }
    }
}

fn is_rotation_of(path: &Path, log: &Path) -> bool {
    qd_logs_source::is_rotation_of(&path.to_string_lossy(), &log.to_string_lossy())
}

struct Candidate {
    path: PathBuf,
    info: Metadata,
    head: Vec<u8>,
    is_archive: bool,
    /// The offset up to which it was read, if it is known.
    offset: Option<u64>,
}

impl Candidate {
    fn has_content(&self, position: &FilePosition) -> bool {
        self.head.get(..position.head_bytes).map(crc32c::crc32c) == Some(position.head_crc)
            && (self.is_archive || self.info.len() >= position.offset)
    }

    fn is_original(&self, position: &FilePosition) -> bool {
        !self.is_archive && self.info.ino() == position.inode && self.has_content(position)
    }

    fn is_copy(&self, position: &FilePosition) -> bool {
        let log = Path::new(
            position
                .path
                .trim_end_matches(|c: char| c.is_ascii_digit())
                .trim_end_matches('.'),
        );
        let known = Path::new(&position.path);
        (self.path == known || is_rotation_of(&self.path, known) || is_rotation_of(&self.path, log))
            && self.has_content(position)
    }
}

/// Returns the files with their rotated copies, each once.
fn candidates(checkpoint: &Checkpoint, files: &[PathBuf]) -> Vec<Candidate> {
    let known = checkpoint.files.iter().map(|file| Path::new(&file.path));
    let logs = BTreeSet::from_iter(known.chain(files.iter().map(PathBuf::as_path)));
    let directories = BTreeSet::from_iter(logs.iter().filter_map(|log| log.parent()));
    let siblings = directories
        .into_iter()
        .flat_map(std::fs::read_dir)
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let rotated = siblings.filter(|path| logs.iter().any(|log| is_rotation_of(path, log)));
    let mut seen = HashSet::new();
    Vec::from_iter(files.iter().cloned().chain(rotated).filter_map(|path| {
        let (info, is_archive) = (path.metadata().ok()?, is_compressed(&path.to_string_lossy()));
        // An archive is incomplete while the file from which it is compressed exists.
        let is_complete = !is_archive || !path.with_extension("").exists();
        (info.is_file() && is_complete && seen.insert((info.dev(), info.ino()))).then(|| Candidate {
            head: read_head(&path),
            path,
            info,
            is_archive,
            offset: None,
        })
    }))
}

/// Returns the files that may have unread lines, each with the offset of the first.
pub(super) fn unread_files(
    checkpoint: &Checkpoint,
    files: &[PathBuf],
    omissions: &mut Vec<String>,
) -> HashMap<String, u64> {
    let (mut all, mut moved) = (candidates(checkpoint, files), Vec::new());
    for position in checkpoint.files.iter().filter(|position| position.offset > 0) {
        match all.iter_mut().find(|file| file.is_original(position)) {
            Some(file) => file.offset = file.offset.max(Some(position.offset)),
            None => moved.push(position),
        }
    }
    for file in all.iter_mut().filter(|file| file.offset.is_none()) {
        file.offset = moved.iter().filter(|it| file.is_copy(it)).map(|it| it.offset).max();
    }
    let lost = moved
        .iter()
        .filter(|it| !it.is_rotated && !all.iter().any(|file| file.is_copy(it)));
    omissions.extend(lost.map(|position| gap_note(&position.path)));
    let is_known = |path: &Path| checkpoint.files.iter().any(|known| path == Path::new(&known.path));
    HashMap::from_iter(all.iter().filter_map(|file| {
        let modified = file
            .info
            .mtime()
            .saturating_mul(1_000_000_000)
            .saturating_add(file.info.mtime_nsec());
        // A sibling such as `app-2.log` may be another log, so it counts only if a followed file has moved.
        let is_rotated = |known: &FilePosition| {
            let log = Path::new(&known.path);
            !known.is_rotated
                && is_rotation_of(&file.path, log)
                && !all.iter().any(|it| it.path == log && it.is_original(known))
        };
        let is_wanted = || files.contains(&file.path) || checkpoint.files.iter().any(is_rotated);
        let is_new = || !file.is_archive && is_known(&file.path) || modified >= checkpoint.new_since.0 && is_wanted();
        let offset = file.offset.or_else(|| is_new().then_some(0))?;
        (file.is_archive || offset < file.info.len()).then(|| (file.path.display().to_string(), offset))
    }))
}

/// Returns the omission for a log whose last position was not found after a lost connection.
pub fn gap_note(path: &str) -> String {
    format!("{path} was truncated or replaced while the connection was lost: lines may be missing")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_found_after_each_kind_of_rotation() {
        for (script, expected, gaps) in [
            ("echo other >a-2.log", "", 0),
            ("echo b >>a.log", "a.log:4", 0),
            (
                "echo b >>a.log; cp a.log a.log.1; echo longer >a.log",
                "a.log.1:4 a.log:0",
                0,
            ),
            ("mv a.log a.log.1; echo one >a.log", "a.log:0", 0),
            (
                "gzip <a.log >a.log.2.gz; echo b >a.log.1; echo c >a.log",
                "a.log.1:0 a.log.2.gz:4 a.log:0",
                0,
            ),
            ("echo longer >a.log", "a.log:0", 1),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let (log, mut omissions) = (dir.path().join("a.log"), Vec::new());
            std::fs::write(&log, "one\n").unwrap();
            let position = FilePosition {
                path: log.display().to_string(),
                inode: log.metadata().unwrap().ino(),
                head_bytes: 4,
                head_crc: crc32c::crc32c(b"one\n"),
                offset: 4,
                is_rotated: false,
            };
            let status = std::process::Command::new("sh")
                .args(["-ec", script])
                .current_dir(&dir)
                .status();
            assert!(status.unwrap().success());
            let checkpoint = Checkpoint {
                files: vec![position],
                ..Checkpoint::default()
            };
            let unread = unread_files(&checkpoint, &[log], &mut omissions).into_iter();
            let mut found =
                Vec::from_iter(unread.map(|(path, offset)| format!("{}:{offset}", path.rsplit('/').next().unwrap())));
            found.sort();
            assert_eq!(
                (found.join(" ").as_str(), omissions.len()),
                (expected, gaps),
                "{script}"
            );
        }
    }
}
