//! The decoding of events from the ring buffer.

use std::borrow::Cow;

use bytemuck::{Pod, Zeroable};
use qd_core::Timestamp;
use rustix::time::{ClockId, clock_gettime};

/// A smaller change of the offset between the clocks is measurement noise, which would reorder events.
const MIN_CLOCK_STEP_NANOS: u64 = 5_000_000;

/// The start of an event: `struct header` of `probe.h`.
#[derive(Debug, Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub struct Header {
    /// Nanoseconds on the monotonic clock.
    pub time: u64,
    /// The probe's own type of event.
    pub kind: u32,
    /// The process ID in qd's pid namespace, or 0 for a process outside it.
    pub pid: u32,
    /// The thread ID in qd's pid namespace.
    pub tid: u32,
    /// The real user ID.
    pub uid: u32,
    /// The name of the process, for [`c_string`].
    pub comm: [u8; 16],
}

/// Splits an event into a fixed part and the bytes after it. Returns `None` if it is too short.
pub fn split_event<T: Pod>(bytes: &[u8]) -> Option<(T, &[u8])> {
    let (fixed, rest) = bytes.split_at_checked(size_of::<T>())?;
    Some((bytemuck::pod_read_unaligned(fixed), rest))
}

/// Returns the text before the first NUL. Invalid UTF-8 becomes replacement characters.
pub fn c_string(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes.split(|byte| *byte == 0).next().unwrap_or_default())
}

/// A converter from `bpf_ktime_get_ns` to wall-clock time.
#[derive(Debug, Clone, Copy)]
pub struct KernelClock {
    offset: i64,
}

impl KernelClock {
    /// Measures the offset between the clocks.
    pub fn new() -> Self {
        let nanos = |clock| {
            let time = clock_gettime(clock);
            time.tv_sec * 1_000_000_000 + time.tv_nsec
        };
        // A measurement that was preempted gives a smaller offset.
        let offsets = [(); 3].map(|()| nanos(ClockId::Realtime) - nanos(ClockId::Monotonic));
        Self {
            offset: offsets.into_iter().max().unwrap_or_default(),
        }
    }

    /// Follows a step of the wall clock, or a suspension.
    pub fn refresh(&mut self) {
        let measured = Self::new();
        if measured.offset.abs_diff(self.offset) > MIN_CLOCK_STEP_NANOS {
            *self = measured;
        }
    }

    /// Converts nanoseconds on the monotonic clock.
    pub fn timestamp(self, nanos: u64) -> Timestamp {
        Timestamp(self.offset.saturating_add_unsigned(nanos))
    }
}

impl Default for KernelClock {
    fn default() -> Self {
        Self::new()
    }
}
