//! A container's root file system and the files that are mounted into its `/etc`.

use std::{
    fs::{self, Permissions},
    io::{self, ErrorKind},
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use rustix::mount::MountFlags;

use crate::daemonless::{Container, Error, Network, cgroup, error::IoContext, pasta, process::is_rootless};

pub(crate) const ETC_FILES: [&str; 3] = ["hosts", "hostname", "resolv.conf"];
const COPY_MARKER: &str = "copied";

/// Provides `rootfs` in the working directory, which is the bundle.
///
/// It is an overlay if possible, and otherwise a copy of the image. The first start decides.
pub(crate) fn prepare(container: &Container, is_rootless: bool) -> Result<(), Error> {
    if Path::new(COPY_MARKER).exists() {
        return Ok(());
    }
    match mount_overlay(container, is_rootless) {
        Err(_) if container.started_at.is_none() => copy_image(&container.image_root),
        result => result.context("mount the container's overlay"),
    }
}

/// Returns the directory that has the container's changes: the overlay's upper one, or the copy of the image.
pub(crate) fn writable_layer(bundle: &Path) -> PathBuf {
    let is_copy = bundle.join(COPY_MARKER).exists();
    bundle.join(if is_copy { "rootfs" } else { "upper" })
}

fn mount_overlay(container: &Container, is_rootless: bool) -> io::Result<()> {
    if !Path::new("lower").is_symlink() {
        for dir in ["upper", "work", "rootfs"] {
            fs::create_dir_all(dir)?;
        }
        // The upper directory supplies the mode and owner of `/`.
        let root = fs::metadata(&container.image_root)?;
        std::os::unix::fs::chown("upper", Some(root.uid()), Some(root.gid()))?;
        fs::set_permissions("upper", root.permissions())?;
        std::os::unix::fs::symlink(&container.image_root, "lower")?;
    }
    // Relative names keep commas and colons out of the options.
    let options = if is_rootless {
        c"lowerdir=lower,upperdir=upper,workdir=work,userxattr"
    } else {
        c"lowerdir=lower,upperdir=upper,workdir=work"
    };
    let source = cgroup::label(&container.id);
    Ok(rustix::mount::mount(
        source,
        "rootfs",
        "overlay",
        MountFlags::empty(),
        options,
    )?)
}

fn copy_image(image_root: &Path) -> Result<(), Error> {
    remove_tree(Path::new("rootfs"))?;
    let mut copy = Command::new("cp");
    copy.arg("-a").arg(image_root).arg("rootfs").stdin(Stdio::null());
    let output = copy.output().context("run cp")?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(Error::run(format!(
            "overlayfs is unavailable here, and copying the image failed: {}",
            errors.lines().next().unwrap_or_default()
        )));
    }
    fs::write(COPY_MARKER, "").context("copy the image")
}

/// Writes [`ETC_FILES`] into the working directory.
pub(crate) fn write_etc_files(container: &Container, network: &Network) -> Result<(), Error> {
    let host_resolver = || fs::read("/etc/resolv.conf").unwrap_or_default();
    let host_names = fs::read("/etc/hosts").ok().filter(|_| *network == Network::Host);
    let name = &container.config.hostname;
    let mut hosts = host_names.unwrap_or_else(|| b"127.0.0.1\tlocalhost\n::1\tlocalhost\n".to_vec());
    if !hosts.ends_with(b"\n") {
        hosts.push(b'\n');
    }
    hosts.extend(format!("127.0.0.1\t{name}\n").bytes());
    let resolver = match network {
        Network::Private => pasta::resolv_conf(&String::from_utf8_lossy(&host_resolver())).into_bytes(),
        Network::Host => host_resolver(),
        Network::None | Network::Container(_) => Vec::new(),
    };
    for (file, contents) in ETC_FILES.into_iter().zip([hosts, format!("{name}\n").into(), resolver]) {
        fs::write(file, contents).context(format_args!("write the container's /etc/{file}"))?;
    }
    Ok(())
}

/// Removes a directory if it exists, even where the container or overlayfs took away the owner's access.
pub(crate) fn remove_tree(root: &Path) -> Result<(), Error> {
    let result = fs::remove_dir_all(root).or_else(|_| {
        let mut pending = vec![root.to_owned()];
        while let Some(dir) = pending.pop() {
            let _ = fs::set_permissions(&dir, Permissions::from_mode(0o700));
            let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
            let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
            pending.extend(dirs.map(|entry| entry.path()));
        }
        fs::remove_dir_all(root)
    });
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == ErrorKind::PermissionDenied && is_rootless() => {
            Ok(qd_image::remove_as_subordinate(root)?)
        }
        result => result.context(format_args!("remove {}", root.display())),
    }
}
