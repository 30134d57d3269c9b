use std::{
    collections::BTreeMap,
    fs::{self, File, Permissions},
    io::Write,
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    time::{SystemTime, UNIX_EPOCH},
};

use qd_diagnosis::{Entity, EntityKind};
use qd_redact::Redactor;
use qd_services::Service;

use super::*;
use crate::config_files::{LastChange, Observation, Tracker, VersionStore};

const SECRET: &str = "port = 1\npassword = plum4711\n";
const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);

/// A session that watches the files of the service `shop`.
struct Session {
    dir: tempfile::TempDir,
    store: VersionStore,
    tracker: Tracker,
}

fn request() -> RevertRequest {
    RevertRequest {
        now: Timestamp(0).after(UNIX_EPOCH.elapsed().unwrap()),
        ..RevertRequest::default()
    }
}

fn back(count: usize) -> RevertRequest {
    RevertRequest {
        back: Some(count),
        ..request()
    }
}

fn write_old(path: &str, text: &str) {
    fs::write(path, text).unwrap();
    File::open(path)
        .unwrap()
        .set_modified(SystemTime::now() - MONTH)
        .unwrap();
}

fn text(plan: &RevertPlan) -> &str {
    std::str::from_utf8(&plan.earlier.version.bytes).unwrap()
}

impl Session {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self {
            store: VersionStore::new(dir.path().join("state")),
            tracker: Tracker::default(),
            dir,
        }
    }

    /// Starts one that has seen `app.conf` with this content, and returns that file's path.
    fn with_file(text: &str) -> (Self, String) {
        let mut session = Self::new();
        let path = session.path("app.conf");
        write_old(&path, text);
        session.track(&[&path]);
        (session, path)
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.dir.path().canonicalize().unwrap().display())
    }

    fn track(&mut self, paths: &[&str]) {
        let service = Service::new(Entity::new(EntityKind::Unit, "shop.service"));
        self.tracker
            .add(&service, paths.iter().map(|path| (*path).to_owned()).collect());
        self.poll();
    }

    fn poll(&mut self) -> usize {
        self.tracker.poll(Some(&self.store), &Redactor::default()).len()
    }

    fn edit(&mut self, path: &str, text: &str) {
        fs::write(path, text).unwrap();
        assert_eq!(self.poll(), 1);
    }

    /// Ends it, which loses the versions in memory.
    fn end(&mut self) {
        self.store = VersionStore::new(self.dir.path().join("state"));
        self.tracker = Tracker::default();
    }

    fn plan(&self, path: &str, request: &RevertRequest) -> Result<RevertPlan, RevertError> {
        RevertPlan::new(path, &self.store.history(path), request)
    }

    /// Applies a plan that has no doubts.
    fn revert(&mut self, path: &str) {
        let plan = self.plan(path, &request()).unwrap();
        assert_eq!(plan.doubts, []);
        plan.replacement.apply(plan.replacement.path()).unwrap();
        self.poll();
    }

    fn last_change(&self, current: &[&str]) -> LastChange {
        let current = Vec::from_iter(current.iter().map(|path| (*path).to_owned()));
        let had = self.store.paths("shop");
        let history = |path: &String| (path.clone(), self.store.history(path));
        let histories = BTreeMap::from_iter(current.iter().chain(&had).map(history));
        LastChange::find(&current, &had, &histories).unwrap()
    }
}

#[test]
fn a_file_is_no_version_until_its_writer_closes_it() {
    let (mut session, path) = Session::with_file("a\nb\n");
    let mut writer = File::create(&path).unwrap();
    for part in ["", "a\n", "c\n"] {
        writer.write_all(part.as_bytes()).unwrap();
        assert_eq!(session.poll(), 0);
        assert!(session.tracker.is_being_written(&path));
    }
    drop(writer);
    // A process that another test forks has the descriptor until it starts its program.
    let deadline = std::time::Instant::now() + Duration::from_secs(10);
    while session.poll() == 0 {
        assert!(std::time::Instant::now() < deadline);
    }
    session.revert(&path);
    assert_eq!(fs::read_to_string(&path).unwrap(), "a\nb\n");
}

