//! Reads the recording for a timeline, on a thread of its own. A newer question ends the work on the one before.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError, TryRecvError},
    },
    time::Duration,
};

use qd_core::{Filter, Published, Record, Timestamp, Wake};
use qd_recorder::{Query, Reader, Recorder, RecorderError, Tally};

use crate::moment::now;

/// Records that are listed before the cursor, and after it.
const ROWS: usize = 200;
/// Records of each source that explain a moment.
const EACH: usize = 2;
/// How often a timeline that is live looks again.
const PACE: Duration = Duration::from_millis(500);

/// The way to a recording.
#[derive(Debug, Clone)]
pub struct Recording {
    /// The file.
    pub path: PathBuf,
    /// Who writes it, where that is this session.
    pub writer: Option<Arc<Recorder>>,
    /// Its last moment, where nobody writes it.
    pub end: Option<Timestamp>,
}

impl Recording {
    /// Opens it with all that has happened until now. It waits for the disk.
    ///
    /// # Errors
    /// Why it cannot be read, in a sentence.
    pub fn open(&self) -> Result<Reader, String> {
        let written = self.writer.as_ref().map_or(Ok(()), |w| w.flush());
        Reader::open(&self.path).map_err(|e| written.err().unwrap_or_else(|| e.to_string()))
    }
}

/// What is wanted.
#[derive(Debug, Clone, Default)]
pub(super) struct Question {
    pub(super) number: u64,
    pub(super) filter: Filter,
    /// The moment that rows are listed around; `None` follows the present.
    pub(super) at: Option<Timestamp>,
    /// A few of each source, and not those of the filter.
    pub(super) around: bool,
    /// The length of a bar, and how many there is room for.
    pub(super) step: Duration,
    pub(super) bars: u16,
}

/// What was found.
#[derive(Debug, Clone, Default)]
pub(super) struct Answer {
    pub(super) number: u64,
    pub(super) rows: Vec<Record>,
    pub(super) bars: Vec<Tally>,
    /// Notes and alerts.
    pub(super) marks: Vec<Record>,
    /// Older records are still looked through.
    pub(super) searching: bool,
    pub(super) trouble: Option<String>,
}

/// Answers questions until their sender is dropped.
pub(super) fn serve(
    recording: &Recording,
    questions: &mpsc::Receiver<Question>,
    answers: &Published<Answer>,
    wake: &Wake,
) {
    let mut next = questions.recv().ok();
    while let Some(asked) = next.take() {
        let question = questions.try_iter().last().unwrap_or(asked);
        let again = answers.load().number == question.number;
        let mut gone = false;
        let mut tell = |answer: &Answer| {
            // What is shown of the same question stays until the new answer is whole.
            if !(again && answer.searching) {
                answers.publish(answer.clone());
                wake();
            }
            match questions.try_recv() {
                Ok(newer) => next = Some(newer),
                Err(e) => gone = e == TryRecvError::Disconnected,
            }
            next.is_none() && !gone
        };
        let began = std::time::Instant::now();
        let end = recording.end.unwrap_or_else(|| now().at);
        let found = recording
            .open()
            .and_then(|reader| answer(&reader, &question, end, &mut tell).map_err(|e| e.to_string()));
        if let Err(why) = found {
            tell(&Answer {
                number: question.number,
                trouble: Some(why),
                ..Answer::default()
            });
        }
        // Lines about a moment may arrive a little after it.
        let grows = recording.end.is_none() && question.at.is_none_or(|at| end < at.after(4 * PACE));
        next = next.or_else(|| {
            match questions.recv_timeout(if grows {
                PACE.max(10 * began.elapsed())
            } else {
                Duration::MAX
            }) {
                Err(RecvTimeoutError::Timeout) => Some(question),
                other => other.ok(),
            }
        });
    }
}

fn answer(
    reader: &Reader,
    question: &Question,
    end: Timestamp,
    tell: &mut dyn FnMut(&Answer) -> bool,
) -> Result<(), RecorderError> {
    let (at, bars) = (question.at.unwrap_or(end), u32::from(question.bars.max(1)));
    let last = if end < at.after(question.step * (bars - 1)) {
        end
    } else {
        at.after(question.step * (bars / 2))
    };
    let step = i64::try_from(question.step.as_nanos()).unwrap_or(1).max(1);
    let from = Timestamp(last.0 / step * step).before(question.step * (bars - 1));
    let mut marks = reader
        .records(&Query {
            from,
            to: last,
            ..Query::of_source(qd_bus::SESSION)
        })?
        .records;
    marks.retain(|r| super::draw::mark(r).is_some());
    let mut found = Answer {
        number: question.number,
        bars: reader.tally(from, question.step, bars)?,
        marks,
        ..Answer::default()
    };
    if question.around {
        let mut groups = reader.around(at, EACH)?;
        // The nearest first; what the session says is the alert itself more often than a cause.
        let distance = |r: &Record| (r.source().as_str() == qd_bus::SESSION, r.wall().0.abs_diff(at.0));
        groups.sort_by_key(|group| group.iter().map(distance).min());
        found.rows = groups.concat();
        tell(&found);
        return Ok(());
    }
    let mut query = Query {
        filter: question.filter.at(end),
        schema: qd_bus::schema(),
        limit: ROWS,
        ..Query::default()
    };
    let mut later = Vec::new();
    if let Some(at) = question.at {
        reader.scan(
            &Query {
                from: Timestamp(at.0.saturating_add(1)),
                ..query.clone()
            },
            |record| {
                later.push(record);
                later.len() < ROWS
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
        earlier.drain(..earlier.len().saturating_sub(ROWS));
        query.before = page.next;
        found.searching = page.next.is_some() && earlier.len() < ROWS;
        found.rows = [earlier.as_slice(), &later].concat();
        if !tell(&found) || !found.searching {
            return Ok(());
        }
    }
}
