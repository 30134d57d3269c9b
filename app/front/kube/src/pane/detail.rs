//! The details of an object, which are requested while they are visible.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{EngineHandle, supervise::PendingReply};
use qd_kit::{Detail, Line, field, line};
use qd_kube::{Command, Description, Error, Event, KubeEngine, ObjectRef, Operation, Reply, Row, format_age};
use qd_ui::Role;

const SECTIONS: &[&str] = &["summary", "events", "YAML"];
/// Details are read again after the first interval if the row changed, and after the second in any case.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const MAX_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct DetailLoader {
    /// The object and the state of its row when it was last requested.
    requested: Option<(ObjectRef, Arc<Row>, Instant)>,
    pending: Option<PendingReply<Result<Reply, Error>>>,
    loaded: Option<(ObjectRef, Result<Description, Error>)>,
    pub(super) version: u64,
}

impl DetailLoader {
    /// Collects a response and requests the next. Only one request is in flight, however fast the selection moves.
    pub(super) fn update(&mut self, engine: &EngineHandle<KubeEngine>, object: ObjectRef, row: &Arc<Row>) {
        if let Some(response) = self.pending.as_mut().and_then(PendingReply::try_take) {
            let result = match response {
                Ok(Ok(Reply::Description(description))) => Some(Ok(description)),
                Ok(Err(error)) => Some(Err(error)),
                _ => None,
            };
            self.loaded = self.requested.as_ref().map(|(object, ..)| object.clone()).zip(result);
            (self.pending, self.version) = (None, self.version + 1);
        }
        let is_due = self.requested.as_ref().is_none_or(|(last, last_row, at)| {
            let interval = if Arc::ptr_eq(last_row, row) {
                MAX_REFRESH_INTERVAL
            } else {
                MIN_REFRESH_INTERVAL
            };
            *last != object || at.elapsed() >= interval
        });
        if is_due && self.pending.is_none() {
            self.pending = engine.call(Command::Run(object.clone(), Operation::Describe)).ok();
            (self.requested, self.version) = (Some((object, Arc::clone(row), Instant::now())), self.version + 1);
        }
    }

    pub(super) fn detail(&self, object: &ObjectRef, section: usize) -> Detail {
        let loaded = self.loaded.as_ref().filter(|(loaded, _)| loaded == object);
        let lines = match (loaded.map(|(_, result)| result), section) {
            (None, _) => vec![line("loading\u{2026}", Role::TextDim)],
            (Some(Err(error)), _) => vec![line(error.to_string(), Role::TextError)],
            (Some(Ok(description)), 0) => summary(description),
            (Some(Ok(description)), 1) => match &description.events {
                Ok(events) if events.is_empty() => vec![line(
                    "no events; a cluster usually keeps them for an hour",
                    Role::TextDim,
                )],
                Ok(events) => events.iter().map(event_line).collect(),
                Err(error) => vec![line(error.to_string(), Role::TextWarn)],
            },
            (Some(Ok(description)), _) => description.yaml.lines().map(|text| line(text, Role::Text)).collect(),
        };
        Detail {
            sections: SECTIONS,
            ..Detail::new(object.label(), lines)
        }
    }
}

fn summary(description: &Description) -> Vec<Line> {
    let mut lines = Vec::new();
    for fact in &description.facts {
        for (index, text) in fact.value.lines().enumerate() {
            let mut line = field(if index == 0 { fact.label } else { "" }, text);
            line[1].1 = if fact.is_problem { Role::TextError } else { Role::Text };
            lines.push(line);
        }
    }
    // The newest warning goes above the facts that never explain a failure.
    if let Some(warning) = description.events.iter().flatten().find(|event| event.is_warning()) {
        let last_problem = lines.iter().rposition(|line| line[1].1 == Role::TextError);
        let position = last_problem.map_or(0, |index| index + 1);
        lines.insert(position, [&field("event", "")[..1], &event_line(warning)].concat());
    }
    lines
}

fn event_line(event: &Event) -> Line {
    let age = event.time().map_or("-".to_owned(), |time| {
        format!("{} ago", format_age(qd_kit::now().at.since(time)))
    });
    let count = match event.count() {
        count @ 2.. => format!(" (x{count})"),
        _ => String::new(),
    };
    let (level, role) = if event.is_warning() {
        ("Warning ", Role::TextWarn)
    } else {
        ("", Role::Text)
    };
    let message = event.message.trim().replace('\n', " ");
    let text = format!("{level}{}{count}: {message}", event.reason);
    vec![(format!("{age:<9} "), Role::TextDim), (text, role)]
}
