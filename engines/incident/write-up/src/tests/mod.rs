mod causes;
mod databases;
mod requests;
mod timeline;

use std::sync::Arc;

use qd_core::{Instant, Mono, Record, Severity, SourceId};
use qd_diagnosis::{
    Basis, Condition, Coverage, Detail, Entity, EntityKind, Fact, Link, LoggedErrors, ProcessName, Requests, Role, Rule,
};
use qd_history::{Outcome, ServiceHistory, Source, SourceKind, Work, second_of};
use qd_host_model::ChangeKind;
use qd_recorder::{Recorder, Settings};
use qd_watch::service_history::HistoryWriter;

use super::*;

/// 2027-01-15 08:00:00 UTC.
const START: Timestamp = Timestamp(1_800_000_000_000_000_000);

fn at(second: u64) -> Timestamp {
    START.after(Duration::from_secs(second))
}

fn fact(service: &str, since: u64, detail: Detail) -> Arc<Fact> {
    Arc::new(Fact::new(Entity::new(EntityKind::Unit, service), at(since), detail))
}

fn condition(rule: &str, role: Role, summary: &str) -> Condition {
    Condition {
        rule: Rule::from_name(rule),
        key: rule.to_owned(),
        role,
        severity: Severity::Error,
        summary: summary.to_owned().into(),
        ..Condition::default()
    }
}

/// Returns the errors of `shop`, which are an effect of the rules `full` and `stopped` while those hold.
fn errors(since: u64) -> Arc<Fact> {
    let mut errors = condition("errors", Role::Symptom, "shop logs: write refused");
    errors.causes = ["full", "stopped"]
        .map(|rule| Link::new(&Rule::from_name(rule), rule, Basis::Observed))
        .into();
    fact("shop", since, Detail::Condition(Arc::new(errors)))
}

fn full_store(since: u64) -> Arc<Fact> {
    let full = condition("full", Role::Fault, "redis is full");
    fact("redis", since, Detail::Condition(Arc::new(full)))
}

