//! A stack trace is one error, whatever precedes its lines and whichever rows of an export hold them.

use qd_core::Timestamp;
use qd_logs_patterns::{ErrorCounter, PatternSummary, find_exception};
use qd_logs_view::Scanner;
use serde_json::json;

use crate::report::Log;

/// Each sample is a line `=== TYPE FUNCTION` and a trace.
const TRACES: &str = include_str!("data/traces.txt");
/// `%T` is a time of day, `%N` a counter, and `%W` the number of the writer.
const PREFIXES: [&str; 16] = [
    "",
    "2027-01-02T%T+00:00 app[web.%W]: ",
    "%W|shop     | ",
    "2027-01-02T%TZ ",
    "[%T] ",
    "[shop-%W] ",
    "[Sat Jan 02 %T 2027] [wsgi:error] [pid 314%W:tid 14042] [client 192.0.2.7:49493] ",
    "2027-01-02 %T INFO  [stdout] (task-%W) ",
    "INFO   | jvm %W    | 2027/01/02 %T | ",
    "\x1b[36m%T web.%W  |\x1b[0m ",
    "Jan  2 10:00:00 host pm2[812]: %W|shop | ",
    "2027-01-02T%TZ app[e78%W] ams [info]",
    "01-02 %T  471%W  4711 E Runtime: ",
    "build\tRun tests %W\t2027-01-02T%TZ ",
    "logs/app.log:%N: ",
    "2027-01-02T%TZ stderr F [worker-%W] ",
];

fn traces() -> impl Iterator<Item = (&'static str, &'static str)> {
    TRACES.split("=== ").filter_map(|sample| sample.split_once('\n'))
}

fn clock(index: usize) -> String {
    format!("10:00:{:02}.{:03}", index / 1000, index % 1000)
}

/// Returns lines, each with the number of its writer, behind a prefix.
fn with_prefix<'a>(prefix: &str, lines: impl IntoIterator<Item = (usize, &'a str)>) -> String {
    let write = |(index, (writer, line)): (usize, (usize, &str))| {
        let prefix = prefix.replace("%T", &clock(index)).replace("%N", &index.to_string());
        format!("{}{line}\n", prefix.replace("%W", &writer.to_string()))
    };
    lines.into_iter().enumerate().map(write).collect()
}

fn one_writer(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.lines().map(|line| (1, line))
}

fn describe(group: &PatternSummary) -> String {
    let Some(exception) = &group.exception else {
        return format!("{} untyped {}", group.count, group.template);
    };
    let function = exception.top_frame().map_or("-", |frame| &frame.function);
    let name = function.rsplit(['.', ':', '>', '#']).next().unwrap();
    format!("{} {} {name}", group.count, exception.outermost().kind)
}

/// Returns the groups of `qd logs errors`, as `COUNT TYPE FUNCTION`.
pub(crate) fn groups(text: &str) -> Vec<String> {
    let mut counter = ErrorCounter::default();
    Log::new(text).rows().iter().for_each(|row| counter.add(row));
    let mut groups = Vec::from_iter(counter.report(None).patterns.iter().map(describe));
    groups.sort();
    groups
}

fn entry_count(text: &str) -> usize {
    Log::new(text).rows().iter().filter(|row| !row.continues).count()
}

/// Checks the groups of many logs, and reports all that are wrong.
fn assert_groups(cases: impl IntoIterator<Item = (String, Vec<String>)>) {
    let check = |(text, mut expected): (String, Vec<String>)| {
        expected.sort();
        let found = groups(&text);
        let start = &text[..text.floor_char_boundary(90)];
        (found != expected).then(|| format!("{start:?}: expected {expected:?}, found {found:?}"))
    };
    let wrong = Vec::from_iter(cases.into_iter().filter_map(check));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn each_trace_and_prefix() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    traces().flat_map(|(expected, trace)| PREFIXES.map(|prefix| (expected, trace, prefix)))
}

#[test]
fn a_repeated_trace_is_one_group_behind_any_prefix() {
    assert_groups(each_trace_and_prefix().map(|(expected, trace, prefix)| {
        let text = with_prefix(prefix, one_writer(&trace.repeat(3)));
        (text, vec![format!("3 {expected}")])
    }));
}

#[test]
fn a_trace_without_indentation_is_one_group() {
    assert_groups(each_trace_and_prefix().map(|(expected, trace, prefix)| {
        let lines = one_writer(trace).map(|(writer, line)| (writer, line.trim_start()));
        (with_prefix(prefix, lines), vec![format!("1 {expected}")])
    }));
}

