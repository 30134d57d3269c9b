//! Parses logins and boots from wtmp, as described in utmp(5).

use std::{
    io::{self, Read},
    ops::Range,
    time::Duration,
};

use qd_core::Timestamp;
use qd_host_model::{Change, ChangeKind};

/// On AArch64, glibc's session and time fields have 64 bits.
const HAS_WIDE_FIELDS: bool = cfg!(target_arch = "aarch64");
pub(super) const RECORD_BYTES: usize = if HAS_WIDE_FIELDS { 400 } else { 384 };
const SECONDS_OFFSET: usize = if HAS_WIDE_FIELDS { 344 } else { 340 };
const LINE: Range<usize> = 8..40;
const USER: Range<usize> = 44..76;
const HOST: Range<usize> = 76..332;
const BOOT_TIME: u16 = 2;
const USER_PROCESS: u16 = 7;
/// How much earlier than the kernel's boot time the record of the same boot may be.
const BOOT_TOLERANCE: Duration = Duration::from_secs(10);

pub(super) fn boot_change(time: Timestamp, kernel: &str) -> Change {
    Change::new(time, ChangeKind::Boot, "machine", format!("booted Linux {kernel}"))
}

/// Returns the logins, and the boots before the current one.
pub(super) fn parse(mut reader: impl Read, boot: Timestamp) -> io::Result<Vec<Change>> {
    let (mut changes, mut record) = (Vec::new(), [0; RECORD_BYTES]);
    loop {
        match reader.read_exact(&mut record) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(changes),
            result => result?,
        }
        let text = |field: Range<usize>| {
            String::from_utf8_lossy(record[field].split(|byte| *byte == 0).next().unwrap_or_default())
        };
        let seconds = u32::from_le_bytes(std::array::from_fn(|index| record[SECONDS_OFFSET + index]));
        let (time, host) = (Timestamp(0).after(Duration::from_secs(seconds.into())), text(HOST));
        match u16::from_le_bytes([record[0], record[1]]) {
            BOOT_TIME if time < boot.before(BOOT_TOLERANCE) => changes.push(boot_change(time, &host)),
            // tmux writes a record for each of its panes.
            USER_PROCESS if !host.starts_with("tmux(") => {
                let from = if host.is_empty() { "" } else { " from " };
                let summary = format!("logged in on {}{from}{host}", text(LINE));
                changes.push(Change::new(time, ChangeKind::Login, text(USER), summary));
            }
            _ => {}
        }
    }
}
