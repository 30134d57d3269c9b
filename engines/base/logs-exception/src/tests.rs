use super::*;

/// Each sample is a line `=== TYPE | ROOT TYPE | FUNCTION FILE:LINE` and a trace.
const SAMPLES: &str = include_str!("samples.txt");

fn parse(text: &str) -> Option<Exception> {
    let libraries = "/site-packages/,/node_modules/,/vendor/,/gems/,/rustc/,/.cargo/,/pkg/mod/,/usr/local/go/,at java.,\
        at org.,at System.,at Microsoft.,at Npgsql.,rust:core::";
    Exception::parse(text, &|frame| libraries.split(',').any(|marker| frame.contains(marker)))
}

fn samples() -> impl Iterator<Item = (&'static str, &'static str)> {
    SAMPLES.split("=== ").filter_map(|sample| sample.split_once('\n'))
}

fn describe(text: &str) -> Option<String> {
    let exception = parse(text)?;
    let root = exception.root_cause().map_or("-", |root| &root.kind);
    let frame = exception.top_frame().map_or("-".to_owned(), Frame::to_string);
    Some(format!("{} | {root} | {frame}", exception.outermost().kind))
}

fn group(text: &str) -> Option<GroupId> {
    parse(text).map(|exception| exception.group())
}

#[test]
fn type_root_cause_and_top_frame_are_found() {
    for (expected, trace) in samples() {
        assert_eq!(describe(trace).as_deref(), Some(expected), "{trace}");
    }
}

#[test]
fn panic_that_gin_recovered_has_its_type_and_value() {
    let trace = "[Recovery] 2027/01/02 - 10:00:01 panic recovered:\nGET /pay HTTP/1.1\nHost: shop\n\n\
        no stock\n/srv/main.go:14 (0x7a1b2c)\n\tpay: panic(err)";
    let exception = parse(trace).unwrap();
    let panic = exception.outermost();
    assert_eq!((&*panic.kind, &*panic.message), ("panic", "no stock"));
}

#[test]
fn logger_header_is_not_part_of_a_ruby_path() {
    let trace = "2027-01-02T10:00:01.120Z 77 TID-ab1 WARN: /srv/pay_job.rb:8:in `perform'\n/srv/run.rb:2:in `call'";
    assert_eq!(parse(trace).unwrap().top_frame().unwrap().file, "/srv/pay_job.rb");
}

#[test]
fn prefixes_and_escaped_line_breaks_do_not_change_the_group() {
    for (_, trace) in samples() {
        let prefixed = String::from_iter(trace.lines().flat_map(|line| ["web-1  | ", line, "\n"]));
        assert_eq!(group(&prefixed), group(trace), "{prefixed}");
        assert_eq!(
            group(&trace.replace('\n', "#012").replace('\t', "#011")),
            group(trace),
            "{trace}"
        );
    }
}

#[test]
fn a_group_survives_other_numbers_and_releases() {
    for (_, trace) in samples() {
        let changed = trace.replace("41", "977").replace("/releases/r1/", "/releases/spring/");
        assert_eq!(group(&changed), group(trace), "{changed}");
    }
}

#[test]
fn different_exceptions_have_different_groups() {
    let groups = std::collections::BTreeSet::from_iter(samples().map(|(_, trace)| group(trace)));
    assert_eq!(groups.len(), samples().count());
    let node = |message: &str, file: &str| group(&format!("Error: {message}\n    at get (/srv/{file}:1:2)"));
    assert_ne!(node("cart is empty", "a/index.js"), node("card declined", "a/index.js"));
    assert_ne!(node("cart is empty", "a/index.js"), node("cart is empty", "b/index.js"));
    assert_eq!(
        node("no user 'ann b' at 10.0.0.1", "a.js"),
        node("no user 'bob' at 10.0.0.2", "a.js")
    );
}

#[test]
fn a_message_that_only_mentions_an_exception_has_none() {
    for text in [
        "ValueError: bad",
        "retry after IOException",
        "done\nat 10:30",
        "moved\nat noon (maybe)",
        "",
    ] {
        assert_eq!(parse(text), None, "{text}");
    }
}

#[test]
fn a_long_chain_keeps_both_ends() {
    let text = format!(
        "a.FirstError\n{}Caused by: a.LastError",
        "Caused by: a.MiddleError\n".repeat(1000)
    );
    assert_eq!(describe(&text).as_deref(), Some("a.FirstError | a.LastError | -"));
    assert!(parse(&text).is_some_and(|exception| exception.causes.len() < MAX_CHAIN));
}

#[test]
fn a_trace_that_is_cut_anywhere_has_valid_line_indexes() {
    for (_, trace) in samples() {
        for (at, _) in trace.char_indices() {
            for part in [&trace[..at], &trace[at..]] {
                let index = parse(part).and_then(|exception| exception.outermost.line_index);
                assert!(index.is_none_or(|index| index < part.lines().count()), "{part}");
            }
        }
    }
}