#[test]
fn traces_of_interleaved_writers_are_counted_apart() {
    let (java_group, java) = traces().nth(3).unwrap();
    let cases = each_trace_and_prefix().filter(|(_, trace, prefix)| prefix.contains("%W") && *trace != java);
    assert_groups(cases.map(|(expected, trace, prefix)| {
        let mut other = java.lines().map(|line| (2, line));
        let lines = one_writer(trace).flat_map(|line| std::iter::once(line).chain(other.next()));
        let groups = vec![format!("1 {expected}"), format!("1 {java_group}")];
        (with_prefix(prefix, lines), groups)
    }));
}

#[test]
fn the_viewer_and_the_scanner_join_only_the_trace() {
    for (_, trace, prefix) in each_trace_and_prefix().filter(|(_, _, prefix)| !prefix.is_empty()) {
        let lines = format!("ready\nserved /cart\n{trace}served /pay\nready\n");
        let text = with_prefix(prefix, one_writer(&lines));
        let mut found = Vec::new();
        Scanner::new(text.as_bytes(), Timestamp(0)).scan(text.as_bytes(), &mut |entry| {
            found.push(entry.read(find_exception).is_some());
        });
        assert_eq!(found, [false, false, true, false, false], "{text}");
        assert_eq!(entry_count(&text), 5, "{text}");
    }
}

#[test]
fn traces_are_found_outside_the_sample_and_across_blocks() {
    let routine = "served /cart\n".repeat(3000);
    let all = String::from_iter(traces().map(|(_, trace)| format!("{trace}restarted\n")));
    let frames = "  File \"/app/a.py\", line 1, in again\n    again()\n".repeat(2000);
    let deep = format!("Traceback (most recent call last):\n{frames}RecursionError: too deep\n");
    let lines = [&*routine, &all.repeat(20), &deep, &routine].concat();
    let mut expected = Vec::from_iter(traces().map(|(group, _)| format!("20 {group}")));
    expected.push("1 RecursionError again".to_owned());
    assert_groups([(with_prefix(PREFIXES[1], one_writer(&lines)), expected)]);
}

#[test]
fn the_rows_of_one_stream_are_joined() {
    let time = |index: usize| format!("2027-01-02T{}Z", clock(index));
    let record = |index: usize, stream: &str, line: &str, padding: usize| {
        let id = format!("{index:0padding$}");
        json!({"@timestamp": time(index), "id": id, "logStream": stream, "message": line}).to_string() + "\n"
    };
    assert_groups(traces().flat_map(|(expected, trace)| {
        let twice = trace.repeat(2);
        let lines = || twice.lines().enumerate();
        let rows = lines().map(|(index, line)| format!("{},\"{}\n\"\n", time(index), line.trim().replace('"', "\"\"")));
        let records = Vec::from_iter(lines().map(|(index, line)| record(index, "a", line, 1)));
        let interleaved = lines().map(|(index, line)| record(index, "a", line, 1) + &record(index, "b", "ready", 1));
        let logfmt = lines().map(|(index, line)| format!("time={} source=app msg={}\n", time(index), json!(line)));
        // A long row hides the next ones, so only a usual name marks it as an exception.
        let padding = if expected.contains("Rejected") { 1 } else { 3000 };
        let long_rows = lines().map(|(index, line)| record(index, "a", line, padding));
        let exports = [
            format!("timestamp,message\n{}", String::from_iter(rows)),
            records.concat(),
            records.iter().rev().map(String::as_str).collect(),
            interleaved.collect(),
            logfmt.collect(),
            long_rows.collect(),
        ];
        exports.map(|text| (text, vec![format!("2 {expected}")]))
    }));
}

#[test]
fn a_trace_shows_that_rows_of_one_time_are_newest_first() {
    let rows = [
        "at a.Cart.run(Cart.java:2)",
        "at a.Cart.pay(Cart.java:1)",
        "java.io.IOException: closed",
    ];
    let rows = rows.map(|row| format!("2027-01-02T10:00:00Z,{row}\n"));
    assert_eq!(
        groups(&format!("time,message\n{}", rows.concat())),
        ["1 java.io.IOException pay"]
    );
}

#[test]
fn unusual_forms_behind_a_prefix_are_one_group() {
    let properties = "StoreError: refused\nat open (/app/db.js:1:17) {\ncode: 'X',\nparent: Error: refused\n\
        at TCPConnectWrap.afterConnect (node:net:15:16) {\nerrno: -111\n}\n}\n";
    let suffix = "Traceback (most recent call last):, referer: /a\n  File \"/srv/a.py\", line 3, in pay, referer: /a\n\
        KeyError: 'sku', referer: /a\n";
    let above = "[ERROR] KeyError: 'sku'\nTraceback (most recent call last):\n  File \"/srv/a.py\", line 3, in pay\n    \
        return prices[sku]\nEND of the request\n";
    let split_head = "/srv/a.rb:9:in `parse'\n: invalid byte (ArgumentError)\n\tfrom /srv/main.rb:2:in `run'\n";
    let cases = [
        (split_head, "2 ArgumentError parse"),
        (properties, "2 StoreError open"),
        (suffix, "2 KeyError pay"),
        (above, "2 KeyError pay"),
    ];
    assert_groups(cases.map(|(text, expected)| {
        (
            with_prefix(PREFIXES[1], one_writer(&text.repeat(2))),
            vec![expected.to_owned()],
        )
    }));
}

