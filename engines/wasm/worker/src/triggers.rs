//! Cron triggers: the `triggers` key, and the runs of the `scheduled` handler. The host keeps the time.

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use futures::future::{BoxFuture, ready};
use jiff::{Timestamp, tz::TimeZone};
use qd_core::cron::{Dialect, Schedule};
use qd_tree::{Node, Spanned};
use qd_worker_model::{
    Body, Console, Event, Handler, HandlerError, LogEntry, LogKind, LogLevel, Outbound, Request, Response,
};
use url::Url;

use crate::{
    Settings,
    wrangler::{Config, Warnings, is_empty},
};

/// The paths at which `wrangler dev` runs the handler.
const TEST_PATHS: [&str; 2] = ["/cdn-cgi/handler/scheduled", "/__scheduled"];

type Reply = BoxFuture<'static, Result<Response, HandlerError>>;

/// A valid entry of `triggers.crons`.
#[derive(Debug, Clone)]
pub struct Trigger {
    cron: String,
    schedule: Schedule,
}

impl Trigger {
    /// Returns the expression as it was written.
    pub fn as_str(&self) -> &str {
        &self.cron
    }

    /// Returns whether a run is due in the minute of `time`. Expressions are in UTC.
    pub fn is_due(&self, time: SystemTime) -> bool {
        Timestamp::try_from(time).is_ok_and(|time| self.schedule.contains(TimeZone::UTC.to_datetime(time)))
    }
}

impl Config {
    /// Parses `triggers.crons`. An invalid expression stops the Worker only if the triggers are turned on.
    pub(crate) fn parse_triggers(
        &mut self,
        selected: &Node,
        settings: &Settings,
        warnings: &mut Warnings,
        refusals: &mut Warnings,
    ) {
        let list = selected.get("triggers").and_then(|triggers| triggers.get("crons"));
        let Some(list) = list.filter(|list| !is_empty(list)) else {
            return;
        };
        if !settings.fires_triggers {
            let message = "`triggers.crons` do not fire until you turn them on: add --cron, or `cron: true` in a proxy";
            warnings.push((list.span, message.to_owned()));
        }
        let errors = if settings.fires_triggers { refusals } else { warnings };
        let Ok(crons) = qd_tree::decode::<Vec<Spanned<String>>>(list) else {
            errors.push((
                list.span,
                "invalid `triggers.crons`: expected an array of strings".to_owned(),
            ));
            return;
        };
        for Spanned { value: cron, span } in crons {
            match Schedule::parse(&cron, Dialect::Cloudflare) {
                Ok(_) if self.crons.iter().any(|trigger| trigger.cron == cron) => {}
                Ok(schedule) => self.crons.push(Trigger { cron, schedule }),
                Err(error) => errors.push((span, format!("invalid cron trigger `{cron}`: {error}"))),
            }
        }
    }
}

/// A Worker whose runs of `scheduled` are logged, and can be started by a request if the user has asked for that.
pub(crate) struct ScheduledHandler {
    pub(crate) worker: Arc<dyn Handler>,
    pub(crate) console: Console,
    pub(crate) serves_test_paths: bool,
}

impl ScheduledHandler {
    fn run(&self, cron: String, time: SystemTime, outbound: Arc<dyn Outbound>) -> Reply {
        let label = match cron.as_str() {
            "" => "scheduled()".to_owned(),
            cron => format!("scheduled() for `{cron}`"),
        };
        let (console, start) = (Arc::clone(&self.console), Instant::now());
        let run = self.worker.invoke(Event::Scheduled { cron, time }, outbound);
        Box::pin(async move {
            let result = run.await;
            let millis = start.elapsed().as_millis();
            let (level, message) = match &result {
                Ok(_) => (LogLevel::Info, format!("{label} finished in {millis} ms")),
                Err(error) => (LogLevel::Error, format!("{label} failed after {millis} ms: {error}")),
            };
            let kind = LogKind::Cron;
            console(LogEntry { level, kind, message });
            result
        })
    }

    /// Runs the handler with the `cron` and `time` of a URL's query, and responds as `wrangler dev` does.
    fn run_from_url(&self, url: &Url, outbound: Arc<dyn Outbound>) -> Reply {
        let parameter = |name: &str| url.query_pairs().find(|(key, _)| key == name).map(|(_, value)| value);
        let from_millis = |text: &str| UNIX_EPOCH.checked_add(Duration::from_millis(text.parse().ok()?));
        let Some(time) = parameter("time").map_or_else(|| Some(SystemTime::now()), |text| from_millis(&text)) else {
            return Box::pin(ready(Ok(text(400, "invalid time: expected milliseconds since 1970"))));
        };
        let run = self.run(parameter("cron").unwrap_or_default().into_owned(), time, outbound);
        Box::pin(async move { Ok(run.await.map_or_else(|_| text(500, "exception"), |_| text(200, "ok"))) })
    }
}

fn text(status: u16, text: &'static str) -> Response {
    Response {
        status,
        reason: String::new(),
        headers: vec![("content-type".into(), "text/plain".into())],
        body: Body::Full(text.into()),
    }
}

impl Handler for ScheduledHandler {
    fn fetch(&self, request: Request, outbound: Arc<dyn Outbound>) -> Reply {
        if self.serves_test_paths
            && let Ok(url) = Url::parse(&request.url)
            && TEST_PATHS.contains(&url.path())
        {
            return self.run_from_url(&url, outbound);
        }
        self.worker.fetch(request, outbound)
    }

    fn invoke(&self, event: Event, outbound: Arc<dyn Outbound>) -> Reply {
        match event {
            Event::Scheduled { cron, time } => self.run(cron, time, outbound),
            event => self.worker.invoke(event, outbound),
        }
    }

    fn activate(&self, outbound: Arc<dyn Outbound>) {
        self.worker.activate(outbound);
    }

    fn retire(&self) {
        self.worker.retire();
    }
}
