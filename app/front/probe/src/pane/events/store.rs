//! The newest events of a probe, in bounded memory.

use std::collections::VecDeque;

use qd_core::{Filter, Record};
use qd_probe::Histograms;

const MAX_EVENTS: usize = 10_000;
/// The limit on the events' bodies. Their fields repeat that text.
const MAX_TEXT_BYTES: usize = 4 << 20;

/// An event and its position in the order of arrival.
#[derive(Debug, Clone)]
pub(super) struct Event {
    pub(super) sequence: u64,
    pub(super) record: Record,
}

#[derive(Default)]
struct EventQueue {
    events: VecDeque<Event>,
    text_bytes: usize,
}

impl EventQueue {
    fn push(&mut self, event: Event) {
        self.text_bytes += event.record.body().len();
        self.events.push_back(event);
        while self.events.len() > MAX_EVENTS || self.text_bytes > MAX_TEXT_BYTES {
            self.text_bytes -= self.events.pop_front().map_or(0, |oldest| oldest.record.body().len());
        }
    }
}

/// Events are filtered as they arrive, so that a flood of others does not push the matches out.
#[derive(Default)]
pub(super) struct EventStore {
    all: EventQueue,
    filtered: Option<(Filter, EventQueue)>,
    pub(super) total: u64,
    pub(super) histograms: Histograms,
}

impl EventStore {
    pub(super) fn push(&mut self, record: Record) {
        self.histograms.add(&record);
        let event = Event {
            sequence: self.total,
            record,
        };
        self.total += 1;
        if let Some((filter, matches)) = &mut self.filtered
            && filter.matches(&event.record)
        {
            matches.push(event.clone());
        }
        self.all.push(event);
    }

    /// Applies a filter to the stored events, including earlier matches that only the previous filter has kept.
    pub(super) fn set_filter(&mut self, filter: Filter) {
        let oldest = self.all.events.front().map_or(0, |event| event.sequence);
        let earlier = self.shown().iter().take_while(|event| event.sequence < oldest);
        let mut matches = EventQueue::default();
        for event in earlier
            .chain(&self.all.events)
            .filter(|event| filter.matches(&event.record))
        {
            matches.push(event.clone());
        }
        self.filtered = (!filter.is_empty()).then_some((filter, matches));
    }

    /// Returns the events that pass the filter, oldest first.
    pub(super) fn shown(&self) -> &VecDeque<Event> {
        &self.filtered.as_ref().map_or(&self.all, |(_, matches)| matches).events
    }
}
