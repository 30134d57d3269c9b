mod continuations;
mod wrapping;

use std::{io::Write as _, sync::atomic::Ordering};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use proptest::prelude::*;

use super::*;

/// Returns a sample with the spans of its secrets.
fn parse(sample: &str) -> (String, Vec<Span>) {
    let (mut text, mut spans) = (String::new(), Vec::new());
    for (n, part) in sample.replace('¦', "").split(['«', '»']).enumerate() {
        spans.extend((n % 2 == 1).then_some(text.len()..text.len() + part.len()));
        text.push_str(part);
    }
    (text + "\n", spans)
}

fn samples() -> Vec<(String, Vec<Span>)> {
    let paragraphs = include_str!("samples.txt").split("\n\n").skip(1).map(parse);
    let lines = [
        include_str!("samples/config.txt"),
        include_str!("samples/commands.txt"),
        include_str!("samples/frames.txt"),
        include_str!("samples/harmless.txt"),
    ];
    let lines = lines.iter().flat_map(|file| file.lines().skip(1));
    paragraphs
        .chain(lines.map(|line| parse(&line.replace('⏎', "\n"))))
        .collect()
}

/// Returns what a recorder stores of output that arrives in chunks of this size.
fn record(stream: &mut TerminalStream, output: &str, chunk: usize) -> String {
    let mut stored = Vec::new();
    for chunk in output.as_bytes().to_vec().chunks_mut(chunk) {
        let tail = stream.output(&Redactor::default(), chunk).revised_tail;
        stored.truncate(stored.len() - tail.len());
        stored.extend(tail.iter().chain(&*chunk));
    }
    String::from_utf8(stored).unwrap()
}

fn has_secret(text: &str) -> bool {
    ["plum", "pear", "4711"].iter().any(|part| text.contains(part))
}

#[test]
fn exactly_the_secrets_are_redacted() {
    for (text, spans) in samples() {
        let expected = replace_text(&text, &spans);
        assert_eq!(Redactor::default().text(&text), expected);
        assert_eq!(Redactor::default().text(&expected), expected, "second pass");
    }
}

#[test]
fn quotations_have_no_arguments_of_frames() {
    let redactor = Redactor::default().for_quotations();
    let lines = |file: &'static str| file.lines().skip(1).map(|line| parse(&line.replace('⏎', "\n")));
    for (text, spans) in lines(include_str!("samples/quotations.txt")) {
        let expected = replace_text(&text, &spans);
        assert_eq!(redactor.text(&text), expected);
        assert_eq!(redactor.text(&expected), expected, "second pass");
    }
    for (text, _) in lines(include_str!("samples/frames.txt")) {
        assert!(!has_secret(&redactor.text(&text)), "{text}");
    }
}

#[test]
fn secrets_are_found_among_other_lines() {
    let all: String = samples()
        .into_iter()
        .map(|(text, spans)| if spans.is_empty() { String::new() } else { text })
        .collect();
    let redacted = Redactor::default().text(&all);
    assert_eq!(
        Vec::from_iter(redacted.lines().filter(|line| has_secret(line))),
        [""; 0]
    );
}

#[test]
fn no_prefix_hides_a_secret() {
    let prefixes = [
        "web1:/srv/app/a.conf:12:",
        "10.0.0.1:a.conf:1234:",
        "ssh://kim@web1:2222/srv/php-8-fpm/a:12:",
        "ssh://web1/srv/a:",
        "/srv/a.conf-12-",
        "a.conf:12:3:",
        "./a.conf:",
        "12:",
        "    12\t",
        "web1: ",
        "web1: /srv/a:12:",
        "db-1  | ",
        "[pod/db-0/db] ",
        "+",
    ];
    let mut leaks = Vec::new();
    for (text, spans) in samples() {
        for prefix in prefixes {
            let prefixed = String::from_iter(text.lines().map(|line| format!("{prefix}{line}\n")));
            let found = Redactor::default().find(prefixed.as_bytes());
            let is_redacted = |span: &Span| {
                let shift = prefix.len() * text[..span.start].split('\n').count();
                found
                    .iter()
                    .any(|own| own.start <= span.start + shift && span.end + shift <= own.end)
            };
            if !spans.iter().all(is_redacted) {
                leaks.push(replace_text(&prefixed, &found).into_owned());
            }
        }
    }
    assert!(leaks.is_empty(), "{leaks:#?}");
}

#[test]
fn secrets_are_found_in_nested_encodings() {
    let redactor = Redactor::default();
    for (text, _) in samples().into_iter().filter(|(_, spans)| !spans.is_empty()) {
        let text = format!("first line\n{text}");
        let json = serde_json::json!({ "log": serde_json::json!({ "out": text }).to_string() }).to_string();
        let redacted: serde_json::Value =
            serde_json::from_slice(&redactor.json(json.as_bytes(), &|_| false).unwrap()).unwrap();
        assert!(!has_secret(&redacted.to_string()), "{redacted}");
        let escape = |c: char| {
            if c.is_alphanumeric() {
                c.to_string()
            } else {
                format!("%{:02X}", u32::from(c))
            }
        };
        let percent: String = text.chars().map(escape).collect();
        assert!(!has_secret(&redactor.text(&percent)), "{}", redactor.text(&percent));
        assert_eq!(redactor.text(&STANDARD.encode(&text)), MARKER);
    }
}

