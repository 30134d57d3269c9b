//! Each kind of rotation, for the follower that keeps its file open and for the position that does not.

use std::{
    fs::File,
    io::{Read, Seek, SeekFrom},
    path::PathBuf,
    process::Command,
};

use qd_logs_source::{FileFollower, Position, Remainder, open_for_user};

struct Log {
    directory: tempfile::TempDir,
    path: PathBuf,
    follower: FileFollower,
    position: Position,
}

fn run(directory: &tempfile::TempDir, script: &str) {
    let status = Command::new("sh").args(["-ec", script]).current_dir(directory).status();
    assert!(status.unwrap().success(), "{script}");
}

impl Log {
    /// Runs a script that creates `a.log`, and reads that to its end.
    fn new(script: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        run(&directory, script);
        let path = directory.path().join("a.log");
        let mut log = Self {
            follower: FileFollower::new(path.clone(), File::open(&path).unwrap()),
            position: Position::default(),
            directory,
            path,
        };
        log.lines_after(":");
        log
    }

    fn read_from_position(&mut self) -> String {
        let mut text = String::new();
        let current = open_for_user(&self.path).ok();
        let Some(file) = current.filter(|file| file.metadata().unwrap().is_file()) else {
            return text;
        };
        let unread = self.position.unread(&self.path, &file).unwrap();
        let last = unread.offset.map(|offset| Remainder { file, offset });
        for Remainder { mut file, offset } in unread.rotated.into_iter().chain(last) {
            file.seek(SeekFrom::Start(offset)).unwrap();
            let count = file.read_to_string(&mut text).unwrap();
            self.position.advance(&file, offset + count as u64).unwrap();
        }
        text
    }

    /// Runs a script, and returns the new lines of the follower and of the position, joined by spaces.
    fn lines_after(&mut self, script: &str) -> [String; 2] {
        run(&self.directory, script);
        let mut followed = String::new();
        self.follower.read_to_string(&mut followed).unwrap();
        [followed, self.read_from_position()].map(|text| text.replace('\0', "").trim().replace('\n', " "))
    }

    #[track_caller]
    fn expect(&mut self, script: &str, lines: &str) {
        assert_eq!(self.lines_after(script), [lines; 2], "{script}");
    }
}

#[test]
fn each_line_is_read_once_in_each_style_of_rotation() {
    for rotation in [
        "mv a.log a.log.1",
        "mv a.log a.log-20260501",
        "mv a.log a-2026-05-01T10-00-00.000.log",
        "cp a.log a.log.1; : >a.log",
        "cp a.log a.log.1; rm a.log",
        // The archive is still being written.
        "mv a.log a.log.1; printf '\\037\\213' >a.log.1.gz",
    ] {
        for new in ["c", "longer-than-the-old-file"] {
            let mut log = Log::new("echo one >a.log");
            let script = format!("echo two >>a.log; {rotation}; echo {new} >>a.log");
            log.expect(&script, &format!("two {new}"));
            log.expect("echo last >>a.log", "last");
            log.expect(":", "");
        }
    }
}

#[test]
fn several_rotations_between_two_reads_are_read_in_order() {
    for rotate in ["mv", "cp"] {
        let mut log = Log::new("echo older >a.log.1; echo one >a.log");
        let script = format!(
            "echo two >>a.log
            for line in three four five; do
                for n in 3 2 1; do [ ! -e a.log.$n ] || mv a.log.$n a.log.$((n + 1)); done
                {rotate} a.log a.log.1; echo $line >a.log
            done"
        );
        log.expect(&script, "two three four five");
    }
}

#[test]
fn the_old_file_is_read_until_the_new_one_has_data() {
    let mut log = Log::new("echo one >a.log");
    log.expect("mv a.log a.log.1; : >a.log", "");
    log.expect("echo two >>a.log.1", "two");
    log.expect("echo three >>a.log.1; echo four >>a.log", "three four");
}

#[test]
fn a_rewritten_file_is_read_from_its_start() {
    let mut log = Log::new("echo one >a.log");
    log.expect("echo two >a.log", "two");
    log.expect("echo much-longer >a.log", "much-longer");
    log.expect(": >a.log", "");
    log.expect("echo much-longer >a.log", "much-longer");
}

