//! The rule for containers that run now but keep crashing. Their state alone looks healthy between two crashes.

use std::time::Duration;

/// The time for which each restart keeps a container under suspicion.
const WINDOW_PER_RESTART: Duration = Duration::from_secs(60);
/// The kubelet, too, forgets a container's crashes after a run of ten minutes.
const MAX_WINDOW: Duration = Duration::from_secs(600);

/// The evidence that a running container is unstable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Instability {
    /// Its first restart was recent.
    Restarted,
    /// It has been restarted repeatedly, and again recently.
    Crashing,
}

impl Instability {
    /// Judges a container by its number of restarts and the time since the last. Returns `None` for a stable one.
    #[must_use]
    pub fn from_restarts(restarts: u64, elapsed: Duration) -> Option<Self> {
        (elapsed < window(restarts)).then_some(if restarts == 1 { Self::Restarted } else { Self::Crashing })
    }

    /// Returns the word for a status column.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Restarted => "restarted",
            Self::Crashing => "crashing",
        }
    }
}

/// Returns how long a container must run after its last restart to count as stable: a minute per restart, at most ten.
#[must_use]
pub fn window(restarts: u64) -> Duration {
    let restarts = u32::try_from(restarts).unwrap_or(u32::MAX);
    WINDOW_PER_RESTART.saturating_mul(restarts).min(MAX_WINDOW)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_restarts_count_and_old_ones_do_not() {
        for (restarts, seconds, expected) in [
            (0, 0, None),
            (1, 11, Some(Instability::Restarted)),
            (1, 60, None),
            (2, 11, Some(Instability::Crashing)),
            (2, 120, None),
            (u64::MAX, 599, Some(Instability::Crashing)),
            (u64::MAX, 600, None),
        ] {
            let found = Instability::from_restarts(restarts, Duration::from_secs(seconds));
            assert_eq!(found, expected, "{restarts} restarts, {seconds} s ago");
        }
    }
}
