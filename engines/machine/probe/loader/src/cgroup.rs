//! Finds a cgroup's directory and the IDs by which the kernel knows it.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use crate::LoadError;

/// The order in which v1 hierarchies are searched for a path without a mount point. Others come after these.
const PREFERRED_CONTROLLERS: [&str; 3] = ["memory", "cpu", "pids"];

/// A cgroup that existed when it was looked up.
#[derive(Debug)]
pub struct Cgroup {
    pub(crate) directory: PathBuf,
    pub(crate) id: u64,
    /// The ID of the v1 hierarchy, or 0 for v2.
    pub(crate) hierarchy: u32,
}

#[derive(Debug, PartialEq)]
struct Mount {
    directory: PathBuf,
    /// `None` for a v1 hierarchy without a controller, which a task's `css_set` has no pointer to.
    hierarchy: Option<u32>,
    rank: usize,
}

impl Cgroup {
    /// Accepts a directory of a cgroup file system, or a path as in `/proc/PID/cgroup`.
    pub fn find(path: &Path) -> Result<Self, LoadError> {
        let read = |file| match fs::read(file) {
            Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) => Err(LoadError::failed(format!("read {file}"), &error)),
        };
        let mounts = mounts(&read("/proc/self/mounts")?, &read("/proc/self/cgroup")?);
        let direct = mounts.iter().filter(|mount| path.starts_with(&mount.directory));
        let relative = path.strip_prefix("/").unwrap_or(path);
        let found = direct
            .map(|mount| (mount, path.to_owned()))
            .chain(mounts.iter().map(|mount| (mount, mount.directory.join(relative))))
            .find_map(|(mount, directory)| {
                let (own, root) = (fs::metadata(&directory).ok()?, fs::metadata(&mount.directory).ok()?);
                (own.is_dir() && own.dev() == root.dev()).then(|| (mount.hierarchy, directory, own.ino()))
            });
        let (hierarchy, directory, id) =
            found.ok_or_else(|| LoadError::Target(format!("cgroup {} not found", path.display())))?;
        let hierarchy = hierarchy.ok_or_else(|| {
            LoadError::Unsupported(format!(
                "{} is in a cgroup v1 hierarchy without a controller; use cgroup v2 or a controller's hierarchy",
                directory.display()
            ))
        })?;
        Ok(Self {
            directory,
            id,
            hierarchy,
        })
    }

    /// Opens the directory, for attaching a program. Only cgroup v2 has such hooks.
    pub fn open(&self) -> Result<fs::File, LoadError> {
        let directory = self.directory.display();
        if self.hierarchy != 0 {
            return Err(LoadError::Unsupported(format!(
                "{directory} is in a cgroup v1 hierarchy, and programs attach only to cgroup v2"
            )));
        }
        fs::File::open(&self.directory).map_err(|error| LoadError::failed(format!("open {directory}"), &error))
    }

    /// Returns false once the cgroup has been removed, even if another one has its path.
    pub fn exists(&self) -> bool {
        fs::metadata(&self.directory).is_ok_and(|metadata| metadata.ino() == self.id)
    }
}

/// Returns the cgroup mounts in the order of preference.
fn mounts(mount_table: &str, own_cgroups: &str) -> Vec<Mount> {
    let parse = |line: &str| {
        let [_, directory, kind, options, ..] = line.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let has = |controller: &str| options.split(',').any(|option| option == controller);
        let hierarchy_id = |line: &str| {
            let mut fields = line.split(':');
            let (id, mut controllers) = (fields.next()?.parse().ok()?, fields.next()?.split(','));
            controllers
                .any(|name| !name.starts_with("name=") && has(name))
                .then_some(id)
        };
        let (hierarchy, rank) = match kind {
            "cgroup2" => (Some(0), 0),
            "cgroup" => {
                let preferred = PREFERRED_CONTROLLERS.into_iter().position(has);
                let rank = 1 + preferred.unwrap_or(PREFERRED_CONTROLLERS.len());
                (own_cgroups.lines().find_map(hierarchy_id), rank)
            }
            _ => return None,
        };
        let directory = directory.replace("\\040", " ").into();
        Some(Mount {
            directory,
            hierarchy,
            rank,
        })
    };
    let mut mounts: Vec<_> = mount_table.lines().filter_map(parse).collect();
    mounts.sort_by_key(|mount| (mount.hierarchy.is_none(), mount.rank));
    mounts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hybrid_mounts_get_their_hierarchy_ids() {
        let table = "tmpfs /c tmpfs rw 0 0\ncgroup /c/systemd cgroup rw,xattr,name=systemd 0 0\n\
            cgroup /c/cpu,cpuacct cgroup rw,cpu,cpuacct 0 0\ncgroup /c/memory cgroup rw,memory 0 0\n\
            cgroup2 /c/unified cgroup2 rw 0 0\n";
        let own = "9:name=systemd:/\n4:memory:/a:b\n2:cpu,cpuacct:/\n0::/\n";
        let found = mounts(table, own);
        let found: Vec<_> = found
            .iter()
            .map(|m| (m.directory.to_str().unwrap(), m.hierarchy))
            .collect();
        let expected = [
            ("/c/unified", Some(0)),
            ("/c/memory", Some(4)),
            ("/c/cpu,cpuacct", Some(2)),
            ("/c/systemd", None),
        ];
        assert_eq!(found, expected);
    }
}