#[test]
fn coloured_output_is_masked_however_it_is_split() {
    for (text, spans) in samples() {
        let output: String = text.chars().flat_map(|c| "\x1b[m".chars().chain([c])).collect();
        for chunk in [3, 50, usize::MAX] {
            let stored = record(&mut TerminalStream::default(), &output.replace('\n', "\r\n"), chunk);
            let stored = stored.replace("\x1b[m", "").replace('\r', "");
            assert_eq!(stored.len(), text.len());
            assert!(
                spans.iter().cloned().flatten().all(|at| stored.as_bytes()[at] == b'*'),
                "{stored}"
            );
        }
    }
}

#[test]
fn edited_and_wrapped_lines_are_masked() {
    for output in [
        "$ DB_PAX\x08\x1b[KSS=QQQ\r\n",
        "$ DB_PASS=QQQ\r\x1b[K$ ls\r\n",
        "$ export DB_PASS=QQQ \rQQQ\r\n",
        "$ export DB_PASS=QQQ \r\x1b[KQ\rQQQ\r\n",
        "$ export DB_PASS=QQQ\r\nQQQ\r\n",
        "$ TOKEN=\r\x1b[8CQ\r\x1b[9CQ\x08\x08\x1b[1mQQ\r\n",
        "$ TOKN=QQ\x1b[4D\x1b[@E\r\n",
        "\x1b[3;1Hpassword:\x1b[3;12HQQQQQQQQQ\x1b[4;1HQQ",
        "\x1b]2;mysql -pQQQ\x07",
    ] {
        for chunk in [1, usize::MAX] {
            let mut stream = TerminalStream::default();
            stream.resize(20);
            assert_eq!(record(&mut stream, output, chunk), output.replace('Q', "*"));
        }
    }
}

#[test]
fn a_screen_is_masked_after_the_name_has_scrolled_away() {
    let mut stream = TerminalStream::default();
    stream.skip(&Redactor::default(), b"token: plumpear4711\r\n$ ".to_vec());
    let mut screen = *b"pear4711\r\n$\r\n\x1b[2;3H";
    assert_eq!(stream.screen(&Redactor::default(), &mut screen), 1);
    assert_eq!(&screen, b"********\r\n$\r\n\x1b[2;3H");
}

#[test]
fn text_that_wraps_inside_a_box_is_masked() {
    let screen = "\x1b[1Hone   │ token=QQQ │\x1b[2HQQQQ… │ QQQ ok    │";
    let mut masked = screen.as_bytes().to_vec();
    assert_eq!(Redactor::default().mask_rows(&mut masked, 19, &["QQQQQQQQ".into()]), 2);
    assert_eq!(String::from_utf8(masked).unwrap(), screen.replace('Q', "*"));
}

#[test]
fn arguments_are_redacted_whole() {
    let words = ["mysql", "-pa b;c", "", "--token", "it's", "shop"].map(String::from);
    assert_eq!(
        Redactor::default().arguments(&words),
        ["mysql", "-p[redacted]", "", "--token", MARKER, "shop"]
    );
}

#[test]
fn the_writer_counts_secrets_across_chunks() {
    let mut out = Vec::new();
    let mut writer = RedactingWriter::new(&mut out, Redactor::default());
    let lines = "{\"token\":4711}\npassword: |\n  plum\n".repeat(20_000);
    lines
        .as_bytes()
        .chunks(7)
        .for_each(|chunk| writer.write_all(chunk).unwrap());
    writer.flush().unwrap();
    assert_eq!(writer.counter().load(Ordering::Relaxed), 40_000);
    assert!(
        out == "{\"token\":\"[redacted]\"}\npassword: |\n  [redacted]\n"
            .repeat(20_000)
            .as_bytes()
    );
}

/// Generates text from pieces of the samples and from terminal controls.
fn fragments() -> impl Strategy<Value = String> {
    let all: String = samples().into_iter().map(|(text, _)| text).collect();
    let piece = (0..all.len() - 30, 1..30_usize).prop_map(move |(at, len)| all[at..at + len].to_owned());
    let control = "[é語│…\\\\\"'\r\n\t\x08]|\x1b\\[[0-9]{0,2}[A-KPX@d]";
    prop::collection::vec(prop_oneof![piece, control], 0..20).prop_map(|parts| parts.concat())
}

proptest! {
    #[test]
    fn redaction_keeps_text_and_json_well_formed(text in fragments(), cols in 0..30_u16) {
        let redactor = Redactor::default();
        prop_assert!(redactor.find(text.as_bytes()).into_iter().all(|span| text.get(span).is_some()));
        let quoted = redactor.clone().for_quotations().find(text.as_bytes());
        prop_assert!(quoted.into_iter().all(|span| text.get(span).is_some()));
        let json = redactor.json(serde_json::json!([text, 1]).to_string().as_bytes(), &|_| false).unwrap();
        prop_assert!(serde_json::from_slice::<serde_json::Value>(&json).is_ok());
        let mut stream = TerminalStream::default();
        stream.resize(cols);
        prop_assert_eq!(record(&mut stream, &text, usize::MAX).len(), text.len());
    }
}
