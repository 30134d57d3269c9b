//! Recognises a tree that one thread searches sooner than several. An idle thread of the walk sleeps for a millisecond.

use std::path::{Path, PathBuf};

use crate::flags::low::LowArgs;

const MAX_ENTRIES: usize = 48;
const MAX_BYTES: u64 = 256 << 10;

/// Returns whether `roots` hold few and small files. It reads at most `MAX_ENTRIES` entries, and no ignore rules.
pub(crate) fn is_tiny(roots: &[PathBuf], low: &LowArgs) -> bool {
    // The user's choice stands, and a link or a helper program can make a small file much work.
    let is_plain = low.threads.is_none() && !low.follow && low.pre.is_none() && !low.search_zip;
    let skips_git = !low.hidden && low.globs.is_empty() && low.iglobs.is_empty();
    is_plain && total_bytes(roots, skips_git).is_some_and(|bytes| bytes <= MAX_BYTES)
}

/// Returns the size of all files, or `None` if there are too many, or a root is no directory.
fn total_bytes(roots: &[PathBuf], skips_git: bool) -> Option<u64> {
    let (mut directories, mut files, mut entries) = (roots.to_vec(), Vec::new(), roots.len());
    while let Some(directory) = directories.pop() {
        for entry in Path::read_dir(&directory).ok()? {
            entries += 1;
            let entry = entry.ok().filter(|_| entries <= MAX_ENTRIES)?;
            if !entry.file_type().ok()?.is_dir() {
                files.push(entry);
            } else if !(skips_git && entry.file_name() == ".git") {
                directories.push(entry.path());
            }
        }
    }
    let add = |sum: u64, file: &std::fs::DirEntry| sum.checked_add(file.metadata().ok()?.len());
    files.iter().try_fold(0, add)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn many_or_large_files_are_not_tiny() {
        let dir = tempfile::tempdir().unwrap();
        let (roots, mut low) = ([dir.path().to_owned()], LowArgs::default());
        fs::create_dir_all(dir.path().join("a/.git")).unwrap();
        fs::write(dir.path().join("a/file"), "text").unwrap();
        fs::write(dir.path().join("a/.git/pack"), vec![0; MAX_BYTES as usize]).unwrap();
        assert!(is_tiny(&roots, &low));
        low.hidden = true;
        assert!(!is_tiny(&roots, &low));
        low.hidden = false;
        (0..MAX_ENTRIES).for_each(|n| fs::write(dir.path().join(format!("a/{n}")), "").unwrap());
        assert!(!is_tiny(&roots, &low));
        assert!(!is_tiny(&[dir.path().join("missing")], &low));
    }
}
