//! The kernel's log buffer, read through `/dev/kmsg`.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use qd_core::{Clock, RealClock, Timestamp};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::time::ClockId;

const PATH: &str = "/dev/kmsg";
/// The longest record of any kernel. A read with a smaller buffer fails with `EINVAL`.
const MAX_RECORD_BYTES: usize = 8192;

/// An error of opening or reading `/dev/kmsg`.
#[derive(Debug, thiserror::Error)]
pub enum KmsgError {
    /// The process lacks `CAP_SYSLOG`, or a container denies the device.
    #[error("cannot open /dev/kmsg: permission denied; {}", denial_remedy())]
    PermissionDenied,
    /// The device does not exist, as in most containers.
    #[error("cannot open /dev/kmsg: not found; a container needs `--device /dev/kmsg`")]
    NotFound,
    /// Any other failure.
    #[error("cannot read /dev/kmsg: {0}")]
    Io(#[from] io::Error),
}

fn denial_remedy() -> String {
    let remedy = qd_root::remedy(qd_root::Capability::Syslog);
    if qd_root::is_root() {
        remedy
    } else {
        format!("{remedy}, or set kernel.dmesg_restrict=0")
    }
}

/// One record of the log buffer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KmsgRecord {
    /// The syslog level, from 0 (emergency) to 7 (debug).
    pub level: u8,
    /// The syslog facility. Only the kernel can write facility 0.
    pub facility: u8,
    /// The position in the log since boot.
    pub sequence: u64,
    /// The time since boot.
    pub uptime: Duration,
    /// The wall-clock time. [`KmsgRecord::parse`] leaves it zero.
    pub time: Timestamp,
    /// The thread (`T12`) or CPU (`C0`) that logged it, with `CONFIG_PRINTK_CALLER`.
    pub caller: Option<String>,
    /// Whether the text continues the previous record's line.
    pub is_continuation: bool,
    /// The unescaped text. It may have several lines and control characters.
    pub text: String,
    /// The dictionary, such as `SUBSYSTEM` and `DEVICE`.
    pub properties: Vec<(String, String)>,
}

impl KmsgRecord {
    /// Parses `PRIORITY,SEQUENCE,MICROSECONDS,FLAGS[,…];TEXT` and the dictionary lines after it.
    pub fn parse(record: &str) -> Option<KmsgRecord> {
        let (header, body) = record.split_once(';')?;
        let mut fields = header.split(',');
        let priority: u16 = fields.next()?.parse().ok()?;
        let sequence = fields.next()?.parse().ok()?;
        let uptime = Duration::from_micros(fields.next()?.parse().ok()?);
        let flags = fields.next().filter(|flags| flags.len() == 1)?;
        let mut lines = body.split('\n');
        Some(KmsgRecord {
            level: (priority & 7) as u8,
            facility: u8::try_from(priority >> 3).ok()?,
            sequence,
            uptime,
            time: Timestamp(0),
            caller: fields
                .find_map(|field| field.strip_prefix("caller="))
                .map(str::to_owned),
            is_continuation: flags == "+",
            text: unescape(lines.next().unwrap_or_default()),
            properties: lines
                .filter_map(|line| line.strip_prefix(' ')?.split_once('='))
                .map(|(key, value)| (key.to_owned(), unescape(value)))
                .collect(),
        })
    }

    /// Returns whether the kernel wrote the record, rather than a process through `/dev/kmsg`.
    pub fn is_from_kernel(&self) -> bool {
        self.facility == 0
    }
}

/// Replaces each `\xNN` with its byte.
fn unescape(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("\\x") {
        bytes.extend_from_slice(before.as_bytes());
        let digits = after.get(..2).filter(|digits| !digits.starts_with('+'));
        if let Some(byte) = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            bytes.push(byte);
            rest = &after[2..];
        } else {
            bytes.extend_from_slice(b"\\x");
            rest = after;
        }
    }
    bytes.extend_from_slice(rest.as_bytes());
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The result of one read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KmsgEvent {
    /// The next record.
    Record(KmsgRecord),
    /// Records were overwritten before they were read.
    Gap {
        /// The number of lost records.
        lost: u64,
    },
}

