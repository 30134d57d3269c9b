//! Turns series into Prometheus' samples, and into its text format 0.0.4.

use std::fmt::Write;

use indexmap::IndexMap;
use qd_pipeline_model::MetricValue;

use super::store::{Series, SeriesValue, State, Store, quantiles};
use crate::net::prometheus::proto::MetricType;

/// Renders all series, grouped by name.
pub(super) fn page(store: &Store, default_namespace: Option<&str>, wanted: &[f64]) -> String {
    let mut families: IndexMap<(String, &'static str), String> = IndexMap::new();
    for (series, current) in store.iter() {
        let name = without_syntax(&name(series, default_namespace));
        let kind = match metric_type(&current.state) {
            MetricType::Counter => "counter",
            MetricType::Histogram => "histogram",
            MetricType::Summary => "summary",
            MetricType::Gauge | MetricType::Unknown => "gauge",
        };
        let out = families.entry((name.clone(), kind)).or_default();
        rows(current, wanted, |suffix, extra, value| {
            out.extend([name.as_str(), suffix]);
            write_labels(out, labels(series, extra));
            out.extend([" ", &number(value)]);
            out.extend(current.timestamp.map(|time| format!(" {}", time.timestamp_millis())));
            out.push('\n');
        });
    }
    let mut page = String::new();
    for ((name, kind), rows) in families {
        let _written = write!(page, "# HELP {name} {name}\n# TYPE {name} {kind}\n{rows}");
    }
    page
}

/// Replaces the characters with which a name could inject series into the page.
fn without_syntax(name: &str) -> String {
    name.replace(
        |c: char| c.is_whitespace() || c.is_control() || "{}\",=#".contains(c),
        "_",
    )
}

pub(super) fn name(series: &Series, default_namespace: Option<&str>) -> String {
    match series.namespace.as_deref().or(default_namespace) {
        Some(namespace) => format!("{namespace}_{}", series.name),
        None => series.name.clone(),
    }
}

pub(super) fn metric_type(state: &State) -> MetricType {
    match state {
        State::Sketch(_) => MetricType::Summary,
        State::Plain(value) => match value {
            MetricValue::Counter { .. } => MetricType::Counter,
            MetricValue::Gauge { .. } | MetricValue::Set { .. } => MetricType::Gauge,
            MetricValue::AggregatedHistogram { .. } | MetricValue::Distribution { .. } => MetricType::Histogram,
            MetricValue::AggregatedSummary { .. } => MetricType::Summary,
        },
    }
}

/// The label `le` or `quantile` of a sample.
type Extra = Option<(&'static str, f64)>;

/// Calls `row` with the name's suffix, the extra label and the value of each sample.
pub(super) fn rows(current: &SeriesValue, wanted: &[f64], mut row: impl FnMut(&str, Extra, f64)) {
    let (sum, count) = match &current.state {
        State::Sketch(sketch) => {
            for q in quantiles(sketch, wanted) {
                row("", Some(("quantile", q.quantile)), q.value);
            }
            (sketch.sum, sketch.count)
        }
        State::Plain(value) => match value {
            MetricValue::Counter { value } | MetricValue::Gauge { value } => return row("", None, *value),
            MetricValue::Set { values } => return row("", None, values.len() as f64),
            MetricValue::AggregatedHistogram { buckets, count, sum } => {
                let mut below = 0;
                for b in buckets.iter().filter(|b| b.upper_limit.is_finite()) {
                    below += b.count;
                    row("_bucket", Some(("le", b.upper_limit)), below as f64);
                }
                row("_bucket", Some(("le", f64::INFINITY)), *count as f64);
                (*sum, *count)
            }
            MetricValue::AggregatedSummary { quantiles, count, sum } => {
                for q in quantiles {
                    row("", Some(("quantile", q.quantile)), q.value);
                }
                (*sum, *count)
            }
            MetricValue::Distribution { .. } => return,
        },
    };
    row("_sum", None, sum);
    row("_count", None, count as f64);
}

/// Returns a sample's labels. Of a tag with several values, the last one counts.
pub(super) fn labels(series: &Series, extra: Extra) -> impl Iterator<Item = (&str, String)> {
    let tags = series.tags.iter();
    tags.filter_map(|(name, values)| Some((name.as_str(), values.iter().rev().flatten().next()?.clone())))
        .chain(extra.map(|(name, value)| (name, number(value))))
}

fn write_labels<'a>(out: &mut String, labels: impl Iterator<Item = (&'a str, String)>) {
    let mut separator = "{";
    for (name, value) in labels {
        out.extend([std::mem::replace(&mut separator, ","), &without_syntax(name), "=\""]);
        for c in value.chars() {
            match c {
                '\\' => out.push_str("\\\\"),
                '"' => out.push_str("\\\""),
                '\n' => out.push_str("\\n"),
                c => out.push(c),
            }
        }
        out.push('"');
    }
    if separator == "," {
        out.push('}');
    }
}

