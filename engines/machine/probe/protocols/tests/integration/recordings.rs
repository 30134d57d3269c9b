//! Connections between real clients and servers.
//!
//! A line of a recording is a percent-encoded call of the client (`>`) or the server (`<`), or an expected operation (`=`).

use std::{fs, path::Path, sync::LazyLock};

use qd_probe_protocols::Side;

use crate::support::{CLIENT, Capture, SERVER};

pub(crate) struct Recording {
    pub name: String,
    pub calls: Vec<(Side, Vec<u8>)>,
    expected: Vec<String>,
}

pub(crate) static RECORDINGS: LazyLock<Vec<Recording>> = LazyLock::new(|| load(Path::new("tests/recordings")));

fn unescape(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap().as_bytes().to_vec();
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).unwrap());
        bytes.extend(&part.as_bytes()[2..]);
    }
    bytes
}

fn load(directory: &Path) -> Vec<Recording> {
    let mut recordings = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let (mut calls, mut expected) = (Vec::new(), Vec::new());
        for line in fs::read_to_string(entry.path()).unwrap().lines() {
            match line.split_at(2) {
                ("= ", operation) => expected.push(operation.to_owned()),
                (mark, text) => calls.push((if mark == "> " { CLIENT } else { SERVER }, unescape(text))),
            }
        }
        recordings.push(Recording {
            name: entry.file_name().into_string().unwrap(),
            calls,
            expected,
        });
    }
    assert!(!recordings.is_empty());
    recordings.sort_by_key(|recording| recording.name.clone());
    recordings
}

impl Recording {
    pub(crate) fn replay(&self, mut capture: Capture, skipped_calls: usize, captured: usize) -> Capture {
        for (index, (sender, bytes)) in self.calls.iter().enumerate() {
            if index < skipped_calls {
                capture.lose(*sender, 0);
            } else {
                capture.call(*sender, bytes, captured);
            }
        }
        capture.close();
        capture
    }
}

#[test]
fn recordings_decode_whether_or_not_the_server_side_is_known() {
    for recording in RECORDINGS.iter() {
        for server in [Some(SERVER), None] {
            let mut capture = recording.replay(Capture::new(true, server), 0, usize::MAX);
            assert_eq!(capture.close(), recording.expected, "{}", recording.name);
            assert_eq!(capture.decoder.server(), Some(SERVER));
        }
    }
}
