//! The option `service "NAME"`: the pane opens those logs of a unit, container or program that it can read.
//!
//! With `path` as well, the name is not looked up and only labels these logs. The option `rotated` then lists those
//! whose rotated files are read too.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_os::blocking::BlockingCall;

use super::{Context, Fallible, LogView};
use crate::services::{self, LookupError};

/// A look-up reads all of /proc, so the pauses between unsuccessful ones double from the first of these to the second.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(60));

#[derive(Clone)]
struct FoundLogs {
    name: String,
    readable: Vec<String>,
    problems: Vec<String>,
}

pub(super) struct ServiceState {
    /// The name, which is qualified once it has been found.
    pub(super) name: String,
    /// The locations in the options.
    given: Vec<String>,
    /// The locations that the last look-up opened.
    pub(super) opened: Vec<String>,
    /// The start of the last look-up, and the pause until the next.
    retry: (Instant, Duration),
    call: Option<BlockingCall<Result<FoundLogs, LookupError>>>,
    /// Why some or all of its logs are not shown.
    pub(super) problems: Vec<String>,
}

impl ServiceState {
    pub(super) fn new(name: &str, given: Vec<String>) -> Self {
        Self {
            name: name.to_owned(),
            given,
            opened: Vec::new(),
            retry: (Instant::now(), RETRY_DELAYS.0),
            call: None,
            problems: Vec::new(),
        }
    }

    /// Returns the text of a pane without sources, unless the user has removed them.
    pub(super) fn empty_message(&self) -> Option<String> {
        let searching = || {
            let name = self.call.as_ref().map(|_| &self.name)?;
            Some(format!("Searching for the logs of {name}\u{2026}"))
        };
        self.problems.first().cloned().or_else(searching)
    }
}

impl LogView {
    /// Starts to find the service's logs, if the pane has a service.
    pub(super) fn look_up_service(&mut self) -> Fallible {
        let Some(service) = &mut self.service else {
            return Ok(());
        };
        let (mut name, mut readable) = (service.name.clone(), service.given.clone());
        let (fronts, wake) = (self.feeds.context.fronts, Arc::clone(&self.wake));
        let find = move || {
            if readable.is_empty() {
                // `qd why` and the verbs of services write the kind of a container in this way.
                let qualified = name.replacen("container:", "container/", 1);
                let found = services::lookup(&services::discover(fronts), &qualified)?;
                (name, readable) = (found.to_string(), found.locations);
            }
            let problems = services::remove_unreadable(&mut readable);
            Ok(FoundLogs {
                name,
                readable,
                problems,
            })
        };
        service.call = Some(BlockingCall::start(find, move |_| wake())?);
        Ok(())
    }

    /// Searches again while a service's tab has none of its logs, or one has ended, as when its container was replaced.
    pub(super) fn retry_service(&mut self, cx: &mut Context) -> Fallible {
        let is_idle = self.companion.is_some() && self.opening.is_none() && !self.is_replayed;
        let Some(service) = self
            .service
            .as_mut()
            .filter(|service| is_idle && service.call.is_none())
        else {
            return Ok(());
        };
        let has_ended = self.logs.snapshot().sources.iter().any(|source| source.ended.is_some());
        if !service.opened.is_empty() && !has_ended {
            service.retry.1 = RETRY_DELAYS.0;
            return Ok(());
        }
        let (last, pause) = service.retry;
        if let Some(rest) = pause.checked_sub(last.elapsed()) {
            cx.redraw_in(rest);
            return Ok(());
        }
        service.retry = (Instant::now(), RETRY_DELAYS.1.min(pause * 2));
        self.look_up_service()
    }

    /// Opens the logs once they have been found. Sources that the user has added stay.
    pub(super) fn poll_service(&mut self) -> Fallible {
        let Some(service) = self.service.as_mut().filter(|_| self.opening.is_none()) else {
            return Ok(());
        };
        let Some(result) = service.call.as_ref().and_then(BlockingCall::try_take) else {
            return Ok(());
        };
        service.call = None;
        let found = result.unwrap_or_else(|error| FoundLogs {
            name: service.name.clone(),
            readable: service.opened.clone(),
            problems: vec![error.to_string()],
        });
        (service.name, service.problems) = (found.name, found.problems);
        if found.readable == service.opened || self.job.is_some() {
            return Ok(());
        }
        if service.given.is_empty() {
            let rotated = &mut self.feeds.context.rotated;
            rotated.retain(|location| !service.opened.contains(location));
            rotated.extend_from_slice(&found.readable);
        }
        let added = self
            .locations
            .iter()
            .filter(|it| !service.opened.contains(it) && !found.readable.contains(it));
        let locations = Vec::from_iter(found.readable.iter().chain(added).cloned());
        let readable = found.readable;
        self.start_opening_view(locations.clone(), move |view, opened, _| {
            let Some(service) = view.service.as_mut().filter(|_| view.job.is_none()) else {
                return Ok(());
            };
            match opened {
                Ok((logs, feeds)) => {
                    (service.opened, view.locations) = (readable, locations);
                    view.replace_logs(logs, feeds)
                }
                Err(error) => {
                    service.problems.insert(0, error.to_string());
                    Ok(())
                }
            }
        })
    }
}