fn record(source: &str, second: u64, event: &str, body: &str, fields: &[(&'static str, &str)]) -> Record {
    let time = Instant {
        wall: at(second),
        mono: Mono(0),
    };
    let mut record = Record::build(&SourceId::new(source), time, Severity::Info).field("event", event);
    for (name, value) in fields {
        record = record.field(*name, *value);
    }
    record.body(body).finish()
}

/// Returns the write-up at `now`, after a window for each of the seconds.
fn render(
    seconds: impl IntoIterator<Item = u64>,
    now: u64,
    records: &[Record],
    facts: impl Fn(u64) -> Vec<Arc<Fact>>,
) -> String {
    let windows = seconds.into_iter().map(|second| window(second, facts(second)));
    render_windows(windows, now, records, &[])
}

fn window(second: u64, facts: Vec<Arc<Fact>>) -> Window {
    Window {
        scope: "web1".to_owned(),
        end: at(second),
        facts,
        ..Window::default()
    }
}

fn render_windows(windows: impl Iterator<Item = Window>, now: u64, records: &[Record], changes: &[Change]) -> String {
    let sources = Sources {
        now: at(now),
        changes,
        ..Sources::default()
    };
    render_sources(windows, records, &sources)
}

fn render_sources(windows: impl Iterator<Item = Window>, records: &[Record], sources: &Sources<'_>) -> String {
    let clock = TimeContext::utc(sources.now);
    let mut replay = Replay::new(&clock);
    for window in windows {
        replay.add(Origin::Host, &window);
    }
    let outages = select(replay.outages(), sources, START);
    let histories = (outages.first()).map(|lead| Recording::new(sources.recording).histories(lead, sources.histories));
    let page = Page {
        format: Formatter {
            rules: &Redactor::default(),
            clock: &clock,
        },
        sources,
        replay: &replay,
        records,
        histories: &histories.unwrap_or_default(),
        gaps: &[],
    };
    page.render(&outages, "# Host report\n")
}

fn errors_during(seconds: std::ops::RangeInclusive<u64>) -> impl Fn(u64) -> Vec<Arc<Fact>> {
    move |second| Vec::from_iter(seconds.contains(&second).then(|| errors(*seconds.start())))
}

#[track_caller]
fn assert_has(page: &str, parts: &[&str]) {
    let mut rest = page;
    for part in parts {
        let (_, after) = rest
            .split_once(part)
            .unwrap_or_else(|| panic!("no `{part}` in its place:\n{page}"));
        rest = after;
    }
}

#[test]
fn the_errors_of_an_exited_process_are_no_second_service() {
    let page = render(0..100, 100, &[], |second| {
        let (name, pid) = if second <= 30 {
            ("shop", Some(7))
        } else {
            ("python3", None)
        };
        let mut errors = condition("errors", Role::Symptom, "write refused");
        let reporter = ProcessName::new("python3", pid);
        errors.evidence = vec![Detail::Logged(LoggedErrors {
            reporter,
            ..LoggedErrors::default()
        })];
        let fact = Fact::new(
            Entity::new(EntityKind::Program, name),
            START,
            Detail::Condition(Arc::new(errors)),
        );
        Vec::from_iter((second < 40).then(|| Arc::new(fact)))
    });
    assert_has(&page, &["# Incident: `shop` failed for 30s\n"]);
}

#[test]
fn a_fault_without_a_start_dates_from_its_first_check() {
    let missing = Detail::Condition(Arc::new(condition("missing", Role::Fault, "DNS is down")));
    let fact = Arc::new(Fact::new(Entity::new(EntityKind::Object, "dns"), Timestamp(0), missing));
    let page = render(0..=20, 20, &[], |_| vec![Arc::clone(&fact)]);
    assert_has(
        &page,
        &["at least 20s so far, since 2027-01-15 08:00:00 UTC or earlier."],
    );
}

#[test]
fn an_outage_is_over_only_if_a_check_saw_that() {
    let running = errors_during(10..=1000);
    assert_has(
        &render(0..=70, 70, &[], &running),
        &["has been failing for 1m", "still going on at 08:01:10"],
    );
    assert_has(
        &render(0..=70, 900, &[], &running),
        &["for at least 1m", "**Status:** not known."],
    );
    let paused = render((0..=70).chain([600]), 600, &[], errors_during(10..=70));
    assert_has(&paused, &["It ended between 08:01:10 and 08:10:00"]);
    let blind = render(0..300, 300, &[], |second| match second {
        ..=70 => running(second),
        _ => vec![fact(
            "",
            71,
            Detail::Coverage(Coverage::hidden("logs", "denied".to_owned())),
        )],
    });
    assert_has(&blind, &["**Status:** not known."]);
}

#[test]
fn flaps_are_one_line_and_a_later_outage_leads() {
    let page = render(0..900, 900, &[], |second| match second {
        ..30 => vec![errors(0)],
        600..700 if second % 20 < 10 => vec![errors(600)],
        _ => Vec::new(),
    });
    assert_has(
        &page,
        &[
            "from 2027-01-15 08:10:00 UTC to 08:11:29, with 4 pauses.",
            "## Other incidents\n\n- 2027-01-15 08:00:00 UTC: `shop` failed for 29s.",
        ],
    );
    assert_eq!(page.matches("Error:").count(), 1, "{page}");
}

#[test]
fn a_new_engine_neither_ends_nor_pauses_an_outage() {
    let windows = (0..200).map(|second| {
        let is_found = matches!(second, 10..50 | 58..=100);
        let mut window = window(second, Vec::from_iter(is_found.then(|| errors(10))));
        window.start = at(if second < 50 { 0 } else { 50 });
        window
    });
    let page = render_windows(windows, 200, &[], &[]);
    assert_has(&page, &["to 08:01:40.\n", "Error: `shop logs: write refused`\n"]);
}

#[test]
fn a_store_that_the_root_view_identifies_stays_one_victim() {
    let page = render(0..100, 100, &[], |second| {
        let mut full = condition("full", Role::Fault, "redis is full");
        full.endpoint = Some(qd_diagnosis::Endpoint::Tcp("127.0.0.1:6379".parse().unwrap(), None));
        (full.is_down, full.service_name) = (true, Some("redis".to_owned()));
        let entity = match second {
            ..30 => Entity::new(EntityKind::Program, "redis"),
            _ => Entity::new(EntityKind::Unit, "redis-server.service"),
        };
        let full = Arc::new(Fact::new(entity, START, Detail::Condition(Arc::new(full))));
        Vec::from_iter((second <= 60).then_some(full))
    });
    assert_has(&page, &["# Incident: `redis` failed for 1m\n"]);
    assert!(
        page.matches("Error:").count() == 1 && !page.contains("Ended:"),
        "{page}"
    );
}
