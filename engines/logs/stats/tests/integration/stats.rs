//! Statistics against values computed directly.

use std::io::Write;
use std::time::Duration;

use proptest::prelude::*;
use qd_core::{TimeContext, Timestamp};
use qd_logs_stats::{Dimension, Distribution, Report, Stats, StatsQuery};
use qd_logs_view::{Aggregate, FilterKind, Options, View};

const SECOND: i64 = 1_000_000_000;
/// 2026-03-04 10:00:00 UTC.
const START: i64 = 1_772_618_400 * SECOND;

pub(crate) fn now() -> TimeContext {
    TimeContext::utc(Timestamp(START))
}

/// Opens a logfmt log with one entry a second.
pub(crate) fn open(lines: impl IntoIterator<Item = impl std::fmt::Display>) -> (View, tempfile::NamedTempFile) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    let lines = (0..)
        .zip(lines)
        .map(|(n, line)| format!("time={} {line}\n", Timestamp(START + n * SECOND)));
    file.write_all(lines.collect::<String>().as_bytes()).unwrap();
    let view = View::for_queries(Options::default()).unwrap();
    view.add_path(file.path()).unwrap();
    (view, file)
}

fn by(name: &str) -> StatsQuery {
    StatsQuery::new(&[name.to_owned()], &now())
}

fn collect(view: &View, query: &StatsQuery) -> Stats {
    Stats::collect(view, query, &|| false).unwrap()
}

fn report(lines: &[&str], query: &StatsQuery) -> Report {
    collect(&open(lines).0, query).report(query, 16)
}

#[test]
fn groups_have_counts_rates_and_percentiles() {
    let lines = (1..=100).map(|n| format!("level=info path=/a duration_ms={n}"));
    let (view, _file) = open(lines.chain(["level=error path=/b took=2s".to_owned()]));
    let report = collect(&view, &by("path")).report(&by("path"), 16);
    let (metrics, values) = (report.rows[0].metrics, report.rows[0].metrics.values.unwrap());
    assert_eq!((metrics.count, metrics.errors, metrics.rate), (100, Some(0), Some(1.0)));
    assert_eq!(
        [values.p50.value, values.p95.value, values.p99.value, values.max],
        [0.05, 0.095, 0.099, 0.1]
    );
    assert!(values.p50.is_exact);
    assert_eq!((report.total.errors, report.total.values.unwrap().max), (Some(1), 2.0));
    assert_eq!((report.chart_bucket.as_secs(), report.chart.len()), (10, 11));
    assert_eq!(
        (report.chart[0].time, report.chart[0].metrics.count),
        (Some(Timestamp(START)), 10)
    );
}

#[test]
fn unknown_values_are_not_zero() {
    let report = report(&["path=/a"], &by("paht"));
    assert_eq!((report.total.rate, report.total.values), (None, None));
    assert_eq!(report.total.errors, None);
    assert_eq!(report.missing_fields, ["paht"]);
}

#[test]
fn values_of_another_kind_are_left_out_and_counted() {
    let query = StatsQuery {
        value: Some("x".to_owned()),
        ..StatsQuery::default()
    };
    let report = report(&["x=1s", "x=2s", "x=900", "x=slow", "x=-"], &query);
    assert_eq!((report.dimension, report.unmeasured), (Some(Dimension::Seconds), 2));
    assert_eq!(report.total.values.unwrap().max, 2.0);
}

