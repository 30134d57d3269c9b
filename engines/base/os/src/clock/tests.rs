use super::*;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);

/// A machine whose clocks the test moves. Its history is encoded and decoded for every reading.
struct Machine {
    now: ClockReading,
    history: ClockHistory,
}

impl Machine {
    fn new() -> Self {
        let mut machine = Self {
            now: ClockReading::new(1, HOUR, UNIX_EPOCH + 20_000 * DAY),
            history: ClockHistory::default(),
        };
        machine.read();
        machine
    }

    fn read(&mut self) -> SystemTime {
        self.history.observe(self.now);
        assert_eq!(
            ClockHistory::decode(&self.history.encode()).as_ref(),
            Some(&self.history)
        );
        self.now.wall
    }

    fn wait(&mut self, time: Duration) -> &mut Self {
        self.now.uptime += time;
        self.now.wall += time;
        self
    }

    fn set(&mut self, wall: SystemTime) -> &mut Self {
        self.now.wall = wall;
        self
    }

    fn reboot(&mut self, downtime: Duration) -> &mut Self {
        self.now = ClockReading::new(self.now.boot_id + 1, Duration::ZERO, self.now.wall + downtime);
        self
    }
}

#[test]
fn a_correct_clock_gives_exact_ages_without_readings_in_between() {
    let mut machine = Machine::new();
    let written = machine.wait(HOUR).now.wall;
    let now = machine.wait(40 * DAY).read();
    assert_eq!(machine.history.age(written), Some(40 * DAY));
    assert_eq!(machine.history.cutoff(DAY), Some(now - DAY));
    assert_eq!(machine.history.cutoff(41 * DAY), None);
    assert_eq!(machine.history.settled_time(), now);
    assert_eq!(machine.history.steps().count(), 0);
}

#[test]
fn a_step_in_either_direction_changes_no_age() {
    let start = Machine::new().now.wall;
    for target in [start + 10 * DAY, start + 9000 * DAY, start - 10 * DAY, UNIX_EPOCH + DAY] {
        let mut machine = Machine::new();
        let before = machine.wait(HOUR).now.wall;
        let after = machine.wait(HOUR).set(target).wait(HOUR).now.wall;
        machine.wait(HOUR).read();
        assert_eq!(machine.history.age(before), Some(3 * HOUR));
        assert_eq!(machine.history.age(after), Some(HOUR));
        assert!(machine.history.cutoff(3 * HOUR).unwrap() <= before.min(after));

        let now = machine.wait(2 * DAY).read();
        assert_eq!(machine.history.age(before), Some(2 * DAY + 3 * HOUR));
        assert_eq!(machine.history.cutoff(DAY), Some(now - DAY));
    }
}

#[test]
fn a_step_between_distant_readings_overstates_no_age() {
    let mut machine = Machine::new();
    let written = machine.wait(9 * DAY).now.wall;
    machine.set(written + 5 * DAY).wait(DAY).read();
    assert_eq!(machine.history.age(written), Some(DAY));
}

#[test]
fn a_time_that_occurred_twice_has_the_age_of_the_later_occurrence() {
    let mut machine = Machine::new();
    let start = machine.now.wall;
    machine.wait(10 * DAY).read();
    machine.set(start).read();
    machine.wait(HOUR).read();
    assert_eq!(machine.history.age(start), Some(HOUR));
}

#[test]
fn ages_continue_after_a_reboot_without_its_downtime() {
    let mut machine = Machine::new();
    let observed = machine.wait(HOUR).read();
    let unobserved = machine.wait(5 * DAY).now.wall;
    machine.reboot(400 * DAY).wait(HOUR).read();
    assert!(machine.history.age(observed).unwrap() <= HOUR);
    assert!(machine.history.age(unobserved).unwrap() <= HOUR);
    machine.wait(DAY).read();
    assert_eq!(machine.history.age(observed), Some(DAY + HOUR));
    assert_eq!(machine.history.age(unobserved), Some(DAY + HOUR));
    assert_eq!(machine.history.steps().count(), 0);
}

#[test]
fn machines_that_share_a_history_do_not_add_up_their_uptimes() {
    let mut machine = Machine::new();
    for boot_id in [2, 1, 2] {
        (machine.now.boot_id, machine.now.uptime) = (boot_id, 300 * DAY);
        machine.wait(HOUR).read();
    }
    assert_eq!(machine.history.elapsed(), 3 * HOUR);
}

