//! The changes that systemd makes to a service's view of the file systems.

use serde::{Deserialize, Serialize};

const HOME_DIRECTORIES: [&str; 3] = ["/home", "/root", "/run/user"];

/// A directory that systemd creates before the start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnitDirectory {
    pub(crate) path: String,
    pub(crate) mode: u32,
}

/// A path that is mounted on another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bind {
    pub(crate) source: String,
    pub(crate) destination: String,
}

/// The paths that a unit adds, protects and hides.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnitView {
    pub(crate) directories: Vec<UnitDirectory>,
    pub(crate) binds: Vec<Bind>,
    pub(crate) read_only: Vec<String>,
    /// The exceptions below the read-only paths.
    pub(crate) writable: Vec<String>,
    pub(crate) hidden: Vec<String>,
}

fn owned<'a>(paths: &'a [&str]) -> impl Iterator<Item = String> + use<'a> {
    paths.iter().map(|path| (*path).to_owned())
}

impl UnitView {
    /// Adds the paths of `ProtectSystem=` and `ProtectHome=`, and the exceptions that systemd makes by itself.
    pub(super) fn protect(&mut self, system: Option<&str>, home: Option<&str>, has_private_tmp: bool) {
        self.read_only.extend(owned(match system {
            None => &[],
            Some("strict") => &["/"],
            Some("full") => &["/usr", "/boot", "/etc"],
            Some(_) => &["/usr", "/boot"],
        }));
        match home {
            None => self.writable.extend(owned(&HOME_DIRECTORIES)),
            Some("read-only") => self.read_only.extend(owned(&HOME_DIRECTORIES)),
            Some(_) => self.hidden.extend(owned(&HOME_DIRECTORIES)),
        }
        self.writable.extend(owned(&["/dev/shm"]));
        self.writable
            .extend(owned(&["/tmp", "/var/tmp"]).filter(|_| has_private_tmp));
        self.writable
            .extend(self.directories.iter().map(|directory| directory.path.clone()));
        self.writable
            .extend(self.binds.iter().map(|bind| bind.destination.clone()));
    }
}
