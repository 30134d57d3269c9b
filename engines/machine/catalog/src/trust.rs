//! Finds the users who can change a file, and so decide what qd reads.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// The kernel's limit on the symbolic links in a path.
const MAX_LINKS: usize = 40;

/// The treatment of a directory such as /tmp, in which everyone can create entries but only replace their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StickyDirectories {
    /// Only its owner counts as a writer.
    Accept,
    /// It counts like any other directory that everyone can write.
    Reject,
}

/// Returns the first part of an absolute path that a group or everyone can write, or whose owner is not trusted.
///
/// It checks the file, the directories above it, and the targets of all links on the way. They are checked from the
/// root down, so no other user can change one afterwards. This can block on a file system.
pub fn find_untrusted_part(
    path: &Path,
    sticky: StickyDirectories,
    is_trusted: &mut dyn FnMut(u32) -> bool,
) -> io::Result<Option<PathBuf>> {
    walk(path, sticky, is_trusted, &mut 0)
}

fn walk(
    path: &Path,
    sticky: StickyDirectories,
    is_trusted: &mut dyn FnMut(u32) -> bool,
    links: &mut usize,
) -> io::Result<Option<PathBuf>> {
    for part in Vec::from_iter(path.ancestors()).into_iter().rev() {
        let metadata = fs::symlink_metadata(part)?;
        let is_sticky = metadata.is_dir() && metadata.mode() & 0o1000 != 0;
        let has_harmless_mode = metadata.is_symlink() || is_sticky && sticky == StickyDirectories::Accept;
        // The group's bits also show whether an ACL lets anyone write.
        let is_shared = metadata.mode() & 0o022 != 0 && !has_harmless_mode;
        if is_shared || !is_trusted(metadata.uid()) {
            return Ok(Some(part.to_owned()));
        }
        if metadata.is_symlink() {
            *links += 1;
            if *links > MAX_LINKS {
                return Err(rustix::io::Errno::LOOP.into());
            }
            let target = part.with_file_name(fs::read_link(part)?);
            if let Some(untrusted) = walk(&target, sticky, is_trusted, links)? {
                return Ok(Some(untrusted));
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_file_that_a_group_can_write_is_not_trusted_even_through_a_link() {
        let directory = tempfile::tempdir_in("/tmp").unwrap();
        let [file, link, cycle] = ["file", "link", "cycle"].map(|name| directory.path().join(name));
        fs::write(&file, "").unwrap();
        symlink("file", &link).unwrap();
        symlink("cycle", &cycle).unwrap();
        let set_mode = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        set_mode(directory.path(), 0o700);
        set_mode(&file, 0o600);
        let find = |path: &Path, sticky| find_untrusted_part(path, sticky, &mut |_| true);
        assert_eq!(find(&link, StickyDirectories::Accept).unwrap(), None);
        assert_eq!(find(&link, StickyDirectories::Reject).unwrap(), Some("/tmp".into()));
        assert!(find(&cycle, StickyDirectories::Accept).is_err());
        let with_foreign_owner = find_untrusted_part(&link, StickyDirectories::Accept, &mut |_| false);
        assert_eq!(with_foreign_owner.unwrap(), Some("/".into()));
        set_mode(&file, 0o660);
        assert_eq!(find(&link, StickyDirectories::Accept).unwrap(), Some(file));
    }
}
