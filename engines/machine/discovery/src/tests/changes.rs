//! The collector of changes, on a directory tree and samples of the tests' own.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use qd_core::{Clock, RealClock};
use qd_host_model::{ChangeKind, Process, ProcessId, ProcessInfo, Sample, Socket, SocketState};

use crate::{ChangeCollector, ChangeConfig};

struct Fixture {
    root: tempfile::TempDir,
    collector: ChangeCollector,
    sample: Sample,
}

impl Fixture {
    fn new() -> Self {
        let (root, mut config) = (tempfile::tempdir().unwrap(), ChangeConfig::default());
        (config.root, config.period) = (root.path().to_owned(), Duration::MAX);
        for directory in ["etc", "var/log"] {
            fs::create_dir_all(root.path().join(directory)).unwrap();
        }
        let sample = Sample {
            time: RealClock::new().now().wall,
            ..Sample::default()
        };
        Self {
            root,
            collector: ChangeCollector::new(config),
            sample,
        }
    }

    fn write(&self, path: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        path
    }

    /// Requests one scan, and waits until it has altered the changes.
    fn scan(&mut self) {
        self.sample.uptime += Duration::from_secs(60);
        self.collector.update(&self.sample);
        let (before, start) = (Arc::clone(self.collector.changes()), Instant::now());
        while *self.collector.changes() == before {
            assert!(start.elapsed() < Duration::from_secs(30), "no change was found");
            std::thread::sleep(Duration::from_millis(2));
            self.collector.update(&self.sample);
        }
    }

    fn texts(&self, kind: ChangeKind) -> Vec<String> {
        let changes = self.collector.changes().iter().filter(|change| change.kind == kind);
        let mut texts = Vec::from_iter(changes.map(|change| format!("{} {}", change.subject, change.summary)));
        texts.sort();
        texts
    }
}

#[test]
fn each_package_manager_s_log_is_understood() {
    for (name, log, expected) in [
        (
            "dpkg.log.1",
            "2024-05-01 10:00:00 upgrade a-b:amd64 1:1.0 1:1.1\n2024-05-01 10:00:00 status installed a-b:amd64 1:1.1\n\
          2024-05-01 10:00:01 remove c:all 2 <none>\n2024-05-01 10:00:02 insta",
            ["a-b updated from 1:1.0 to 1:1.1", "c removed (2)"],
        ),
        (
            "dnf.rpm.log",
            "2024-05-01T10:00:00+0200 SUBDEBUG Upgrade: a-b-1:2-1.el9.x86_64\n\
          2024-05-01T10:00:01+0200 SUBDEBUG Upgraded: a-b-1:1-1.el9.x86_64\n\
          2024-05-01T10:00:02Z SUBDEBUG Erase: c-2-1.noarch\n",
            ["a-b upgraded from 1:1-1.el9 to 1:2-1.el9", "c removed (2-1)"],
        ),
        (
            "dnf5.log",
            "2024-05-01T10:00:00+0000 [1] INFO RPM callback install start \"a-0:2-1.noarch\" total 1\n\
          2024-05-01T10:00:01+0000 [1] INFO RPM callback uninstall start \"a-0:1-1.noarch\" total 1\n\
          2024-05-01T10:01:00+0000 [2] INFO --- DNF5 launched ---\n\
          2024-05-01T10:01:01+0000 [2] INFO RPM callback uninstall start \"a-0:2-1.noarch\" total 1\n",
            ["a removed (2-1)", "a updated from 1-1 to 2-1"],
        ),
        (
            "yum.log-20240501",
            "Dec 31 10:00:00 Updated: 1:a-2-1.el7.x86_64\nJan  2 10:00:00 Erased: c-d-e\n",
            ["a upgraded (2-1.el7)", "c-d-e removed"],
        ),
        (
            "apk.log",
            "Running `apk upgrade` at 2024-05-01 10:00:00\n( 1/12) Upgrading a (1-r0 -> 2-r0)\n\
          ( 2/12) Installing c (1-r0)\nOK: 9 MiB\n",
            ["a upgraded from 1-r0 to 2-r0", "c installed (1-r0)"],
        ),
        (
            "pacman.log",
            "[2024-05-01T10:00:00+0200] [ALPM] downgraded a (2-1 -> 1-1)\n\
          [2018-05-01 10:00] [ALPM] installed c (1-1)\n[2018-05-01 10:00] [ALPM] running x (y)\n",
            ["a downgraded from 2-1 to 1-1", "c installed (1-1)"],
        ),
    ] {
        let mut fixture = Fixture::new();
        fixture.write(&format!("var/log/{name}"), [b"\xff\0\n", log.as_bytes()].concat());
        fixture.scan();
        assert_eq!(fixture.texts(ChangeKind::Package), expected);
    }
}

#[test]
fn yum_s_years_are_counted_back_from_the_file_s_time() {
    let mut fixture = Fixture::new();
    let path = fixture.write(
        "var/log/yum.log",
        "Nov 10 12:00:00 Erased: a\nMar 10 12:00:00 Erased: b\nNov 10 12:00:00 Erased: c\n",
    );
    fs::File::open(path)
        .unwrap()
        .set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000))
        .unwrap();
    fixture.scan();
    let months = fixture.collector.changes()[..3]
        .iter()
        .map(|change| format!("{:.7}", change.time.to_string()));
    assert_eq!(Vec::from_iter(months), ["2023-11", "2023-03", "2022-11"]);
}

