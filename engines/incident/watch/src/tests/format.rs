//! The stored format: its stability, its redaction, and damaged frames.

use std::{path::Path, sync::Arc, time::Duration};

use proptest::prelude::*;
use qd_host_model::{Cgroup, HostState, ProcessInfo, Sample, TrendPoint};
use qd_recorder::Redaction;
use qd_redact::Redactor;

use crate::history::{History, STREAM};
use crate::tests::fixture::{complete_state, export, frames, recorder, sample, series, stored, time};

/// The frames of [`two_states`] as the first release wrote them, one line of hex each. Never regenerate them.
const FORMAT_1: &str = include_str!("format1.hex");

fn golden_frames() -> Vec<Vec<u8>> {
    FORMAT_1.lines().map(|line| hex::decode(line).unwrap()).collect()
}

fn two_states(suffix: &str) -> [Arc<HostState>; 2] {
    let first = complete_state(suffix);
    let mut sample = Sample::clone(&first.sample);
    (sample.time, sample.uptime) = (time(1.0), sample.uptime + Duration::from_secs(1));
    Arc::make_mut(&mut sample.processes[1]).rss += 1;
    sample.disks[0].read_bytes += 512;
    sample.disks[0].is_stacked = false;
    let second = HostState {
        sample: Arc::new(sample),
        previous: Some(Arc::clone(&first.sample)),
        findings: first.findings.clone(),
    };
    [first, second].map(Arc::new)
}

fn store_frames(dir: &Path, frames: &[Vec<u8>]) -> std::path::PathBuf {
    let recorder = recorder(dir);
    for (index, frame) in frames.iter().enumerate() {
        recorder.append(STREAM.name, time(index as f64), frame, index == 0);
    }
    recorder.path().to_owned()
}

fn store_states(dir: &Path, states: &[Arc<HostState>]) -> qd_recorder::Recorder {
    let (recorder, history) = (recorder(dir), History::default());
    for state in states {
        history.add(state, &Redactor::default(), Some(&recorder)).unwrap();
    }
    recorder.flush().unwrap();
    recorder
}

fn contains(frames: &[Vec<u8>], text: &str) -> bool {
    String::from_utf8_lossy(&frames.concat()).contains(text)
}

/// If this fails, the model has changed. Add a format, and keep decoding this one with a copy of the old types.
#[test]
fn format_1_stays_readable() {
    let dir = tempfile::tempdir().unwrap();
    let snapshot = stored(&store_frames(dir.path(), &golden_frames()), time(1.0));
    assert_eq!(snapshot.notice, None);
    let [_, expected] = two_states("");
    assert_eq!(snapshot.state, Some(expected));
    let point = snapshot.trend[1];
    assert_eq!(
        (point.time, point.memory, point.disk_read, point.disk_write),
        (time(1.0), Some(805_306_368.0), Some(512.0), Some(0.0))
    );
}

#[test]
fn a_newer_format_is_named() {
    let (dir, mut frames) = (tempfile::tempdir().unwrap(), golden_frames());
    frames[0][0] = 9;
    let notice = stored(&store_frames(dir.path(), &frames), time(1.0)).notice.unwrap();
    assert!(notice.contains("unsupported host history format 9"), "{notice}");
}

#[test]
fn every_text_is_redacted_when_it_is_stored() {
    let dir = tempfile::tempdir().unwrap();
    let recorder = store_states(dir.path(), &two_states("password=plum4711"));
    let frames = frames(recorder.path());
    assert!(contains(&frames, "password=[redacted]") && !contains(&frames, "plum4711"));
}

#[test]
fn every_text_is_redacted_again_on_export() {
    let dir = tempfile::tempdir().unwrap();
    let recorder = store_states(dir.path(), &two_states("acme-corp"));
    assert!(contains(&frames(recorder.path()), "acme-corp"));
    let bundle = export(
        &recorder,
        0.0,
        9.0,
        &Redaction::with(["acme-corp", r"192\.0\.2\.\d+"]).unwrap(),
    );
    assert!(!contains(&frames(&bundle), "acme"));
    let state = stored(&bundle, time(1.0)).state.unwrap();
    assert_eq!(state.findings, two_states("[redacted]")[1].findings);
    let socket = &state.sample.sockets[0];
    assert_eq!((socket.local, socket.peer.map(|peer| peer.port())), (None, Some(4000)));
}