#[test]
fn files_with_the_same_long_header_are_told_apart() {
    let mut log = Log::new("seq 1000 >header; cp header a.log.1; touch -d 2020-01-01 a.log.1; cp header a.log");
    log.expect("echo one >>a.log", "one");
    for lines in log.lines_after("cp header a.log; echo two >>a.log; echo three >>a.log") {
        assert!(
            lines.starts_with("1 2 3 ") && lines.ends_with(" 1000 two three"),
            "{lines}"
        );
    }
}

#[test]
fn an_older_file_with_the_same_first_lines_is_no_copy() {
    let mut log = Log::new("printf 'header\\nold\\n' >a.log.1; touch -d 2020-01-01 a.log.1; echo header >a.log");
    log.expect("echo new >a.log", "new");
}

#[test]
fn a_deleted_file_is_read_to_its_end_if_it_is_open() {
    let mut log = Log::new("echo one >a.log");
    assert_eq!(log.lines_after("echo two >>a.log; rm a.log"), ["two", ""]);
    log.expect("echo three >a.log", "three");
}

#[test]
fn a_reused_inode_is_a_new_file() {
    let mut log = Log::new("echo one >a.log");
    // Only a closed file's inode can be reused.
    log.follower = FileFollower::new(log.path.clone(), tempfile::tempfile().unwrap());
    run(&log.directory, "rm a.log; echo another >a.log");
    assert_eq!(log.read_from_position(), "another\n");
}

#[test]
fn a_swapped_link_and_a_new_directory_are_followed() {
    let mut log = Log::new("mkdir x; echo one >x/log; ln -s x/log a.log");
    log.expect("ln -sf y/log a.log", "");
    log.expect("mkdir y; echo two >y/log", "two");
}

#[test]
fn an_empty_file_is_followed_through_a_rename() {
    let mut log = Log::new("echo other >a.log.2; : >a.log");
    log.expect("echo one >>a.log; mv a.log a.log.1; echo two >a.log", "one two");
}

#[test]
fn a_writer_that_keeps_its_offset_after_copytruncate_repeats_nothing() {
    let mut log = Log::new("echo one >a.log");
    let script = "echo two >>a.log; cp a.log a.log.1; : >a.log; truncate -s 1M a.log; echo three >>a.log";
    log.expect(script, "two three");
}

#[test]
fn overwritten_padding_is_no_truncation() {
    let mut log = Log::new("echo one >a.log; head -c 100 /dev/zero >>a.log");
    for lines in log.lines_after("echo two | dd of=a.log bs=1 seek=4 conv=notrunc status=none") {
        assert!(!lines.contains("one"), "{lines}");
    }
}

#[test]
fn an_unfinished_line_ends_with_its_file() {
    let mut log = Log::new("echo one >a.log");
    let [followed, _] = log.lines_after("printf two >>a.log; mv a.log a.log.1; echo three >a.log");
    assert_eq!(followed, "two three");
}

#[test]
fn links_and_pipes_are_no_rotated_files() {
    for decoy in ["ln -s private a.log.1", "mkfifo a.log.1"] {
        let mut log = Log::new("echo one >a.log");
        log.expect(
            &format!("printf 'one\\nsecret\\n' >private; {decoy}; echo two >a.log"),
            "two",
        );
    }
    let mut log = Log::new("echo one >a.log");
    log.expect("rm a.log; mkfifo a.log", "");
}

#[test]
fn another_users_file_is_no_rotated_file() {
    if !qd_root::is_root() {
        return qd_test_support::skip("changing a file's owner needs root");
    }
    let mut log = Log::new("echo one >a.log; chown 65534 a.log");
    log.expect("printf 'one\\nsecret\\n' >a.log.1; echo two >a.log", "two");
}

#[test]
fn a_file_without_a_length_is_read_once() {
    let path = PathBuf::from("/proc/version");
    let mut text = String::new();
    let follower = FileFollower::new(path.clone(), File::open(&path).unwrap());
    follower.take(1 << 20).read_to_string(&mut text).unwrap();
    assert_eq!(text, std::fs::read_to_string(path).unwrap());
}
