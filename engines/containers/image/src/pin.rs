//! Keeps the images of stopped containers, which have no process that could hold a lock.
//!
//! A pin is a symbolic link to the container's record. It lapses with that file, so a crash leaves nothing to clean up.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use qd_os::private;
use serde_json::Value;

use crate::{Context, Result, Rootfs, reference::Digest, store::children};

const PINS: &str = "pins";

fn pin_path(root: &Path, record: &Path) -> PathBuf {
    let image_dir = root.ancestors().nth(2).unwrap_or(root);
    let name = Digest::from_data(record.as_os_str().as_encoded_bytes());
    image_dir.join(PINS).join(name.hex())
}

impl Rootfs {
    /// Keeps the image for as long as a container's record exists, which must be created before this value is dropped.
    /// `record` is the absolute path of a JSON file whose `name` identifies the container in messages.
    pub fn pin(&self, record: &Path) -> Result<()> {
        let path = pin_path(self.path(), record);
        let create = || {
            private::create_dir_all(path.parent().unwrap_or(&path))?;
            match std::os::unix::fs::symlink(record, &path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
                other => other,
            }
        };
        create().context("create", &path)
    }

    /// Removes the pin of a deleted record from the directory that [`Rootfs::path`] returned.
    pub fn unpin(root: &Path, record: &Path) {
        if root.is_absolute() {
            let _lapses_anyway = fs::remove_file(pin_path(root, record));
        }
    }
}

fn read_record(path: &Path) -> Value {
    let data = fs::read(path).unwrap_or_default();
    serde_json::from_slice(&data).unwrap_or_default()
}

/// Returns the name of a container that needs the image in `image_dir`. The caller holds the image's exclusive lock.
pub(crate) fn find_container(image_dir: &Path) -> Result<Option<String>> {
    // A record that cannot be checked may exist.
    let pinned = children(&image_dir.join(PINS))?
        .into_iter()
        .find(|pin| pin.try_exists().unwrap_or(true));
    let record = pinned.map(|pin| fs::read_link(&pin).unwrap_or(pin));
    let record = record.or_else(|| find_unpinned(&default_containers()?, image_dir));
    Ok(record.map(|path| match read_record(&path)["name"].as_str() {
        Some(name) => name.to_owned(),
        None => path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
    }))
}

fn default_containers() -> Option<PathBuf> {
    Some(qd_os::xdg::STATE.find_or_home()?.join("quarterdeck/containers"))
}

/// Searches the records in `containers`, because earlier releases created containers without pins.
fn find_unpinned(containers: &Path, image_dir: &Path) -> Option<PathBuf> {
    let image_dir = fs::canonicalize(image_dir).ok()?;
    let mut records = children(containers).ok()?;
    records.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    records.into_iter().find(|path| {
        let root = read_record(path)["image_root"]
            .as_str()
            .and_then(|root| fs::canonicalize(root).ok());
        root.is_some_and(|root| root.starts_with(&image_dir))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_without_a_pin_is_found_by_its_record() {
        let dir = tempfile::tempdir().unwrap();
        let [used, unused, record] = ["used", "unused", "db.json"].map(|name| dir.path().join(name));
        let root = used.join("unpacked-0/rootfs");
        fs::create_dir_all(&root).unwrap();
        fs::create_dir(&unused).unwrap();
        fs::write(dir.path().join("damaged.json"), "{").unwrap();
        fs::write(&record, serde_json::json!({"image_root": root.to_str()}).to_string()).unwrap();
        assert_eq!(find_unpinned(dir.path(), &used), Some(record));
        assert_eq!(find_unpinned(dir.path(), &unused), None);
    }
}
