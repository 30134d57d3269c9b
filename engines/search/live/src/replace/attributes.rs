//! Copies a file's owner, mode and extended attributes.

use std::{
    fs::{File, Metadata},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
};

use rustix::{
    fs::{Gid, Uid, XattrFlags},
    io::Errno,
};

/// Linux's size limit for an attribute list or value.
const MAX_XATTR_BYTES: usize = 64 * 1024;
const ACCESS_ACL: &[u8] = b"system.posix_acl_access";

/// Copies the owner, extended attributes and mode of `old`, whose metadata is `meta`, to its replacement.
pub fn copy_metadata(old: &File, meta: &Metadata, new: &File) -> io::Result<()> {
    let fresh = new.metadata()?;
    if (fresh.uid(), fresh.gid()) != (meta.uid(), meta.gid()) {
        let (uid, gid) = (Uid::from_raw(meta.uid()), Gid::from_raw(meta.gid()));
        rustix::fs::fchown(new, Some(uid), Some(gid)).map_err(|e| named("cannot preserve the owner", e.into()))?;
    }
    attributes(old, new)?;
    // Set the mode last, because `chown` clears the setuid and setgid bits.
    let mode = meta.permissions().mode() & 0o7777;
    new.set_permissions(std::fs::Permissions::from_mode(mode))
}

fn named(what: &str, e: io::Error) -> io::Error {
    io::Error::new(e.kind(), format!("{what}: {e}"))
}

/// An attribute's value; `None` when there is none of the name.
fn value(file: &File, name: &[u8], buf: &mut [u8]) -> io::Result<Option<Vec<u8>>> {
    match rustix::fs::fgetxattr(file, name, &mut *buf) {
        Ok(n) => Ok(buf.get(..n).map(<[u8]>::to_vec)),
        Err(Errno::NODATA) => Ok(None),
        Err(e) => Err(e.into()),
    }
}

fn attributes(old: &File, new: &File) -> io::Result<()> {
    let mut list = vec![0u8; MAX_XATTR_BYTES];
    let n = match rustix::fs::flistxattr(old, &mut list[..]) {
        Ok(n) => n,
        // A file system without them.
        Err(Errno::NOTSUP | Errno::NOSYS) => return Ok(()),
        Err(e) => return Err(named("cannot read extended attributes", e.into())),
    };
    let mut buf = vec![0u8; MAX_XATTR_BYTES];
    // A new file inherits its directory's default ACL, which may admit users that the old file did not.
    if matches!(value(new, ACCESS_ACL, &mut buf), Ok(Some(_))) {
        rustix::fs::fremovexattr(new, ACCESS_ACL).map_err(|e| named("cannot preserve the ACL", e.into()))?;
    }
    for name in list
        .get(..n)
        .unwrap_or_default()
        .split(|b| *b == 0)
        .filter(|n| !n.is_empty())
    {
        let Some(want) = value(old, name, &mut buf)? else {
            continue;
        };
        if value(new, name, &mut buf)?.as_ref() == Some(&want) {
            // Already inherited.
            continue;
        }
        rustix::fs::fsetxattr(new, name, &want, XattrFlags::empty()).map_err(|e| {
            let what = format!("cannot preserve attribute {}", String::from_utf8_lossy(name));
            named(&what, e.into())
        })?;
    }
    Ok(())
}