fn number(value: f64) -> String {
    match value {
        v if v.is_nan() => "NaN".to_owned(),
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        v => v.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use qd_pipeline_model::{Metric, MetricKind, Sample, Statistic, TagValue};
    use tokio::time::Instant;

    use super::*;

    fn metric(name: &str, kind: MetricKind, value: MetricValue) -> Metric {
        Metric {
            name: name.to_owned(),
            namespace: None,
            tags: BTreeMap::from([("a".to_owned(), TagValue::One("x\"\\\n".to_owned()))]),
            timestamp: None,
            interval_ms: None,
            kind,
            value,
        }
    }

    #[test]
    fn increments_add_up_and_states_replace() {
        let mut store = Store::new(vec![1.0, 2.0], false);
        let now = Instant::now();
        let count = |v| MetricValue::Counter { value: v };
        for v in [1.0, 2.5] {
            store.add(metric("hits", MetricKind::Incremental, count(v)), now);
            store.add(
                metric("level", MetricKind::Absolute, MetricValue::Gauge { value: v }),
                now,
            );
        }
        let page = page(&store, Some("ns"), &[]);
        let label = "{a=\"x\\\"\\\\\\n\"}";
        let wanted = format!(
            "# HELP ns_hits ns_hits\n# TYPE ns_hits counter\nns_hits{label} 3.5\n# HELP ns_level ns_level\n# TYPE ns_level \
             gauge\nns_level{label} 2.5\n"
        );
        assert_eq!(page, wanted);
    }

    #[test]
    fn names_cannot_add_series() {
        let mut store = Store::new(Vec::new(), false);
        let mut forged = metric("a 1\nup", MetricKind::Absolute, MetricValue::Gauge { value: 0.0 });
        forged.tags = BTreeMap::from([("b} 1\n".to_owned(), TagValue::One("c".to_owned()))]);
        store.add(forged, Instant::now());
        let page = page(&store, None, &[]);
        assert_eq!(page.lines().skip(2).collect::<Vec<_>>(), ["a_1_up{b__1_=\"c\"} 0"]);
    }

    fn samples() -> MetricValue {
        let sample = |value, rate| Sample { value, rate };
        MetricValue::Distribution {
            samples: vec![sample(0.5, 2), sample(1.5, 1), sample(9.0, 1)],
            statistic: Statistic::Histogram,
        }
    }

    #[test]
    fn buckets_are_running_sums() {
        let mut store = Store::new(vec![1.0, 2.0], false);
        store.add(metric("d", MetricKind::Incremental, samples()), Instant::now());
        let page = page(&store, None, &[]).replace("a=\"x\\\"\\\\\\n\"", "L");
        let wanted = "# HELP d d\n# TYPE d histogram\nd_bucket{L,le=\"1\"} 2\nd_bucket{L,le=\"2\"} 3\n\
                      d_bucket{L,le=\"+Inf\"} 4\nd_sum{L} 11.5\nd_count{L} 4\n";
        assert_eq!(page, wanted);
    }

    #[test]
    fn quantiles_are_near() {
        let mut store = Store::new(Vec::new(), true);
        for i in 1..=1000 {
            let value = MetricValue::Distribution {
                samples: vec![Sample {
                    value: f64::from(i),
                    rate: 1,
                }],
                statistic: Statistic::Summary,
            };
            store.add(metric("d", MetricKind::Incremental, value), Instant::now());
        }
        let (_, current) = store.iter().next().unwrap();
        let State::Sketch(sketch) = &current.state else {
            panic!("no sketch");
        };
        assert_eq!(sketch.count, 1000);
        for (q, wanted) in [(0.0, 1.0), (0.5, 500.0), (0.99, 990.0), (1.0, 1000.0)] {
            let got = sketch.quantile(q).unwrap();
            assert!((got - wanted).abs() <= wanted * 0.012, "{q}: {got}");
        }
    }
}
