//! Sends the log of a container of Kubernetes: that of each run which the runtime still has, and of later ones.

use std::{
    collections::{HashSet, VecDeque},
    io::{self, ErrorKind},
    sync::mpsc::{self as std_mpsc, RecvTimeoutError},
    time::Duration,
};

use qd_core::follow::{FollowState, FollowStatus};
use tokio::sync::mpsc;

use super::{LogLine, LogOptions, file::POLL_INTERVAL, kubelet::Reader};
use crate::{
    Error,
    client::blocking,
    cri::{History, RunLog, Runtime, State},
};

/// The interval between checks of whether the run has ended.
const STATE_INTERVAL: Duration = Duration::from_secs(1);

/// Sends the log up to the run `id`. When following, it continues with later runs until the last one is removed.
/// It skips the runs in `known`, and adds those that it reads.
pub(super) async fn send(
    runtime: &Runtime,
    id: &str,
    options: LogOptions,
    known: &mut HashSet<String>,
    lines: mpsc::Sender<LogLine>,
    status: &FollowStatus,
) -> Result<(), Error> {
    let history = runtime.history(id).await?;
    let runs = history.earlier_logs(known).await?;
    if runs.last().is_some_and(|last| last.path.as_os_str().is_empty()) {
        return Err(Error::Invalid("the runtime keeps no log of it".to_owned()));
    }
    known.extend(runs.iter().map(|run| run.id.clone()));
    let (sender, later) = std_mpsc::channel();
    let copy = blocking(move || {
        let mut reader = Reader::default();
        copy(&mut reader, runs, options, &later, &lines).map_err(|error| {
            let advice = if error.kind() == ErrorKind::PermissionDenied {
                "; run qd as root"
            } else {
                ""
            };
            let path = qd_os::text::escape_line(&reader.path().to_string_lossy());
            Error::Invalid(format!("cannot read {path}: {error}{advice}"))
        })
    });
    let watch = async {
        if options.follow {
            watch(runtime, &history, id.to_owned(), known, &sender, status).await;
        }
        drop(sender);
        std::future::pending().await
    };
    tokio::select! {
        result = copy => result,
        never = watch => never,
    }
}

/// Publishes the state and sends each new run. Returns once the last run has been removed.
async fn watch(
    runtime: &Runtime,
    history: &History,
    mut id: String,
    known: &mut HashSet<String>,
    runs: &std_mpsc::Sender<RunLog>,
    status: &FollowStatus,
) {
    loop {
        let check = async {
            let state = runtime.state(&id).await?;
            let has_ended = state != Some(State::Running);
            Ok::<_, Error>((
                state,
                if has_ended {
                    history.later_logs(known).await?
                } else {
                    Vec::new()
                },
            ))
        };
        match check.await {
            Ok((_, later)) if !later.is_empty() => {
                for run in later {
                    id.clone_from(&run.id);
                    known.insert(run.id.clone());
                    let _reader_reports_its_failure = runs.send(run);
                }
                continue;
            }
            Ok((None, _)) => return,
            Ok((Some(State::Running), _)) => status.set(FollowState::Following),
            Ok((Some(state), _)) => status.set(FollowState::Waiting(format!("the container is {}", state.as_str()))),
            // The files are still read.
            Err(error) => status.set(FollowState::Reconnecting(error.to_string())),
        }
        tokio::time::sleep(STATE_INTERVAL).await;
    }
}

/// Sends the lines of `runs`, and of the `later` ones until that channel is closed.
fn copy(
    reader: &mut Reader,
    runs: Vec<RunLog>,
    options: LogOptions,
    later: &std_mpsc::Receiver<RunLog>,
    lines: &mpsc::Sender<LogLine>,
) -> io::Result<()> {
    let mut is_missing = false;
    for run in runs {
        is_missing = !reader.add_run(run.path)? && run.has_started;
    }
    if is_missing {
        return Err(io::Error::new(ErrorKind::NotFound, "file not found"));
    }
    let mut history = VecDeque::new();
    if let Some(tail) = options.tail {
        reader.skip_to_last(tail)?;
        while let Some(line) = reader.next_line()? {
            history.push_back(line);
            if history.len() as u64 > tail {
                history.pop_front();
            }
        }
    }
    if !options.follow
        && let Some(tail) = options.tail
    {
        // Lines that are written from now on would exceed the count.
        history.extend(reader.flush());
        history.drain(..history.len().saturating_sub(tail.try_into().unwrap_or(usize::MAX)));
        let _receiver_may_be_gone = history.into_iter().try_for_each(|line| lines.blocking_send(line));
        return Ok(());
    }
    let mut is_final = !options.follow;
    loop {
        while let Some(line) = history.pop_front().map(Ok).or_else(|| reader.next_line().transpose()) {
            if lines.blocking_send(line?).is_err() {
                return Ok(());
            }
        }
        if is_final || lines.is_closed() {
            let _receiver_may_be_gone = reader
                .flush()
                .into_iter()
                .try_for_each(|line| lines.blocking_send(line));
            return Ok(());
        }
        match later.recv_timeout(POLL_INTERVAL) {
            Ok(run) => _ = reader.add_run(run.path)?,
            Err(RecvTimeoutError::Timeout) => reader.poll()?,
            Err(RecvTimeoutError::Disconnected) => {
                reader.queue_new_files()?;
                is_final = true;
            }
        }
    }
}
