use qd_catalog::Catalog;
use qd_core::Timestamp;
use qd_history::{RouteTally, second_of};
use qd_logs_entry::Scanner;

use super::*;

const ALL: std::ops::Range<Second> = Second::MIN..Second::MAX;

fn read(text: &str, program: &str) -> ServiceHistory {
    let mut reader = WorkReader::new(Source::default(), Catalog::current().by_name(program));
    let mut history = ServiceHistory::default();
    Scanner::new(text.as_bytes(), Timestamp(0)).scan(text.as_bytes(), &mut |entry| {
        reader.add(&mut history, entry, entry.time().map_or(0, second_of), 1.0);
    });
    history
}

/// Returns `ROUTE REQUESTS FAILED DURATIONS` for each route.
fn routes(history: &ServiceHistory) -> Vec<String> {
    let mut routes = std::collections::BTreeMap::<&str, RouteTally>::new();
    for interval in history.sources().flat_map(|(_, series)| series.intervals(ALL)) {
        (interval.routes()).for_each(|(name, tally)| routes.entry(name).or_default().merge(tally));
    }
    let describe = |(name, tally): (&str, RouteTally)| {
        format!("{name} {} {} {}", tally.requests, tally.failed, tally.durations.count())
    };
    routes.into_iter().map(describe).collect()
}

fn access_line(path: &str, status: u16) -> String {
    format!("192.0.2.1 - - [01/Jan/2027:08:00:00 +0000] \"GET {path} HTTP/1.1\" {status} 2 \"-\" \"curl\"\n")
}

#[test]
fn websockets_and_successful_health_checks_are_no_work() {
    let requests = [("/item/7?a=1", 200), ("/item/8", 502), ("/ws", 101), ("/healthz", 200)];
    let text = String::from_iter(requests.map(|(path, status)| access_line(path, status)));
    assert_eq!(routes(&read(&text, "")), ["GET /item/{id} 2 1 0"]);
}

#[test]
fn a_request_that_is_logged_twice_counts_once_with_its_duration() {
    let own = "2027-01-01T08:00:00Z INFO GET /cart 200 12ms\n";
    let server = "2027-01-01T08:00:00Z INFO 192.0.2.1:5000 - \"GET /cart HTTP/1.1\" 200\n";
    for pair in [[own, server], [server, own]] {
        assert_eq!(routes(&read(&pair.concat().repeat(3), "")), ["GET /cart 3 0 3"]);
    }
    let error = "2027-01-01T08:00:00Z ERROR GET /cart failed: refused\n";
    let status = "2027-01-01T08:00:00Z INFO GET /cart 500 1ms\n";
    assert_eq!(
        routes(&read(&[own, error, status, error].concat(), "")),
        ["GET /cart 3 2 1"]
    );
    assert!(routes(&read(error, "")).is_empty());
}

#[test]
fn jobs_count_under_their_names() {
    let celery = "[2027-01-01 08:00:00,000: INFO/MainProcess] Task shop.mail[7f3a] received\n\
        [2027-01-01 08:00:00,100: INFO/ForkPoolWorker-1] Task shop.mail[7f3a] succeeded in 0.02s: None\n\
        [2027-01-01 08:00:01,000: ERROR/ForkPoolWorker-1] Task shop.mail[7f3b] raised unexpected: KeyError('a')\n";
    assert_eq!(routes(&read(celery, "celery")), ["shop.mail 2 1 1"]);
    let structured = r#"{"time":"2027-01-01T08:00:00Z","level":"info","msg":"job started","job":"resize"}
{"time":"2027-01-01T08:00:00Z","level":"info","msg":"job done","job":"resize","duration_ms":12}
{"time":"2027-01-01T08:00:01Z","level":"warn","msg":"job ended","job":"resize","status":"failed"}
"#;
    assert_eq!(routes(&read(structured, "")), ["resize 2 1 1"]);
}

#[test]
fn an_exception_has_its_place_and_route() {
    let python = "[2027-01-01 08:00:00,000] ERROR in app: Exception on /cart/7 [GET]\n\
        Traceback (most recent call last):\n  File \"/srv/shop/cart.py\", line 31, in cart\n    a\nKeyError: 'coupon'\n";
    let node = r#"{"time":"2027-01-01T08:00:00Z","level":"error","msg":"lost","stack":"TypeError: no id\n    at pay (/srv/pay.js:9:3)"}"#;
    for (text, summary, route) in [
        (python, "KeyError 'coupon' in cart.py:31", Some("GET /cart/{id}")),
        (node, "TypeError no id in pay.js:9", None),
    ] {
        let history = read(text, "");
        let found = &history.sources().next().unwrap().1.intervals(ALL)[0].exceptions()[0];
        assert_eq!((found.summary.as_str(), found.route.as_deref()), (summary, route));
    }
}

fn changes(message: &str, count: usize, version: impl Fn(usize) -> &'static str) -> Vec<String> {
    let line = |index: usize| {
        let time = format!("2027-01-01T08:{:02}:{:02}Z", index / 60, index % 60);
        format!("{{\"time\":\"{time}\",{message},\"version\":\"{}\"}}\n", version(index))
    };
    let history = read(&String::from_iter((0..count).map(line)), "");
    history.deploys().iter().map(ToString::to_string).collect()
}

#[test]
fn only_a_lasting_new_version_of_the_service_is_a_change() {
    let request = r#""method":"GET","path":"/","status":200"#;
    let rolling = |index| if index < 40 || index == 42 { "1.4" } else { "1.5" };
    assert_eq!(changes(request, 90, rolling), ["version 1.4 \u{2192} 1.5"]);
    assert!(changes(request, 300, |index| ["1.4", "1.5"][index / 3 % 2]).is_empty());
    assert!(changes(request, 90, |index| ["1.1", "2.0"][index / 45]).is_empty());
    let started = changes(r#""msg":"starting""#, 2, |index| ["a1", "b2"][index]);
    assert_eq!(started, ["version a1 \u{2192} b2"]);
}

#[test]
fn a_duration_without_a_unit_is_kept_apart_from_the_others() {
    let line = r#"{"time":"2027-01-01T08:00:00Z","method":"GET","path":"/cart","status":200,"duration":12}"#;
    let history = read(&format!("{line}\n").repeat(3), "");
    assert_eq!(routes(&history), ["GET /cart 3 0 0"]);
    let total = history.series(&Source::default()).unwrap().total(ALL);
    let median = total.unitless_durations.quantile(0.5).unwrap();
    assert_eq!(
        (total.unitless_durations.count(), median.as_secs_f64().round() as u64),
        (3, 12)
    );
}
