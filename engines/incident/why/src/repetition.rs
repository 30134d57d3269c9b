//! Decides how often a URL may be requested. A GET can run a job, so repeating it needs evidence that it is harmless.

use std::{collections::BTreeSet, time::Duration};

use qd_core::Timestamp;
use qd_watch_evidence::LoggedRequest;
use url::Url;

use crate::service_log::ServiceLog;

/// The number of GETs that one investigation sends where repeating them is harmless.
pub const USUAL_REQUESTS: u32 = 5;
/// The time in which other clients must have sent more requests than qd would.
const TRAFFIC_WINDOW: Duration = Duration::from_secs(60);
/// A job may have a few callers, such as the cron daemons of several hosts.
const MIN_CLIENTS: usize = 5;

/// Returns whether a URL is a site's front page, which browsers and crawlers request at any time.
pub(crate) fn is_front_page(url: &Url) -> bool {
    url.path() == "/" && url.query().is_none()
}

/// Returns the number of GETs of a URL that are evidently harmless. The first is the one that the user has asked for.
pub(crate) fn harmless_requests(url: &Url, logs: &[ServiceLog], now: Timestamp) -> u32 {
    if is_front_page(url) {
        return u32::MAX;
    } else if url.query().is_some() {
        return 1;
    }
    // Several logs may have the same request, so their counts are not added.
    let entry_logs = logs.iter().filter(|log| log.hop == 0 && !log.is_unowned);
    let others = entry_logs.map(|log| public_requests(log, url.path(), now)).max();
    others
        .filter(|count| *count > USUAL_REQUESTS)
        .map_or(1, |count| count - 1)
}

/// Counts the recent GETs of a path, or returns 0 if they come from only a few addresses.
fn public_requests(log: &ServiceLog, path: &str, now: Timestamp) -> u32 {
    let recent = (log.entries.iter()).filter(|entry| entry.time >= Some(now.before(TRAFFIC_WINDOW)));
    let requests = recent.filter_map(|entry| entry.request.as_ref());
    let requests = Vec::from_iter(requests.filter(|request| is_same_as_ours(request, path)));
    let clients = BTreeSet::from_iter(requests.iter().filter_map(|request| request.client));
    if clients.len() < MIN_CLIENTS {
        return 0;
    }
    u32::try_from(requests.len()).unwrap_or(u32::MAX)
}

/// Returns whether another client's request has done what ours would do.
fn is_same_as_ours(request: &LoggedRequest, path: &str) -> bool {
    let is_same_url = request.path == path && !request.has_query;
    // Strangers may be refused or redirected, while a request from this machine runs the job.
    let was_admitted = matches!(request.status, 200..300 | 304 | 500..);
    let is_foreign_get = request.method.as_deref() == Some("GET") && !request.caller.contains("qd-why");
    is_same_url && was_admitted && is_foreign_get
}

#[cfg(test)]
mod tests {
    use qd_logs_entry::Scanner;
    use qd_watch_evidence::LogEntry;

    use super::*;

    /// 2020-01-01T12:00:00Z.
    const NOW: Timestamp = Timestamp(1_577_880_000_000_000_000);
    const BUSY: &str = r#"[01/Jan/2020:11:59:30 +0000] "GET /cart HTTP/1.1" 200 2 "-" "Firefox""#;

    fn limit(path: &str, line: &str, clients: usize, requests: usize) -> u32 {
        let text =
            String::from_iter((0..requests).map(|index| format!("192.0.2.{} - - {line}\n", 1 + index % clients)));
        let mut log = ServiceLog::default();
        Scanner::new(text.as_bytes(), NOW).scan(text.as_bytes(), &mut |entry| log.entries.push(LogEntry::new(entry)));
        harmless_requests(&Url::parse(&format!("http://shop.test{path}")).unwrap(), &[log], NOW)
    }

    #[test]
    fn only_a_front_page_is_repeated_without_traffic() {
        let limits = ["", "/", "/?job=invoices", "/cron.php"].map(|path| limit(path, BUSY, 1, 1));
        assert_eq!(limits, [u32::MAX, u32::MAX, 1, 1]);
    }

    #[test]
    fn a_path_is_repeated_less_often_than_many_clients_request_it() {
        assert_eq!(limit("/cart", BUSY, 5, 20), 19);
        assert_eq!(limit("/cart", &BUSY.replace(" 200 ", " 502 "), 5, 20), 19);
        assert_eq!(limit("/cart", BUSY, 5, 5), 1);
        assert_eq!(limit("/cart", BUSY, 4, 100), 1);
        assert_eq!(limit("/cart?empty=1", BUSY, 5, 20), 1);
    }

    #[test]
    fn other_requests_for_the_path_are_no_evidence() {
        for (usual, other) in [
            ("GET", "POST"),
            ("/cart", "/cart?show=1"),
            ("/cart", "/cart/items"),
            (" 200 ", " 403 "),
            (" 200 ", " 302 "),
            ("11:59:30", "11:50:00"),
            ("Firefox", "qd-why/0.3.0"),
        ] {
            assert_eq!(limit("/cart", &BUSY.replace(usual, other), 10, 50), 1, "{other}");
        }
    }
}
