//! Finds the users who can change what a test runs. A configuration can load a module or run a command.

use std::{
    fs::Metadata,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use qd_catalog::{StickyDirectories, find_untrusted_part};

use crate::{CommandLine, startup::Startup};

/// The users whose files may run with the rights of a test.
struct Trust {
    users: [u32; 3],
    /// A group that has no member but one of those users.
    group: Option<u32>,
}

impl Trust {
    fn accepts(&self, entry: &Metadata) -> bool {
        let shared_bits = if Some(entry.gid()) == self.group { 0o002 } else { 0o022 };
        self.users.contains(&entry.uid()) && entry.mode() & shared_bits == 0
    }

    /// Returns the first part of a path that another user can change.
    fn find_foreign(&self, path: &Path) -> Option<PathBuf> {
        let part =
            find_untrusted_part(path, StickyDirectories::Accept, &mut |uid| self.users.contains(&uid)).ok()??;
        // That check rejects every directory that a group can write, such as Debian's /etc/redis.
        let is_accepted = |own: &Path| own.symlink_metadata().is_ok_and(|entry| self.accepts(&entry));
        let mut rest = path.ancestors().take_while(|own| own.starts_with(&part));
        let is_private = path.starts_with(&part) && rest.all(is_accepted);
        (!is_private).then_some(part)
    }

    fn find_in(&self, paths: &[&String]) -> Option<PathBuf> {
        paths.iter().find_map(|path| self.find_foreign(Path::new(path)))
    }
}

/// Returns the service's primary group, if that lists no other member.
fn private_group(startup: &Startup) -> Option<u32> {
    let account = &startup.account;
    let entry = CommandLine::new("getent", &["group", &account.gid.to_string()]).query()?;
    let [name, _, _, members] = Vec::from_iter(entry.split(':'))[..] else {
        return None;
    };
    (name == account.name && members.is_empty()).then_some(account.gid)
}

/// Returns a path that a third user can change, with that user if no one else has a say in the test.
pub(super) fn foreign_control(startup: &Startup, caller: u32, paths: &[&String]) -> Option<(PathBuf, Option<u32>)> {
    let of_service = Trust {
        users: [0, caller, startup.account.uid],
        group: private_group(startup),
    };
    let path = of_service.find_in(paths)?;
    let is_chosen_by_root = !startup.is_from_process || startup.account.uid == 0;
    let is_alone = |owner: &u32| {
        let of_owner = Trust {
            users: [0, caller, *owner],
            group: None,
        };
        is_chosen_by_root && of_owner.find_in(paths).is_none()
    };
    let owner = path.symlink_metadata().ok().map(|metadata| metadata.uid());
    Some((path, owner.filter(is_alone)))
}