#[test]
fn a_file_that_is_written_in_steps_is_not_returned_to_a_step() {
    let (mut session, path) = Session::with_file("a\nb\n");
    session.edit(&path, "");
    assert_eq!(text(&session.plan(&path, &request()).unwrap()), "a\nb\n");
    session.edit(&path, "x\n");
    assert_eq!(text(&session.plan(&path, &request()).unwrap()), "a\nb\n");
    session.edit(&path, "x\ny\n");
    assert!(matches!(
        session.plan(&path, &request()).unwrap().doubts[..],
        [Doubt::Partial(_)]
    ));
    assert_eq!(session.plan(&path, &back(1)).unwrap().doubts, []);
}

#[test]
fn a_line_that_is_appended_after_an_edit_is_undone_alone() {
    let (mut session, path) = Session::with_file("port 1000\n");
    session.edit(&path, "port 2\n");
    session.edit(&path, "port 2\nbad\n");
    session.revert(&path);
    assert_eq!(fs::read_to_string(&path).unwrap(), "port 2\n");
}

#[test]
fn a_removal_is_the_last_change_and_is_undone_once() {
    let (mut session, path) = Session::with_file("port 1\n");
    let other = session.path("other.conf");
    write_old(&other, "gzip off\n");
    fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
    session.track(&[&path, &other]);
    session.edit(&path, "port 2\n");
    session.edit(&other, "gzip on\n");
    fs::remove_file(&path).unwrap();
    session.poll();
    assert_eq!(session.last_change(&[&other]).path, path);
    session.revert(&path);
    assert_eq!(fs::read_to_string(&path).unwrap(), "port 2\n");
    assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);
    assert!(matches!(session.plan(&path, &request()), Err(RevertError::Restored(_))));
}

#[test]
fn an_edit_that_takes_a_file_off_the_list_is_the_last_change() {
    let (mut session, path) = Session::with_file("port 1\n");
    let other = session.path("other.conf");
    write_old(&other, "gzip off\n");
    session.track(&[&path, &other]);
    session.edit(&other, "gzip on\n");
    session.edit(&path, "");
    assert_eq!(session.last_change(&[&other]).path, path);

    let of_namesake = session.path("namesake.conf");
    write_old(&of_namesake, "port 3\n");
    assert_eq!(session.last_change(&[&of_namesake]).path, of_namesake);
}

#[test]
fn a_removal_that_no_session_saw_is_named_and_refused() {
    let (mut session, path) = Session::with_file("port 1\n");
    let other = session.path("other.conf");
    write_old(&other, "gzip off\n");
    session.track(&[&path, &other]);
    session.edit(&other, "gzip on\n");
    session.end();
    fs::remove_file(&path).unwrap();
    session.track(&[&other]);
    assert_eq!(session.last_change(&[&other]).path, path);
    assert!(matches!(
        session.plan(&path, &request()),
        Err(RevertError::UnknownPlacement)
    ));
}

#[test]
fn a_removed_link_comes_back_as_a_link_and_a_removed_target_as_a_file() {
    let mut session = Session::new();
    let (link, target) = (session.path("enabled"), session.path("available"));
    write_old(&target, "port 1\n");
    symlink("available", &link).unwrap();
    session.track(&[&link]);
    for removed in [&link, &target] {
        fs::remove_file(removed).unwrap();
        session.poll();
        session.revert(&link);
        assert_eq!(fs::read_link(&link).unwrap().to_str(), Some("available"));
        assert_eq!(fs::read_to_string(&link).unwrap(), "port 1\n");
    }
}

