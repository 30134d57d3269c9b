//! The rows, details, summary and charts of a pipeline's components.

use std::sync::Arc;

use parking_lot::Mutex;
use qd_core::{
    Bytes,
    filter::FieldType::{Keyword, Number},
};
use qd_kit::{Chart, Column, Detail, Row, Series, Unit, field, format};
use qd_pane::view::known_fields;
use qd_pipeline::{ComponentSnapshot, DuplicateCounts, EdgeSnapshot, Kind, Snapshot, State};
use qd_ui::Role;

use super::{tap::TapPoint, tree};

// The filter applies to events, so the columns need no descriptions.
pub(super) const COLUMNS: &[Column] = &[
    Column::new("component", 12, Keyword, ""),
    Column::new("type", 17, Keyword, ""),
    Column::new("in/s", 6, Number, ""),
    Column::new("out/s", 6, Number, ""),
    Column::new("errors", 8, Number, ""),
    Column::new("lost", 8, Number, ""),
    Column::new("buffered", 9, Number, ""),
    Column::new("busy", 5, Number, ""),
    Column::new("filtered", 9, Number, ""),
];
pub(super) const WIRING_COLUMNS: &[Column] = &[
    Column::new("component", 30, Keyword, ""),
    Column::new("events/s", 9, Number, ""),
    Column::new("kind", 10, Keyword, ""),
    Column::new("type", 20, Keyword, ""),
];

/// A row's component, and the point whose events it shows.
#[derive(Clone)]
pub(super) struct Item {
    pub(super) id: Arc<str>,
    pub(super) tap_point: TapPoint,
}

impl Item {
    fn new(component: &ComponentSnapshot, edge: Option<&EdgeSnapshot>) -> Self {
        let tap_point = match edge {
            Some(edge) => TapPoint::Output(output_name(edge)),
            None if component.kind == Kind::Sink => TapPoint::Input(component.id.to_string()),
            None => TapPoint::Output(component.id.to_string()),
        };
        Self {
            id: Arc::clone(&component.id),
            tap_point,
        }
    }
}

fn output_name(edge: &EdgeSnapshot) -> String {
    edge.output
        .as_ref()
        .map_or_else(|| edge.from.to_string(), |port| format!("{}.{port}", edge.from))
}

/// Returns the number of events that were lost to errors or dropped by a full buffer.
pub(super) fn lost(component: &ComponentSnapshot) -> u64 {
    component.lost + component.buffer.map_or(0, |buffer| buffer.dropped)
}

fn state_role(component: &ComponentSnapshot) -> Role {
    match component.state {
        State::Failed => Role::TextError,
        State::Draining => Role::TextWarn,
        State::Ended => Role::TextDim,
        State::Running if component.trouble.is_some() || lost(component) > 0 => Role::TextWarn,
        State::Running => Role::Text,
    }
}

fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Source => "source",
        Kind::Transform => "transform",
        Kind::Sink => "sink",
    }
}

pub(super) fn rows(pipeline: &Snapshot) -> Vec<Row<Item>> {
    let row = |component: &ComponentSnapshot| {
        Row::new(&*component.id, Item::new(component, None))
            .text(&*component.id)
            .text(&*component.ty)
            .rate(component.rate_in)
            .rate(component.rate_out)
            .count(component.errors)
            .count(lost(component))
            .count(component.buffer.map(|buffer| buffer.events))
            .value(component.utilization, |share| format!("{:.0}%", share * 100.0))
            .count(component.discarded)
            .role(state_role(component))
    };
    pipeline.components.iter().map(row).collect()
}

pub(super) fn wiring_rows(pipeline: &Snapshot) -> Vec<Row<Item>> {
    let row = |node: tree::TreeNode| {
        let (component, edge) = (pipeline.component(&node.id)?, node.edge.as_ref());
        let port = edge
            .and_then(|edge| edge.output.as_deref())
            .map(|port| format!("{port}: "));
        let note = if node.is_repeated { "  (above)" } else { "" };
        let key = format!("{} {}", edge.map(output_name).unwrap_or_default(), node.id);
        let is_source = component.kind == Kind::Source;
        let row = Row::new(key, Item::new(component, edge))
            .text(format!("{}{}{}{note}", node.prefix, port.unwrap_or_default(), node.id))
            .rate(if is_source {
                component.rate_out
            } else {
                component.rate_in
            })
            .text(kind_name(component.kind))
            .text(&*component.ty);
        Some(row.role(state_role(component)))
    };
    tree::flatten(pipeline).into_iter().filter_map(row).collect()
}

