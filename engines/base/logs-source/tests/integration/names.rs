use std::{fs, time::SystemTime};

use qd_logs_source::{RotatedName, is_rotation_of, rotations, unrotated};

#[test]
fn rotated_names_are_recognised() {
    for name in [
        "app.log.1",
        "app.log.gz",
        "app.log.12.zst",
        "app.log-20260501",
        "app.log.1777622400",
        "app.1.log",
        "app-2026-05-01T10-00-00.000.log.gz",
        "app-2026-05-01.log.1",
        "app.log.old",
    ] {
        assert!(is_rotation_of(&format!("/l/{name}"), "/l/app.log"), "{name}");
        assert_eq!(unrotated(name), "app.log");
    }
    for name in ["app.log", "app2.log", "app.log.pos", "app-error.log.1", "web.log.1"] {
        assert!(!is_rotation_of(&format!("/l/{name}"), "/l/app.log"), "{name}");
    }
    assert!(!is_rotation_of("/l.d/log2", "/l.d/log"));
}

#[test]
fn the_number_of_an_instance_is_part_of_the_name() {
    for name in [
        "web1.log",
        "worker-2.log",
        "worker-481516.log",
        "logs.1/a.log",
        "web2",
        "2026",
    ] {
        assert_eq!(unrotated(name), name);
    }
}

#[test]
fn rotated_names_sort_from_oldest_to_newest() {
    for names in [
        "a.log.10.gz a.log.2.gz a.log.1 a.log",
        "a.2.log a.1.log a.log",
        "a.log.old a.log.gz a.log",
        "syslog-20251231.zst syslog-20260101 syslog",
        "a-2026-05-01.9.log.gz a-2026-05-01.10.log a-2026-05-02.0.log a.log",
        "a.log.2026-05-01_09 a.log.2026-05-01_10 a.log",
        "a-2026-05-01T10-00-00.000.log a-2026-05-01T10-00-00.500.log a.log",
    ] {
        let parsed = Vec::from_iter(names.split(' ').map(RotatedName::parse));
        let is_before = |older: &RotatedName, newer: &RotatedName| older.log == newer.log && older.age < newer.age;
        assert!(parsed.is_sorted_by(is_before), "{parsed:?}");
    }
}

#[test]
fn a_listing_has_each_rotation_once_and_no_link() {
    let directory = tempfile::tempdir().unwrap();
    for name in ["a.log", "a.log.1", "a.log.1.gz", "a.log.10.gz", "a.log.2.gz", "a-2.log"] {
        let path = directory.path().join(name);
        fs::write(&path, "line\n").unwrap();
        fs::File::open(path)
            .unwrap()
            .set_modified(SystemTime::UNIX_EPOCH)
            .unwrap();
    }
    fs::write(directory.path().join("a.log.3"), "").unwrap();
    std::os::unix::fs::symlink("a-2.log", directory.path().join("a.log.4")).unwrap();
    let files = rotations(directory.path().join("a.log").to_str().unwrap());
    let names = Vec::from_iter(files.iter().map(|(path, _)| path.rsplit('/').next().unwrap()));
    assert_eq!(names, ["a.log.10.gz", "a.log.2.gz", "a.log.1", "a.log"]);
}