#[test]
fn filter_of_a_row_selects_its_entries() {
    let values = ["1.1", "1.10", "\"a b\"", "a*", ">1", "/x/", "1..2", "\"q\\\"\"", "\"\""];
    let lines = (0..45).map(|n| {
        format!(
            "version={} msg=\"{} {n}\"",
            values[n % 9],
            ["sent mail", "disk is full at"][n % 2]
        )
    });
    let lines = Vec::from_iter(lines.chain(["msg=started".to_owned()]));
    let by_time = StatsQuery {
        bucket: Some(Duration::from_secs(20)),
        ..StatsQuery::default()
    };
    for (query, groups) in [(by("version"), 9), (by("pattern"), 3), (by_time, 3)] {
        let stats = collect(&open(&lines).0, &query);
        let rows = stats.report(&query, 16).rows;
        assert_eq!(rows.len(), groups, "{rows:?}");
        for row in rows {
            let ((view, _file), text) = (open(&lines), stats.filter(&query, &row).unwrap());
            let predicate = qd_logs_patterns::compile_filter(&text, &now()).map(Result::unwrap);
            let predicate = predicate.unwrap_or_else(|| qd_logs_view::language(&text, &now()).unwrap());
            view.add_filter(FilterKind::In, &text, predicate, true).unwrap();
            let table = view.aggregate(&Aggregate::default(), &|| false).unwrap();
            assert_eq!(table.rows[0][0].to_string(), row.metrics.count.to_string(), "{text}");
        }
    }
}

#[test]
fn serialized_parts_merge_into_the_whole() {
    let (view, _file) = open((0..1000).map(|n| format!("part={} path=/{} took={}s", n / 900, n % 3, n % 97)));
    let (query, mut merged) = (by("path"), Stats::default());
    for part in ["part:1", "part:0"] {
        let id = view.filter(FilterKind::In, part, &now()).unwrap();
        merged.merge(serde_json::from_str(&serde_json::to_string(&collect(&view, &query)).unwrap()).unwrap());
        view.enable_filter(id, false).unwrap();
    }
    assert_eq!(merged.report(&query, 16), collect(&view, &query).report(&query, 16));
}

#[test]
fn frequent_value_is_found_after_rare_ones_were_dropped() {
    let mut stats = collect(&open((0..500).map(|n| format!("user=u{n}"))).0, &by("user"));
    stats.shrink(4096);
    stats.merge(collect(&open(["user=late"; 9]).0, &by("user")));
    let report = stats.report(&by("user"), 16);
    assert_eq!(
        (&*report.rows[0].keys[0], report.rows[0].metrics.is_partial),
        ("late", true)
    );
    assert_eq!((report.total.count, report.total.is_partial), (509, false));
    assert_eq!(
        report.rows.iter().map(|row| row.metrics.count).sum::<u64>() + report.unlisted,
        509
    );
}

#[test]
fn exact_and_rounded_distributions_merge() {
    let mut parts: [Distribution; 3] = Default::default();
    (1..=40_000).for_each(|n| parts[usize::from(n > 100) + usize::from(n > 3000)].add(n.into(), 1));
    assert_eq!(
        parts.each_ref().map(|it| it.percentiles([50]).unwrap()[0].is_exact),
        [true, true, false]
    );
    parts[0].round_above(0);
    assert!(parts[0].weight() < 300);
    for order in [[0, 1, 2], [1, 0, 2], [2, 1, 0]] {
        let mut all = Distribution::default();
        order.iter().for_each(|n| all.merge(&parts[*n]));
        assert_eq!(all.values().iter().map(|(_, count)| count).sum::<u64>(), 40_000);
        for (found, wanted) in all
            .percentiles([1, 50, 99])
            .unwrap()
            .iter()
            .zip([400.0, 20_000.0, 39_600.0])
        {
            assert!((found.value / wanted - 1.0).abs() < 0.004, "{found:?}");
        }
    }
}

proptest! {
    #[test]
    fn estimates_are_within_their_stated_error(mut values in prop::collection::vec(-1e3..1e9f64, 1..200), percentage in 1..=100u8) {
        let mut distribution = Distribution::default();
        values.iter().for_each(|value| distribution.add(*value, 1));
        values.sort_by(f64::total_cmp);
        let wanted = values[(values.len() * usize::from(percentage)).div_ceil(100) - 1];
        prop_assert_eq!(distribution.percentiles([percentage]).unwrap()[0].value, wanted);
        distribution.round_above(0);
        let [estimate] = distribution.percentiles([percentage]).unwrap();
        prop_assert!(!estimate.is_exact && (estimate.value - wanted).abs() <= wanted.abs() * 0.004);
    }
}
