//! Compression, encodings, line ends, and what is reported as left out.

use std::io::{Cursor, Read, Write};
use std::process::{Command, Stdio};

use qd_logs_view::{Aggregate, MAX_LINE, Options, View};

use crate::common::{Log, rows};

fn text() -> String {
    (0..3000)
        .map(|n| format!("2026-03-04 15:00:00 INFO Müller {}\n", n * 7919 % 10_007))
        .collect()
}

pub(crate) fn compress(program: &str, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    match program {
        "gzip" => drop(
            flate2::read::GzEncoder::new(bytes, flate2::Compression::fast())
                .read_to_end(&mut out)
                .unwrap(),
        ),
        "bzip2" => drop(
            bzip2::read::BzEncoder::new(bytes, bzip2::Compression::fast())
                .read_to_end(&mut out)
                .unwrap(),
        ),
        "zstd" => out = zstd::encode_all(bytes, 1).unwrap(),
        _ => {
            let mut input = tempfile::NamedTempFile::new().unwrap();
            input.write_all(bytes).unwrap();
            out = Command::new(program)
                .stdin(Stdio::from(input.reopen().unwrap()))
                .output()
                .unwrap()
                .stdout;
        }
    }
    out
}

pub(crate) fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}

#[test]
fn compressed_input_is_read_whole_or_reported() {
    let text = text();
    for program in ["gzip", "bzip2", "zstd", "xz"] {
        let packed = compress(program, text.as_bytes());
        let twice = Log::new(packed.repeat(2));
        assert_eq!(
            (twice.lines("").len(), twice.problems()),
            (6000, String::new()),
            "{program}"
        );
        let piped = View::for_queries(Options::default()).unwrap();
        piped
            .add_reader("-", Box::new(Cursor::new(compress("gzip", &packed))))
            .unwrap();
        assert_eq!(rows(&piped).len(), 3000, "{program}");
        for length in [12, packed.len() / 2, packed.len() - 1] {
            let view = Log::new(&packed[..length]).query("");
            rows(&view);
            assert!(view.snapshot().is_incomplete(), "{program} cut at {length}");
        }
    }
}

#[test]
fn every_way_of_saving_gives_the_same_lines() {
    let text = text();
    for (name, bytes) in [
        ("crlf", text.replace('\n', "\r\n").into_bytes()),
        ("crcrlf", text.replace('\n', "\r\r\n").into_bytes()),
        ("cr", text.replace('\n', "\r").into_bytes()),
        ("bom", format!("\u{feff}{text}").into_bytes()),
        ("no final line end", text.trim_end().into()),
        ("hole", format!("{}{text}", "\0".repeat(3 << 20)).into_bytes()),
        (
            "hole instead of a line end",
            text.replacen('\n', &"\0".repeat(100), 900).into_bytes(),
        ),
        ("utf-16le", utf16(&format!("\u{feff}{text}"), u16::to_le_bytes)),
        ("utf-16be", utf16(&format!("\u{feff}{text}"), u16::to_be_bytes)),
        (
            "utf-16 in gzip",
            compress(
                "gzip",
                &utf16(&format!("\u{feff}{text}").replace('\n', "\r"), u16::to_le_bytes),
            ),
        ),
    ] {
        let log = Log::new(bytes);
        assert!(log.lines("müller level:info").iter().eq(text.lines()), "{name}");
        assert_eq!(log.problems(), "", "{name}");
    }
}

#[test]
fn another_encoding_is_reported_until_it_is_set() {
    let log = Log::new(encoding_rs::WINDOWS_1251.encode("диск полон\n").0);
    assert!(log.problems().contains("--encoding"));
    let log = log.with("encoding", "windows-1251");
    assert_eq!(
        (log.lines("диск"), log.problems()),
        (vec!["диск полон".into()], String::new())
    );
}

#[test]
fn words_are_found_through_escapes_and_colours() {
    let json = r#"{"level":"info","msg":"M\u00fcller opened \/srv\/a"}"#;
    let log = Log::new(format!("{json}\n2026-03-04 15:00:00 \x1b[31mERROR\x1b[0m disk\n"));
    assert_eq!([log.lines("müller"), log.lines("\"/srv/a\"")], [[json]; 2]);
    assert_eq!(log.lines("\"ERROR disk\"").len(), 1);
}

#[test]
fn no_break_spaces_separate_fields() {
    let log = Log::new("2026-03-04\u{a0}15:00:00\u{a0}WARN\u{a0}x\n");
    assert_eq!(log.sql("select time, level from log"), ["2026-03-04T15:00:00Z|warn"]);
}

#[test]
fn json_that_is_not_one_record_a_line_is_unwrapped() {
    for text in ["[\n  {\n    \"level\": \"warn\"\n  }\n]\n", "[{\"level\":\"warn\"}]"] {
        assert_eq!(Log::new(text).levels(), ["warn"], "{text}");
    }
    assert_eq!(
        Log::new("[\n  {\"level\":\"warn\"},\n  {\"level\":\"info\"}\n]\n")
            .lines("level:warn")
            .len(),
        1
    );
}

#[test]
fn cut_lines_are_reported() {
    let long = "x".repeat(MAX_LINE);
    assert_eq!(Log::new(format!("a\n{long}\r\n")).problems(), "");
    // A time without a year makes the query use the index.
    for first in ["a", "Mar  4 15:00:00 web app: a"] {
        let problems = Log::new(format!("{first}\n{long}y\nb\n{long}z")).problems();
        assert!(problems.contains("line 2 and 1 more are longer"), "{problems}");
    }
}

#[test]
fn archives_are_refused_by_name() {
    let log = Log::new(b"PK\x03\x04 and so on");
    assert!(
        View::open([&log.path], Options::default())
            .unwrap_err()
            .to_string()
            .contains("zip archive")
    );
    let mut tar = vec![0; 1024];
    tar[..5].copy_from_slice(b"a.log");
    tar[257..262].copy_from_slice(b"ustar");
    assert!(Log::new(compress("gzip", &tar)).problems().contains("tar archive"));
}

#[test]
fn a_directory_is_read_whole_or_reported() {
    let directory = tempfile::tempdir().unwrap();
    let put = |name: &str, bytes: &[u8]| std::fs::write(directory.path().join(name), bytes).unwrap();
    (0..200).for_each(|n| put(&format!("{n}.log"), b"a\n"));
    put("messages-1.bz2", &compress("bzip2", b"a\n"));
    put("export.txt", &utf16("\u{feff}abc\n", u16::to_le_bytes));
    let count = || {
        let view = View::for_queries(Options::default()).unwrap();
        view.add_path(directory.path()).unwrap();
        let table = view.aggregate(&Aggregate::default(), &|| false).unwrap();
        (table.rows[0][0].to_string(), view.snapshot().skipped.clone())
    };
    assert_eq!(count(), ("202".into(), Vec::new()));
    let pane = View::open([directory.path()], Options::default()).unwrap();
    assert_eq!(pane.snapshot().sources.len(), 202);
    put("wtmp", b"\x07\0\0\0\x01");
    put("old.log", b"PK\x03\x04");
    std::fs::create_dir(directory.path().join("nginx")).unwrap();
    let (found, skipped) = count();
    let named = ["wtmp", "old.log", "nginx"].map(|name| skipped.iter().any(|text| text.contains(name)));
    assert_eq!((&found[..], named), ("202", [true; 3]), "{skipped:?}");
}
