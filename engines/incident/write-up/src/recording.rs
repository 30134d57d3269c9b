//! Reads the facts, records and histories that a write-up needs, and notes what could not be read.

use std::{collections::HashMap, ops::RangeInclusive, time::Duration};

use qd_core::{Filter, Record, Schema, TimeContext, Timestamp, Value};
use qd_facts::{HOST_STREAM, KUBE_STREAM, ScanDepth};
use qd_history_store::HistoryStore;
use qd_recorder::{Query, Reader, StreamSegment};
use qd_watch::service_history;

use crate::{
    losses::{Histories, needed_period},
    outage::Outage,
    page::MAX_IMPACTS,
    replay::{Origin, Replay},
};

/// The source of the session's own records. A line in a log can have the same fields.
pub(crate) const SESSION_SOURCE: &str = "session";
/// All facts of this time before the cursor are read, since an older qd recorded no start of an outage.
const RECENT_PERIOD: Duration = Duration::from_secs(3600);
/// All facts this close to the start or end of an outage are read. Between them, one window a minute is enough.
const EDGE_PERIOD: Duration = Duration::from_secs(10 * 60);
const MAX_RECORDS: usize = 5000;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
const ACTIONS_FILTER: &str = "event:note OR event:change OR event:recovery OR event:file-changed";
/// Commands are searched apart, so that many of them displace no note.
const COMMANDS_FILTER: &str = "event:command-ended";
const VERDICTS_FILTER: &str = "event:verdict";
const OUTAGES_FILTER: &str = "event:incident-began OR event:incident-ended";

/// Returns a record's field as text, unless it is missing or empty.
pub(crate) fn field(record: &Record, name: &str) -> Option<String> {
    let text = record.get(name).filter(|value| **value != Value::Null)?.to_string();
    (!text.is_empty()).then_some(text)
}

pub(crate) fn is_event(record: &Record, event: &str) -> bool {
    field(record, "event").is_some_and(|own| own == event)
}

/// The parts of a recording that have outages.
struct ScanPlan {
    whole: Vec<RangeInclusive<Timestamp>>,
    sampled: Vec<RangeInclusive<Timestamp>>,
}

impl ScanPlan {
    fn new(announcements: &[Record], since: Timestamp, focus: Timestamp) -> Self {
        let around = |time: Timestamp| time.before(EDGE_PERIOD)..=time.after(EDGE_PERIOD);
        let mut whole = vec![focus.before(RECENT_PERIOD)..=focus.after(EDGE_PERIOD)];
        let mut spans = HashMap::new();
        for record in announcements {
            let began = match record.get("began") {
                Some(Value::Time(began)) => (*began).max(since.before(RECENT_PERIOD)),
                _ => record.wall(),
            };
            let has_ended = is_event(record, "incident-ended");
            let end = if has_ended { record.wall() } else { Timestamp(i64::MAX) };
            spans.insert(field(record, "incident"), began..=end);
            whole.extend([around(began), around(record.wall())]);
        }
        Self {
            whole,
            sampled: spans.into_values().collect(),
        }
    }

    fn depth(&self, segment: &StreamSegment) -> ScanDepth {
        let overlaps = |span: &RangeInclusive<Timestamp>| segment.first <= *span.end() && segment.last >= *span.start();
        if self.whole.iter().any(overlaps) {
            ScanDepth::Whole
        } else if self.sampled.iter().any(overlaps) {
            ScanDepth::Keyframe
        } else {
            ScanDepth::Skip
        }
    }
}

pub(crate) struct Recording<'a> {
    reader: Option<&'a Reader>,
    gaps: Vec<String>,
}

impl<'a> Recording<'a> {
    pub(crate) fn new(source: Option<Result<&'a Reader, &str>>) -> Self {
        let gap = match source {
            Some(Ok(_)) => None,
            Some(Err(cause)) => Some(format!("Earlier findings, notes and commands are not known: {cause}.")),
            None => Some("Earlier findings, notes and commands are not known: no recording was read.".to_owned()),
        };
        Self {
            reader: source.and_then(Result::ok),
            gaps: gap.into_iter().collect(),
        }
    }

    /// Returns the matching records from a time on, oldest first.
    fn search(&mut self, filter: &str, from: Timestamp) -> Vec<Record> {
        let filter = Filter::new(filter, &Schema::records(), &TimeContext::utc(from));
        let Some((reader, filter)) = self.reader.zip(filter.ok()) else {
            return Vec::new();
        };
        let query = Query {
            filter,
            from,
            limit: MAX_RECORDS,
            within: SEARCH_TIMEOUT,
            ..Query::default()
        };
        match reader.records(&query) {
            Ok(mut page) => {
                let gap = "The recording is too large to search it all, so the oldest entries may be missing.";
                self.gaps.extend(page.next.map(|_| gap.to_owned()));
                page.records.sort_by_key(Record::wall);
                page.records
            }
            Err(error) => {
                self.gaps.push(format!("Cannot read the records: {error}."));
                Vec::new()
            }
        }
    }

    /// Adds the windows around the outages from `since` on, and around `focus`.
    pub(crate) fn replay(&mut self, since: Timestamp, focus: Timestamp, replay: &mut Replay<'_>) {
        let Some(reader) = self.reader else { return };
        let mut announcements = self.search(OUTAGES_FILTER, since);
        announcements.retain(|record| record.source().as_str() == SESSION_SOURCE);
        let plan = ScanPlan::new(&announcements, since, focus);
        for (stream, origin) in [(HOST_STREAM, Origin::Host), (KUBE_STREAM, Origin::Cluster)] {
            let depth = |segment: &StreamSegment| plan.depth(segment);
            if let Err(error) = qd_facts::scan(reader, stream, depth, |window| replay.add(origin, &window)) {
                self.gaps.push(format!("Cannot read the recorded facts: {error}."));
            }
        }
    }

    /// Returns the notes, changes, commands, recoveries and databases' verdicts from a time on.
    pub(crate) fn actions(&mut self, from: Timestamp) -> Vec<Record> {
        let mut records = self.search(ACTIONS_FILTER, from);
        records.append(&mut self.search(COMMANDS_FILTER, from));
        records.append(&mut self.search(VERDICTS_FILTER, from));
        records
    }

    /// Returns the histories of an outage's victims on the host. `store` adds the seconds that are not recorded.
    pub(crate) fn histories(&mut self, outage: &Outage, store: Option<&HistoryStore>) -> Histories {
        // The failures of a slow release's restart are not its harm.
        if outage.origin != Origin::Host || outage.is_slowdown() {
            return Histories::new();
        }
        let victims = outage.victims_from_outside().into_iter().take(MAX_IMPACTS);
        let names = Vec::from_iter(victims.map(|(_, victim)| victim.name.as_str()));
        service_history::load(&names, needed_period(outage), store, self.reader).unwrap_or_else(|error| {
            self.gaps.push(format!("Cannot read the recorded requests: {error}."));
            Histories::new()
        })
    }

    /// Returns what could not be read, a sentence each.
    pub(crate) fn into_gaps(mut self) -> Vec<String> {
        self.gaps.extend(self.reader.and_then(Reader::damage));
        self.gaps.dedup();
        self.gaps
    }
}
