//! The name under which a session stores its engines' data and links its SSH agent.
//!
//! Running programs use those paths, so a renamed session keeps its storage name, and a new session with its old name
//! gets another. A symbolic link records each storage name that may differ from the session's.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crate::files;

#[derive(Clone)]
pub(super) struct StorageNames {
    dir: PathBuf,
}

impl StorageNames {
    pub(super) fn new(state_dir: &Path) -> Self {
        Self {
            dir: state_dir.join("storage-names"),
        }
    }

    /// Returns a session's recorded storage name. Fails if the directory does not respond.
    pub(super) fn find(&self, session: &str) -> io::Result<Option<String>> {
        let (names, session) = (self.clone(), session.to_owned());
        files::with_path(&self.dir, move |_| Ok(names.get(&session)))
    }

    /// Returns a session's storage name: the recorded one, or else one that no other session has. If the directory does
    /// not respond, that is the session's own name.
    pub(super) fn claim(&self, session: &str) -> String {
        let (names, name) = (self.clone(), session.to_owned());
        files::with_path(&self.dir, move |_| Ok(names.get_or_assign(&name))).unwrap_or_else(|_| session.to_owned())
    }

    /// Records that the session with this storage name has been renamed.
    pub(super) fn rename(&self, old: &str, new: &str, storage: &str) {
        let (names, [old, new, storage]) = (self.clone(), [old, new, storage].map(str::to_owned));
        let rename = move |_: &Path| {
            names.set(&new, &storage);
            names.remove(&old);
            Ok(())
        };
        if let Err(error) = files::with_path(&self.dir, rename) {
            tracing::warn!("cannot record the new name in {}: {error}", self.dir.display());
        }
    }

    fn get(&self, session: &str) -> Option<String> {
        fs::read_link(self.dir.join(session))
            .ok()?
            .into_os_string()
            .into_string()
            .ok()
    }

    fn get_or_assign(&self, session: &str) -> String {
        self.get(session).unwrap_or_else(|| {
            let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
            let taken = Vec::from_iter(entries.filter_map(|entry| self.get(entry.file_name().to_str()?)));
            let (mut name, mut number) = (session.to_owned(), 1);
            while taken.contains(&name) {
                number += 1;
                name = format!("{session}+{number}");
            }
            if name != session {
                self.set(session, &name);
            }
            name
        })
    }

    fn set(&self, session: &str, storage: &str) {
        let link = || -> io::Result<()> {
            qd_os::private::create_dir_all(&self.dir)?;
            self.remove(session);
            std::os::unix::fs::symlink(storage, self.dir.join(session))
        };
        if let Err(error) = link() {
            tracing::warn!(
                "cannot record in {} that {session} uses the data of {storage}: {error}",
                self.dir.display()
            );
        }
    }

    fn remove(&self, session: &str) {
        let _absent = fs::remove_file(self.dir.join(session));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::tests::settings;

    #[test]
    fn data_follows_a_renamed_session_and_is_not_shared_with_its_old_name() {
        let dir = tempfile::tempdir().unwrap();
        let mut renamed = settings(dir.path(), "");
        let data = renamed.engine_dir();
        renamed.rename("keep");
        assert_eq!(renamed.engine_dir(), data);
        assert_ne!(settings(dir.path(), "").engine_dir(), data);

        let mut successor = settings(dir.path(), "");
        successor.adopt_name("keep");
        assert_eq!(successor.engine_dir(), data);
        let restored = StorageNames::new(&renamed.options().state_dir).claim("keep");
        assert_eq!(restored, renamed.storage_name());
    }
}
