//! Loading past states from memory, a recording and a bundle.

use std::sync::Arc;

use qd_host_model::{HostSnapshot, HostState, Sample};
use qd_recorder::{Recorder, Redaction};
use qd_redact::Redactor;

use crate::history::{History, Storage, load};
use crate::tests::fixture::{export, frames, recorder, sample, series, stored, time};

fn add(history: &History, states: &[Arc<HostState>], recorder: Option<&Recorder>) {
    for state in states {
        history.add(state, &Redactor::default(), recorder).unwrap();
    }
}

fn notice(snapshot: HostSnapshot) -> String {
    assert_eq!((snapshot.state, snapshot.trend), (None, Vec::new()));
    snapshot.notice.unwrap()
}

#[test]
fn every_state_is_restored_with_its_trend() {
    let (dir, history) = (tempfile::tempdir().unwrap(), History::default());
    let (recorder, states) = (recorder(dir.path()), series((0..800).map(sample)));
    for batch in states.chunks(25) {
        add(&history, batch, Some(&recorder));
        recorder.flush().unwrap();
    }
    for second in (0..70).chain((70..800).step_by(37)).chain([799]) {
        let trend = states[..=second].iter().skip(second.saturating_sub(300));
        let expected = HostSnapshot {
            state: Some(Arc::clone(&states[second])),
            trend: trend.map(|state| state.interval().trend_point()).collect(),
            notice: None,
        };
        let at = second as f64;
        assert_eq!(stored(recorder.path(), time(at)), expected);
        assert_eq!(
            load(time(at + 0.9), Some(&history), Storage::Recorder(&recorder)),
            expected
        );
    }
    let sizes: Vec<_> = frames(recorder.path()).iter().map(Vec::len).collect();
    assert!(sizes[61] < sizes[60] / 3, "changes are much smaller than a full sample");
}

#[test]
fn without_a_recorder_only_the_last_minutes_are_kept() {
    let (history, states) = (History::default(), series((0..800).map(sample)));
    add(&history, &states, None);
    let at = |second| load(time(second), Some(&history), Storage::Off);
    assert_eq!(at(400.0).state.as_ref(), Some(&states[400]));
    assert!(notice(at(100.0)).contains("the recorder is off"));
}

#[test]
fn a_time_without_samples_is_never_given_the_nearest_one() {
    let (dir, history) = (tempfile::tempdir().unwrap(), History::default());
    let (recorder, states) = (recorder(dir.path()), series((0..30).map(sample)));
    add(&history, &states[..10], Some(&recorder));
    add(&history, &states[10..20], None);
    add(&history, &states[20..], Some(&recorder));
    recorder.close();
    let at = |second| stored(recorder.path(), time(second));
    assert!(notice(at(-0.1)).contains("the history starts at"));
    assert!(notice(at(15.0)).contains("the history has a gap from"));
    assert!(notice(at(32.0)).contains("the history ends at"));
    let resumed = at(20.0).state.unwrap();
    assert_eq!((&resumed.sample, &resumed.previous), (&states[20].sample, &None));
    assert_eq!(at(21.0).state.as_ref(), Some(&states[21]));
}

#[test]
fn a_slow_sample_is_not_a_gap() {
    let (history, states) = (History::default(), series([0, 1, 12].map(sample)));
    add(&history, &states, None);
    assert_eq!(
        load(time(11.0), Some(&history), Storage::Off).state.as_ref(),
        Some(&states[1])
    );
}

#[test]
fn both_sides_of_a_clock_jump_are_found() {
    let shifted = |second: u32| {
        let shift = match second {
            ..20 => 0.0,
            20..23 => -15.0,
            _ => 3600.0,
        };
        Sample {
            time: time(f64::from(second) + shift),
            ..sample(second)
        }
    };
    let (dir, history) = (tempfile::tempdir().unwrap(), History::default());
    let (recorder, states) = (recorder(dir.path()), series((0..28).map(shifted)));
    add(&history, &states, Some(&recorder));
    recorder.close();
    let at = |second| stored(recorder.path(), time(second));
    assert_eq!(at(6.0).state.as_ref(), Some(&states[21]));
    assert!(at(6.0).trend.is_sorted_by(|a, b| a.time < b.time));
    assert_eq!(at(15.0).state.as_ref(), Some(&states[15]));
    assert_eq!(at(3624.0).state.as_ref(), Some(&states[24]));
    assert!(notice(at(1000.0)).contains("gap"));
}

#[test]
fn a_bundle_has_its_range_from_the_full_sample_before_it() {
    let (dir, history) = (tempfile::tempdir().unwrap(), History::default());
    let (recorder, states) = (recorder(dir.path()), series((0..300).map(sample)));
    add(&history, &states, Some(&recorder));
    let bundle = export(&recorder, 120.0, 200.5, &Redaction::default());
    assert_eq!(frames(&bundle).len(), 141);
    for second in [120, 150, 200] {
        assert_eq!(
            stored(&bundle, time(second as f64)).state.as_ref(),
            Some(&states[second])
        );
    }
    assert!(notice(stored(&bundle, time(59.0))).contains("starts at"));
}

#[test]
fn history_resumes_after_the_file_was_removed() {
    let (dir, history) = (tempfile::tempdir().unwrap(), History::default());
    let (recorder, states) = (recorder(dir.path()), series((0..30).map(sample)));
    for (index, batch) in states.chunks(10).enumerate() {
        add(&history, batch, Some(&recorder));
        recorder.flush().unwrap();
        if index == 0 {
            std::fs::remove_dir_all(dir.path()).unwrap();
        }
    }
    assert!(notice(stored(recorder.path(), time(15.0))).contains("starts at"));
    assert_eq!(stored(recorder.path(), time(25.0)).state.as_ref(), Some(&states[25]));
}
