//! An entry's time is in its header. A date in a message is not.

use crate::common::Log;
use crate::scanner::scan;

const REQUEST: &str = "[pid: 7|app: 0|req: 1/1] 192.0.2.1 () {34 vars in 600 bytes} [Wed Mar  4 10:00:00 2026] GET /a \
                       => generated 2 bytes in 31 msecs (HTTP/1.1 200)\n";
const TRACEBACK: &str = "Traceback (most recent call last):\n  File \"a.py\", line 1, in <module>\nKeyError: 'a'\n";
const MESSAGES: [&str; 13] = [
    "*** Starting uWSGI 2.0.21 (64bit) on [Mon May 19 14:00:00 2025] ***",
    "compiled with version: 12.2.0 on 19 May 2025 13:59:29",
    "os: Linux-6.1.0-37-amd64 #1 SMP PREEMPT_DYNAMIC Debian 6.1.140-1 (2025-05-22)",
    "os: Linux-5.15.0-91-generic #101-Ubuntu SMP Tue Nov 14 13:30:08 UTC 2025",
    "Python version: 3.11.2 (main, Apr 28 2025, 14:11:48) [GCC 12.2.0]",
    "Built: 2025-05-19T10:00:00Z",
    "INFO Built: 2025-05-19T10:00:00Z",
    "Shop v1.2.3 (built 2025-05-19T10:00:00Z) starting",
    "notAfter=Mar  1 00:00:00 2027 GMT",
    "the certificate expires on 2027-03-01 10:00:00, so renew it",
    "WARN certificate expires: 2027-03-01 10:00:00 (in 30 days)",
    "delete from orders where created < \"2025-01-01 10:00:00\" and paid",
    "Last login: Mon May 19 14:00:00 2025 from 192.0.2.1",
];

/// Returns whether each entry has a time of its own.
fn dated(text: &str) -> Vec<bool> {
    scan(text, |entry| entry.time().is_some())
}

#[test]
fn date_in_a_message_does_not_date_the_next_entry() {
    let headers = [
        REQUEST,
        "INFO [main thread] 2026-03-04 10:00:00 ready\n",
        "2026-03-04 10:00:00 INFO ready\n",
    ];
    for header in headers {
        for message in MESSAGES {
            let text = format!("{}{message}\n{TRACEBACK}", header.repeat(3));
            assert_eq!(dated(&text).iter().filter(|has_time| **has_time).count(), 3, "{text}");
            assert_eq!(Log::new(&text).times().pop().unwrap(), "2026-03-04T10:00:00Z", "{text}");
        }
    }
}

#[test]
fn banner_of_a_crash_loop_has_no_time() {
    for message in MESSAGES {
        let text = format!("{message}\n{TRACEBACK}").repeat(3);
        assert!(!dated(&text).contains(&true), "{text}");
    }
}

#[test]
fn advancing_start_time_does_not_vouch_for_a_build_date() {
    let start = |second| format!("*** Starting shop 2.0 (64bit) on [Tue Mar  3 10:00:0{second} 2026] ***\n");
    let text = String::from_iter((1..4).map(|second| format!("{}{}\n{TRACEBACK}", start(second), MESSAGES[1])));
    assert_eq!(Log::new(text).times().pop().unwrap(), "2026-03-03T10:00:03Z");
}

#[test]
fn future_dates_and_days_of_data_are_no_clock() {
    for text in [
        "the token expires at 2027-03-04 10:00:01\nthe token expires at 2027-03-04 10:00:02\n",
        "importing orders of 2025-03-04\nimporting orders of 2025-03-05\n",
    ] {
        assert_eq!(dated(text), [false; 2], "{text}");
    }
}

#[test]
fn words_may_precede_the_time_of_a_header() {
    for (first, second) in [
        ("shop % ready", "Order Worker % ready"),
        ("web shop % INFO ready", "web order worker % INFO ready"),
        ("web shop % ready", "web cart % ready"),
        ("web | shop | % | ready", "web | Order Worker | % | ready"),
        ("INFO [main] % ready", "WARN [pool of the workers] % slow"),
        (
            "Started GET \"/\" for 192.0.2.1 at %",
            "Started GET \"/\" for 2001:db8::1 at %",
        ),
    ] {
        let lines = [first, first, second].into_iter().zip(1..);
        let dated_line = |(line, n): (&str, u8)| line.replace('%', &format!("2026-03-04 10:00:0{n}")) + "\n";
        let text = String::from_iter(lines.map(dated_line));
        assert_eq!(
            Log::new(&text).times(),
            [1, 2, 3].map(|n| format!("2026-03-04T10:00:0{n}Z")),
            "{text}"
        );
    }
}

#[test]
fn pairs_may_precede_the_header() {
    let log = Log::new(
        "2027-01-02T10:00:01Z proxy [info] waiting\n2027-01-02T10:00:02Z proxy [info] waiting\n\
         reason=\"gave up\" tries=3 2027-01-02T10:00:03Z proxy [error]\n2027-01-02T10:00:04Z proxy [info] started\n",
    );
    assert_eq!(log.levels(), ["info", "info", "error", "info"]);
    assert_eq!(log.times()[2], "2027-01-02T10:00:03Z");
    assert_eq!(log.lines("tries:3").len(), 1);
    let headers = "2027-01-02T10:00:01Z INFO found\n".repeat(50);
    for rest in [
        "error from last time",
        "retry of job[error]",
        "retry [error from last time]",
    ] {
        let log = Log::new(format!("{headers}id=7 2020-05-05T10:00:00Z {rest}\n"));
        assert!(log.times().iter().all(|time| time.starts_with("2027")), "{rest}");
    }
}

#[test]
fn a_zone_that_is_also_a_word_must_end_its_field() {
    let times = |rest: &str| Log::new(format!("2027-01-02 10:00:00 {rest}\n")).times();
    assert_eq!(times("EAT [41] LOG:  ready"), ["2027-01-02T07:00:00Z"]);
    assert_eq!(times("CAT is asleep"), ["2027-01-02T10:00:00Z"]);
    for zone in ["EAT", "WITA"] {
        let log = Log::new(format!(
            "2027-01-02 10:00:00 {zone},,,41,,a.b,1,,,,0,ERROR,00000,\"no\",,,,,,,,,\"\"\n"
        ));
        assert_eq!(log.levels(), ["error"], "{zone}");
    }
}
