//! The cluster ID file in a cluster's data directory.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use qd_os::atomic::{self, Fsync};

/// An error in reading or creating the cluster ID file.
#[derive(Debug, thiserror::Error)]
pub enum ClusterDirError {
    /// The file cannot be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file does not contain a valid ID.
    #[error("{}: invalid cluster ID {found:?}; if this is a cluster's directory, restore the ID, which a node names in its error when the ID is wrong", path.display())]
    Number {
        /// The file.
        path: PathBuf,
        /// The start of its content.
        found: String,
    },
}

/// Returns the cluster ID stored in a directory. A new directory gets `wanted`, or a random ID.
/// Fails if the file cannot be read or written, or is invalid.
pub fn load_cluster_id(root: &Path, wanted: Option<u64>) -> Result<u64, ClusterDirError> {
    let path = root.join("cluster");
    let err = |source| ClusterDirError::File {
        path: path.clone(),
        source,
    };
    match std::fs::read_to_string(&path) {
        Ok(text) => match text.trim().parse() {
            Ok(n) if n > 0 => return Ok(n),
            _ => {
                return Err(ClusterDirError::Number {
                    path,
                    found: text.chars().take(40).collect(),
                });
            }
        },
        Err(e) if e.kind() == ErrorKind::NotFound => {}
        Err(e) => return Err(err(e)),
    }
    let mut hasher = RandomState::new().build_hasher();
    hasher.write_u32(std::process::id());
    // Some clients store the ID as a signed integer.
    let number = wanted.unwrap_or((hasher.finish() >> 1).max(1));
    qd_os::private::create_dir_all(root).map_err(err)?;
    let text = format!("{number}\n");
    atomic::write(
        &path,
        root.join("cluster.new"),
        text.as_bytes(),
        Fsync::FileAndDirectory,
    )
    .map_err(err)?;
    Ok(number)
}

impl crate::Cluster {
    /// Fails if the data directory was removed or replaced: the nodes would acknowledge writes to unreachable files.
    pub fn check_directory(&self) -> Result<(), ClusterDirError> {
        let path = self.settings().root.join("cluster");
        match std::fs::read_to_string(&path) {
            Ok(id) if id.trim().parse() != Ok(self.settings().cluster) => {
                let source = std::io::Error::other("the cluster ID has changed");
                Err(ClusterDirError::File { path, source })
            }
            Err(source) if source.kind() == std::io::ErrorKind::NotFound => Err(ClusterDirError::File { path, source }),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_keeps_its_number() {
        let tmp = tempfile::tempdir().unwrap();
        let root = tmp.path().join("a/b");
        let n = load_cluster_id(&root, None).unwrap();
        assert_eq!(load_cluster_id(&root, Some(7)).unwrap(), n);
        std::fs::write(root.join("cluster"), "none").unwrap();
        assert!(load_cluster_id(&root, None).unwrap_err().to_string().contains("none"));
    }
}
