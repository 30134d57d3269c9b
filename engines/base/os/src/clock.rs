//! Detects steps of the wall clock, and measures ages that a step does not change.
//!
//! Everything that deletes stored data by age uses this module. The time since boot cannot be set, includes suspends,
//! and is slewed together with the wall clock. So the difference between the two changes only with a step.

mod file;
mod history;

use std::{
    fmt,
    mem::MaybeUninit,
    sync::OnceLock,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

pub use file::ClockFile;
pub use history::ClockHistory;

/// Smaller differences between the clocks are not steps.
const MIN_STEP: Duration = Duration::from_millis(500);
/// A reading that took longer was interrupted between the two clocks, and is repeated.
const MAX_READ_TIME: Duration = Duration::from_millis(50);
/// A step that was noticed later than this is described with the period in which it happened.
const MAX_PROMPT_DELAY: Duration = Duration::from_secs(60);

/// The wall clock and the time since boot at one instant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReading {
    /// The kernel's ID of the boot, or zero if it is unknown.
    pub boot_id: u128,
    /// The time since boot, including suspends.
    pub uptime: Duration,
    /// The wall-clock time.
    pub wall: SystemTime,
}

impl ClockReading {
    /// Reads the system's clocks.
    #[must_use]
    pub fn now() -> Self {
        loop {
            let before = uptime();
            let wall = SystemTime::now();
            let after = uptime();
            if after.saturating_sub(before) <= MAX_READ_TIME {
                return Self::new(boot_id(), after, wall);
            }
        }
    }

    /// Creates a reading of another clock, such as a test's.
    #[must_use]
    pub const fn new(boot_id: u128, uptime: Duration, wall: SystemTime) -> Self {
        Self { boot_id, uptime, wall }
    }

    /// Returns how far the wall clock was set since an earlier reading of the same boot, if by half a second or more.
    #[must_use]
    pub fn step_since(&self, earlier: &Self) -> Option<ClockStep> {
        let window = self.uptime.checked_sub(earlier.uptime)?;
        let size = unix_nanos(self.wall) - unix_nanos(earlier.wall) - nanos(window);
        (self.boot_id == earlier.boot_id && size.abs() >= nanos(MIN_STEP)).then(|| ClockStep::new(size, window))
    }
}

/// A jump of the wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockStep {
    /// The distance.
    pub size: Duration,
    /// Whether the clock was set to a later time.
    pub is_forward: bool,
    /// The time between the readings before and after it.
    pub window: Duration,
}

impl ClockStep {
    fn new(signed_nanos: i128, window: Duration) -> Self {
        Self {
            size: duration(signed_nanos.abs()),
            is_forward: signed_nanos > 0,
            window,
        }
    }

    /// Describes it as `set back by 2h`, and adds when it can have happened if it was noticed late. `format` receives
    /// whole seconds.
    pub fn describe<T: fmt::Display>(&self, format: impl Fn(Duration) -> T) -> String {
        let rounded = |time: Duration| format(Duration::from_secs(time.as_secs_f64().round() as u64));
        let direction = if self.is_forward { "forward" } else { "back" };
        let text = format!("set {direction} by {}", rounded(self.size));
        if self.window > MAX_PROMPT_DELAY {
            return format!("{text}, at some time in the preceding {}", rounded(self.window));
        }
        text
    }
}

/// Reads `CLOCK_BOOTTIME` through the C library, as std reads the wall clock, so that faketime applies to both.
#[allow(unsafe_code, reason = "calls the C library")]
fn uptime() -> Duration {
    let mut time = MaybeUninit::<libc::timespec>::uninit();
    // SAFETY: the pointer is valid for writing, and the call initialises the value when it returns zero.
    let time =
        unsafe { (libc::clock_gettime(libc::CLOCK_BOOTTIME, time.as_mut_ptr()) == 0).then(|| time.assume_init()) };
    time.map_or(Duration::ZERO, |time| {
        duration(seconds_to_nanos(time.tv_sec) + i128::from(time.tv_nsec))
    })
}

fn boot_id() -> u128 {
    static BOOT_ID: OnceLock<u128> = OnceLock::new();
    *BOOT_ID.get_or_init(|| {
        let uuid = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        u128::from_str_radix(&uuid.trim().replace('-', ""), 16).unwrap_or(0)
    })
}

fn seconds_to_nanos(seconds: impl Into<i128>) -> i128 {
    seconds.into() * 1_000_000_000
}

const fn nanos(time: Duration) -> i128 {
    time.as_nanos().cast_signed()
}

/// Converts nanoseconds, of which a negative number counts as zero.
fn duration(nanos: i128) -> Duration {
    Duration::from_nanos(u64::try_from(nanos.max(0)).unwrap_or(u64::MAX))
}

fn unix_nanos(time: SystemTime) -> i128 {
    time.duration_since(UNIX_EPOCH)
        .map_or_else(|before| -nanos(before.duration()), nanos)
}

/// Converts nanoseconds since 1970. Linux refuses to set its clock to an earlier time.
fn system_time(unix_nanos: i128) -> SystemTime {
    UNIX_EPOCH + duration(unix_nanos)
}

#[cfg(test)]
mod tests;
