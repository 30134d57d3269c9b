//! The counts of failed requests.

use super::*;

#[test]
fn overlapping_counts_of_requests_are_not_added() {
    // For three minutes, three of four requests a second fail.
    let page = render(0..300, 300, &[], |second| {
        let counted = second - second % 10;
        let failing = counted.min(180).saturating_sub(counted.saturating_sub(60));
        let requests = Requests {
            failed: 3 * failing,
            succeeded: failing + 4 * counted.saturating_sub(180),
            ..Requests::default()
        };
        let mut facts = errors_during(0..=180)(second);
        facts.push(fact("shop", counted, Detail::Serves(requests)));
        facts
    });
    assert_has(
        &page,
        &["`shop` failed about 75 % of its requests, at least 540 in total."],
    );
}

/// Returns a log with four requests in each second, of which `failed` fail from second 15 to 104.
fn history(log: &str, seconds: std::ops::Range<i64>, failed: usize) -> ServiceHistory {
    let mut history = ServiceHistory::default();
    let (series, start) = (history.series_mut(&Source::new(SourceKind::Log, log)), second_of(START));
    series.cover(start + seconds.start..start + seconds.end);
    for second in seconds {
        for index in 0..4 {
            let has_failed = index < failed && (15..105).contains(&second);
            let work = Work {
                outcome: if has_failed {
                    Outcome::Failed
                } else {
                    Outcome::Succeeded
                },
                ..Work::default()
            };
            series.add(start + second, &work);
        }
    }
    history
}

/// Returns the write-up of errors from second 15 to 104, of which the facts have counted 100 failures and no success.
fn render_with_histories(recording: Option<&Reader>, store: &HistoryStore) -> String {
    let requests = Requests {
        failed: 100,
        ..Requests::default()
    };
    let windows = (0..120).map(|second| {
        let mut facts = errors_during(15..=104)(second);
        facts.extend((second >= 80).then(|| fact("shop", 80, Detail::Serves(requests.clone()))));
        window(second, facts)
    });
    let sources = Sources {
        recording: recording.map(Ok),
        histories: Some(store),
        now: at(120),
        ..Sources::default()
    };
    render_sources(windows, &[], &sources)
}

#[test]
fn failed_requests_are_those_of_the_recorded_history_and_of_its_unrecorded_end() {
    let directory = tempfile::tempdir().unwrap();
    let (path, store) = (directory.path().join("r.db"), Arc::new(HistoryStore::default()));
    // The times of the test are fixed.
    let mut settings = Settings::default();
    settings.limits.age = Duration::from_secs(50 * 365 * 24 * 3600);
    let recorder = Recorder::open(&path, settings).unwrap();
    let mut writer = HistoryWriter::new(&store);
    store.add("shop", &history("shop.log", 0..100, 3));
    writer.flush(at(100), &Redactor::default(), &recorder);
    recorder.close();
    let (reader, live) = (Reader::open(&path).unwrap(), HistoryStore::default());
    let expected = |count| format!("`shop` failed about 75 % of its requests, at least {count} in total.");
    assert_has(&render_with_histories(Some(&reader), &live), &[&expected(255)]);
    live.add("shop", &history("shop.log", 50..120, 3));
    assert_has(&render_with_histories(Some(&reader), &live), &[&expected(270)]);
}

#[test]
fn the_facts_count_only_if_the_history_is_incomplete_and_has_less() {
    for (seconds, expected) in [
        (0..120, "about 25 % of its requests, at least 90 in total"),
        (90..120, "all of its requests, at least 100 in total"),
    ] {
        let store = HistoryStore::default();
        store.add("shop", &history("shop.log", seconds, 1));
        assert_has(&render_with_histories(None, &store), &[expected]);
    }
}

#[test]
fn a_second_log_counts_for_the_share_but_its_failures_are_not_added() {
    for (failed, expected) in [
        (0, "about 50 % of its requests, at least 360 in total"),
        (4, "all of its requests, at least 360 in total"),
    ] {
        let store = HistoryStore::default();
        store.add("shop", &history("a.log", 0..120, 4));
        store.add("shop", &history("b.log", 0..120, failed));
        assert_has(&render_with_histories(None, &store), &[expected]);
    }
}

#[test]
fn an_outage_ends_with_its_last_failed_request_although_its_finding_lingers() {
    let facts = |second: u64| {
        let mut errors = condition("errors", Role::Symptom, "shop logs: write refused");
        errors.evidence = vec![Detail::Logged(LoggedErrors {
            count: 30,
            ..LoggedErrors::default()
        })];
        let mut requests = Requests {
            failed: 30,
            ..Requests::default()
        };
        requests.recent.start = at(second);
        requests.recent.counts = vec![[1, u32::from(second <= 30)]];
        let errors = (second < 75).then(|| fact("shop", 0, Detail::Condition(Arc::new(errors))));
        Vec::from_iter(
            errors
                .into_iter()
                .chain([fact("shop", second, Detail::Serves(requests))]),
        )
    };
    assert_has(
        &render(0..=60, 60, &[], facts),
        &["failed for 30s", "probably over. Nothing failed after 08:00:30"],
    );
    assert_has(
        &render(0..=90, 90, &[], facts),
        &["failed for 30s", "over since 08:00:30"],
    );
}
