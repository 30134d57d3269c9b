//! Tests why a service cannot use the path in its error. Only attributes are examined, and no file is read.

use std::{fs::Metadata, os::unix::fs::MetadataExt, path::Path};

use qd_diagnosis::{EntityKind, Text, text};
use qd_host_model::{
    Filesystem, Process,
    evidence::{ErrorClass, ErrorMessage},
};
use qd_inspect::{
    ProcessDir,
    access::{Access, Obstacle},
    files::is_remote,
};
use qd_os::text::shell_quote;
use qd_watch_rules::quote;

use crate::{
    config_lines::lines_with,
    inspection::{quote_path, shell_path},
    scene::{Scene, Service},
    services::Settings,
    storage::{self, FileView},
};

const MAX_PATH_CHARS: usize = 200;
/// The settings of a unit that change its view of the file system.
const READ_ONLY_SETTINGS: &str = "ProtectSystem ReadOnlyPaths ProtectHome DynamicUser";
const HIDING_SETTINGS: &str = "PrivateTmp ProtectHome InaccessiblePaths RootDirectory TemporaryFileSystem DynamicUser";

/// Returns the cause of an error about a file, and the next command, if the state of the file confirms it.
pub(super) fn test(
    scene: &Scene,
    service: &Service,
    settings: &Settings,
    error: &ErrorMessage,
) -> Option<(Text, Text)> {
    let is_usable = |it: &&str| !is_remote(&scene.sample, it) && quote(it, MAX_PATH_CHARS) == *it;
    let path = error.path.as_deref();
    // The name of a file may be a secret, while its directory is not.
    let path = path
        .filter(is_usable)
        .or_else(|| Path::new(path?).parent()?.to_str().filter(is_usable));
    // A master that runs as root shares its log with the workers, who are the ones denied.
    let worker = service.processes.iter().max_by_key(|it| it.info.uid)?;
    let (pid, is_on_host) = (worker.id.pid, service.entity.kind != EntityKind::Container);
    if error.class == ErrorClass::NoSpace {
        let device = path.and_then(|it| parts(pid, it).pop()).map(|(_, info)| info.dev());
        return storage::exceeded_limit(service, error, path).or_else(|| full_mount(scene, device));
    }
    let path = path?;
    if is_on_host
        && matches!(error.class, ErrorClass::NotFound | ErrorClass::Denied)
        && let Some(found) = not_mounted(path)
    {
        return Some(found);
    }
    let sandbox = |names| {
        let line = lines_with(settings, names).into_iter().next()?;
        Some((
            text!("its unit has {}", line.text),
            text!("Next: `systemctl cat {}`.", &*shell_quote(&service.entity.name)),
        ))
    };
    let (own, outside) = (parts(pid, path), parts(std::process::id(), path));
    let identity = |parts: &[(&str, Metadata)]| parts.last().map(|(_, info)| (info.dev(), info.ino()));
    let cause = match error.class {
        ErrorClass::ReadOnly if is_on_host => {
            return match mount_of(scene, path) {
                Some(mount) if mount.is_read_only => {
                    let advice = text!("Next: `findmnt -T {}` and `qd kernel reports`.", &*shell_quote(path));
                    Some((text!("{} is mounted read-only", &mount.mount_point), advice))
                }
                _ => sandbox(READ_ONLY_SETTINGS),
            };
        }
        ErrorClass::Denied | ErrorClass::NotFound if is_on_host && identity(&own) != identity(&outside) => {
            return sandbox(HIDING_SETTINGS);
        }
        ErrorClass::Denied => denied(worker, path)?,
        ErrorClass::NotFound => missing(pid, path)?,
        _ => return None,
    };
    let root = if is_on_host {
        String::new()
    } else {
        ProcessDir::new(pid).root_path("")
    };
    Some((cause, text!("Next: `namei -l {}`.", &*shell_quote(&(root + path)))))
}

/// Names the file system that should hold a path, and is not mounted.
fn not_mounted(path: &str) -> Option<(Text, Text)> {
    let host = FileView::host();
    let mount = storage::missing_above(&host, &storage::missing_mounts(&host), &host.resolve(path).real)?.clone();
    let (point, origin) = (quote_path(&mount.point), quote_path(&mount.origin));
    Some((
        text!("{} is not mounted, although {} lists it", point, origin),
        text!("Next: `mount {}`, or start its unit.", shell_path(&mount.point)),
    ))
}

/// Returns the leading parts of a path that exist for a process.
fn parts(pid: u32, path: &str) -> Vec<(&str, Metadata)> {
    let all = Vec::from_iter(Path::new(path).ancestors().filter_map(Path::to_str));
    all.into_iter()
        .rev()
        .map_while(|part| Some((part, ProcessDir::new(pid).resolve(part).ok()?.metadata().ok()?)))
        .collect()
}

fn mount_of<'a>(scene: &'a Scene, path: &str) -> Option<&'a Filesystem> {
    let own = scene.sample.filesystems.iter().filter(|it| it.seen_from.is_none());
    own.filter(|it| Path::new(path).starts_with(&it.mount_point))
        .max_by_key(|it| it.mount_point.len())
}

