//! Reads the recording for a timeline on its own thread. A newer query cancels the previous one.

use std::{
    sync::mpsc::{self, RecvTimeoutError, TryRecvError},
    time::Duration,
};

use qd_core::{Filter, Record, Timestamp, Wake, WatchCell};
use qd_kit::now;
use qd_pane::Recording;
use qd_recorder::{HistogramBucket, Query, Reader, RecorderError, Search, SearchOrder, SearchProgress};

/// The most records that are listed on each side of the cursor.
const MAX_ROWS: usize = 200;
/// The number of records per source that are listed around a timestamp.
const ROWS_PER_SOURCE: usize = 2;
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Default)]
pub(super) struct TimelineQuery {
    pub(super) number: u64,
    pub(super) filter: Filter,
    /// The timestamp that rows are listed around; `None` is live.
    pub(super) at: Option<Timestamp>,
    /// Whether to list a few records of each source, ignoring the filter.
    pub(super) around: bool,
    pub(super) step: Duration,
    pub(super) bars: u16,
    /// The time between two reports of a search's progress.
    pub(super) page_time: Duration,
    /// Stops the search of the query with the same number, and keeps the rows that it found.
    pub(super) is_cancelled: bool,
}

/// The state of the search for rows, with the percentage of the recording that it has read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SearchState {
    #[default]
    Complete,
    Running(u64),
    Cancelled(u64),
}

