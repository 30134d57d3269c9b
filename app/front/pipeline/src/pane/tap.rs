//! Sampling of the events at the selected component or edge.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use qd_core::{Record, Timestamp, supervise::PendingReply};
use qd_kit::{Context, Detail, Line, format, line};
use qd_logs_view::plain;
use qd_pipeline::{
    EventKind, Tap, TapEvent, TapRequest,
    engine::{Command, Reply, record_of},
};
use qd_ui::Role;

use super::PipelineView;

const MAX_EVENTS: usize = 2000;
/// How often a tap is read while events flow. Otherwise the next snapshot triggers a read.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long polling continues after the last activity.
const POLL_DURATION: Duration = Duration::from_secs(2);

#[derive(Clone, PartialEq, Eq)]
pub(super) enum TapPoint {
    /// All outputs of a component, or one as `component.port`.
    Output(String),
    /// All inputs of a component.
    Input(String),
}

/// An event or a log message.
pub(super) struct Entry {
    /// The view's version when it arrived.
    pub(super) version: u64,
    pub(super) record: Record,
    /// The text to copy: an event's JSON, or a message's body.
    pub(super) text: String,
    pub(super) line: Line,
    /// The output that emitted an event.
    output: String,
}

fn time_span(at: Timestamp) -> Line {
    line(format!("{} ", at.time_of_day(&qd_kit::now().zone)), Role::TextDim)
}

fn one_line(text: &str) -> String {
    plain(&text.replace('\n', " "))
}

impl Entry {
    pub(super) fn from_log(record: Record, version: u64) -> Self {
        let mut line = time_span(record.wall());
        if let Some(id) = record.get("component") {
            line.push((format!("{} ", id.as_ref()), Role::TextInfo));
        }
        line.push((one_line(record.body()), format::severity_role(Some(record.severity()))));
        Self {
            version,
            text: record.body().to_owned(),
            record,
            line,
            output: String::new(),
        }
    }

    fn from_event(event: &TapEvent, version: u64) -> Self {
        let (record, text) = (record_of(event), event.value.to_string());
        let level_fields = ["level", "severity", "log.level"];
        let has_level = level_fields.iter().any(|name| record.get(name).is_some());
        let body = record.body();
        let role = format::severity_role(has_level.then(|| record.severity()));
        let mut line = time_span(Timestamp(event.time.timestamp_nanos_opt().unwrap_or(0)));
        if event.kind == EventKind::Metric || body.is_empty() || body.starts_with('{') {
            line.push((one_line(&text), role));
        } else {
            line.push((one_line(body), role));
            for (name, value) in record.fields() {
                if &**name != "timestamp" {
                    line.push((one_line(&format!(" {name}={}", value.as_ref())), Role::TextDim));
                }
            }
        }
        Self {
            version,
            record,
            text,
            line,
            output: event.output.to_string(),
        }
    }
}

/// A requested or open tap, with its latest events.
pub(super) struct EventTap {
    point: TapPoint,
    request: Option<PendingReply<Reply>>,
    tap: Option<Tap>,
    pub(super) events: VecDeque<Entry>,
    received: u64,
    last_activity: Instant,
}

impl PipelineView {
    /// Moves the tap to the selected row.
    pub(super) fn select_tap(&mut self, cx: &Context<Self>) {
        let point = cx
            .selected()
            .map(|item| &item.tap_point)
            .filter(|_| self.handle.states().load().is_running());
        if point == self.tap.as_ref().map(|tap| &tap.point) {
            return;
        }
        self.version += 1;
        self.tap = point.and_then(|point| {
            let mut request = TapRequest {
                outputs_of: Vec::new(),
                ..TapRequest::default()
            };
            match point {
                TapPoint::Output(name) => request.outputs_of.push(name.clone()),
                TapPoint::Input(name) => request.inputs_of.push(name.clone()),
            }
            let request = Some(self.handle.call(Command::Tap(request)).ok()?);
            Some(EventTap {
                point: point.clone(),
                request,
                tap: None,
                events: VecDeque::new(),
                received: 0,
                last_activity: Instant::now(),
            })
        });
    }

    pub(super) fn receive_events(&mut self, cx: &mut Context<Self>) {
        let Some(state) = &mut self.tap else { return };
        if let Some(reply) = state.request.as_mut().and_then(PendingReply::try_take) {
            self.version += 1;
            let Ok(Reply::Tap(tap)) = reply else {
                self.tap = None;
                return cx.redraw_in(POLL_INTERVAL);
            };
            (state.request, state.tap) = (None, Some(tap));
        }
        let Some(tap) = state.tap.as_mut().filter(|_| !self.is_paused) else {
            return;
        };
        while let Some(event) = tap.try_next() {
            self.version += 1;
            (state.received, state.last_activity) = (state.received + 1, Instant::now());
            state.events.drain(..state.events.len().saturating_sub(MAX_EVENTS - 1));
            state.events.push_back(Entry::from_event(&event, self.version));
        }
        if state.last_activity.elapsed() < POLL_DURATION {
            cx.redraw_in(POLL_INTERVAL);
        }
    }

    /// Returns the events that match the filter, oldest first.
    pub(super) fn matching_events(&self) -> Vec<&Entry> {
        let filter = self.filter.as_ref().map(|(_, filter)| filter);
        let matches = |event: &&Entry| filter.is_none_or(|filter| filter.matches(&event.record));
        self.tap.iter().flat_map(|tap| &tap.events).filter(matches).collect()
    }

    pub(super) fn events_detail(&self) -> Detail {
        let Some((state, tap)) = self.tap.as_ref().and_then(|state| Some((state, state.tap.as_ref()?))) else {
            return Detail::new("opening a tap", Vec::new());
        };
        let (events, stored) = (self.matching_events(), state.events.len());
        let mut title = match &state.point {
            TapPoint::Output(name) => format!("events out of {name}"),
            TapPoint::Input(name) => format!("events into {name}"),
        };
        title += &match &self.filter {
            Some((text, _)) => format!("  [{text}]  {} of {stored}", events.len()),
            None => format!(" \u{b7} {} seen", format::count(state.received)),
        };
        if tap.missed() > 0 {
            title += &format!(", {} not sampled", format::count(tap.missed()));
        }
        if self.is_paused {
            title += " \u{b7} paused";
        }
        let has_several_outputs = events.windows(2).any(|pair| pair[0].output != pair[1].output);
        let event_line = |event: &&Entry| {
            let mut spans = event.line.clone();
            if has_several_outputs {
                spans.insert(1, (format!("{} ", event.output), Role::TextInfo));
            }
            spans
        };
        let lines = match events.len() {
            0 if stored == 0 => vec![line("no events yet", Role::TextDim)],
            0 => vec![line(
                format!("0 of {stored} match the filter \u{b7} \\ clears it"),
                Role::TextDim,
            )],
            _ => events.iter().map(event_line).collect(),
        };
        Detail::new(title, lines)
    }
}
