//! Volumes: the options of `-v`, and the directories that stay writable in a read-only root.

use std::{
    ffi::OsString,
    fs, io,
    path::{Component, Path, PathBuf},
    str::FromStr,
};

use crate::daemonless::{Config, Error, Mount, error::IoContext};

const MAX_SYMLINKS: usize = 40;
/// Docker's options for a bind mount. At most one of each group is allowed.
///
/// Containers get no SELinux label, so `z` and `Z` have nothing to relabel for. The last group applies only to macOS.
const OPTION_GROUPS: [&[&str]; 4] = [
    &["ro", "rw"],
    &["private", "rprivate", "slave", "rslave"],
    &["z", "Z"],
    &["cached", "consistent", "delegated"],
];

fn invalid(text: &str, reason: &str) -> Error {
    Error::Invalid(format!("invalid volume `{text}`: {reason}"))
}

fn parse_destination(text: &str, path: &str) -> Result<PathBuf, Error> {
    let destination = PathBuf::from_iter(Path::new(path).components());
    if !destination.is_absolute() || destination.file_name().is_none() {
        return Err(invalid(text, "the container path must be absolute and below /"));
    }
    Ok(destination)
}

/// Returns the option that `options` has from each of [`OPTION_GROUPS`].
fn parse_options<'a>(text: &str, options: &'a str) -> Result<[Option<&'a str>; 4], Error> {
    let mut chosen = [None; 4];
    for option in options.split(',') {
        let Some(group) = OPTION_GROUPS.iter().position(|group| group.contains(&option)) else {
            let reason = match option {
                "shared" | "rshared" => "a container's mounts never reach the host; rslave receives the host's".into(),
                "nocopy" => "it applies only to named volumes".into(),
                _ => format!("expected {}", OPTION_GROUPS.concat().join(", ")),
            };
            return Err(invalid(text, &format!("unsupported option `{option}`: {reason}")));
        };
        if let Some(earlier) = chosen[group].replace(option) {
            return Err(invalid(text, &format!("`{option}` conflicts with `{earlier}`")));
        }
    }
    Ok(chosen)
}

impl FromStr for Mount {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (source, destination, [access, propagation, ..]) = match Vec::from_iter(text.split(':'))[..] {
            [source, destination] => (source, destination, [None; 4]),
            [source, destination, options] => (source, destination, parse_options(text, options)?),
            _ => return Err(invalid(text, "expected HOST_PATH:CONTAINER_PATH[:OPTIONS]")),
        };
        if !source.starts_with(['/', '.']) {
            return Err(invalid(
                text,
                "named volumes are unsupported; start the host path with / or ./",
            ));
        }
        Ok(Self {
            destination: parse_destination(text, destination)?,
            source: fs::canonicalize(source).context(format_args!("mount {source}"))?,
            read_only: access == Some("ro"),
            propagation: propagation.map(str::to_owned),
        })
    }
}

impl Config {
    /// Adds the value of Docker's `-v`: a [`Mount`], or a path alone for one of [`Self::volumes`].
    ///
    /// # Errors
    /// When the text is invalid or has an unsupported option, or the host path does not exist.
    pub fn add_volume(&mut self, text: &str) -> Result<(), Error> {
        if text.contains(':') {
            self.mounts.push(text.parse()?);
        } else {
            self.volumes.push(parse_destination(text, text)?);
        }
        Ok(())
    }
}

/// Creates the volumes below `root`, and returns those that need a mount to stay writable.
pub(crate) fn prepare(config: &Config, root: &Path) -> Result<Vec<PathBuf>, Error> {
    let paths = resolve_all(config, root)?;
    for path in paths.iter().filter(|path| !root.join(path).exists()) {
        fs::create_dir_all(root.join(path)).context(format_args!("create the volume /{}", path.display()))?;
    }
    Ok(if config.read_only { paths } else { Vec::new() })
}

/// Returns the sorted paths of the volumes that no mount replaces, relative to `root`.
///
/// The results have no symbolic links, so they cannot lead out of `root`. No process may be using `root`.
pub(crate) fn resolve_all(config: &Config, root: &Path) -> Result<Vec<PathBuf>, Error> {
    let mut paths = Vec::new();
    let is_replaced = |volume: &PathBuf| config.mounts.iter().any(|mount| mount.destination == *volume);
    for volume in config.volumes.iter().filter(|volume| !is_replaced(volume)) {
        paths.push(resolve(root, volume).context(format_args!("resolve the volume {}", volume.display()))?);
    }
    paths.retain(|path| !path.as_os_str().is_empty());
    paths.sort();
    paths.dedup();
    Ok(paths)
}

/// Resolves a path as after `chroot`. The result is relative to `root`, and need not exist.
fn resolve(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let names = |path: &Path| Vec::from_iter(path.iter().rev().map(OsString::from));
    let (mut resolved, mut pending, mut links) = (PathBuf::new(), names(path), 0);
    while let Some(name) = pending.pop() {
        match Path::new(&name).components().next() {
            Some(Component::RootDir) => resolved.clear(),
            Some(Component::ParentDir) => drop(resolved.pop()),
            Some(Component::Normal(name)) => match fs::read_link(root.join(&resolved).join(name)) {
                Ok(_) if links == MAX_SYMLINKS => return Err(rustix::io::Errno::LOOP.into()),
                Ok(target) => {
                    links += 1;
                    pending.extend(names(&target));
                }
                Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::NotFound) => {
                    resolved.push(name);
                }
                Err(error) => return Err(error),
            },
            _ => {}
        }
    }
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_accepted_or_refused_by_name() {
        let parse = |options: &str| format!("/:/data:{options}").parse::<Mount>();
        for (options, read_only, propagation) in [
            ("z", false, None),
            ("Z,ro", true, None),
            ("rw,delegated,rslave", false, Some("rslave")),
        ] {
            let mount = parse(options).unwrap();
            assert_eq!(
                (mount.read_only, mount.propagation.as_deref()),
                (read_only, propagation)
            );
        }
        for (options, expected) in [
            ("ro,rw", "`rw` conflicts with `ro`"),
            ("z,Z", "`Z` conflicts with `z`"),
            ("ro,rshared", "unsupported option `rshared`"),
            ("nocopy", "unsupported option `nocopy`"),
            ("U", "unsupported option `U`"),
            ("ro,", "unsupported option ``"),
        ] {
            let error = parse(options).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn volumes_resolve_inside_the_root() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        fs::create_dir_all(root.join("var")).unwrap();
        for (link, target) in [
            ("var/run", "/run"),
            ("up", "../../outside"),
            ("top", "/"),
            ("loop", "loop"),
        ] {
            std::os::unix::fs::symlink(target, root.join(link)).unwrap();
        }
        let prepare = |volumes: &[&str]| {
            let config = Config {
                read_only: true,
                volumes: volumes.iter().map(PathBuf::from).collect(),
                ..Config::default()
            };
            prepare(&config, &root)
        };
        let paths = prepare(&["/var/run/app", "/up", "/top", "data/", "/../data"]).unwrap();
        assert_eq!(paths, ["data", "outside", "run/app"].map(PathBuf::from));
        assert!(paths.iter().all(|path| root.join(path).is_dir()));
        assert!(prepare(&["/loop"]).is_err());
    }
}
