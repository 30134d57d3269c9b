//! Finds the current name of a renamed session, for its own programs and clients. For others its old name is free.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use qd_os::socket::pinned_by;

use crate::{
    SocketDir,
    discovery::{Discovered, is_session, sockets_in},
};

/// The identity of a session's socket, which a rename keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SocketId {
    inode: u64,
    bound_at: SystemTime,
}

impl SocketId {
    pub(crate) fn from_path(path: &Path) -> Option<Self> {
        let file = path.metadata().ok()?;
        Some(Self {
            inode: file.ino(),
            bound_at: file.modified().ok()?,
        })
    }
}

/// Lists the links that lead to a socket from its former names.
pub(crate) fn links_to(socket: &Path) -> Vec<PathBuf> {
    let entries = socket.parent().into_iter().flat_map(fs::read_dir).flatten().flatten();
    let paths = entries.map(|entry| entry.path());
    paths
        .filter(|path| fs::read_link(path).is_ok_and(|to| to == socket))
        .collect()
}

impl SocketDir {
    /// Returns the name of the session that was last called `former`, unless another one has claimed that since.
    #[must_use]
    pub fn renamed_to(&self, former: &str) -> Option<String> {
        let target = fs::read_link(self.socket(former)).ok()?;
        let name = target.file_name()?.to_str()?.strip_suffix(".sock")?;
        (target == self.socket(name)).then(|| name.to_owned())
    }

    /// Returns the identity of a session's socket, if that is in this directory.
    #[must_use]
    pub fn socket_id(&self, name: &str) -> Option<SocketId> {
        SocketId::from_path(&self.socket(name))
    }

    /// Returns the name that a socket of this directory has now.
    #[must_use]
    pub fn name_of_socket(&self, id: SocketId) -> Option<String> {
        sockets_in(&self.dir).find_map(|(name, path)| (SocketId::from_path(&path) == Some(id)).then_some(name))
    }

    /// Returns the name of the session whose holder has this process ID.
    #[must_use]
    pub fn name_of_holder(&self, holder: u32) -> Option<String> {
        let pin = pinned_by(holder).ok()?.into_iter().find(is_session)?;
        if self.socket_id(&pin.name) == Some(SocketId::from_path(&pin.proc_path)?) {
            return Some(pin.name);
        }
        // The file was removed, and only the server has the socket that replaced it.
        Discovered::scan(self.paths.as_ref()?).names_by_holder.remove(&holder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_name_never_leads_to_the_session_that_took_a_later_one() {
        let tmp = tempfile::tempdir().unwrap();
        let dir = SocketDir::open(tmp.path()).unwrap();
        let mut claim = dir.claim("a").unwrap();
        let id = dir.socket_id("a").unwrap();
        claim.rename(&dir, "b").unwrap();
        claim.rename(&dir, "c").unwrap();
        let _other = dir.claim("b").unwrap();
        assert_eq!(dir.renamed_to("a").as_deref(), Some("c"));
        assert_eq!(dir.renamed_to("b"), None);
        assert_eq!(dir.name_of_socket(id).as_deref(), Some("c"));
    }
}
