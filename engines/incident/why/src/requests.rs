//! Sends the GET requests for the URL that the user typed.

use std::{
    sync::mpsc::{self, Receiver, Sender},
    time::{Duration, Instant},
};

use qd_core::HumanDuration;
use qd_diagnosis::{Coverage, text};
use qd_watch_rules::quote;
use url::Url;

use crate::{
    investigation::{Investigation, Task},
    network::{self, Reach, Response},
    response,
    symptom::{NOTICEABLE, SLOW, request_name},
};

pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);
/// The checks need this long to start observing.
pub(crate) const OBSERVER_DELAY: Duration = Duration::from_millis(200);

/// Some requests that are spread over an observation.
struct Batch {
    start: Instant,
    length: Duration,
    count: u32,
}

/// A series of requests, one at a time. The first shows the path, and the others run while its hops are observed.
pub(crate) struct Requests {
    /// All responses so far, after the first request and after each batch.
    progress: Receiver<Vec<Response>>,
    batches: Sender<Batch>,
    task: Task<Vec<Response>>,
}

impl Requests {
    /// Sends the first request. Whatever the batches ask for, at most `limit` are sent in all.
    pub(crate) fn start(investigation: &Investigation, url: Url, reach: Reach, limit: u32) -> Self {
        let (finished, progress) = mpsc::channel();
        let (batches, requested) = mpsc::channel::<Batch>();
        let task = investigation.spawn("the URL", move |investigation| {
            let get = || network::get(investigation, &url, &reach, REQUEST_TIMEOUT);
            let mut all = Vec::from_iter(get());
            all.iter().for_each(|first| report(investigation, &url, first));
            let _abandoned = finished.send(all.clone());
            for Batch { start, length, count } in requested {
                let count = count.min(limit.saturating_sub(all.len() as u32));
                for index in (0..count).take_while(|_| start.elapsed() <= length * 5 / 6) {
                    // A server that limits requests gets no more.
                    if all.last().is_none_or(|last| last.status == Some(429)) {
                        return all;
                    }
                    std::thread::sleep((OBSERVER_DELAY + length * index / (count + 1)).saturating_sub(start.elapsed()));
                    // Our own requests may have reached the limit.
                    let Some(next) = get().filter(|next| next.status != Some(429)) else {
                        return all;
                    };
                    let result = |response: &Response| (response.status, response.time >= SLOW);
                    if all.iter().all(|earlier| result(earlier) != result(&next)) {
                        report(investigation, &url, &next);
                    }
                    all.push(next);
                }
                let _abandoned = finished.send(all.clone());
            }
            all
        });
        Self {
            progress,
            batches,
            task,
        }
    }

    /// Waits for the first request, or else for the next batch. Returns all responses, or none if that takes too long.
    pub(crate) fn wait(&self, timeout: Duration) -> Vec<Response> {
        self.progress.recv_timeout(timeout).unwrap_or_default()
    }

    /// Spreads up to `count` further requests over the time from now.
    pub(crate) fn send(&self, count: u32, length: Duration) {
        let start = Instant::now();
        let _finished = self.batches.send(Batch { start, length, count });
    }

    pub(crate) fn finish(self) -> Vec<Response> {
        // A task without a thread runs below, and must not wait for a batch that was never sent.
        drop(self.batches);
        self.task
            .wait(Instant::now() + REQUEST_TIMEOUT + SLOW)
            .unwrap_or_default()
    }
}

fn report(investigation: &Investigation, url: &Url, response: &Response) {
    let (name, status) = (
        request_name("GET", url.path()),
        u32::from(response.status.unwrap_or_default()),
    );
    let time = HumanDuration(response.time.max(Duration::from_millis(1)));
    let result = text!("{} answers {} after {}", &name, status, time);
    if let Some(failure) = response::failure(url, response) {
        investigation.failed(text!("{} {}", name, failure));
    } else if let Some(target) = response::location(url, response) {
        let target = quote(target.as_str(), 200);
        investigation.noted(text!("{}, and redirects to {}", result, &target));
        let remedy = text!("run `qd why {}`", &*qd_os::text::shell_quote(&target));
        investigation.gap(Coverage::hidden("response", text!("The redirect was not followed")).with_remedy(remedy));
    } else if response::is_inconclusive(response) {
        investigation.noted(result);
        let reason = text!("The URL needs credentials or another kind of request");
        let remedy = text!("repeat the request that fails, and run this again");
        investigation.gap(Coverage::hidden("response", reason).with_remedy(remedy));
    } else if response.time >= SLOW {
        investigation.failed(result);
    } else if response.time >= NOTICEABLE {
        investigation.noted(result);
    } else {
        investigation.passed(result);
    }
}
