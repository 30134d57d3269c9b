//! `SnapshotCreateParams` and `SnapshotLoadParams`.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::model::Fault;
use crate::model::config::HugePages;

/// The kind of snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotType {
    /// All of guest memory.
    #[default]
    Full,
    /// Only the pages written since the last snapshot.
    Diff,
}

/// `PUT /snapshot/create`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Create {
    /// The kind of snapshot.
    #[serde(default)]
    pub snapshot_type: SnapshotType,
    /// The file that gets the machine's state.
    pub snapshot_path: String,
    /// The file that gets its memory.
    pub mem_file_path: String,
}

/// The memory backend of a restored machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackendType {
    /// A file that is mapped.
    File,
    /// A userfaultfd page fault handler on a Unix socket.
    Uffd,
}

/// The source of a restored machine's memory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemBackend {
    /// The file or the socket.
    pub backend_path: String,
    /// The kind of backend.
    pub backend_type: BackendType,
}

/// Another tap for an interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkOverride {
    /// The interface.
    pub iface_id: String,
    /// The tap.
    pub host_dev_name: String,
}

/// Another socket for vsock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VsockOverride {
    /// The socket.
    pub uds_path: String,
}

/// `PUT /snapshot/load`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Load {
    /// The file with the machine's state.
    pub snapshot_path: String,
    /// The memory backend.
    pub mem_backend: Option<MemBackend>,
    /// The memory file. An older alternative to `mem_backend`.
    pub mem_file_path: Option<String>,
    /// The older name of `track_dirty_pages`.
    #[serde(default)]
    pub enable_diff_snapshots: bool,
    /// Whether dirty pages are tracked.
    #[serde(default)]
    pub track_dirty_pages: bool,
    /// Whether the machine runs at once.
    #[serde(default)]
    pub resume_vm: bool,
    /// Other taps.
    #[serde(default)]
    pub network_overrides: Vec<NetworkOverride>,
    /// Another socket for vsock.
    pub vsock_override: Option<VsockOverride>,
    /// Whether the guest's clock advances by the time since the snapshot.
    #[serde(default)]
    pub clock_realtime: bool,
    /// The pages of guest memory. `None`, which the API calls `Snapshot`, keeps the setting of the snapshot.
    #[serde(default, deserialize_with = "huge_pages")]
    pub huge_pages: Option<HugePages>,
    /// Other backing files, by drive id. Not part of the API.
    #[serde(skip)]
    pub drive_overrides: std::collections::BTreeMap<String, String>,
    /// What `PUT /serial` configured before the load; a snapshot's own setting is not restored. Not part of the
    /// request.
    #[serde(skip)]
    pub serial: Option<crate::model::config::Serial>,
}

fn huge_pages<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<HugePages>, D::Error> {
    match Value::deserialize(deserializer)? {
        value if value == "Snapshot" => Ok(None),
        value => serde_json::from_value(value).map_err(serde::de::Error::custom),
    }
}

impl Load {
    /// Returns the memory backend from `mem_backend` or `mem_file_path`. Fails if neither or both are set.
    pub fn memory(&self) -> Result<MemBackend, Fault> {
        match (&self.mem_backend, &self.mem_file_path) {
            (Some(b), None) => Ok(b.clone()),
            (None, Some(path)) => Ok(MemBackend {
                backend_path: path.clone(),
                backend_type: BackendType::File,
            }),
            (None, None) => Err(Fault::Json(
                "missing field: either `mem_backend` or `mem_file_path` is required".to_owned(),
            )),
            (Some(_), Some(_)) => Err(Fault::Json(
                "too many fields: either `mem_backend` or `mem_file_path` exclusively is required".to_owned(),
            )),
        }
    }

    /// Returns whether dirty page tracking is enabled under either field name.
    pub fn dirty(&self) -> bool {
        self.track_dirty_pages || self.enable_diff_snapshots
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_request_chooses_the_clock_and_the_pages() {
        let parse = |options: &str| serde_json::from_str::<Load>(&format!(r#"{{"snapshot_path": "s", {options}}}"#));
        let load = parse(r#""clock_realtime": true, "huge_pages": "Snapshot""#).unwrap();
        assert!(load.clock_realtime);
        assert_eq!(load.huge_pages, None);
        assert_eq!(
            parse(r#""huge_pages": "2M""#).unwrap().huge_pages,
            Some(HugePages::TwoMiB)
        );
        assert!(parse(r#""huge_pages": "1G""#).is_err());
    }
}