#[test]
fn a_removed_file_is_not_restored_through_a_link_that_replaced_its_directory() {
    let mut session = Session::new();
    let [own, foreign, path] = ["own", "foreign", "own/app.conf"].map(|name| session.path(name));
    fs::create_dir(&own).unwrap();
    fs::create_dir(&foreign).unwrap();
    write_old(&path, "port 1\n");
    session.track(&[&path]);
    fs::remove_dir_all(&own).unwrap();
    symlink(&foreign, &own).unwrap();
    session.poll();
    let replacement = session.plan(&path, &request()).unwrap().replacement;
    assert!(matches!(
        replacement.apply(replacement.path()),
        Err(ReplaceError::NoDirectory(_))
    ));
}

#[test]
fn an_old_file_that_is_linked_in_is_the_last_change() {
    let (mut session, path) = Session::with_file("port 1\n");
    let (link, target) = (session.path("enabled"), session.path("available"));
    write_old(&target, "bad\n");
    session.edit(&path, "port 2\n");
    symlink(&target, &link).unwrap();
    for _ in 0..2 {
        let last = session.last_change(&[&path, &link]);
        assert_eq!((&last.path, last.added_at.is_some()), (&link, true));
        session.track(&[&path, &link]);
    }
}

#[test]
fn a_service_with_too_many_files_has_no_known_last_change() {
    let paths = Vec::from_iter((0..=MAX_TRACKED_FILES).map(|site| format!("/sites/{site}")));
    let found = LastChange::find(&paths, &[], &BTreeMap::new());
    assert!(matches!(found, Err(RevertError::TooManyFiles)));
    let service = Service::new(Entity::new(EntityKind::Unit, "shop.service"));
    let mut tracker = Tracker::default();
    tracker.add(&service, paths);
    assert!(tracker.has_untracked_files(&service.entity));
}

#[test]
fn a_version_that_was_lost_with_its_session_is_not_skipped() {
    let (mut session, path) = Session::with_file("port = 1\n");
    session.edit(&path, SECRET);
    session.edit(&path, &SECRET.replace("= 1", "= 2"));
    assert_eq!(text(&session.plan(&path, &request()).unwrap()), SECRET);
    session.end();
    assert!(matches!(
        session.plan(&path, &request()),
        Err(RevertError::MissingVersion(_))
    ));
    assert_eq!(text(&session.plan(&path, &back(2)).unwrap()), "port = 1\n");
}

#[test]
fn a_version_that_could_not_be_read_is_not_skipped() {
    let (mut session, path) = Session::with_file("port 1\n");
    session.edit(&path, "port\0");
    session.edit(&path, "port 2\n");
    assert!(matches!(
        session.plan(&path, &request()),
        Err(RevertError::MissingVersion(_))
    ));
}

#[test]
fn a_version_that_the_throttle_left_out_is_not_skipped() {
    let (mut session, path) = Session::with_file("port 0\n");
    for port in 1..20 {
        session.edit(&path, &format!("port {port}\n"));
    }
    for (text, age) in [("port 200\n", MONTH), ("port 3000\n", Duration::ZERO)] {
        fs::write(&path, text).unwrap();
        File::open(&path)
            .unwrap()
            .set_modified(SystemTime::now() - age)
            .unwrap();
        assert_eq!(session.poll(), 0);
        // The kernel's clock must tick between the two.
        std::thread::sleep(Duration::from_millis(20));
    }
    session.tracker.lift_throttle(&path);
    assert_eq!(session.poll(), 1);
    assert!(matches!(
        session.plan(&path, &request()),
        Err(RevertError::MissingVersion(_))
    ));
}

#[test]
fn changes_that_nothing_watched_are_in_doubt_unless_qd_opened_the_editor() {
    let (mut session, path) = Session::with_file("port 1\n");
    session.end();
    let editing = session.store.start_edit(&path);
    fs::write(&path, "port 2\n").unwrap();
    assert_eq!(session.plan(&path, &request()).unwrap().doubts, []);
    drop(editing);
    for _ in 0..2 {
        assert!(matches!(
            session.plan(&path, &request()).unwrap().doubts[..],
            [Doubt::Unwatched(_)]
        ));
        session.track(&[&path]);
    }
    assert_eq!(session.plan(&path, &back(1)).unwrap().doubts, []);
}

