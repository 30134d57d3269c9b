//! Tests that an instance keeps its guest's drives and input.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use serde_json::json;

use crate::{Instance, LifecycleState, QuickConfig, Settings, api, model::Action, snapshots};

/// A running demo guest with the writable drive `data` and the read-only drive `base`.
struct Guest {
    dir: tempfile::TempDir,
    instance: Arc<Instance>,
}

fn instance() -> Arc<Instance> {
    Instance::new(Settings::new("vm", Arc::new(|| ())))
}

impl Guest {
    fn boot() -> Option<Self> {
        qd_vm::host().map_err(qd_test_support::skip).ok()?;
        crate::Demo::new().map_err(qd_test_support::skip).ok()?;
        let guest = Self {
            dir: tempfile::tempdir().unwrap(),
            instance: instance(),
        };
        let config = QuickConfig {
            kernel: guest.replace("kernel", qd_vm_guest::demo().unwrap()),
            drives: vec![guest.replace("data", b"data"), guest.replace("base", b"base") + ":ro"],
            memory: Some("32".to_owned()),
            ..QuickConfig::default()
        };
        guest.instance.configure(config.config().unwrap()).unwrap();
        guest.instance.act(Action::Start).unwrap();
        Some(guest)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Renames a new file into place, and returns its path.
    fn replace(&self, name: &str, content: &[u8]) -> String {
        fs::write(self.path("new"), content).unwrap();
        fs::rename(self.path("new"), self.path(name)).unwrap();
        self.path(name).display().to_string()
    }

    /// Restores a snapshot, and returns the contents of the clone's drives.
    fn restore(&self, name: &str) -> Result<Vec<String>, String> {
        let clone = instance();
        snapshots::restore(&self.path(name), &[], &clone)?;
        let paths = clone.config().drives.into_iter().filter_map(|drive| drive.path_on_host);
        let contents = paths.map(|path| fs::read_to_string(path).unwrap()).collect();
        clone.kill();
        Ok(contents)
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        self.instance.kill();
    }
}

#[test]
fn a_snapshot_holds_the_open_files_after_their_paths_were_replaced() {
    let Some(guest) = Guest::boot() else { return };
    guest.replace("data", b"rebuilt");
    guest.replace("base", b"rebuilt");
    snapshots::write(&guest.path("saved"), &guest.instance).unwrap();
    assert_eq!(guest.instance.life(), LifecycleState::Running);
    assert_eq!(guest.restore("saved").unwrap(), ["data", "base"]);
}

#[test]
fn a_snapshot_is_not_restored_onto_other_drives() {
    let Some(guest) = Guest::boot() else { return };
    snapshots::write(&guest.path("saved"), &guest.instance).unwrap();
    assert!(!guest.path("saved/drive-drive1").exists());
    assert_eq!(guest.restore("saved").unwrap(), ["data", "base"]);
    guest.replace("base", b"rebuilt");
    assert!(guest.restore("saved").unwrap_err().contains("base was changed"));
    fs::remove_file(guest.path("saved/about.json")).unwrap();
    assert!(guest.restore("saved").unwrap_err().contains("about.json"));
}

#[test]
fn an_update_checks_the_new_file_and_a_rescan_keeps_the_lock() {
    let Some(guest) = Guest::boot() else { return };
    guest.replace("image", b"QFI\xfb\0\0\0\x03");
    for (name, status) in [("image", 400), ("base", 400), ("data", 204)] {
        let body = json!({"drive_id": "drive0", "path_on_host": guest.path(name)}).to_string();
        let response = guest.instance.request("PATCH", "/drives/drive0", Some(body.as_bytes()));
        assert_eq!(response.status, status, "{name}: {response:?}");
        assert!(fs::File::open(guest.path("data")).unwrap().try_lock().is_err());
    }
}

#[tokio::test]
async fn console_input_waits_for_the_guest() {
    let Some(guest) = Guest::boot() else { return };
    guest.instance.act(Action::Pause).unwrap();
    let input = vec![b'a'; 2 << 20];
    let mut unread = input.as_slice();
    let relay = api::join(
        tokio::io::join(&mut unread, tokio::io::sink()),
        Arc::clone(&guest.instance),
    );
    // One poll reads as much as the relay accepts.
    tokio::select! {
        biased;
        () = relay => panic!("all input was read"),
        () = std::future::ready(()) => {}
    }
    assert!(unread.len() < input.len());
    assert_eq!(guest.instance.view().unheard, 0);
}
