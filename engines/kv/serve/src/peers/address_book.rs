//! `peers-N`: the last address of each node that node N has been connected to, as lines of `ID ADDRESS`.
//!
//! It is beside the node's directory, so it still shows that the node has a cluster after that was deleted.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use qd_kv_model::NodeId;
use qd_os::atomic::{self, Fsync};

/// The addresses that a node dials after a restart, in addition to those of `--join`.
#[derive(Debug)]
pub struct AddressBook {
    path: PathBuf,
    pub(super) entries: BTreeMap<NodeId, String>,
}

impl AddressBook {
    /// Reads the addresses of `node` from a cluster's directory. They are only hints, so errors are ignored.
    pub fn load(root: &Path, node: NodeId) -> Self {
        let path = root.join(format!("peers-{node}"));
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let pairs = text.lines().filter_map(|line| line.split_once(' '));
        let entries = pairs.filter_map(|(id, address)| Some((id.parse().ok()?, address.trim().to_owned())));
        Self {
            entries: entries.collect(),
            path,
        }
    }

    /// Returns the addresses in order of node ID.
    pub fn addresses(&self) -> Vec<String> {
        self.entries.values().cloned().collect()
    }

    /// Forgets all addresses.
    pub fn clear(self) -> io::Result<()> {
        match std::fs::remove_file(self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    pub(super) fn insert(&mut self, node: NodeId, address: &str) -> io::Result<()> {
        if self.entries.insert(node, address.to_owned()).as_deref() == Some(address) {
            return Ok(());
        }
        let text = String::from_iter(self.entries.iter().map(|(node, address)| format!("{node} {address}\n")));
        atomic::write(
            &self.path,
            self.path.with_extension("new"),
            text.as_bytes(),
            Fsync::FileAndDirectory,
        )
    }
}