pub(super) fn detail(id: &str, pipeline: &Snapshot, duplicates: &DuplicateCounts) -> Option<Detail> {
    let component = pipeline.component(id)?;
    let state = match component.state {
        State::Running => "running",
        State::Draining => "draining",
        State::Ended => "ended",
        State::Failed => "failed",
    };
    let flow = |events, bytes, rate| format!("{events} events, {}, {}/s", Bytes(bytes), format::rate(rate));
    let buffer = component.buffer.map(|fill| {
        let (size, sending) = (Bytes(fill.bytes), fill.unfinished);
        format!(
            "{} events, {size}, {} on disk, {sending} in flight, {} dropped when full",
            fill.events, fill.on_disk, fill.dropped
        )
    });
    let inputs = Vec::from_iter(pipeline.edges.iter().filter(|edge| *edge.to == *id).map(output_name));
    let received = flow(component.events_in, component.bytes_in, component.rate_in);
    let sent = flow(component.events_out, component.bytes_out, component.rate_out);
    let percent = component.utilization.map(|share| share * 100.0);
    let duplicates = Some(duplicates.get(id)).filter(|count| *count > 0);
    let fields = [
        ("state", Some(state.to_owned())),
        ("error", component.trouble.as_deref().map(qd_logs_view::plain)),
        ("in", Some(received)),
        ("out", Some(sent)),
        ("errors", Some(component.errors.to_string())),
        ("lost", Some(format!("{} due to errors", component.lost))),
        (
            "duplicates",
            duplicates.map(|count| format!("{count} that the receiver already had")),
        ),
        ("filtered", Some(format!("{} intentionally", component.discarded))),
        ("busy", percent.map(|percent| format!("{percent:.1}% of the time"))),
        ("buffer", buffer),
        ("inputs", (!inputs.is_empty()).then(|| inputs.join(", "))),
    ];
    let mut lines = Vec::from_iter(known_fields(fields));
    for (output, count) in &component.outputs {
        let edges = pipeline
            .edges
            .iter()
            .filter(|edge| *edge.from == *id && edge.output == *output);
        let targets = Vec::from_iter(edges.map(|edge| &*edge.to)).join(", ");
        let targets = if targets.is_empty() { "no consumers" } else { &targets };
        let port = output.as_deref().map(|port| format!("{port}: ")).unwrap_or_default();
        lines.push(field("output", format!("{port}{targets}, {count} events")));
    }
    let title = format!("{} {id} \u{b7} {}", kind_name(component.kind), component.ty);
    Some(Detail::new(title, lines))
}

pub(super) fn of_kind(pipeline: &Snapshot, kind: Kind) -> impl Iterator<Item = &ComponentSnapshot> {
    pipeline.components.iter().filter(move |it| it.kind == kind)
}

pub(super) fn summary(pipeline: &Snapshot, duplicates: &DuplicateCounts) -> String {
    let all = || pipeline.components.iter();
    let count = |kind| format::plural(of_kind(pipeline, kind).count() as u64, kind_name(kind));
    let errors: u64 = all().map(|component| component.errors).sum();
    let parts = [
        Some([Kind::Source, Kind::Transform, Kind::Sink].map(count).join(", ")),
        (errors > 0).then(|| format::plural(errors, "error")),
        Some(format!("{} lost", format::count(all().map(lost).sum()))),
        (duplicates.total() > 0).then(|| format::plural(duplicates.total(), "duplicate")),
        (pipeline.reloads > 0).then(|| format!("reloaded {}\u{d7}", pipeline.reloads)),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(" \u{b7} ")
}

/// A sum of component counters, which drops when a reload removes components.
#[derive(Default)]
struct Counter {
    series: Series,
    last: u64,
    /// The sum of all increases.
    total: u64,
}

/// The events in, events out and errors of the whole pipeline. Clones share them.
#[derive(Clone, Default)]
pub(super) struct RateHistory(Arc<Mutex<[Counter; 3]>>);

impl RateHistory {
    pub(super) fn record(&self, pipeline: &Snapshot) {
        let sent = |kind| of_kind(pipeline, kind).map(|component| component.events_out).sum();
        let errors = pipeline.components.iter().map(|component| component.errors).sum();
        let sums: [u64; 3] = [sent(Kind::Source), sent(Kind::Sink), errors];
        for (counter, sum) in self.0.lock().iter_mut().zip(sums) {
            counter.total += sum.saturating_sub(std::mem::replace(&mut counter.last, sum));
            counter.series.record_total(counter.total);
        }
    }

    pub(super) fn charts(&self) -> Vec<Chart> {
        let titles = [
            ("events in/s", Role::TextInfo),
            ("events out/s", Role::TextOk),
            ("errors/s", Role::TextError),
        ];
        let chart = |(counter, (title, role)): (&Counter, _)| Chart::new(title, Unit::Number, role, &counter.series);
        self.0.lock().iter().zip(titles).map(chart).collect()
    }
}
