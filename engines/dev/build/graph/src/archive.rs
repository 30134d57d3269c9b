//! The archives of a remote cache: a zstd tar of the entry, the log and the outputs at their root-relative paths.

use std::{
    fs,
    io::{self, Read},
    path::Path,
};

use tar::{EntryType, Header};

use crate::{
    Digest, FileKind,
    disk::{self, corrupt},
    files::Workspace,
    store::{Entry, copy_verified},
};

const ENTRY_NAME: &str = ".qd/entry";
const LOG_NAME: &str = ".qd/log";
const MAX_METADATA_SIZE: u64 = 64 << 20;

/// Writes an entry's archive from the working tree.
pub(crate) fn pack(entry: &Entry, workspace: &Workspace, destination: &Path) -> io::Result<()> {
    let mut encoder = zstd::Encoder::new(fs::File::create_new(destination)?, 3)?;
    encoder.include_checksum(true)?;
    let mut builder = tar::Builder::new(encoder);
    let header = |kind, mode, size| {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(size);
        header
    };
    for (name, bytes) in [(ENTRY_NAME, &entry.encode()?), (LOG_NAME, &entry.log)] {
        builder.append_data(
            &mut header(EntryType::Regular, 0o644, bytes.len() as u64),
            name,
            bytes.as_slice(),
        )?;
    }
    for file in &entry.files {
        let name = disk::resolve(Path::new(""), &file.path);
        let (kind, mode) = match file.kind {
            FileKind::Regular => (EntryType::Regular, 0o644),
            FileKind::Executable => (EntryType::Regular, 0o755),
            FileKind::Directory => (EntryType::Directory, 0o755),
            FileKind::Symlink => (EntryType::Symlink, 0o777),
        };
        let mode = entry.mode(&file.path, file.kind, 0).unwrap_or(mode);
        if kind.is_symlink() {
            // `append_link` normalizes the target, which would change its digest. A GNU long link is kept as it is.
            let target = workspace.resolve(&file.path).read_link()?;
            let target = [target.as_os_str().as_encoded_bytes(), b"\0"].concat();
            let mut long_link = header(EntryType::GNULongLink, 0o644, target.len() as u64);
            builder.append_data(&mut long_link, "@LongLink", target.as_slice())?;
            let mut link = header(kind, mode, 0);
            link.set_link_name_literal(&target[..(target.len() - 1).min(99)])?;
            builder.append_data(&mut link, name, io::empty())?;
        } else {
            let content = workspace.read(&file.path, file.kind)?.take(file.size);
            builder.append_data(&mut header(kind, mode, file.size), name, content)?;
        }
    }
    builder.into_inner()?.finish().map(drop)
}

/// Verifies an archive, and extracts its files to `blobs` under their digests. The names in the archive are never used.
pub(crate) fn unpack(archive: &Path, key: &Digest, max_size: u64, blobs: &Path) -> io::Result<Entry> {
    let decoder = zstd::Decoder::new(fs::File::open(archive)?)?;
    let mut archive = tar::Archive::new(decoder.take(max_size.saturating_add(4 * MAX_METADATA_SIZE)));
    let mut members = archive.entries()?;
    let mut next = |name: &str| {
        let member = members.next().ok_or_else(|| corrupt(format!("{name} is missing")))??;
        if member.path()? != disk::resolve(Path::new(""), name) {
            return Err(corrupt(format!("expected {name}, found {}", member.path()?.display())));
        }
        Ok(member)
    };
    let (mut record, mut log) = (Vec::new(), Vec::new());
    next(ENTRY_NAME)?.take(MAX_METADATA_SIZE).read_to_end(&mut record)?;
    next(LOG_NAME)?.take(MAX_METADATA_SIZE).read_to_end(&mut log)?;
    let entry = Entry::decode(&record, key, Some(&log))?;
    if entry.size() > max_size {
        return Err(corrupt(format!("it exceeds the size limit of {max_size} bytes")));
    }
    for file in &entry.files {
        let mut member = next(&file.path)?;
        let mut blob = fs::File::create(blobs.join(file.digest.to_string()))?;
        match member.link_name_bytes().map(|target| target.into_owned()) {
            Some(target) => copy_verified(file, &mut target.as_slice(), &mut blob)?,
            None => copy_verified(file, &mut member, &mut blob)?,
        }
    }
    Ok(entry)
}
