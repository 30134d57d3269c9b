//! Describes steps of the wall clock as changes.

use std::time::{Duration, UNIX_EPOCH};

use qd_core::{HumanDuration, Timestamp};
use qd_host_model::{Change, ChangeKind};
use qd_os::clock::{ClockFile, ClockHistory, ClockReading, ClockStep};

/// A smaller step is omitted if it may be older than [`MAX_SMALL_STEP_WINDOW`]. It is listed at the time when it was
/// noticed, so every command would otherwise cite one routine correction as recent.
const MIN_UNDATED_STEP: Duration = Duration::from_secs(60);
const MAX_SMALL_STEP_WINDOW: Duration = Duration::from_secs(3600);

/// Returns the change for a step that was noticed `age` before `now`.
pub(super) fn step_change(step: ClockStep, age: Duration, now: ClockReading) -> Change {
    let now = Timestamp(0).after(now.wall.duration_since(UNIX_EPOCH).unwrap_or_default());
    Change::new(
        now.before(age),
        ChangeKind::Clock,
        "clock",
        step.describe(HumanDuration),
    )
}

/// Converts a time from before a step to the clock after it.
pub(super) fn shift(time: Timestamp, step: ClockStep) -> Timestamp {
    if step.is_forward {
        time.after(step.size)
    } else {
        time.before(step.size)
    }
}

/// Returns the steps up to `now` that the user's sessions have stored, and one since their last reading. Blocks briefly
/// if the state directory does not respond.
pub(super) fn stored_steps(now: ClockReading) -> std::io::Result<Vec<Change>> {
    let Some(directory) = qd_os::xdg::STATE.find().map(|state| state.join("quarterdeck")) else {
        return Ok(Vec::new());
    };
    // A thread that blocks on a FUSE mount would keep a command from exiting.
    qd_os::mounts::check(&directory)?;
    let file = qd_os::blocking::run(directory.clone(), move || Ok(ClockFile::in_directory(&directory)))?;
    Ok(past_steps(&file.into_history(now), now))
}

fn past_steps(history: &ClockHistory, now: ClockReading) -> Vec<Change> {
    let is_notable = |step: &ClockStep| step.size >= MIN_UNDATED_STEP || step.window <= MAX_SMALL_STEP_WINDOW;
    let notable = history.steps().filter(|(_, step)| is_notable(step));
    notable.map(|(age, step)| step_change(step, age, now)).collect()
}

#[cfg(test)]
mod tests {
    use qd_host_model::{Sample, related_changes};

    use super::*;
    use crate::{ChangeCollector, ChangeConfig};

    const DAY: u64 = 86_400;

    fn reading(uptime: u64, wall: u64) -> ClockReading {
        ClockReading::new(1, Duration::from_secs(uptime), UNIX_EPOCH + Duration::from_secs(wall))
    }

    fn at(seconds: u64) -> Timestamp {
        Timestamp(0).after(Duration::from_secs(seconds))
    }

    fn listed(changes: &[Change]) -> Vec<(Timestamp, &str)> {
        changes.iter().map(|change| (change.time, &*change.summary)).collect()
    }

    #[test]
    fn a_step_is_a_change_and_earlier_changes_keep_their_age() {
        let root = tempfile::tempdir().unwrap();
        let mut collector = ChangeCollector::new(ChangeConfig {
            root: root.path().to_owned(),
            ..ChangeConfig::default()
        });
        let mut sample = Sample::default();
        let machine = std::sync::Arc::make_mut(&mut sample.machine);
        (machine.boot_time, machine.kernel) = (at(DAY), "6.1".to_owned());
        // The second reading follows a pause, which is no step.
        for (uptime, wall) in [
            (10, DAY + 10),
            (900, DAY + 900),
            (901, 11 * DAY + 901),
            (902, 9 * DAY + 902),
        ] {
            (sample.uptime, sample.time) = (Duration::from_secs(uptime), at(wall));
            collector.update_at(&sample, reading(uptime, wall));
        }
        let expected = [
            (at(9 * DAY + 902), "set back by 2d"),
            (at(9 * DAY + 901), "set forward by 10d"),
            (at(9 * DAY), "booted Linux 6.1"),
        ];
        assert_eq!(listed(collector.changes()), expected);

        let cited = |since| related_changes(collector.changes(), Some("nginx"), None, &[], at(since));
        assert_eq!(
            cited(9 * DAY + 932)[0].evidence(at(9 * DAY + 932)),
            "Related change, 30s before: clock set back by 2d."
        );
        assert!(cited(9 * DAY + 800).is_empty() && cited(9 * DAY + 9000).is_empty());
    }

    #[test]
    fn stored_steps_are_dated_by_the_current_clock() {
        let mut history = ClockHistory::default();
        let now = reading(2 * DAY, 8 * DAY + 7);
        for earlier in [reading(0, DAY), reading(1, DAY + 6), reading(DAY, 2 * DAY + 7), now] {
            history.observe(earlier);
        }
        let expected = [
            (at(6 * DAY + 8), "set forward by 5s"),
            (at(8 * DAY + 7), "set forward by 5d, at some time in the preceding 1d"),
        ];
        assert_eq!(listed(&past_steps(&history, now)), expected);
    }
}
