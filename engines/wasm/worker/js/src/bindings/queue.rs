//! The thread of a D1 database. It runs queries in order, while the Worker goes on.

use std::{
    cell::RefCell,
    io,
    path::PathBuf,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use futures::channel::oneshot;

use crate::runtime::{Reservation, free_memory};
use crate::storage::{Budget, Database, Error, QueryResult};

/// The approximate size of a job without its SQL and parameters.
const JOB_BYTES: usize = 256;

pub(super) type Work = Box<dyn FnOnce(&mut Database, Budget) -> Result<Vec<QueryResult>, Error> + Send>;

/// The results of a job or the message of its error, and the memory that they count for.
pub(super) struct Outcome {
    pub(super) results: Result<Vec<QueryResult>, String>,
    pub(super) memory: Reservation,
}

struct Job {
    work: Work,
    meter: Meter,
    reply: oneshot::Sender<Outcome>,
}

/// The limits of one job.
struct Meter {
    deadline: Instant,
    /// The memory of its results.
    memory: Reservation,
    /// The limit for all native memory of the isolate.
    max_bytes: usize,
}

thread_local! {
    /// The running job's meter, because a [`Budget`] cannot capture it.
    static METER: RefCell<Option<Meter>> = const { RefCell::new(None) };
}

/// A database whose thread starts with the first job. After this is dropped, the thread finishes its jobs and stops.
pub(super) struct QueryQueue {
    dir: PathBuf,
    id: String,
    timeout: Duration,
    jobs: RefCell<Option<mpsc::Sender<Job>>>,
}

impl QueryQueue {
    pub(super) fn new(dir: PathBuf, id: String, timeout: Duration) -> Self {
        let jobs = RefCell::default();
        QueryQueue { dir, id, timeout, jobs }
    }

    /// Queues a job. It runs even if the receiver is dropped. Its time includes the wait for earlier jobs.
    pub(super) fn submit(&self, work: Work) -> io::Result<oneshot::Receiver<Outcome>> {
        let jobs = self.jobs.take().map_or_else(|| self.start(), Ok)?;
        let meter = Meter {
            deadline: Instant::now() + self.timeout,
            memory: Reservation::new(JOB_BYTES),
            max_bytes: free_memory(),
        };
        let (reply, outcome) = oneshot::channel();
        // If the thread is gone, the receiver reports it, and the next job starts another.
        if jobs.send(Job { work, meter, reply }).is_ok() {
            self.jobs.replace(Some(jobs));
        }
        Ok(outcome)
    }

    fn start(&self) -> io::Result<mpsc::Sender<Job>> {
        let (sender, jobs) = mpsc::channel::<Job>();
        let (dir, id, timeout) = (self.dir.clone(), self.id.clone(), self.timeout);
        thread::Builder::new().name("qd-worker-d1".into()).spawn(move || {
            let mut connection = None;
            for Job { work, meter, reply } in jobs {
                METER.set(Some(meter));
                let opened = connection.take().map_or_else(|| Database::open(&dir, &id), Ok);
                let results = opened.and_then(|database| work(connection.insert(database), is_over_budget));
                let Some(meter) = METER.take() else { return };
                let results = results.map_err(|error| match error {
                    Error::OverBudget if Instant::now() >= meter.deadline => {
                        format!("the query timed out after {} s", timeout.as_secs_f64())
                    }
                    Error::OverBudget => "the query exceeded the Worker's memory limit".to_owned(),
                    error => error.to_string(),
                });
                let memory = meter.memory;
                let _ = reply.send(Outcome { results, memory });
            }
        })?;
        Ok(sender)
    }
}

fn is_over_budget(bytes: usize) -> bool {
    METER.with_borrow_mut(|meter| {
        meter.as_mut().is_none_or(|meter| {
            meter.memory.resize(JOB_BYTES + bytes) > meter.max_bytes || Instant::now() >= meter.deadline
        })
    })
}
