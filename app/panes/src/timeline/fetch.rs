//! Reads the recording for a timeline on its own thread. A newer query cancels the previous one.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError, TryRecvError},
    },
    time::Duration,
};

use qd_core::{Filter, Record, Timestamp, Wake, WatchCell};
use qd_kit::now;
use qd_recorder::{HistogramBucket, Query, Reader, Recorder, RecorderError};

/// The most records that are listed on each side of the cursor.
const MAX_ROWS: usize = 200;
/// The number of records per source that are listed around a timestamp.
const ROWS_PER_SOURCE: usize = 2;
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// The location and state of a recording.
#[derive(Debug, Clone)]
pub struct Recording {
    /// The file.
    pub path: PathBuf,
    /// The recorder, if this session writes the file.
    pub writer: Option<Arc<Recorder>>,
    /// The last timestamp, if the recording has ended.
    pub end: Option<Timestamp>,
}

impl Recording {
    /// Flushes pending records and opens the file. Blocks on the disk. Fails when it cannot be read.
    pub fn open(&self) -> Result<Reader, String> {
        let written = self.writer.as_ref().map_or(Ok(()), |w| w.flush());
        Reader::open(&self.path).map_err(|e| written.err().unwrap_or_else(|| e.to_string()))
    }
}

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
}

#[derive(Debug, Clone, Default)]
pub(super) struct TimelineData {
    pub(super) number: u64,
    pub(super) rows: Vec<Record>,
    pub(super) bars: Vec<HistogramBucket>,
    /// Notes and alerts.
    pub(super) marks: Vec<Record>,
    /// Whether older records are still being scanned.
    pub(super) searching: bool,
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
        let is_refresh = output.load().number == request.number;
        let mut is_closed = false;
        let mut publish = |data: &TimelineData| {
            // During a refresh, the old rows stay until the new ones are complete.
            if !(is_refresh && data.searching) {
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
        next = next.or_else(|| {
            match requests.recv_timeout(if grows {
                REFRESH_INTERVAL.max(10 * started.elapsed())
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
    let mut query = Query {
        filter: request.filter.at(end),
        schema: qd_bus::schema(),
        limit: MAX_ROWS,
        ..Query::default()
    };
    let mut later = Vec::new();
    if let Some(at) = request.at {
        reader.scan(
            &Query {
                from: Timestamp(at.0.saturating_add(1)),
                ..query.clone()
            },
            |record| {
                later.push(record);
                later.len() < MAX_ROWS
            },
        )?;
        later.sort_by_key(Record::wall);
        query.to = at;
    }
    let mut earlier = Vec::new();
    loop {
        let page = reader.records(&query)?;
        earlier.splice(0..0, page.records);
        earlier.sort_by_key(Record::wall);
        earlier.drain(..earlier.len().saturating_sub(MAX_ROWS));
        query.before = page.next;
        found.searching = page.next.is_some() && earlier.len() < MAX_ROWS;
        found.rows = [earlier.as_slice(), &later].concat();
        if !publish(&found) || !found.searching {
            return Ok(());
        }
    }
}