#[test]
fn a_trace_is_found_in_a_field_of_any_name() {
    let record = json!({"level": "error", "msg": "failed", "details": "a.BadError: x\n\tat a.Cart.pay(Cart.java:1)"});
    assert_eq!(groups(&record.to_string()), ["1 a.BadError pay"]);
}

#[test]
fn only_the_first_lines_may_have_the_header_of_the_logger() {
    let sidekiq = "2027-01-02T10:00:01.120Z pid=7 tid=ab1 WARN: Net::ReadTimeout: no reply\n\
        2027-01-02T10:00:01.121Z pid=7 tid=ab1 WARN: /srv/pay_job.rb:8:in `perform'\n/srv/run.rb:2:in `call'\n";
    let rails = "F, [2027-01-02T10:00:01.120 #7] FATAL -- : [41ab-7]   \n\
        [41ab-7] ActiveRecord::StatementInvalid (no such column\nLINE 1: select\n):\n[41ab-7]   \n\
        [41ab-7] app/models/cart.rb:3:in `find'\n[41ab-7] app/controllers/carts.rb:9:in `show'\n";
    let old_rails = "F, [2027-01-02T10:00:01.120 #7] FATAL -- : [41ab-7]   \n\
        F, [2027-01-02T10:00:01.121 #7] FATAL -- : [41ab-7] NameError (no cart):\n\
        F, [2027-01-02T10:00:01.122 #7] FATAL -- : [41ab-7]   \n\
        F, [2027-01-02T10:00:01.123 #7] FATAL -- : [41ab-7] app/models/cart.rb:3:in `find'\n\
        [41ab-7] app/controllers/carts.rb:9:in `show'\n";
    let node = "2027-01-02 10:00:01 [error] RangeError: too many\n    at add (/srv/cart.js:1:2)\n";
    let quoted = "[02-Jan-2027 10:00:01] WARNING: [pool www] child 9 said into stderr: \"NOTICE: PHP message: \
        PHP Fatal error:  Uncaught PDOException: refused in /srv/Db.php:4\"\n\
        [02-Jan-2027 10:00:01] WARNING: [pool www] child 9 said into stderr: \"Stack trace:\"\n\
        [02-Jan-2027 10:00:01] WARNING: [pool www] child 9 said into stderr: \"#0 /srv/a.php(3): Db->open()\"\n";
    let cases = [
        (sidekiq, "2 Net::ReadTimeout perform"),
        (rails, "2 ActiveRecord::StatementInvalid find"),
        (old_rails, "2 NameError find"),
        (node, "2 RangeError add"),
        (quoted, "2 PDOException open"),
    ];
    assert_groups(cases.into_iter().flat_map(|(text, expected)| {
        let log = |prefix: &str| with_prefix(prefix, one_writer(&text.repeat(2)));
        PREFIXES[..3]
            .iter()
            .map(|prefix| (log(prefix), vec![expected.to_owned()]))
            .collect::<Vec<_>>()
    }));
}

#[test]
fn messages_that_end_with_a_position_stay_apart() {
    for lines in [
        "ERROR failed to connect\nERROR failed at a.B.c(B.java:1)\nERROR failed at a.B.d(B.java:2)",
        "ERROR java.io.IOException: closed\tat a.B.c(B.java:1)\nERROR java.io.IOException: closed\tat a.B.d(B.java:2)",
        "WARN called from app/cart.rb:3:in `find'\nWARN called from app/cart.rb:4:in `find'",
        "ERROR File \"a.conf\", line 3\nERROR File \"b.conf\", line 4\nERROR stopping",
        "ERROR TimeoutError: slow\nERROR TimeoutError: slow",
    ] {
        let text = with_prefix("2027-01-02 %T ", one_writer(lines));
        assert_eq!(entry_count(&text), lines.lines().count(), "{text}");
    }
}

#[test]
fn another_crash_of_ruby_is_not_a_cause() {
    let first = "/srv/a.rb:9:in 'Shop#run': no store (IOError)\n\tfrom /srv/main.rb:2:in '<main>'\n";
    let cause = "/srv/b.rb:4:in 'Store#open': refused (EOFError)\n\tfrom /srv/a.rb:7:in 'Shop#run'\n";
    let other = "/srv/c.rb:4:in 'Cart#sum': no price (KeyError)\n\tfrom /srv/main.rb:2:in '<main>'\n";
    assert_eq!(groups(&[first, cause].concat()), ["1 IOError open"]);
    assert_eq!(groups(&[first, other].concat()), ["1 IOError run", "1 KeyError sum"]);
}
