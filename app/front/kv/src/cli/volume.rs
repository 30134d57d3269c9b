//! Tells a data directory whose volume is not mounted from a new one, by a record outside that volume.

use std::{
    ffi::OsString,
    fs,
    os::unix::{ffi::OsStringExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use qd_command::{Failure, ResultExt};

/// Returns the root of the file system that has `path`, or its nearest ancestor that exists.
fn mount_point(path: &Path) -> Option<PathBuf> {
    let existing = path.ancestors().find_map(|dir| dir.canonicalize().ok())?;
    let device = |dir: &Path| dir.metadata().map(|found| found.dev()).ok();
    let on_device = existing.ancestors().take_while(|dir| device(dir) == device(&existing));
    on_device.last().map(Path::to_owned)
}

/// The file system on which a data directory was last served.
pub(super) struct VolumeRecord {
    data: PathBuf,
    file: PathBuf,
}

impl VolumeRecord {
    pub(super) fn new(state_dir: &Path, data: &Path) -> Result<Self, Failure> {
        let data = PathBuf::from_iter(std::path::absolute(data).context("invalid --data")?.components());
        let name = data.to_string_lossy().replace('%', "%25").replace('/', "%2F");
        let file = state_dir.join("kv-volumes").join(name);
        Ok(Self { data, file })
    }

    /// Fails if the directory has no store, and is no longer on the recorded file system.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let recorded = fs::read(&self.file).ok().filter(|bytes| !bytes.is_empty());
        match recorded.map(|bytes| PathBuf::from(OsString::from_vec(bytes))) {
            Some(volume) if !qd_kv::has_stores(&self.data) && mount_point(&self.data).as_ref() != Some(&volume) => {
                Err(Failure::failed(format!(
                    "cannot serve {}: it is empty, and its volume {} is not mounted; mount it, or delete {} to start without that data",
                    self.data.display(),
                    volume.display(),
                    self.file.display()
                )))
            }
            _ => Ok(()),
        }
    }

    /// Records the file system, unless the record would be on the same one.
    pub(super) fn save(&self) -> std::io::Result<()> {
        let volume = mount_point(&self.data).filter(|volume| mount_point(&self.file).as_ref() != Some(volume));
        match (volume, self.file.parent()) {
            (Some(volume), Some(dir)) => {
                qd_os::private::create_dir_all(dir)?;
                fs::write(&self.file, volume.into_os_string().into_vec())
            }
            _ if self.file.exists() => fs::remove_file(&self.file),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_directory_is_refused_only_without_its_volume() {
        let state = tempfile::tempdir().unwrap();
        let mount = state.path().join("mnt");
        // The link stands for a mount. Nothing is written through it.
        std::os::unix::fs::symlink("/proc", &mount).unwrap();
        let record = VolumeRecord::new(state.path(), &mount.join("kv")).unwrap();
        record.save().unwrap();
        record.check().unwrap();
        fs::remove_file(&mount).unwrap();
        assert!(
            record
                .check()
                .unwrap_err()
                .to_string()
                .contains("volume /proc is not mounted")
        );
        fs::create_dir_all(mount.join("kv/1")).unwrap();
        fs::write(mount.join("kv/1/kv.db"), "").unwrap();
        record.check().unwrap();
    }
}
