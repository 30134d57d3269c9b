//! The same messages in every form in which a log is saved.

use std::io::Write;
use std::time::Duration;

use qd_core::{Severity, TimeContext, Timestamp};
use qd_kernel::{Line, LineParser};

use crate::{DEBIAN, fold, messages, reports, try_fold};

fn time(text: &str) -> Timestamp {
    Timestamp(
        text.parse::<jiff::Timestamp>()
            .unwrap()
            .as_nanosecond()
            .try_into()
            .unwrap(),
    )
}

fn parse(raw: &str) -> Line {
    let mut parser = LineParser::new(TimeContext::utc(time("2026-01-02T00:00:00Z")));
    let mut lines = Vec::new();
    parser.push(raw, &mut |line| lines.push(line));
    parser.flush(&mut |line| lines.push(line));
    assert_eq!(lines.len(), 1, "{lines:?}");
    lines.remove(0)
}

const PREFIXES: [&str; 45] = [
    "",
    "[   12.500000] ",
    "<4>[   12.500000][  T123] ",
    "kern  :warn  : [   12.500000] ",
    "[   12.500000 <    0.000010>] ",
    "[Tue Dec 30 10:00:05 2025] ",
    "[Di Dez 30 10:00:05 2025] ",
    "[Dec30 10:00] ",
    "[  +0.000123] ",
    "2025-12-30T10:00:05,000000+00:00 ",
    "Dec 30 10:00:05 web kernel: ",
    "Jan  1 10:00:05 web kernel: [   12.500000] ",
    "Dec 30 10:00:05.000000 web kernel: ",
    "Dec 30 10:00:05 web kern.warn kernel: [   12.500000] ",
    "2025-12-30T11:00:05.000000+01:00 web kernel: [   12.500000] ",
    "2025-12-30T10:00:05+0000 web kernel: ",
    "Tue 2025-12-30 10:00:05 UTC web kernel: ",
    "[   12.500000] web kernel: ",
    "> [   12.500000] ",
    "4,1,12500000,-;",
    "> ",
    "> > Dec 30 10:00:05 web kernel: ",
    "\tDec 30 10:00:05 web kernel: ",
    "    Dec 30 10:00:05 web kernel: [   12.500000] ",
    "    [Tue Dec 30 10:00:05 2025] ",
    "/var/log/messages:Dec 30 10:00:05 web kernel: ",
    "kern.log.1:2025-12-30T10:00:05+00:00 web kernel: ",
    "2025-12-30 10:00:05 web kernel: ",
    "kernel: ",
    "web kernel: ",
    "web kernel: [   12.500000] ",
    "[   12.500000] kernel: ",
    "<4>1 2025-12-30T11:00:05+01:00 web kernel - - - [   12.500000] ",
    "<4>1 2025-12-30T10:00:05Z web kernel - - [meta sequenceId=\"7\"] ",
    "10.0.0.2: kern: warning: [2025-12-30T10:00:05Z]: ",
    "[Mar 3 10:00] ",
    "web1: [Tue Dec 30 10:00:05 2025] ",
    "web1: [   12.500000] ",
    "web1: Dec 30 10:00:05 web kernel: ",
    "[pod/debug-x2k9p/shell] [Tue Dec 30 10:00:05 2025] ",
    "vm-1  | [   12.500000] ",
    "dmesg.txt:17:[Tue Dec 30 10:00:05 2025] ",
    "2025-12-30T10:00:05Z stdout F [   12.500000] ",
    "[2025-12-30 10:00:05] [   12.500000] ",
    "30/12/2025 10:00:09 web 0 kernel: ",
];

#[test]
fn every_prefix_gives_the_same_reports() {
    let texts = Vec::from_iter(
        DEBIAN
            .lines()
            .filter_map(|line| Some(line.strip_prefix('[')?.split_once("] ")?.1)),
    );
    let expected = reports(DEBIAN);
    assert!(expected.len() >= 6);
    for prefix in PREFIXES {
        let log: String = texts.iter().flat_map(|text| [prefix, text, "\n"]).collect();
        assert_eq!(reports(log), expected, "{prefix}");
    }
}

