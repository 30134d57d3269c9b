//! The configuration files of a service, by their paths on this machine.

use std::{collections::HashSet, fs, path::Path};

use qd_diagnosis::EntityKind;
use qd_host_model::{Container, Sample};
use qd_inspect::{ProcessDir, files::join};
use qd_services::{
    Service,
    settings::{has_extension, is_config},
};

use crate::config_files::read::check_local;

/// The files that are listed from one mounted directory.
const MAX_MOUNTED_FILES: usize = 32;
const MAX_SEARCHED_ENTRIES: usize = 2000;

/// A file of this machine that is mounted in a container.
#[derive(Debug, Clone)]
pub struct MountedFile {
    /// The path on this machine.
    pub path: String,
    /// The path in the container.
    pub inner_path: String,
}

/// Returns the configuration among a container's bind mounts: single files, and those at the top of a directory.
///
/// A path may be that of a directory, or of a file that does not exist.
#[must_use]
pub fn mounted_configuration(container: &Container) -> Vec<MountedFile> {
    let mut files = Vec::new();
    for volume in container.volumes.iter().filter(|volume| volume.is_bind) {
        let (source, destination) = (&volume.source, &volume.destination);
        // A monitoring agent mounts all of /etc, which is not its own configuration.
        if source == "/etc" || check_local(source).is_err() {
            continue;
        }
        if is_config(source) || destination.starts_with("/etc/") && !source.starts_with("/etc/") {
            files.push(MountedFile {
                path: source.clone(),
                inner_path: destination.clone(),
            });
        }
        // A directory of data may have millions of entries.
        let entries = fs::read_dir(source).into_iter().flatten().take(MAX_SEARCHED_ENTRIES);
        // A container that can write the directory could make a link to any file of the host.
        let regular = entries
            .flatten()
            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()));
        let mut names = Vec::from_iter(regular.filter_map(|entry| entry.file_name().into_string().ok()));
        names.sort();
        let listed = names.iter().filter(|name| is_config(name)).take(MAX_MOUNTED_FILES);
        files.extend(listed.map(|name| MountedFile {
            path: join(source, name),
            inner_path: join(destination, name),
        }));
    }
    files
}

/// Returns a service's unit files and configuration, and the files of its Compose project.
///
/// A container's file is listed by the source of its bind mount. One that is only in its image has no path here.
#[must_use]
pub fn configuration_paths(service: &Service, sample: &Sample) -> Vec<String> {
    let mut paths = match (service.entity.kind, &service.container) {
        (EntityKind::Container, Some(container)) => container_paths(container, read_paths(service, sample)),
        (EntityKind::Unit | EntityKind::Program, _) => read_paths(service, sample)
            .filter(|path| is_shared(service, path))
            .collect(),
        _ => Vec::new(),
    };
    let mut seen = HashSet::new();
    paths.retain(|path| path.starts_with('/') && !is_swap_file(path) && seen.insert(path.clone()));
    paths
}

/// Returns the paths of the files that a service reads, as it sees them.
fn read_paths(service: &Service, sample: &Sample) -> impl Iterator<Item = String> + use<> {
    let settings = service.read_settings(sample);
    settings
        .files
        .into_iter()
        .map(|file| file.path)
        .chain(settings.empty_files)
}

/// Returns whether a file is one that vim or nano keeps while it edits another. A pattern such as `sites/*` lists it.
fn is_swap_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.starts_with('.') && has_extension(name, &["swp", "swo", "swn", "swx"])
}

/// Returns whether a path is the same file for a service as for this process, which a chroot or a private mount prevents.
fn is_shared(service: &Service, path: &str) -> bool {
    let is_same = |pid| {
        let theirs = ProcessDir::new(pid).resolve(path);
        theirs.is_ok_and(|theirs| qd_os::socket::is_same_file(&theirs, Path::new(path)))
    };
    check_local(path).is_err() || service.main().is_none_or(|main| is_same(main.id.pid))
}

fn container_paths(container: &Container, inside: impl Iterator<Item = String>) -> Vec<String> {
    let directory = container.project_directory.as_deref();
    let default_env = (container.compose_env_files.is_empty()).then_some(".env");
    let named = container.compose_files.iter().chain(&container.compose_env_files);
    let project = named.map(String::as_str).chain(default_env);
    let project = project.filter_map(|path| Some(join(directory?, path)));

    let binds = || container.volumes.iter().filter(|volume| volume.is_bind);
    let mounted = mounted_configuration(container).into_iter().map(|file| file.path);
    let source_of = |path: String| {
        let containing = binds().filter(|bind| Path::new(&path).starts_with(&bind.destination));
        let bind = containing.max_by_key(|bind| bind.destination.len())?;
        let rest = Path::new(&path).strip_prefix(&bind.destination).ok()?.to_str()?;
        // The container chooses these paths, and must not reach a file outside its mount with a link or `..`.
        let source = if rest.is_empty() {
            bind.source.clone()
        } else {
            join(&bind.source, rest)
        };
        check_local(&source).ok()?;
        let mount = Path::new(&bind.source).canonicalize().ok()?;
        let is_inside = Path::new(&source).canonicalize().ok()?.starts_with(mount);
        is_inside.then_some(source)
    };
    let all = project.chain(mounted).chain(inside.filter_map(source_of));
    all.filter(|path| check_local(path).is_err() || Path::new(path).is_file())
        .collect()
}

#[cfg(test)]
mod tests {
    use qd_host_model::Volume;

    use super::*;

    #[test]
    fn a_container_has_its_projects_files_and_those_of_its_bind_mounts() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().to_str().unwrap();
        fs::create_dir_all(dir.path().join("conf/sites")).unwrap();
        for name in ["compose.yaml", ".env", "conf/app.ini", "conf/sites/a", "outside.conf"] {
            fs::write(dir.path().join(name), "a").unwrap();
        }
        let bind = Volume {
            source: format!("{root}/conf"),
            destination: "/etc/app".to_owned(),
            is_bind: true,
            ..Volume::default()
        };
        let container = Container {
            project_directory: Some(root.to_owned()),
            compose_files: vec![format!("{root}/compose.yaml")],
            volumes: vec![bind],
            ..Container::default()
        };
        let inside = ["/etc/app/sites/a", "/etc/app/../outside.conf", "/etc/hosts"].map(str::to_owned);
        let expected = ["compose.yaml", ".env", "conf/app.ini", "conf/sites/a"].map(|name| format!("{root}/{name}"));
        assert_eq!(container_paths(&container, inside.into_iter()), expected);
    }
}
