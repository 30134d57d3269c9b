//! Details, logs and signals of real processes.

use std::{
    fs,
    os::{
        fd::OwnedFd,
        unix::{net::UnixStream, process::ExitStatusExt},
    },
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use qd_host_model::ProcessId;

use crate::{Error, FileKind, LogKind, LogSource, Signal, inspect, log_sources, signal};

/// A script that has reached its final `exec cat`, and so runs until it is dropped.
struct Script {
    child: Child,
    id: ProcessId,
}

impl Script {
    fn start(directory: &Path, script: &str) -> Self {
        Self::spawn(
            Command::new("sh")
                .args(["-c", script])
                .current_dir(directory)
                .stdout(Stdio::null()),
        )
    }

    fn spawn(command: &mut Command) -> Self {
        let child = command.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let stat = until(|| {
            fs::read_to_string(format!("/proc/{}/stat", child.id()))
                .ok()
                .filter(|stat| stat.contains("(cat) S"))
        });
        let id = ProcessId {
            pid: child.id(),
            start_ticks: stat.split(' ').nth(21).unwrap().parse().unwrap(),
        };
        Self { child, id }
    }

    /// Returns its logs, without those of the service or container that the tests run in.
    fn log_files(&self) -> Vec<LogSource> {
        log_sources(self.id)
            .unwrap()
            .into_iter()
            .filter(|source| source.size.is_some())
            .collect()
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}

fn until<T>(mut find: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        if let Some(found) = find() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn details_list_files_limits_and_threads() {
    let directory = tempfile::tempdir().unwrap();
    let script = Script::start(
        directory.path(),
        "ulimit -Sn 99; echo hello >data; exec 5<data 6>gone; rm gone; exec cat",
    );
    let details = inspect(script.id).unwrap();

    assert_eq!(details.cwd.as_deref(), directory.path().to_str());
    assert!(Path::new(&details.exe.unwrap()).is_file());
    let limit = details.limits.iter().find(|limit| limit.name == "open files").unwrap();
    assert_eq!((limit.soft, limit.unit.as_str()), (Some(99), "files"));
    let files = details.files.unwrap();
    let file = |fd| files.iter().find(|file| file.fd == fd).unwrap();
    assert_eq!((file(0).kind, file(1).kind), (FileKind::Pipe, FileKind::Device));
    assert_eq!(
        (file(5).kind, file(5).size, file(5).is_writable, file(5).is_deleted),
        (FileKind::File, Some(6), false, false)
    );
    assert!(file(6).is_writable && file(6).is_deleted && file(6).target.ends_with("/gone"));
    assert_eq!(
        (
            details.threads.len(),
            details.threads[0].tid,
            details.threads[0].name.as_str()
        ),
        (1, script.id.pid, "cat")
    );
    assert!(details.oom_score.is_some() && details.namespaces.iter().any(|ns| ns.kind == "mnt" && ns.is_shared));
}

#[test]
fn a_signal_reaches_only_the_process_with_that_start_time() {
    let mut script = Script::start(Path::new("/"), "exec cat");
    let predecessor = ProcessId {
        start_ticks: script.id.start_ticks - 1,
        ..script.id
    };
    assert!(matches!(signal(predecessor, Signal::KILL), Err(Error::Exited(_))));
    assert!(matches!(inspect(predecessor), Err(Error::Exited(_))));
    signal(script.id, Signal::TERM).unwrap();
    assert_eq!(script.child.wait().unwrap().signal(), Some(Signal::TERM.as_raw()));
    assert_eq!(
        signal(script.id, Signal::TERM).unwrap_err().to_string(),
        format!("process {} has exited", script.id.pid)
    );
}

#[test]
fn logs_are_written_text_files_and_redirected_output() {
    let directory = tempfile::tempdir().unwrap();
    let script = Script::start(
        directory.path(),
        "echo a >app.log; echo b >old.log; echo c >read.log; printf 'x\\0y' >raft.log
         exec 3>>app.log 4>>old.log 5<read.log 6>>raft.log 7>table.dat >output 2>&1; rm old.log; exec cat",
    );
    let path = |name: &str| directory.path().join(name).display().to_string();
    let sources = script.log_files();
    let found: Vec<_> = sources
        .iter()
        .map(|source| (source.kind, source.location.clone()))
        .collect();
    let deleted = format!("/proc/{}/fd/4", script.id.pid);
    assert_eq!(
        found,
        [
            (LogKind::File, path("app.log")),
            (LogKind::File, deleted.clone()),
            (LogKind::Output, path("output"))
        ]
    );
    assert_eq!(
        (&sources[1].label, fs::read_to_string(deleted).unwrap().as_str()),
        (&path("old.log (deleted)"), "b\n")
    );
}

#[test]
fn a_process_without_logs_offers_those_of_its_children() {
    let directory = tempfile::tempdir().unwrap();
    let script = Script::start(directory.path(), "exec 3<&0; cat <&3 >worker.log & exec cat");
    let source = until(|| {
        script
            .log_files()
            .into_iter()
            .find(|source| source.location.ends_with("/worker.log"))
    });
    assert_ne!(source.process, script.id);
}

#[test]
fn a_log_in_another_mount_namespace_is_reached_through_its_root() {
    if !Command::new("unshare")
        .args(["-m", "true"])
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
    {
        return qd_test_support::skip("creating a mount namespace needs root");
    }
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("app.log"), "outside\n").unwrap();
    let inner = "mount -t tmpfs logs $0 && echo inside >$0/app.log && exec cat 3>>$0/app.log";
    let script = Script::spawn(
        Command::new("unshare")
            .args(["-m", "sh", "-c", inner])
            .arg(directory.path())
            .stdout(Stdio::null()),
    );
    let location = &script.log_files()[0].location;
    assert_eq!(
        *location,
        format!("/proc/{}/root{}/app.log", script.id.pid, directory.path().display())
    );
    assert_eq!(fs::read_to_string(location).unwrap(), "inside\n");
}

#[test]
fn output_that_is_connected_to_the_journal_is_found_there() {
    let (stream, _journal) = UnixStream::pair().unwrap();
    let stat = rustix::fs::fstat(&stream).unwrap();
    let variable = format!("{}:{}", stat.st_dev, stat.st_ino);
    let script = Script::spawn(
        Command::new("cat")
            .env("JOURNAL_STREAM", variable)
            .stdout(OwnedFd::from(stream)),
    );
    let sources = log_sources(script.id).unwrap();
    let by_pid = sources.iter().find(|source| source.location == "journal://");
    match by_pid {
        Some(source) => assert_eq!(source.filter, Some(format!("pid={}", script.id.pid))),
        // The tests themselves run in a service.
        None => assert!(sources[0].location.ends_with(".service"), "{sources:?}"),
    }
}
