//! Reads the counters that HotSpot publishes in its `hsperfdata` file, as `jstat` does.

use std::{collections::BTreeMap, fs::File, io::Read};

use qd_inspect::{ProcessDir, files::descriptor_path};
use rustix::fs::{FileType, Mode, OFlags};

use crate::inside::observation::JvmState;

const MAGIC: [u8; 4] = [0xca, 0xfe, 0xc0, 0xc0];
const MAX_BYTES: u64 = 2 << 20;

/// Returns the counters since the JVM started.
pub(super) fn read(pid: u32) -> Option<JvmState> {
    let process = ProcessDir::new(pid);
    let maps = process.text("maps");
    let mut words = maps.lines().find(|it| it.contains("/hsperfdata_"))?.split_whitespace();
    let (inode, path): (u64, _) = (words.nth(4)?.parse().ok()?, words.next()?);
    // The JVM's user controls the path, so it is opened for reading only if it is still the mapped file.
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let handle = rustix::fs::open(process.root_path(path), flags, Mode::empty()).ok()?;
    rustix::fs::fstat(&handle)
        .ok()
        .filter(|it| it.st_ino == inode && FileType::from_raw_mode(it.st_mode).is_file())?;
    let file = File::open(descriptor_path(&handle)).ok()?;
    let mut bytes = Vec::new();
    file.take(MAX_BYTES).read_to_end(&mut bytes).ok()?;
    parse(pid, &bytes)
}

/// Parses a `PerfDataPrologue` and its `PerfDataEntry`s.
fn parse(pid: u32, bytes: &[u8]) -> Option<JvmState> {
    let offset = |bytes: &[u8], at: usize| Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?) as usize);
    let mut rest = bytes.get(offset(bytes, 24)?..).filter(|_| bytes.starts_with(&MAGIC))?;
    let string = |bytes: &[u8]| qd_probe_loader::c_string(bytes).to_string();
    let mut values = BTreeMap::new();
    for _ in 0..offset(bytes, 28)? {
        let entry;
        (entry, rest) = rest.split_at_checked(offset(rest, 0)?)?;
        values.insert(
            string(entry.get(offset(entry, 4)?..)?),
            entry.get(offset(entry, 16)?..)?,
        );
    }
    let number = |name: &str| Some(u64::from_ne_bytes(*values.get(name)?.first_chunk()?));
    let text = |name: &str| values.get(name).map(|it| string(it)).unwrap_or_default();
    let total = |name: &str| {
        (0..3)
            .filter_map(|it| number(&format!("sun.gc.collector.{it}.{name}")))
            .fold(0, u64::saturating_add)
    };
    Some(JvmState {
        pid,
        pause_time: total("time") as f64 / number("sun.os.hrt.frequency")?.max(1) as f64,
        collections: total("invocations"),
        old_used: number("sun.gc.generation.1.space.0.used").unwrap_or(0),
        old_capacity: number("sun.gc.generation.1.maxCapacity").unwrap_or(0),
        cause: text("sun.gc.lastCause"),
        options: text("java.rt.vmArgs"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_parsed_and_a_damaged_file_is_rejected() {
        let mut bytes = [u32::from_ne_bytes(MAGIC), 0, 0, 0, 0, 0, 32, 2]
            .map(u32::to_ne_bytes)
            .concat();
        for (name, value) in [("sun.os.hrt.frequency", 1000_u64), ("sun.gc.collector.1.time", 2500)] {
            bytes.extend([64, 20, 0, 0, 56].map(u32::to_ne_bytes).concat());
            bytes.extend(format!("{name:\0<36}").bytes().chain(value.to_ne_bytes()));
        }
        assert_eq!(parse(1, &bytes).unwrap().pause_time, 2.5);
        assert!((0..bytes.len()).all(|length| parse(1, &bytes[..length]).is_none()));
        bytes[32..36].fill(0);
        assert_eq!(parse(1, &bytes), None);
    }
}
