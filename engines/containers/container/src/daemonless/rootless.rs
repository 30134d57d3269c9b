//! Containers of an ordinary user: the choice of IDs, unpacking with them, and advice when a program needs more.

use std::{
    fs::File,
    io::{Read, Seek, SeekFrom},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use qd_image::{IdMap, Image, Rootfs, User, UserNamespace};
use serde::{Deserialize, Serialize};

use crate::daemonless::{
    Container, Error, Network, Store,
    error::IoContext,
    process::{create_user_namespace, is_rootless},
};

/// The end of the log in which the cause of a failure is looked for.
const ADVICE_BYTES: u64 = 4096;

/// The users that exist in a new container.
pub(crate) enum Users {
    /// The host's, for root.
    Host,
    Subordinate(IdMap, UserNamespace),
    /// Only user 0, with the reason and its remedy.
    Single(String),
}

/// The result of [`Store::unpack`].
#[derive(Serialize, Deserialize)]
struct UnpackResponse {
    root: PathBuf,
    notices: Vec<String>,
}

impl Users {
    /// Chooses the IDs. A container that joins `target` shares its user namespace, and so its IDs.
    pub(crate) fn choose(target: Option<&Container>) -> Result<Self, Error> {
        let map = match target {
            _ if !is_rootless() => return Ok(Self::Host),
            Some(Container { id_map: Some(map), .. }) => return Ok(Self::Subordinate(map.clone(), namespace(map)?)),
            Some(target) => {
                return Ok(Self::Single(format!(
                    "container `{}` was created without them",
                    target.name
                )));
            }
            None => IdMap::from_system(),
        };
        let users = map.and_then(|map| {
            map.create_namespace()
                .map(|namespace| Self::Subordinate(map, namespace))
        });
        Ok(users.unwrap_or_else(|error| Self::Single(error.to_string())))
    }

    pub(crate) fn id_map(&self) -> Option<IdMap> {
        match self {
            Self::Subordinate(map, _) => Some(map.clone()),
            Self::Host | Self::Single(_) => None,
        }
    }

    /// Returns the image's root with the owners that these IDs allow, and reports what the first unpacking loses.
    pub(crate) fn unpack(&self, store: &Store, image: &Image, notify: &dyn Fn(&str)) -> Result<Rootfs, Error> {
        let Self::Subordinate(_, namespace) = self else {
            let rootfs = image.rootfs()?;
            rootfs.notices().iter().for_each(|notice| notify(notice));
            if let (Self::Single(reason), [_, ..]) = (self, rootfs.notices()) {
                notify(&single_user_advice(reason));
            }
            return Ok(rootfs);
        };
        // Only a process with one thread can enter the namespace.
        let mut command = Command::new("/proc/self/exe");
        command
            .arg0("qd")
            .args(["container", "monitor", "--state-dir"])
            .arg(store.dir());
        command.arg("--unpack").arg(image.store().dir()).arg(image.digest());
        namespace.apply_to(&mut command).context("unpack the image")?;
        let output = command.output().context("unpack the image")?;
        let Ok(response) = serde_json::from_slice::<UnpackResponse>(&output.stdout) else {
            let reason = child_error(&output);
            return Err(Error::run(format!("cannot unpack {}: {reason}", image.name())));
        };
        response.notices.iter().for_each(|notice| notify(notice));
        Ok(Rootfs::lock(&response.root)?)
    }

    /// Returns the supplementary groups of `user`, whom the settings call `name`. Fails if its IDs do not exist.
    pub(crate) fn groups(&self, user: &User, name: &str) -> Result<Vec<u32>, Error> {
        // As in Docker, the list includes the primary group, so that a setgid program cannot drop that group.
        let mut groups = vec![user.gid];
        groups.extend(user.additional_gids.iter().filter(|gid| **gid != user.gid));
        let refuse = |reason: String| {
            Err(Error::Invalid(format!(
                "cannot run as user `{name}` without root: {reason}"
            )))
        };
        match self {
            Self::Host => Ok(groups),
            Self::Single(_) if (user.uid, user.gid) == (0, 0) => Ok(Vec::new()),
            Self::Single(reason) => refuse(format!(
                "only user 0 exists in the user namespace; add `--user 0`, or get subordinate IDs: {reason}"
            )),
            Self::Subordinate(map, _) => {
                let (last_uid, last_gid) = map.last_ids();
                if user.uid > last_uid || groups.iter().any(|gid| *gid > last_gid) {
                    return refuse(format!(
                        "your ranges in /etc/subuid and /etc/subgid end at user {last_uid} and group {last_gid}"
                    ));
                }
                Ok(groups)
            }
        }
    }
}

impl Store {
    /// Unpacks the image with this digest from the image store in `images`, and returns the result as JSON.
    ///
    /// Only `qd container monitor --unpack` calls this, in the user namespace that [`Self::create`] has started it in.
    ///
    /// # Errors
    /// When the image is missing or cannot be unpacked.
    pub fn unpack(images: &Path, digest: &str) -> Result<String, Error> {
        let rootfs = qd_image::Store::open(images)?.find_by_digest(digest)?.rootfs()?;
        let (root, notices) = (rootfs.path().to_owned(), rootfs.notices().to_vec());
        serde_json::to_string(&UnpackResponse { root, notices }).context("report the image's root")
    }
}

/// Returns the error of a failed `qd container monitor`.
pub(crate) fn child_error(output: &Output) -> String {
    match String::from_utf8_lossy(&output.stderr)
        .trim()
        .trim_start_matches("qd: ")
    {
        "" => output.status.to_string(),
        text => text.to_owned(),
    }
}

/// Becomes root in a new user namespace with a container's IDs. The caller must have one thread.
pub(crate) fn enter_namespace(container: &Container) -> Result<(), Error> {
    match &container.id_map {
        Some(map) => namespace(map)?.enter().context("enter the user namespace"),
        None => create_user_namespace(),
    }
}

/// Creates a user namespace for the IDs that an existing container's files belong to.
fn namespace(map: &IdMap) -> Result<UserNamespace, Error> {
    map.create_namespace().map_err(|error| {
        Error::run(format!(
            "cannot use the subordinate IDs that the container was created with: {error}"
        ))
    })
}

fn single_user_advice(reason: &str) -> String {
    format!("programs that change users or owners fail without subordinate IDs: {reason}")
}

/// Returns advice for a failed run whose last output, from offset `start` of the log, shows a limit of not being root.
pub(crate) fn diagnose(container: &Container, network: &Network, start: u64) -> Option<String> {
    let (mut log, mut tail) = (File::open(&container.log_file).ok()?, Vec::new());
    let size = log.metadata().ok()?.len();
    // A log that is shorter than before has been rotated.
    let start = if start <= size { start } else { 0 };
    log.seek(SeekFrom::Start(start.max(size.saturating_sub(ADVICE_BYTES))))
        .ok()?;
    log.read_to_end(&mut tail).ok()?;
    let tail = String::from_utf8_lossy(&tail).to_lowercase();
    let shows = |calls: &[&str], errors: &[&str]| {
        let has_any = |line: &str, words: &[&str]| words.iter().any(|word| line.contains(word));
        tail.lines().any(|line| has_any(line, calls) && has_any(line, errors))
    };
    let id_calls = [
        "chown",
        "setuid",
        "setresuid",
        "setgid",
        "setresgid",
        "setgroups",
        "set groups",
        "failed switching to",
    ];
    match container.id_map.as_ref().map(IdMap::last_ids) {
        None if shows(&id_calls, &["invalid argument", "not permitted"]) => {
            return Some(single_user_advice(
                "install uidmap, add ranges to /etc/subuid and /etc/subgid, and create the container again",
            ));
        }
        Some((last_uid, last_gid)) if shows(&id_calls, &["invalid argument"]) => {
            return Some(format!(
                "the container has only users up to {last_uid} and groups up to {last_gid}: \
                 extend your ranges in /etc/subuid and /etc/subgid, and create it again"
            ));
        }
        _ => {}
    }
    let first_port = std::fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start").ok()?;
    let first_port = Some(first_port.trim()).filter(|port| *port != "0" && *network == Network::Host)?;
    shows(&["bind", "listen"], &["permission denied"]).then(|| {
        format!(
            "without root, ports below {first_port} of the host's network are closed: \
             configure a higher port, or lower the sysctl net.ipv4.ip_unprivileged_port_start"
        )
    })
}
