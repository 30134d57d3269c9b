//! Which rotated files of a log are opened, and when.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use qd_core::{TimeContext, Timestamp};
use qd_logs_view::{FilterKind, Follower, Options, RotationExtent, Selection, View};

const HOUR: Duration = Duration::from_secs(3600);

fn now() -> TimeContext {
    TimeContext::local(Timestamp(0).after(SystemTime::UNIX_EPOCH.elapsed().unwrap()))
}

fn siblings(log: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(log.parent().unwrap())?;
    entries.map(|entry| Ok(entry?.path())).collect()
}

/// The directory of `app.log`.
struct Logs(tempfile::TempDir);

impl Logs {
    /// Writes `app.log` and three rotated files, each a day older. Their entries are `lead` later than the files.
    fn new(lead: Duration) -> Logs {
        let logs = Logs(tempfile::tempdir().unwrap());
        for (days, name) in (0..).zip(["app.log", "app.log.1", "app.log.2", "app.log.3"]) {
            let age = HOUR * 24 * days;
            let mut file = std::fs::File::create(logs.path(name)).unwrap();
            writeln!(file, "{} ERROR day {days}", now().at.before(age).after(lead)).unwrap();
            file.set_modified(SystemTime::now() - age).unwrap();
        }
        logs
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn open(&self, create: fn(Options) -> qd_logs_view::Result<View>) -> View {
        let view = create(Options::default()).unwrap();
        view.add_path(&self.path("app.log")).unwrap();
        view.add_rotations(&self.path("app.log"), siblings, &now());
        view
    }
}

fn source_count(view: &View) -> usize {
    view.snapshot().sources.len()
}

#[test]
fn a_range_allows_for_times_that_are_ahead_of_their_files() {
    for (lead, expected) in [(Duration::ZERO, 1), (9 * HOUR, 2)] {
        let logs = Logs::new(lead);
        let view = logs.open(View::for_queries);
        view.filter(FilterKind::In, "since:20h", &now()).unwrap();
        view.open_rotations(RotationExtent::Selected(Selection::default()))
            .unwrap();
        assert_eq!(source_count(&view), expected);
    }
}

#[test]
fn a_tail_opens_only_the_files_that_it_reaches() {
    let logs = Logs::new(Duration::ZERO);
    for (count, expected) in [(0, 1), (1, 1), (2, 2), (9, 4)] {
        let (view, mut selection) = (logs.open(View::for_queries), Selection::default());
        selection.tail = Some(count);
        view.open_rotations(RotationExtent::Selected(selection)).unwrap();
        assert_eq!(source_count(&view), expected, "{count}");
    }
}

#[test]
fn a_pane_finds_closed_files_that_were_renamed_and_reports_deleted_ones() {
    let logs = Logs::new(Duration::ZERO);
    let view = logs.open(View::tail_only);
    view.index_without_rotations();
    assert!(view.has_postponed_lines());
    assert_eq!(source_count(&view), 2);
    std::fs::rename(logs.path("app.log.2"), logs.path("app.log.3")).unwrap();
    view.wait_for_archives(&|| false).unwrap();
    assert!(view.wait_until(Duration::from_secs(60), |snapshot| snapshot.indexed
        && snapshot.lines == 3));
    let problems = view.snapshot().problems().concat();
    assert!(problems.contains("app.log.3: it was rotated away"), "{problems}");
}

#[test]
fn a_directory_that_cannot_be_listed_makes_the_view_incomplete() {
    let view = View::for_queries(Options::default()).unwrap();
    let denied = |_: &Path| Err(io::ErrorKind::PermissionDenied.into());
    view.add_rotations(Path::new("app.log"), denied, &now());
    assert!(view.snapshot().is_incomplete());
}

#[test]
fn a_followed_tail_of_a_newest_first_pipe_has_the_newest_entry() {
    let text = String::from_iter(
        (1..=5)
            .rev()
            .map(|day| format!("2020-01-0{day}T00:00:00Z INFO day {day}\n")),
    );
    let view = View::for_following(Options::default()).unwrap();
    view.add_reader("-", Box::new(io::Cursor::new(text))).unwrap();
    assert!(view.wait_until(Duration::from_secs(60), |snapshot| snapshot.sources[0].len > 0));
    let (mut selection, mut lines) = (Selection::default(), Vec::new());
    selection.tail = Some(1);
    let mut follower = Follower::new(view, selection).unwrap();
    follower
        .read(Instant::now() + HOUR, &mut |entry| {
            lines.push(entry.rows.first().text().into_owned());
            Ok(())
        })
        .unwrap();
    assert_eq!(lines, ["2020-01-05T00:00:00Z INFO day 5"]);
}
