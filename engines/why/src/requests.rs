//! Sends the GET requests for the URL that the user typed.

use std::{
    sync::mpsc::{self, Receiver, Sender},
    time::{Duration, Instant},
};

use qd_core::HumanDuration;
use qd_diagnosis::{Coverage, text};
use qd_host_rules::quote;
use url::Url;

use crate::{
    investigation::{Investigation, Task},
    network::{self, Reach, Response},
    response,
    symptom::{NOTICEABLE, SLOW, request_name},
};

const MAX_REQUESTS: u32 = 5;
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);
/// The checks need this long to start observing.
const OBSERVER_DELAY: Duration = Duration::from_millis(200);

/// A series of requests, one at a time. The first shows the path, and the others run while its hops are observed.
pub(crate) struct Requests {
    first: Receiver<()>,
    observation: Sender<(Instant, Duration)>,
    task: Task<Vec<Response>>,
}

impl Requests {
    pub(crate) fn start(investigation: &Investigation, url: Url, reach: Reach) -> Self {
        let ((finished, first), (observation, observed)) = (mpsc::channel(), mpsc::channel::<(Instant, Duration)>());
        let task = investigation.spawn("the URL", move |investigation| {
            let get = || network::get(investigation, &url, &reach, REQUEST_TIMEOUT);
            let mut all = Vec::from_iter(get());
            all.iter().for_each(|first| report(investigation, &url, first));
            drop(finished);
            let Ok((start, length)) = observed.recv() else {
                return all;
            };
            for index in 0..MAX_REQUESTS - 1 {
                // A server that limits requests gets no more.
                if all.last().is_none_or(|it| it.status == Some(429)) || start.elapsed() > length * 5 / 6 {
                    break;
                }
                std::thread::sleep((OBSERVER_DELAY + length * index / MAX_REQUESTS).saturating_sub(start.elapsed()));
                // Our own requests may have reached the limit.
                let Some(next) = get().filter(|it| it.status != Some(429)) else {
                    break;
                };
                if all
                    .iter()
                    .all(|it| (it.status, it.time >= SLOW) != (next.status, next.time >= SLOW))
                {
                    report(investigation, &url, &next);
                }
                all.push(next);
            }
            all
        });
        Self {
            first,
            observation,
            task,
        }
    }

    pub(crate) fn wait_for_first(&self, timeout: Duration) {
        let _in_flight = self.first.recv_timeout(timeout);
    }

    /// Spreads the other requests over the time from now.
    pub(crate) fn continue_for(&self, time: Duration) {
        let _finished = self.observation.send((Instant::now(), time));
    }

    pub(crate) fn finish(self) -> Vec<Response> {
        // A task without a thread runs below, and must not wait for an observation that was never sent.
        drop(self.observation);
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
