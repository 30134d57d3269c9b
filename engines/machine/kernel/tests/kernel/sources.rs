//! Following files and consoles.

use std::io::{Read, Write};
use std::os::unix::net::UnixListener;
use std::time::{Duration, Instant, SystemTime};

use qd_kernel::{Entry, LogReader, ReadState, Source};

use crate::messages;

const PANIC: &str = "Kernel panic - not syncing: test\nCall Trace:\n culprit+0x1/0x2\n";

fn read_until(reader: &mut LogReader, is_done: impl Fn(&[Entry], ReadState) -> bool) -> Vec<Entry> {
    let (deadline, mut entries) = (Instant::now() + Duration::from_secs(60), Vec::new());
    loop {
        let state = reader.read(&mut entries).unwrap();
        if is_done(&entries, state) {
            return entries;
        }
        assert!(Instant::now() < deadline, "timed out with {entries:?}");
    }
}

#[test]
fn a_followed_file_survives_pauses_rotation_and_truncation() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("kern.log");
    let mut file = std::fs::File::create(&path).unwrap();
    file.write_all(b"old\nhalf").unwrap();
    file.set_modified(SystemTime::now() + Duration::from_hours(1)).unwrap();
    let mut reader = LogReader::open(&Source::File(path.clone()), true).unwrap();
    let history = read_until(&mut reader, |_, state| state == ReadState::Idle);
    assert_eq!((messages(&history), history[0].wall_time()), (vec!["old"], None));

    file.write_all(format!(" a line\n{PANIC}").as_bytes()).unwrap();
    let live = read_until(&mut reader, |entries, _| entries.len() == 2);
    assert_eq!(messages(&live), ["half a line", "test in culprit"]);
    assert!(live[1].wall_time().is_some());

    std::fs::rename(&path, dir.path().join("kern.log.1")).unwrap();
    for text in ["rotated", "cut"] {
        std::fs::write(&path, text).unwrap();
        assert_eq!(
            messages(&read_until(&mut reader, |entries, _| !entries.is_empty())),
            [text]
        );
    }
}

#[test]
fn a_named_pipe_is_opened_without_a_writer() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pipe");
    rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).unwrap();
    let mut reader = LogReader::open(&Source::File(path.clone()), false).unwrap();
    assert_ne!(reader.read(&mut Vec::new()).unwrap(), ReadState::End);
    std::fs::write(&path, PANIC).unwrap();
    assert_eq!(
        messages(&read_until(&mut reader, |_, state| state == ReadState::End)),
        ["test in culprit"]
    );
}

#[test]
fn a_console_is_read_up_to_its_first_pause() {
    let dir = tempfile::tempdir().unwrap();
    let source = |name: &str| Source::Vm {
        name: name.to_owned(),
        socket_dir: dir.path().to_owned(),
    };
    let listener = UnixListener::bind(dir.path().join("web.sock")).unwrap();
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut request = [0; 16];
        stream.read_exact(&mut request).unwrap();
        assert_eq!(&request, b"GET /qd/console ");
        stream
            .write_all(format!("HTTP/1.1 101 Switching Protocols\r\n\r\n{PANIC}").as_bytes())
            .unwrap();
        stream
    });
    let mut reader = LogReader::open(&source("web"), false).unwrap();
    let _open = server.join().unwrap();
    assert_eq!(
        messages(&read_until(&mut reader, |_, state| state == ReadState::End)),
        ["test in culprit"]
    );
    assert!(
        LogReader::open(&source("db"), false)
            .unwrap_err()
            .to_string()
            .starts_with("VM db not found")
    );
}