#[test]
fn files_are_compared_between_scans() {
    let mut fixture = Fixture::new();
    let [a, b, _] = ["etc/app/a", "etc/app/b", "etc/app/.a.swp"].map(|path| fixture.write(path, "1"));
    fs::set_permissions(&a, PermissionsExt::from_mode(0o644)).unwrap();
    fixture.scan();
    fs::set_permissions(&a, PermissionsExt::from_mode(0o600)).unwrap();
    fs::remove_file(&b).unwrap();
    std::os::unix::fs::symlink("..", b.with_file_name("loop")).unwrap();
    fixture.scan();
    assert_eq!(
        fixture.texts(ChangeKind::File),
        [
            "/etc/app/a mode changed from 644 to 600",
            "/etc/app/a modified",
            "/etc/app/b modified",
            "/etc/app/b removed",
            "/etc/app/loop created"
        ]
    );
}

#[test]
fn unreadable_sources_and_limits_are_reported() {
    let mut fixture = Fixture::new();
    for path in (0..201)
        .map(|index| format!("etc/{index}"))
        .chain(["var/log/dpkg.log/x".to_owned(), "var/log/dpkg.log.2.gz".to_owned()])
    {
        fixture.write(&path, "");
    }
    fixture.scan();
    assert_eq!(fixture.texts(ChangeKind::File).len(), 200);
    assert_eq!(
        fixture.collector.notices(),
        [
            "Changes: cannot read /var/log/dpkg.log.2.gz: compressed logs are unsupported.",
            "Changes: cannot read /var/log/dpkg.log: not a regular file.",
            "Changes: past logins and boots are unknown: /var/log/wtmp not found.",
            "Changes: only the newest 200 of kind file are listed.",
        ]
    );
}

#[test]
fn the_limit_of_a_subject_is_reported() {
    for (upgrades, is_cut) in [(10, false), (11, true)] {
        let mut fixture = Fixture::new();
        let line = |day| format!("2020-01-{day:02} 12:00:00 upgrade shop:amd64 1.{day} 2.{day}\n");
        fixture.write("var/log/dpkg.log", String::from_iter((1..=upgrades).map(line)));
        fixture.scan();
        assert_eq!(fixture.texts(ChangeKind::Package).len(), 10);
        let notice = "Changes: only the newest 10 of each subject are listed.".to_owned();
        assert_eq!(fixture.collector.notices().contains(&notice), is_cut);
    }
}

#[test]
fn logins_and_earlier_boots_come_from_wtmp() {
    let (size, offset) = if cfg!(target_arch = "aarch64") {
        (400, 344)
    } else {
        (384, 340)
    };
    let records = [
        (2, 100_u32, "6.1"),
        (2, 1003, "6.2"),
        (7, 2000, "192.0.2.4"),
        (8, 2001, ""),
    ]
    .map(|(kind, seconds, host)| {
        let mut record = vec![0; size];
        for (start, bytes) in [
            (0, &[kind][..]),
            (8, b"pts/0"),
            (44, b"ann"),
            (76, host.as_bytes()),
            (offset, &seconds.to_le_bytes()),
        ] {
            record[start..start + bytes.len()].copy_from_slice(bytes);
        }
        record
    });
    let mut fixture = Fixture::new();
    let machine = Arc::make_mut(&mut fixture.sample.machine);
    (machine.boot_time.0, machine.kernel) = (1_000_000_000_000, "6.2".to_owned());
    fixture.write("var/log/wtmp", records.concat());
    fixture.scan();
    assert_eq!(
        fixture.texts(ChangeKind::Login),
        ["ann logged in on pts/0 from 192.0.2.4"]
    );
    assert_eq!(
        fixture.texts(ChangeKind::Boot),
        ["machine booted Linux 6.1", "machine booted Linux 6.2"]
    );
}

#[test]
fn units_containers_and_servers_start_and_restart_once() {
    let container = format!("/docker/{}", "a".repeat(64));
    for (cgroup, start, restart) in [
        (
            "/api.service",
            "api.service started (pid 100)",
            "api.service restarted (pid 202)",
        ),
        (
            &container,
            "shop started as container aaaaaaaaaaaa",
            "shop restarted as container aaaaaaaaaaaa",
        ),
        (
            "/",
            "shop started on 127.0.0.1:80 (pid 100)",
            "shop restarted on 127.0.0.1:80 (pid 202)",
        ),
    ] {
        let mut fixture = Fixture::new();
        // Each pid is also the second of its start. Process 150 ran beside 100 and took over from it.
        for (second, pid) in [(200, 100), (201, 150), (203, 202), (204, 202)] {
            let id = ProcessId {
                pid,
                start_ticks: u64::from(pid) * 100,
            };
            let unit = cgroup.ends_with(".service").then(|| cgroup[1..].to_owned());
            let info = Arc::new(ProcessInfo {
                name: "shop".to_owned(),
                cgroup: Some(cgroup.into()),
                unit,
                ..ProcessInfo::default()
            });
            fixture.sample.uptime = Duration::from_secs(second);
            fixture.sample.processes = vec![Arc::new(Process {
                id,
                info,
                ..Process::default()
            })];
            fixture.sample.sockets = Arc::new(vec![Socket {
                state: SocketState::Listen,
                local: "127.0.0.1:80".parse().ok(),
                owner: Some(id),
                ..Socket::default()
            }]);
            fixture.collector.update(&fixture.sample);
        }
        assert_eq!(fixture.texts(ChangeKind::Start), [start]);
        assert_eq!(fixture.texts(ChangeKind::Restart), [restart]);
    }
}
