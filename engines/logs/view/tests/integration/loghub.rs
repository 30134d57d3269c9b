//! The sixteen 2k samples of <https://github.com/logpai/loghub>, against the columns that loghub extracted from them.

use std::collections::HashMap;

use crate::common::Log;

/// A sample, the columns that spell its time, and that spelling.
const SAMPLES: [(&str, &str, &str); 16] = [
    ("Android", "Date Time", "%m-%d %T%.f"),
    ("Apache", "Time", "%a %b %d %T %Y"),
    ("BGL", "Timestamp", "%s"),
    ("HDFS", "Date Time", "%y%m%d %H%M%S"),
    ("HPC", "Time", "%s"),
    ("Hadoop", "Date Time", "%F %T,%f"),
    ("HealthApp", "Time", "%Y%m%d-%H:%M:%S:%f"),
    ("Linux", "Month Date Time", "%b %d %T"),
    ("Mac", "Month Date Time", "%b %d %T"),
    ("OpenSSH", "Date Day Time", "%b %d %T"),
    ("OpenStack", "Date Time", "%F %T%.f"),
    ("Proxifier", "Time", "%m.%d %T"),
    ("Spark", "Date Time", "%y/%m/%d %T"),
    ("Thunderbird", "Timestamp", "%s"),
    ("Windows", "Date Time", "%F %T"),
    ("Zookeeper", "Date Time", "%F %T,%f"),
];

/// Whether a time agrees to the second with loghub's text, in the parts that the text has.
fn is_same_time(found: &str, text: &str, format: &str) -> bool {
    let expected = jiff::fmt::strtime::parse(format, text).unwrap();
    let Ok(found) = found.parse::<jiff::Timestamp>() else {
        return false;
    };
    if let Some(instant) = expected.timestamp() {
        return instant == found;
    }
    let found = found.in_tz("UTC").unwrap();
    let parts = [
        expected.month(),
        expected.day(),
        expected.hour(),
        expected.minute(),
        expected.second(),
    ];
    expected.year().is_none_or(|year| year == found.year())
        && parts == [found.month(), found.day(), found.hour(), found.minute(), found.second()].map(Some)
}

fn level(text: &str) -> Option<&'static str> {
    let letters = [
        ("V", "trace"),
        ("D", "debug"),
        ("I", "info"),
        ("W", "warn"),
        ("E", "error"),
    ];
    let letter = letters
        .iter()
        .find(|(letter, _)| *letter == text)
        .map(|(_, level)| *level);
    letter.or_else(|| text.parse::<qd_core::Severity>().ok().map(|level| level.name()))
}

#[test]
fn words_times_and_levels() {
    let Some(directory) = qd_test_support::external_files("QD_LOGHUB", "a checkout of logpai/loghub") else {
        return;
    };
    let mut misread = Vec::new();
    for (name, columns, format) in SAMPLES {
        let path = directory.join(format!("{name}/{name}_2k.log"));
        let text = std::fs::read_to_string(&path).unwrap();
        let log = Log::new(&text);
        for word in ["error", "fail", "block", "session", "connect", "0x"] {
            let expected = text.lines().filter(|line| line.to_lowercase().contains(word));
            assert!(log.lines(word).iter().eq(expected), "{name}: {word}");
        }
        let mut table = csv::Reader::from_path(path.with_extension("log_structured.csv")).unwrap();
        let records: Vec<HashMap<String, String>> = table.deserialize().map(Result::unwrap).collect();
        let (times, levels) = (log.times(), log.levels());
        assert_eq!(times.len(), records.len(), "{name}");
        for (n, record) in records.iter().enumerate() {
            let time = columns
                .split(' ')
                .map(|column| &record[column][..])
                .collect::<Vec<_>>()
                .join(" ");
            let expected = record.get("Level").and_then(|text| level(text));
            if !is_same_time(&times[n], &time, format) || expected.is_some_and(|level| level != levels[n]) {
                misread.push(format!("{name} line {}: {} {}", n + 1, times[n], levels[n]));
            }
        }
    }
    assert!(
        misread.is_empty(),
        "{} lines, such as {:#?}",
        misread.len(),
        &misread[..misread.len().min(20)]
    );
}
