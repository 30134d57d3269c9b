//! Parses the text format 0.0.4: <https://prometheus.io/docs/instrumenting/exposition_formats/>.

use super::{
    group::{Row, Samples},
    proto::MetricType,
};

/// Parses a page. The error names the first invalid line.
pub(crate) fn parse(page: &str) -> Result<Samples, String> {
    let mut samples = Samples::default();
    // OpenMetrics pages end like this, and have their times in seconds.
    let time_scale = if page.trim_end().ends_with("# EOF") {
        1000.0
    } else {
        1.0
    };
    for (index, line) in page.trim_start_matches('\u{feff}').lines().enumerate() {
        let line = line.trim();
        if let Some(comment) = line.strip_prefix('#') {
            let mut words = comment.split_whitespace();
            if let (Some("TYPE"), Some(name), Some(kind)) = (words.next(), words.next(), words.next()) {
                samples
                    .types
                    .insert(name.trim_matches('"').to_owned(), metric_type(kind));
            }
        } else if !line.is_empty() {
            let row = row(line, time_scale).map_err(|problem| format!("line {}: {problem}", index + 1))?;
            samples.push(row)?;
        }
    }
    Ok(samples)
}

fn metric_type(name: &str) -> MetricType {
    match name {
        "counter" => MetricType::Counter,
        "gauge" => MetricType::Gauge,
        "histogram" => MetricType::Histogram,
        "summary" => MetricType::Summary,
        _ => MetricType::Unknown,
    }
}

fn row(mut rest: &str, time_scale: f64) -> Result<Row, &'static str> {
    let mut name = identifier(&mut rest).to_owned();
    let mut labels = Vec::new();
    if accept(&mut rest, '{') {
        while !accept(&mut rest, '}') {
            let label = if rest.starts_with('"') {
                quoted(&mut rest)?
            } else {
                identifier(&mut rest).to_owned()
            };
            if label.is_empty() {
                return Err("expected a label's name");
            } else if accept(&mut rest, '=') {
                labels.push((label, quoted(&mut rest)?));
            } else if name.is_empty() {
                name = label;
            } else {
                return Err("expected `=` after a label's name");
            }
            accept(&mut rest, ',');
        }
    }
    if name.is_empty() {
        return Err("expected a metric's name");
    }
    // An exemplar may follow a `#`.
    let mut words = rest.split_whitespace().take_while(|word| !word.starts_with('#'));
    let value = words
        .next()
        .and_then(|word| word.parse().ok())
        .ok_or("expected a number")?;
    let timestamp = words.next().map(str::parse::<f64>).transpose();
    let timestamp = timestamp.map_err(|_| "expected a timestamp")?;
    Ok(Row {
        name,
        labels,
        value,
        timestamp: timestamp.map(|time| (time * time_scale).round() as i64),
    })
}

/// Skips white space, and then `expected` if it is next.
fn accept(rest: &mut &str, expected: char) -> bool {
    *rest = rest.trim_start();
    rest.strip_prefix(expected).map(|after| *rest = after).is_some()
}

fn identifier<'a>(rest: &mut &'a str) -> &'a str {
    let end = rest.find(|c: char| !c.is_alphanumeric() && !"_:.-".contains(c));
    let (name, after) = rest.split_at(end.unwrap_or(rest.len()));
    *rest = after;
    name
}

fn quoted(rest: &mut &str) -> Result<String, &'static str> {
    if !accept(rest, '"') {
        return Err("expected a value in quotes");
    }
    let (mut text, mut chars) = (String::new(), rest.chars());
    while let Some(c) = chars.next() {
        match c {
            '"' => {
                *rest = chars.as_str();
                return Ok(text);
            }
            '\\' => match chars.next() {
                Some('n') => text.push('\n'),
                Some(escaped @ ('\\' | '"')) => text.push(escaped),
                other => text.extend(std::iter::once('\\').chain(other)),
            },
            _ => text.push(c),
        }
    }
    Err("a quote is not closed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_row_is_read() {
        let one = |page: &str| parse(page).unwrap().rows.remove(0);
        let escaped = one("a:b { path = \"C:\\\\x \\\"é\\\"\\n} #\" , le=\"1\", }\t-1.5e3 1700000000123\r\n");
        assert_eq!(escaped.name, "a:b");
        assert_eq!(escaped.labels[0], ("path".to_owned(), "C:\\x \"é\"\n} #".to_owned()));
        assert_eq!((escaped.value, escaped.timestamp), (-1500.0, Some(1_700_000_000_123)));
        assert_eq!(one("a +Inf").value, f64::INFINITY);
        assert!(one("a{} NaN").value.is_nan());
        assert_eq!(one("{\"my metric\",\"a.b\"=\"c\"} 1").name, "my metric");
        assert_eq!(one("a 1 # {id=\"x\"} 2 3").timestamp, None);
        assert_eq!(one("a 1 1700000000.5\n# EOF\n").timestamp, Some(1_700_000_000_500));
    }

    #[test]
    fn the_number_of_samples_is_bounded() {
        assert_eq!(parse(&"a 1\n".repeat(300_000)).unwrap().rows.len(), 300_000);
        assert!(parse(&"a 1\n".repeat(400_000)).unwrap_err().contains("256 MiB"));
    }

    #[test]
    fn an_invalid_line_is_named() {
        for line in ["<html>", "a", "a{b} 1", "a{b=\"c} 1", "a{b=c} 1", "a{", "a 1 x", "{} 1"] {
            assert!(
                parse(&format!("ok 1\n{line}")).unwrap_err().starts_with("line 2: "),
                "{line}"
            );
        }
    }
}
