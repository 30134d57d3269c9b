//! Reads tar streams.
//!
//! The `tar` crate only decodes headers here. Its own reader splits PAX records at newlines, which binary attributes
//! such as `security.capability` contain, and does not know PAX sparse files.

use std::{
    ffi::OsStr,
    fs::File,
    io::{self, BufRead, Read},
    os::unix::{ffi::OsStrExt, fs::FileExt},
    path::{Component, Path, PathBuf},
};

use crate::{Entry, EntryKind};

const BLOCK_SIZE: u64 = 512;
/// The limit on an entry's extended headers, and on its sparse map, in bytes.
const MAX_HEADER_SIZE: u64 = 4 << 20;
/// Attributes that belong to the host: they would relabel files or steer an overlay mount.
const IGNORED_XATTRS: [&str; 4] = [
    "trusted.overlay.",
    "user.overlay.",
    "security.selinux",
    "system.nfs4_acl",
];

/// An entry as it appears in a layer, before its path is resolved.
pub(crate) struct Member {
    pub(crate) entry: Entry,
    pub(crate) hard_link: Option<PathBuf>,
}

/// The records of PAX and GNU extended headers, in order.
#[derive(Default)]
struct Extensions(Vec<(Vec<u8>, Vec<u8>)>);

impl Extensions {
    fn parse(&mut self, mut data: &[u8]) -> Option<()> {
        while data.first().is_some_and(|&byte| byte != 0) {
            let space = data.iter().position(|&byte| byte == b' ')?;
            let (record, rest) = data.split_at_checked(decimal(&data[..space]).ok()?)?;
            let record = record.get(space + 1..)?.strip_suffix(b"\n")?;
            let equals = record.iter().position(|&byte| byte == b'=')?;
            self.0.push((record[..equals].into(), record[equals + 1..].into()));
            data = rest;
        }
        Some(())
    }

    fn get(&self, key: &str) -> Option<&[u8]> {
        let (_, value) = self.0.iter().rfind(|(name, _)| name == key.as_bytes())?;
        (!value.is_empty()).then_some(value)
    }

    fn number<T: TryFrom<i128> + std::str::FromStr>(&self, key: &str, field: &[u8]) -> io::Result<T> {
        self.get(key).map_or_else(|| octal(field), decimal)
    }
}

pub(crate) fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

fn decimal<T: std::str::FromStr>(text: &[u8]) -> io::Result<T> {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| invalid("invalid number in an extended tar header"))
}

/// Parses a header field, which is octal, empty, or signed base 256.
fn octal<T: TryFrom<i128>>(field: &[u8]) -> io::Result<T> {
    let number = match field {
        [first @ 0x80..=0xff, rest @ ..] => {
            let high = i128::from((first << 1).cast_signed() >> 1);
            Some(rest.iter().fold(high, |sum, &byte| sum << 8 | i128::from(byte)))
        }
        _ => i128::from_str_radix(
            &format!("0{}", String::from_utf8_lossy(field).trim_matches([' ', '\0'])),
            8,
        )
        .ok(),
    };
    let number = number.and_then(|number| number.try_into().ok());
    number.ok_or_else(|| invalid("invalid number in a tar header"))
}

/// Parses a PAX time into seconds and nanoseconds.
fn timestamp(text: &[u8]) -> io::Result<(i64, u32)> {
    let mut parts = text.splitn(2, |&byte| byte == b'.');
    let seconds: i64 = decimal(parts.next().unwrap_or_default())?;
    let nanos: u32 = decimal(&[parts.next().unwrap_or_default(), b"000000000"].concat()[..9])?;
    if text.starts_with(b"-") && nanos > 0 {
        return Ok((seconds.saturating_sub(1), 1_000_000_000 - nanos));
    }
    Ok((seconds, nanos))
}

/// Makes a path relative and removes `.` and `..`. Fails if it leaves the root.
fn clean_path(bytes: &[u8]) -> io::Result<PathBuf> {
    let (path, mut clean) = (Path::new(OsStr::from_bytes(bytes)), PathBuf::new());
    if bytes.len() > 4095 || bytes.contains(&0) || path.iter().any(|name| name.len() > 255 + ".wh.".len()) {
        return Err(invalid(format!("invalid path `{:.200}`", path.to_string_lossy())));
    }
    for component in path.components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir if !clean.pop() => {
                return Err(invalid(format!("path `{}` escapes the root", path.display())));
            }
            _ => {}
        }
    }
    Ok(clean)
}