#[test]
fn applications_are_stored_while_processes_have_them() {
    let mut samples = [0, 1, 2, 3].map(sample);
    let applications = vec![(samples[0].processes[0].id, Arc::<str>::from("blog"))];
    for named in &mut samples[1..3] {
        named.restore_applications(applications.clone());
    }
    let dir = tempfile::tempdir().unwrap();
    let recorder = store_states(dir.path(), &series(samples));
    let bundle = export(&recorder, 0.0, 9.0, &Redaction::default());
    for file in [recorder.path(), &bundle] {
        let found = [0.0, 1.0, 2.0, 3.0].map(|second| stored(file, time(second)).state.unwrap().sample.applications());
        assert_eq!(found, [vec![], applications.clone(), applications.clone(), vec![]]);
    }
}

#[test]
fn a_secret_in_its_own_argument_is_redacted() {
    let mut first = sample(0);
    Arc::make_mut(&mut first.processes[0]).info = Arc::new(ProcessInfo {
        command: Some(
            ["app", "--password", "plum 4711", "--port", "80"]
                .map(str::to_owned)
                .into(),
        ),
        ..ProcessInfo::default()
    });
    let dir = tempfile::tempdir().unwrap();
    let recorder = store_states(dir.path(), &series([first]));
    let bundle = export(&recorder, 0.0, 9.0, &Redaction::default());
    for file in [recorder.path(), &bundle] {
        let state = stored(file, time(0.0)).state.unwrap();
        let command = state.sample.processes[0].info.command.as_ref().unwrap();
        assert_eq!(command, &["app", "--password", "[redacted]", "--port", "80"]);
    }
}

#[test]
fn a_new_rule_applies_to_unchanged_items() {
    let (dir, history) = (tempfile::tempdir().unwrap(), History::default());
    let (recorder, [first, second]) = (recorder(dir.path()), two_states("acme-corp"));
    history.add(&first, &Redactor::default(), Some(&recorder)).unwrap();
    let rules = Redaction::with(["acme-corp"]).unwrap();
    history.add(&second, rules.redactor(), Some(&recorder)).unwrap();
    recorder.flush().unwrap();
    let state = stored(recorder.path(), time(1.0)).state.unwrap();
    assert!(!format!("{:?}", state.sample).contains("acme"));
}

#[test]
fn cgroups_with_equal_redacted_names_are_hidden() {
    let cgroup = |path: &str| {
        Arc::new(Cgroup {
            path: path.into(),
            ..Cgroup::default()
        })
    };
    let first = Sample {
        cgroups: ["/a", "/customer1", "/customer2", "/customer3/x"].map(cgroup).into(),
        ..sample(0)
    };
    let dir = tempfile::tempdir().unwrap();
    let recorder = store_states(dir.path(), &series([first]));
    let bundle = export(&recorder, 0.0, 9.0, &Redaction::with([r"customer\d"]).unwrap());
    let sample = &stored(&bundle, time(0.0)).state.unwrap().sample;
    assert_eq!(sample.cgroups, ["/[redacted]/x", "/a"].map(cgroup));
    assert!(sample.notices[0].starts_with("2 cgroups"));
}

#[test]
fn a_small_frame_cannot_expand_without_bound() {
    let full = golden_frames().swap_remove(0);
    let header = (
        1_u8,
        Some(time(0.0)),
        TrendPoint {
            time: time(1.0),
            ..TrendPoint::default()
        },
    );
    // Each edit keeps the first item of the previous frame once more.
    let bomb = [
        postcard::to_vec(&header).unwrap(),
        [1, 0, 1].repeat(300_000),
        vec![0; 11],
    ]
    .concat();
    let dir = tempfile::tempdir().unwrap();
    let notice = stored(&store_frames(dir.path(), &[full, bomb]), time(1.0))
        .notice
        .unwrap();
    assert!(notice.contains("too large"), "{notice}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn damaged_frames_give_a_state_or_a_notice(
        changes in prop::collection::vec((0..2_usize, any::<prop::sample::Index>(), any::<u8>()), 1..4),
        cut in prop::option::weighted(0.2, any::<prop::sample::Index>()),
    ) {
        let mut frames = golden_frames();
        for (frame, index, byte) in changes {
            *index.get_mut(&mut frames[frame]) = byte;
        }
        if let Some(cut) = cut {
            let length = cut.index(frames[1].len());
            frames[1].truncate(length);
        }
        let dir = tempfile::tempdir().unwrap();
        let snapshot = stored(&store_frames(dir.path(), &frames), time(1.0));
        prop_assert!(snapshot.state.is_some() != snapshot.notice.is_some());
        for frame in &frames {
            if let Ok(redacted) = (STREAM.redact)(frame, &Redactor::default()) {
                prop_assert!((STREAM.redact)(&redacted, &Redactor::default()).is_ok());
            }
        }
    }
}