#[test]
fn an_outdated_reading_is_ignored() {
    let mut machine = Machine::new();
    let outdated = machine.now;
    machine.wait(HOUR).read();
    let before = machine.history.clone();
    assert!(!machine.history.observe(outdated));
    assert_eq!(machine.history, before);
}

#[test]
fn a_step_forward_settles_after_a_week() {
    let mut machine = Machine::new();
    let start = machine.now.wall;
    machine.set(start + 365 * DAY).read();
    machine.wait(6 * DAY).read();
    assert_eq!(machine.history.settled_time(), start + 6 * DAY);
    let now = machine.wait(DAY).read();
    assert_eq!(machine.history.settled_time(), now);
    let now = machine.set(start).read();
    assert_eq!(machine.history.settled_time(), now);
}

#[test]
fn a_clock_that_is_set_all_the_time_overstates_no_age_and_still_expires() {
    let (mut machine, mut written) = (Machine::new(), Vec::new());
    for round in 0..300 {
        let target = machine.now.wall + (round % 7) * DAY;
        written.push(machine.set(target).read());
        machine.wait(HOUR).read();
    }
    for (time, hours) in written.iter().rev().zip(1..) {
        let age = machine.history.age(*time).unwrap();
        assert!(
            age <= hours * HOUR && age >= hours * HOUR / 2,
            "{age:?} after {hours} hours"
        );
        assert!(machine.history.cutoff(hours * HOUR).unwrap() <= *time);
    }
    assert!(machine.history.encode().lines().count() < 90);
}

#[test]
fn a_step_has_a_size_and_a_direction_and_a_pause_is_none() {
    let mut machine = Machine::new();
    let describe = |now: ClockReading, earlier| {
        let step = now.step_since(&earlier)?;
        Some(step.describe(|time| format!("{time:?}")))
    };
    let earlier = machine.now;
    assert_eq!(describe(machine.wait(DAY).now, earlier), None);
    let late = machine.set(earlier.wall + DAY + HOUR).now;
    assert_eq!(
        describe(late, earlier).unwrap(),
        "set forward by 3600s, at some time in the preceding 86400s"
    );
    let prompt = machine.set(late.wall - Duration::from_millis(1999)).now;
    assert_eq!(describe(prompt, late).unwrap(), "set back by 2s");
    assert_eq!(describe(machine.reboot(DAY).wait(9 * DAY).now, prompt), None);
}

#[test]
fn a_file_from_before_the_history_ages_from_the_first_reading() {
    let file = tempfile::tempfile().unwrap();
    let age = |history: &ClockHistory| {
        let metadata = file.metadata().unwrap();
        history.file_age(metadata.modified().unwrap(), &metadata)
    };
    let (mut history, ahead) = (ClockHistory::default(), SystemTime::now() + 400 * DAY);
    history.observe(ClockReading::new(1, HOUR, ahead));
    history.observe(ClockReading::new(1, 2 * HOUR, ahead + HOUR));
    assert_eq!(age(&history), HOUR);
    file.set_modified(SystemTime::now() - 40 * DAY).unwrap();
    assert!((40 * DAY..41 * DAY).contains(&age(&history)));
}

#[test]
fn a_stored_history_is_continued_and_a_damaged_one_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = Machine::new();
    let elapsed = |now| ClockFile::in_directory(dir.path()).record(now).elapsed();
    assert_eq!(elapsed(machine.now), Duration::ZERO);
    assert_eq!(elapsed(machine.wait(DAY).now), DAY);
    assert_eq!(elapsed(machine.reboot(DAY).wait(HOUR).now), DAY + HOUR);

    let path = dir.path().join("clock");
    let text = std::fs::read_to_string(&path).unwrap();
    assert!((0..text.len()).all(|length| ClockHistory::decode(&text[..length]).is_none()));
    std::fs::write(&path, &text[..text.len() / 2]).unwrap();
    assert_eq!(elapsed(machine.now), Duration::ZERO);
}

#[test]
fn the_system_clocks_advance_together() {
    let earlier = ClockReading::now();
    assert!(!earlier.uptime.is_zero());
    assert_eq!(ClockReading::now().step_since(&earlier), None);
}