fn read_up_to(input: &mut dyn BufRead, size: u64) -> io::Result<Vec<u8>> {
    let mut data = Vec::with_capacity(BLOCK_SIZE as usize);
    input.take(size).read_to_end(&mut data).map(|_| data)
}

fn read_exactly(input: &mut dyn BufRead, size: u64) -> io::Result<Vec<u8>> {
    let data = read_up_to(input, size)?;
    (data.len() as u64 == size).then_some(data).ok_or_else(truncated)
}

fn truncated() -> io::Error {
    invalid("truncated tar archive")
}

/// Reads the next entry. The contents of a regular file are written to a new file at `contents`, or discarded.
pub(crate) fn read_member(input: &mut dyn BufRead, contents: Option<PathBuf>) -> io::Result<Option<Member>> {
    let (mut extensions, mut extension_size) = (Extensions::default(), 0u64);
    let block = loop {
        let block = read_up_to(input, BLOCK_SIZE)?;
        if block.iter().all(|&byte| byte == 0) && extensions.0.is_empty() {
            return Ok(None);
        } else if block.len() as u64 != BLOCK_SIZE {
            return Err(truncated());
        }
        let sum: u32 = block[..148]
            .iter()
            .chain(&[b' '; 8])
            .chain(&block[156..])
            .map(|&b| u32::from(b))
            .sum();
        if octal(&block[148..156]).ok() != Some(sum) {
            return Err(invalid("invalid tar header: checksum mismatch"));
        } else if !b"xgLKV".contains(&block[156]) {
            break block;
        }
        let size = octal(&block[124..136])?;
        extension_size = extension_size.saturating_add(size);
        if extension_size > MAX_HEADER_SIZE {
            return Err(invalid("extended tar header larger than 4 MiB"));
        }
        let data = read_exactly(input, size)?;
        read_up_to(input, size.wrapping_neg() % BLOCK_SIZE)?;
        let name = || data.split(|&byte| byte == 0).next().unwrap_or_default().to_vec();
        match block[156] {
            b'x' => extensions.parse(&data).ok_or_else(|| invalid("invalid PAX header"))?,
            b'L' => extensions.0.push(("path".into(), name())),
            b'K' => extensions.0.push(("linkpath".into(), name())),
            _ => {}
        }
    };
    let header = tar::Header::from_byte_slice(&block);
    let (short_name, short_link) = (header.path_bytes(), header.link_name_bytes().unwrap_or_default());
    let name = extensions
        .get("GNU.sparse.name")
        .or(extensions.get("path"))
        .unwrap_or(&short_name);
    let link = extensions.get("linkpath").unwrap_or(&short_link);
    let path = clean_path(name)?;
    let in_entry = |e: io::Error| io::Error::new(e.kind(), format!("/{}: {e}", path.display()));
    let device = || io::Result::Ok((octal(&block[329..337])?, octal(&block[337..345])?));
    let kind = match block[156] {
        0 if name.ends_with(b"/") => Ok(EntryKind::Directory),
        0 | b'0' | b'7' | b'S' => read_file(input, header, &extensions, contents).map(|size| EntryKind::File { size }),
        b'1' => Ok(EntryKind::File { size: 0 }),
        b'2' if link.is_empty() || link.len() > 4095 || link.contains(&0) => Err(invalid("invalid link target")),
        b'2' => Ok(OsStr::from_bytes(link).into()).map(|target| EntryKind::Symlink { target }),
        b'3' => device().map(|(major, minor)| EntryKind::CharDevice { major, minor }),
        b'4' => device().map(|(major, minor)| EntryKind::BlockDevice { major, minor }),
        b'5' => Ok(EntryKind::Directory),
        b'6' => Ok(EntryKind::Fifo),
        other => Err(invalid(format!(
            "unsupported tar entry type `{}`",
            other.escape_ascii()
        ))),
    };
    let fields = header.as_old();
    let mtime = extensions
        .get("mtime")
        .map_or_else(|| Ok((octal(&fields.mtime)?, 0)), timestamp);
    let (mtime, mtime_nanos) = mtime.map_err(in_entry)?;
    let xattrs = extensions.0.iter().filter_map(|(key, value)| {
        let name = key.strip_prefix(b"SCHILY.xattr.")?;
        let is_ignored = IGNORED_XATTRS.iter().any(|prefix| name.starts_with(prefix.as_bytes()));
        (!is_ignored).then(|| (name.to_vec(), value.clone()))
    });
    let hard_link = (block[156] == b'1')
        .then(|| clean_path(link))
        .transpose()
        .map_err(in_entry)?;
    let entry = Entry {
        kind: kind.map_err(in_entry)?,
        inode: 0,
        mode: octal::<u32>(&fields.mode).map_err(in_entry)? & 0o7777,
        uid: extensions.number("uid", &fields.uid).map_err(in_entry)?,
        gid: extensions.number("gid", &fields.gid).map_err(in_entry)?,
        mtime,
        mtime_nanos,
        xattrs: xattrs.collect(),
        path,
    };
    Ok(Some(Member { entry, hard_link }))
}