/// A non-blocking reader of `/dev/kmsg`. Poll its descriptor to wait for a record.
#[derive(Debug)]
pub struct KmsgReader {
    fd: OwnedFd,
    buffer: Box<[u8]>,
    next_sequence: Option<u64>,
    /// The record that revealed a gap, returned after it.
    pending: Option<KmsgRecord>,
    /// When the buffer was last seen empty. Every later record is newer than this.
    drained_at: Option<Timestamp>,
}

impl KmsgReader {
    /// Opens the log at its oldest record. If that is denied while the root view is on, the helper opens it.
    pub fn open() -> Result<KmsgReader, KmsgError> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC | OFlags::NOCTTY;
        let opened = match (rustix::fs::open(PATH, flags, Mode::empty()), qd_root::current()) {
            (Err(Errno::PERM | Errno::ACCESS), Some(helper)) => helper.kernel_log(),
            (opened, _) => opened.map_err(io::Error::from),
        };
        let fd = opened.map_err(|error| match Errno::from_io_error(&error) {
            Some(Errno::PERM | Errno::ACCESS) => KmsgError::PermissionDenied,
            Some(Errno::NOENT | Errno::NXIO) => KmsgError::NotFound,
            _ => KmsgError::Io(error),
        })?;
        // Some containers link the name to a console or to /dev/null.
        let device = rustix::fs::fstat(&fd).map_err(io::Error::from)?.st_rdev;
        if device != rustix::fs::makedev(1, 11) {
            return Err(KmsgError::NotFound);
        }
        Ok(KmsgReader::from_fd(fd))
    }

    /// Reads from a non-blocking descriptor that returns one record per read, such as a datagram socket.
    pub fn from_fd(fd: OwnedFd) -> KmsgReader {
        KmsgReader {
            fd,
            buffer: vec![0; MAX_RECORD_BYTES].into(),
            next_sequence: None,
            pending: None,
            drained_at: None,
        }
    }

    /// Returns the next record or gap, or `None` if there is none yet.
    pub fn read(&mut self) -> Result<Option<KmsgEvent>, KmsgError> {
        if let Some(record) = self.pending.take() {
            return Ok(Some(KmsgEvent::Record(record)));
        }
        loop {
            let now = RealClock::new().now().wall;
            let length = match rustix::io::read(&self.fd, &mut self.buffer[..]) {
                Ok(0) | Err(Errno::AGAIN) => {
                    self.drained_at = Some(now);
                    return Ok(None);
                }
                Ok(length) => length,
                // After EPIPE the position is at the oldest record, whose sequence number gives the size of the gap.
                Err(Errno::PIPE | Errno::INTR) => continue,
                Err(errno) => return Err(KmsgError::Io(errno.into())),
            };
            // A record that cannot be parsed is counted in the next gap.
            let Some(mut record) = KmsgRecord::parse(&String::from_utf8_lossy(&self.buffer[..length])) else {
                continue;
            };
            record.time = self.wall_time(record.uptime, now);
            let expected = self.next_sequence.replace(record.sequence.saturating_add(1));
            let lost = expected.map_or(0, |expected| record.sequence.saturating_sub(expected));
            if lost == 0 {
                return Ok(Some(KmsgEvent::Record(record)));
            }
            self.pending = Some(record);
            return Ok(Some(KmsgEvent::Gap { lost }));
        }
    }

    /// Converts a record's time. The kernel's log clock drifts from `CLOCK_MONOTONIC`, so the result is limited to the
    /// period in which the record can have been written.
    fn wall_time(&self, uptime: Duration, now: Timestamp) -> Timestamp {
        let since_boot = Duration::try_from(rustix::time::clock_gettime(ClockId::Monotonic)).unwrap_or_default();
        let estimate = now.before(since_boot.saturating_sub(uptime));
        estimate.max(self.drained_at.unwrap_or(estimate)).min(now)
    }
}

impl AsFd for KmsgReader {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}