#[test]
fn an_old_backup_is_in_doubt_unless_it_is_named() {
    let (session, path) = Session::with_file("port 2\n");
    let backup = format!("{path}.bak");
    fs::write(&backup, "port 1\n").unwrap();
    assert_eq!(session.plan(&path, &request()).unwrap().doubts, []);
    write_old(&backup, "port 1\n");
    assert!(matches!(
        session.plan(&path, &back(1)).unwrap().doubts[..],
        [Doubt::OldBackup { .. }]
    ));
    let named = RevertRequest {
        backup: FileContent::read(&backup).ok(),
        ..request()
    };
    assert_eq!(session.plan(&path, &named).unwrap().doubts, []);
}

#[test]
fn a_recent_revert_is_in_doubt_whoever_made_it() {
    let (mut session, path) = Session::with_file("good\n");
    session.edit(&path, "bad\n");
    let simultaneous = session.plan(&path, &request()).unwrap().replacement;
    session.revert(&path);
    assert!(matches!(
        simultaneous.apply(simultaneous.path()),
        Err(ReplaceError::NewerEdit)
    ));
    assert!(matches!(
        session.plan(&path, &back(1)).unwrap().doubts[..],
        [Doubt::RecentRevert(_)]
    ));
    let mut later = request();
    later.now = later.now.after(RECENT_REVERT);
    assert_eq!(session.plan(&path, &later).unwrap().doubts, []);

    session.edit(&path, "bad\n");
    session.revert(&path);
    session.edit(&path, "from elsewhere\n");
    let file = FileContent::read(&path).unwrap();
    session.store.add(&file, Observation::Reverted, &Redactor::default());
    assert!(matches!(
        session.plan(&path, &request()).unwrap().doubts[..],
        [Doubt::RecentRevert(_)]
    ));
}

#[test]
fn a_return_to_a_backup_is_a_revert_for_a_session_that_started_after_the_bad_edit() {
    let mut session = Session::new();
    let path = session.path("app.conf");
    write_old(&format!("{path}.bak"), "good\n");
    fs::write(&path, "bad\n").unwrap();
    session.track(&[&path]);
    session.edit(&path, "good\n");
    assert!(matches!(
        session.plan(&path, &request()).unwrap().doubts[..],
        [Doubt::RecentRevert(_)]
    ));
}

#[test]
fn the_undone_time_is_that_of_the_first_undone_change() {
    let (mut session, path) = Session::with_file("a\n");
    session.edit(&path, "b\n");
    let first = session.plan(&path, &request()).unwrap().undone_since;
    session.edit(&path, "c\n");
    assert!(session.plan(&path, &request()).unwrap().undone_since > first);
    assert_eq!(session.plan(&path, &back(2)).unwrap().undone_since, first);
}

#[test]
fn copies_without_marks_from_an_earlier_release_are_versions() {
    let session = Session::new();
    let path = session.path("app.conf");
    let copies = session.path(&format!(
        "state/recordings/files/{}",
        crate::config_files::store::digest(path.as_bytes())
    ));
    fs::create_dir_all(&copies).unwrap();
    for (time, text) in [(1000, "port 1\n"), (2000, "port 2\n")] {
        let name = format!("{time}-0-{}", crate::config_files::store::digest(text.as_bytes()));
        fs::write(format!("{copies}/{name}"), text).unwrap();
    }
    fs::write(&path, "port 2\n").unwrap();
    let plan = session.plan(&path, &request()).unwrap();
    assert_eq!((text(&plan), &plan.doubts[..]), ("port 1\n", &[][..]));
}