impl SearchState {
    pub(super) const fn is_running(self) -> bool {
        matches!(self, Self::Running(_))
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct TimelineData {
    pub(super) number: u64,
    pub(super) rows: Vec<Record>,
    pub(super) bars: Vec<HistogramBucket>,
    /// Notes and alerts.
    pub(super) marks: Vec<Record>,
    pub(super) search: SearchState,
    pub(super) error: Option<String>,
}

/// Serves queries until their sender is dropped.
pub(super) fn serve(
    recording: &Recording,
    requests: &mpsc::Receiver<TimelineQuery>,
    output: &WatchCell<TimelineData>,
    wake: &Wake,
) {
    let mut next = requests.recv().ok();
    while let Some(first) = next.take() {
        let request = requests.try_iter().last().unwrap_or(first);
        let shown = output.load();
        let is_refresh = shown.number == request.number;
        if request.is_cancelled
            && let SearchState::Running(percent) | SearchState::Cancelled(percent) = shown.search
        {
            output.publish(TimelineData {
                search: SearchState::Cancelled(percent),
                ..TimelineData::clone(&shown)
            });
            wake();
            next = requests.recv().ok();
            continue;
        }
        drop(shown);
        let (mut is_closed, mut is_long) = (false, false);
        let mut publish = |data: &TimelineData| {
            is_long |= data.search.is_running();
            // During a refresh, the old rows stay until the new ones are complete.
            if !(is_refresh && data.search.is_running()) {
                output.publish(data.clone());
                wake();
            }
            match requests.try_recv() {
                Ok(newer) => next = Some(newer),
                Err(e) => is_closed = e == TryRecvError::Disconnected,
            }
            next.is_none() && !is_closed
        };
        let started = std::time::Instant::now();
        let end = recording.end.unwrap_or_else(|| now().at);
        let found = recording
            .open()
            .and_then(|reader| load(&reader, &request, end, &mut publish).map_err(|e| e.to_string()));
        if let Err(error) = found {
            publish(&TimelineData {
                number: request.number,
                error: Some(error),
                ..TimelineData::default()
            });
        }
        // Records can arrive shortly after their timestamp.
        let grows = recording.end.is_none() && request.at.is_none_or(|at| end < at.after(4 * REFRESH_INTERVAL));
        // Refreshes use at most a tenth of one core.
        let cores = if is_long { Search::threads() as u32 } else { 1 };
        next = next.or_else(|| {
            match requests.recv_timeout(if grows {
                REFRESH_INTERVAL.max(10 * cores * started.elapsed())
            } else {
                Duration::MAX
            }) {
                Err(RecvTimeoutError::Timeout) => Some(request),
                other => other.ok(),
            }
        });
    }
}

fn load(
    reader: &Reader,
    request: &TimelineQuery,
    end: Timestamp,
    publish: &mut dyn FnMut(&TimelineData) -> bool,
) -> Result<(), RecorderError> {
    let (at, bars) = (request.at.unwrap_or(end), u32::from(request.bars.max(1)));
    let last = if end < at.after(request.step * (bars - 1)) {
        end
    } else {
        at.after(request.step * (bars / 2))
    };
    let step = i64::try_from(request.step.as_nanos()).unwrap_or(1).max(1);
    let from = Timestamp(last.0 / step * step).before(request.step * (bars - 1));
    let mut marks = reader
        .records(&Query {
            from,
            to: last,
            ..Query::for_source(qd_bus::SESSION)
        })?
        .records;
    marks.retain(|r| super::draw::mark(r).is_some());
    let mut found = TimelineData {
        number: request.number,
        bars: reader.tally(from, request.step, bars)?,
        marks,
        ..TimelineData::default()
    };
    if request.around {
        let mut groups = reader.around(at, ROWS_PER_SOURCE)?;
        // Nearest first, and the session last: its records are usually the alert rather than the cause.
        let distance = |r: &Record| (r.source().as_str() == qd_bus::SESSION, r.wall().0.abs_diff(at.0));
        groups.sort_by_key(|group| group.iter().map(distance).min());
        found.rows = groups.concat();
        publish(&found);
        return Ok(());
    }
    let query = Query {
        filter: request.filter.at(end),
        schema: qd_bus::schema(),
        limit: MAX_ROWS,
        within: request.page_time,
        ..Query::default()
    };
    let mut forward = request.at.map(|at| {
        let from = Timestamp(at.0.saturating_add(1));
        Search::new(Query { from, ..query.clone() }, SearchOrder::OldestFirst)
    });
    let to = request.at.unwrap_or(query.to);
    let mut backward = Search::new(Query { to, ..query }, SearchOrder::NewestFirst);
    let (mut earlier, mut later) = (Vec::new(), Vec::new());
    loop {
        earlier.splice(0..0, backward.next_page(reader)?);
        qd_recorder::sort_by_time(&mut earlier, end.max(now().at));
        earlier.drain(..earlier.len().saturating_sub(MAX_ROWS));
        if let Some(forward) = &mut forward {
            later.extend(forward.next_page(reader)?);
            later.sort_by_key(Record::wall);
            later.truncate(MAX_ROWS);
        }
        let searches = || forward.iter().chain([&backward]);
        found.search = if searches().all(Search::is_done) {
            SearchState::Complete
        } else {
            SearchState::Running(searches().map(Search::progress).sum::<SearchProgress>().percent())
        };
        found.rows = [earlier.as_slice(), &later].concat();
        if !publish(&found) || !found.search.is_running() {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use qd_recorder::Recorder;

    use qd_core::{Instant, Mono, Severity, SourceId};

    use super::*;

    /// Serves one query over four packs, one per page. Returns each published state with its number of rows.
    fn published(at: Option<Timestamp>, cancel_at: Option<SearchState>) -> Vec<(SearchState, usize)> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("r.db");
        for wall in (1..=4).map(Timestamp) {
            let record = Record::build(&SourceId::new("web"), Instant { wall, mono: Mono(0) }, Severity::Info);
            let recorder = Recorder::open(&path, qd_recorder::Settings::default()).unwrap();
            recorder.record(record.finish());
        }
        let (writer, end) = (None, Some(Timestamp(5)));
        let query = TimelineQuery {
            number: 1,
            at,
            step: Duration::from_secs(1),
            ..TimelineQuery::default()
        };
        let ((sender, requests), (states, received)) = (mpsc::channel(), mpsc::channel());
        sender.send(query.clone()).unwrap();
        let (output, sender) = (
            WatchCell::new(TimelineData::default()),
            parking_lot::Mutex::new(Some(sender)),
        );
        let shown = output.clone();
        let wake: Wake = Arc::new(move || {
            let data = shown.load();
            states.send((data.search, data.rows.len())).unwrap();
            if !data.search.is_running() {
                sender.lock().take();
            } else if Some(data.search) == cancel_at {
                let mut cancel = query.clone();
                cancel.is_cancelled = true;
                sender.lock().as_ref().unwrap().send(cancel).unwrap();
            }
        });
        serve(&Recording { path, writer, end }, &requests, &output, &wake);
        received.try_iter().collect()
    }

    #[test]
    fn a_search_reports_its_progress_on_both_sides_of_the_cursor() {
        use SearchState::{Complete, Running};
        let states = published(Some(Timestamp(1)), None);
        assert_eq!(states, [(Running(50), 2), (Running(75), 3), (Complete, 4)]);
    }

    #[test]
    fn a_cancelled_search_keeps_its_rows() {
        use SearchState::{Cancelled, Running};
        let states = published(None, Some(Running(50)));
        assert_eq!(states, [(Running(25), 1), (Running(50), 2), (Cancelled(50), 2)]);
    }
}
