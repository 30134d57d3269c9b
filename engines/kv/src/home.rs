//! The directory of a cluster: its number, written once.

use std::fs::File;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

/// Why a directory is no cluster's.
#[derive(Debug, thiserror::Error)]
pub enum HomeError {
    /// It cannot be used.
    #[error("{}: {source}", path.display())]
    File {
        /// What was tried.
        path: PathBuf,
        /// Why not.
        source: std::io::Error,
    },
    /// The file with the number has something else.
    #[error("{}: it should have the number of a cluster and has {found:?}; if the directory is a cluster's, write its number there: the message of a node that refuses names it", path.display())]
    Number {
        /// The file.
        path: PathBuf,
        /// What is in it.
        found: String,
    },
}

/// The number of the cluster that has a directory. A directory that is new gets `wanted`, or a number of chance.
///
/// # Errors
/// When it cannot be read or written.
pub fn cluster_number(root: &Path, wanted: Option<u64>) -> Result<u64, HomeError> {
    let path = root.join("cluster");
    let err = |source| HomeError::File {
        path: path.clone(),
        source,
    };
    match std::fs::read_to_string(&path) {
        Ok(text) => match text.trim().parse() {
            Ok(n) if n > 0 => return Ok(n),
            _ => {
                return Err(HomeError::Number {
                    path,
                    found: text.chars().take(40).collect(),
                });
            }
        },
        Err(e) if e.kind() == ErrorKind::NotFound => {}
        Err(e) => return Err(err(e)),
    }
    let mut chance = RandomState::new().build_hasher();
    chance.write_u32(std::process::id());
    // Some clients keep it in a signed number.
    let number = wanted.unwrap_or((chance.finish() >> 1).max(1));
    qd_os::private::create_dir_all(root).map_err(err)?;
    let new = root.join("cluster.new");
    let write = || -> std::io::Result<()> {
        let mut f = qd_os::private::create(&new)?;
        writeln!(f, "{number}")?;
        f.sync_all()?;
        std::fs::rename(&new, &path)?;
        File::open(root)?.sync_all()
    };
    write().map_err(err)?;
    Ok(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_keeps_its_number() {
        let tmp = tempfile::tempdir().unwrap();
        let root = tmp.path().join("a/b");
        let n = cluster_number(&root, None).unwrap();
        assert_eq!(cluster_number(&root, Some(7)).unwrap(), n);
        std::fs::write(root.join("cluster"), "none").unwrap();
        assert!(cluster_number(&root, None).unwrap_err().to_string().contains("none"));
    }
}