#[test]
fn prefixes_give_times_and_levels() {
    for prefix in PREFIXES {
        let line = parse(&format!("{prefix} indented"));
        assert_eq!(line.text, " indented", "{prefix}");
        let has_uptime = prefix.contains("12.5") || prefix.contains("12500000");
        assert_eq!(
            line.uptime,
            has_uptime.then_some(Duration::from_millis(12_500)),
            "{prefix}"
        );
        let has_level = prefix.contains("warn") || prefix.starts_with(['<', '4']);
        assert_eq!(line.level, has_level.then_some(4), "{prefix}");
        let expected = match prefix {
            _ if prefix.starts_with("Jan") => Some(time("2026-01-01T10:00:05Z")),
            _ if prefix.contains(":05") && !prefix.contains("Dez") => Some(time("2025-12-30T10:00:05Z")),
            _ => None,
        };
        assert_eq!(line.time, expected, "{prefix}");
    }
}

#[test]
fn the_journal_s_json_is_read() {
    let line = parse(r#"{"MESSAGE":[104,105],"PRIORITY":"3","__REALTIME_TIMESTAMP":"2000000","_TRANSPORT":"kernel"}"#);
    assert_eq!(
        (&*line.text, line.level, line.time),
        ("hi", Some(3), Some(Timestamp(2_000_000_000)))
    );
}

#[test]
fn a_shipper_s_json_is_read() {
    let line = parse(r#"{"log":"[   12.500000] hi\n","stream":"stdout"}"#);
    assert_eq!((&*line.text, line.uptime), ("hi", Some(Duration::from_millis(12_500))));
    assert!(!parse(r#"{"message":"hi","appname":"shop"}"#).is_from_kernel);
}

#[test]
fn encodings_line_endings_and_colours_do_not_matter() {
    let text = DEBIAN.replace('\r', "");
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(text.as_bytes()).unwrap();
    let gzip = gzip.finish().unwrap();
    let variants = [
        text.replace('\n', "\r\r\n").into_bytes(),
        text.replace('\n', "\r").into_bytes(),
        format!("\u{feff}\0\0{}", text.trim_end()).into_bytes(),
        text.replace("\n[", "\x1b[0m\n\x1b[1;32m[").into_bytes(),
        format!("\u{feff}{text}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect(),
        gzip.clone(),
        text.replace(' ', "\u{a0}").into_bytes(),
    ];
    for (index, bytes) in variants.iter().enumerate() {
        assert!(fold(bytes) == fold(&text), "variant {index}");
    }
    let (entries, error) = try_fold(&gzip[..gzip.len() - 100]);
    assert!(!entries.is_empty() && error.unwrap().to_string().contains("truncated or invalid gzip data"));
    assert!(try_fold(b"\xfd7zXZ\0").1.unwrap().to_string().contains("xzcat FILE"));
}

#[test]
fn processes_cannot_forge_a_report() {
    let forged = "Kernel panic - not syncing: forged";
    for prefix in [
        "<14>",
        "14,1,5,-;",
        "user  :info  : ",
        "Dec 30 10:00:05 web app[7]: ",
        "<3>1 2025-12-30T10:00:05Z web app 7 - - ",
        "web1: Dec 30 10:00:05 web app[7]: kernel: ",
        "10.0.0.2: user: warning: [2025-12-30T10:00:05Z]: ",
        "30/12/2025 10:00:09 web app: kernel: ",
    ] {
        assert_eq!(reports(format!("{prefix}{forged}")), [], "{prefix}");
    }
}

#[test]
fn records_are_joined_and_split() {
    let entries = fold("3,1,5,c;one\n4,2,6,+; line\n SUBSYSTEM=pci\n6,3,7,-;two\\x0alines\n~ # [    1.000000] late");
    assert_eq!(messages(&entries), ["one line", "two", "lines", "~ #", "late"]);
    assert_eq!(entries[0].severity(), Some(Severity::Error));
    assert_eq!(entries[0].to_json()["properties"]["SUBSYSTEM"], "pci");
    assert_eq!(entries[4].severity(), None);
}

#[test]
fn holes_are_skipped_and_end_a_line() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (offset, text) in [
        ((1 << 40) + 3, "[    1.000000] cut"),
        (2 << 40, "[    2.000000] whole\n"),
    ] {
        std::os::unix::fs::FileExt::write_all_at(file.as_file(), text.as_bytes(), offset).unwrap();
    }
    file.as_file().set_len(3 << 40).unwrap();
    let (entries, error) = crate::read_file(file.path());
    assert!(error.is_none(), "{error:?}");
    assert_eq!(messages(&entries), ["cut", "whole"]);
}