/// Reads a file's data, leaving the holes of a sparse one. Returns its size.
fn read_file(input: &mut dyn BufRead, header: &tar::Header, pax: &Extensions, to: Option<PathBuf>) -> io::Result<u64> {
    let stored: u64 = pax.number("size", &header.as_old().size)?;
    let (mut size, mut remaining, mut map) = (stored, stored, Vec::<u64>::new());
    let invalid_map = || invalid("invalid sparse map");
    if header.entry_type().is_gnu_sparse() {
        let block = header.as_bytes();
        size = octal(&block[483..495])?;
        // The fields of the map are followed by a byte that announces another block of them.
        let mut fields = block[386..483].to_vec();
        while fields.pop() != Some(0) {
            if fields.len() as u64 > MAX_HEADER_SIZE {
                return Err(invalid_map());
            }
            fields.extend(&read_exactly(input, BLOCK_SIZE)?[..505]);
        }
        map = fields.chunks(12).map(octal).collect::<io::Result<_>>()?;
    } else if let Some(real_size) = pax.get("GNU.sparse.realsize").or(pax.get("GNU.sparse.size")) {
        size = decimal(real_size)?;
        if pax.get("GNU.sparse.major") == Some(b"1") {
            // Lines before the data hold the number of extents, and then the offset and length of each.
            let mut text = input.take(stored.min(MAX_HEADER_SIZE));
            let mut lines = (&mut text).split(b'\n').map(|line| decimal::<u64>(&line?));
            for _ in 0..lines.next().ok_or_else(invalid_map)??.saturating_mul(2) {
                map.push(lines.next().ok_or_else(invalid_map)??);
            }
            let used = stored.min(MAX_HEADER_SIZE) - text.limit();
            read_exactly(input, used.wrapping_neg() % BLOCK_SIZE)?;
            remaining = stored.saturating_sub(used.next_multiple_of(BLOCK_SIZE));
        } else {
            let keys = ["GNU.sparse.map", "GNU.sparse.offset", "GNU.sparse.numbytes"].map(str::as_bytes);
            let values = pax.0.iter().filter(|(key, _)| keys.contains(&&key[..]));
            let numbers = values.flat_map(|(_, value)| value.split(|&byte| byte == b','));
            map = numbers.map(decimal).collect::<io::Result<_>>()?;
        }
    } else {
        map = vec![0, stored];
    }
    let file: Option<File> = to.map(qd_os::private::create).transpose()?;
    for &[mut offset, length] in map.as_chunks().0 {
        let end = offset
            .checked_add(length)
            .filter(|&end| end <= size)
            .ok_or_else(invalid_map)?;
        remaining = remaining.checked_sub(length).ok_or_else(invalid_map)?;
        while offset < end {
            let buffer = input.fill_buf()?;
            let count = (buffer.len() as u64).min(end - offset) as usize;
            if count == 0 {
                return Err(truncated());
            }
            file.iter()
                .try_for_each(|file| file.write_all_at(&buffer[..count], offset))?;
            input.consume(count);
            offset += count as u64;
        }
    }
    if remaining > 0 {
        return Err(invalid_map());
    } else if let Some(file) = file.filter(|_| map != [0, size]) {
        file.set_len(size)?;
    }
    // Some tools omit the last padding.
    read_up_to(input, stored.wrapping_neg() % BLOCK_SIZE).map(|_| size)
}
