//! StatsD lines, with DogStatsD's tags: `name:value|type|@rate|#tag:value,…`.

use chrono::DateTime;
use qd_pipeline_model::{Metric, MetricKind, MetricValue, Sample, Statistic, TagValue, Tags};

use super::ParsedEvents;

/// Options for converting StatsD lines to metrics.
#[derive(Debug, Clone, Copy)]
pub struct StatsdOptions {
    /// Whether names are reduced to letters, digits, `_`, `-` and `.`.
    pub sanitize: bool,
    /// Whether timers are converted from milliseconds to seconds.
    pub timers_in_seconds: bool,
}

fn sanitized(name: &str) -> String {
    let words: Vec<_> = name.split_whitespace().collect();
    let mut name = words.join("_").replace('/', "-");
    name.retain(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.'));
    name
}

fn number(text: &str) -> Result<f64, String> {
    let parsed = text.parse().ok().filter(|number: &f64| number.is_finite());
    parsed.ok_or_else(|| format!("invalid number `{}`", text.escape_debug()))
}

fn add_tag(tags: &mut Tags, tag: &str) {
    let (name, value) = tag
        .split_once(':')
        .map_or((tag, None), |(name, value)| (name, Some(value.to_owned())));
    let value = match tags.remove(name) {
        None => value.map_or(TagValue::Bare, TagValue::One),
        Some(TagValue::Bare) => TagValue::Many(vec![None, value]),
        Some(TagValue::One(first)) => TagValue::Many(vec![Some(first), value]),
        Some(TagValue::Many(mut values)) => {
            values.push(value);
            TagValue::Many(values)
        }
    };
    tags.insert(name.to_owned(), value);
}

pub(super) fn parse(frame: &[u8], options: StatsdOptions, out: &mut ParsedEvents) -> Result<(), String> {
    let line = std::str::from_utf8(frame)
        .map_err(|error| error.to_string())?
        .trim_end();
    if line.is_empty() {
        return Ok(());
    }
    let malformed = || "expected name:value|type".to_owned();
    let (name, rest) = line.split_once(':').ok_or_else(malformed)?;
    let mut parts = rest.split('|');
    let (text, kind) = parts.next().zip(parts.next()).ok_or_else(malformed)?;
    let (mut weight, mut tags, mut timestamp) = (1.0, Tags::new(), None);
    for part in parts {
        match part.split_at_checked(1) {
            Some(("@", rate)) => match number(rate)? {
                rate if rate < 0.0 => return Err("the sample rate is negative".to_owned()),
                rate if rate > 0.0 => weight = 1.0 / rate,
                _ => {}
            },
            Some(("#", list)) => list
                .split(',')
                .filter(|tag| !tag.is_empty())
                .for_each(|tag| add_tag(&mut tags, tag)),
            Some(("T", seconds)) => {
                timestamp = seconds
                    .parse()
                    .ok()
                    .and_then(|seconds| DateTime::from_timestamp(seconds, 0))
            }
            _ => {}
        }
    }
    // DogStatsD packs several values into one line.
    let numbers = || text.split(':').map(number);
    let distribution = |divisor: f64, statistic| {
        let rate = (weight.round() as u32).max(1);
        let samples = numbers().map(|value| {
            Ok::<_, String>(Sample {
                value: value? / divisor,
                rate,
            })
        });
        Ok::<_, String>(MetricValue::Distribution {
            samples: samples.collect::<Result<_, _>>()?,
            statistic,
        })
    };
    let value = match kind {
        "c" => MetricValue::Counter {
            value: numbers().sum::<Result<f64, _>>()? * weight,
        },
        "g" => MetricValue::Gauge { value: number(text)? },
        "s" => MetricValue::Set {
            values: [text.to_owned()].into(),
        },
        "ms" if options.timers_in_seconds => distribution(1000.0, Statistic::Histogram)?,
        "ms" | "h" => distribution(1.0, Statistic::Histogram)?,
        "d" => distribution(1.0, Statistic::Summary)?,
        other => {
            return Err(format!(
                "unknown type `{}`: expected c, g, s, ms, h or d",
                other.escape_debug()
            ));
        }
    };
    // A single such value would corrupt a running total permanently.
    if weight > f64::from(u32::MAX) || matches!(value, MetricValue::Counter { value } if !value.is_finite()) {
        return Err("the value or the sample rate is out of range".to_owned());
    }
    let name = if options.sanitize {
        sanitized(name)
    } else {
        name.to_owned()
    };
    if name.is_empty() {
        return Err("the name is empty".to_owned());
    }
    let is_absolute = kind == "g" && !text.starts_with(['+', '-']);
    out.metrics.push(Metric {
        name,
        namespace: None,
        tags,
        timestamp,
        interval_ms: None,
        kind: if is_absolute {
            MetricKind::Absolute
        } else {
            MetricKind::Incremental
        },
        value,
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Metric, String> {
        let (options, mut out) = (
            StatsdOptions {
                sanitize: true,
                timers_in_seconds: true,
            },
            ParsedEvents::default(),
        );
        parse(line.as_bytes(), options, &mut out).map(|()| out.metrics.remove(0))
    }

    #[test]
    fn each_type_has_its_value_and_kind() {
        let samples = |values: &[f64], rate, statistic| MetricValue::Distribution {
            samples: values.iter().map(|value| Sample { value: *value, rate }).collect(),
            statistic,
        };
        for (line, kind, value) in [
            (
                "a:2|c|@0.1\r",
                MetricKind::Incremental,
                MetricValue::Counter { value: 20.0 },
            ),
            ("a:.5|g", MetricKind::Absolute, MetricValue::Gauge { value: 0.5 }),
            ("a:-3|g", MetricKind::Incremental, MetricValue::Gauge { value: -3.0 }),
            (
                "a:x:y|s",
                MetricKind::Incremental,
                MetricValue::Set {
                    values: ["x:y".to_owned()].into(),
                },
            ),
            (
                "a:250|ms|#k:v|@0.5",
                MetricKind::Incremental,
                samples(&[0.25], 2, Statistic::Histogram),
            ),
            (
                "a:1:2|d",
                MetricKind::Incremental,
                samples(&[1.0, 2.0], 1, Statistic::Summary),
            ),
        ] {
            let metric = read(line).unwrap();
            assert_eq!((metric.kind, metric.value), (kind, value), "{line}");
        }
        for line in [
            "a",
            "a:1",
            "a:x|c",
            "a:nan|g",
            "a:1|z",
            "a:1|c|@-1",
            "$:1|c",
            "a:0|c|@1e-320",
            "a:1e308|c|@0.1",
            "a:1|d|@1e-30",
        ] {
            assert!(read(line).is_err(), "{line}");
        }
    }

    #[test]
    fn names_are_sanitized_and_tags_may_be_bare_or_repeated() {
        let metric = read("GET /a b$.c:1|c|#url:http://x,bare,k:1,k:2").unwrap();
        assert_eq!(metric.name, "GET_-a_b.c");
        let repeated = TagValue::Many(vec![Some("1".to_owned()), Some("2".to_owned())]);
        let values: Vec<_> = metric.tags.into_values().collect();
        assert_eq!(values, [TagValue::Bare, repeated, TagValue::One("http://x".to_owned())]);
    }
}