fn full_mount(scene: &Scene, device: Option<u64>) -> Option<(Text, Text)> {
    let mut mounts = scene
        .sample
        .filesystems
        .iter()
        .filter(|it| !it.is_read_only && device.is_none_or(|own| own == it.device));
    mounts.find_map(|mount| {
        let (usage, name) = (mount.usage.as_ref()?, &mount.mount_point);
        if usage.inodes_percent() >= Some(99.0) {
            let advice = text!("Next: `du -x --inodes -d 3 {} | sort -n | tail`.", &*shell_quote(name));
            return Some((text!("{} has no free inodes", name), advice));
        }
        let advice = text!("Next: `du -xh -d 3 {} | sort -h | tail`.", &*shell_quote(name));
        usage.used_percent().filter(|it| *it >= 98.0).map(|used| {
            (
                text!(
                    "{} is {} % full{}",
                    name,
                    used,
                    main_user(scene, mount).unwrap_or_default()
                ),
                advice,
            )
        })
    })
}

/// Names the process whose open file, deleted or not, takes a fifth of a file system.
fn main_user(scene: &Scene, mount: &Filesystem) -> Option<Text> {
    let deleted = scene.sample.deleted_files.iter().filter(|it| it.device == mount.device);
    let deleted = deleted.map(|it| (it.size, "holds the deleted file", it.process, &it.path));
    let written = mount
        .writers
        .iter()
        .map(|(id, path, size)| (*size, "writes", *id, path));
    let (size, verb, id, path) = written.chain(deleted).max_by_key(|it| it.0)?;
    let user = scene.entity_of(scene.sample.process(id)?);
    (size >= mount.usage.as_ref()?.size / 5).then(|| {
        text!(
            ": {} {} {} ({})",
            &user,
            verb,
            quote(path, MAX_PATH_CHARS),
            qd_core::Bytes(size)
        )
    })
}

fn denied(worker: &Process, path: &str) -> Option<Text> {
    let Obstacle {
        component,
        permissions,
        credentials,
        ..
    } = Obstacle::find(worker, path)?;
    let denies = |access| permissions.denies(&credentials, access);
    let verb = if permissions.is_directory && denies(Access::Execute) {
        "enter"
    } else if denies(Access::Read) {
        "read"
    } else if denies(Access::Write) && denies(Access::Execute) {
        "write or execute"
    } else {
        "write"
    };
    let user = credentials.uid;
    let (name, mode) = (
        worker.info.user.clone().unwrap_or_else(|| format!("uid {user}")),
        format!("{:04o}", permissions.mode),
    );
    let owner = if permissions.uid == 0 {
        "root".to_owned()
    } else {
        format!("uid {}", permissions.uid)
    };
    Some(text!(
        "{} may not {} {} (mode {}, owner {}{})",
        name,
        verb,
        component.display().to_string(),
        mode,
        owner,
        if permissions.has_acl() { ", and an ACL" } else { "" }
    ))
}

/// Names the first part of a path that is missing, unless it is just the file.
fn missing(pid: u32, path: &str) -> Option<Text> {
    let is_missing = |part: &&str| {
        ProcessDir::new(pid)
            .resolve(part)
            .is_err_and(|it| it.kind() == std::io::ErrorKind::NotFound)
    };
    let first = Path::new(path)
        .ancestors()
        .filter_map(Path::to_str)
        .take_while(is_missing)
        .last()?;
    let parent = ProcessDir::new(pid)
        .resolve(Path::new(first).parent()?.to_str()?)
        .ok()?;
    match rustix::fs::readlinkat(&parent, Path::new(first).file_name()?, Vec::new()) {
        Ok(target) => Some(text!(
            "{} is a broken symlink to {}",
            first,
            quote(&target.to_string_lossy(), MAX_PATH_CHARS)
        )),
        Err(_) => (first != path).then(|| text!("{} does not exist", first)),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt, sync::Arc};

    use qd_core::{TimeContext, Timestamp};

    use super::*;

    #[test]
    fn the_part_of_a_path_that_fails_is_named() {
        let (dir, pid) = (tempfile::tempdir_in("/tmp").unwrap(), std::process::id());
        let root = dir.path().to_str().unwrap();
        let words =
            |text: Option<Text>| text.map(|it| it.render("", &TimeContext::utc(Timestamp(0))).replace(root, ""));
        std::os::unix::fs::symlink("v2", dir.path().join("current")).unwrap();
        let absent = |name| words(missing(pid, &format!("{root}/{name}")));
        assert_eq!(absent("current/a/b").unwrap(), "/current is a broken symlink to v2");
        assert_eq!(absent("v1/a/b").unwrap(), "/v1 does not exist");
        assert_eq!(absent("file"), None);

        let mut worker = Process::default();
        worker.id.pid = pid;
        Arc::make_mut(&mut worker.info).uid = Some(54321);
        for (mode, expected) in [(0o750, Some("enter")), (0o755, Some("write")), (0o777, None)] {
            fs::set_permissions(root, fs::Permissions::from_mode(mode)).unwrap();
            let reason = words(denied(&worker, root));
            assert_eq!(reason.as_ref().and_then(|it| it.split(' ').nth(4)), expected);
        }
    }
}
