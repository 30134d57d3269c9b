//! Reads each entry of the journal once, over as many runs of journalctl as that takes.
//!
//! Since systemd 250, `journalctl --follow` prints only the current boot. No option prevents that in all versions:
//! `--boot=all` is ignored in some, and `--merge` is refused in some and adds other machines' entries in the rest. So a
//! run without `--follow` reads the past first.

use std::{path::Path, sync::Arc, time::Duration};

use qd_core::Timestamp;
use qd_root::JournalRequest;

use super::{
    JournalError, Journalctl, Output, StopHandle, is_denied, is_same_entry, journal_omission, last_cursor,
    process::Process,
    run::{BRIEF_FIELDS, collect},
};

/// The number of entries in [`History::Recent`]. It equals the root helper's limit for following.
const RECENT_ENTRIES: u32 = 10_000;
/// The output of the check of permissions, which is at most a notice.
const MAX_NOTICE_BYTES: usize = 64 << 10;

/// The entries with which a journal starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum History {
    /// Those of all boots.
    All,
    /// The last 10,000.
    Recent,
    /// Those from a time on. The root view sends earlier ones too.
    Since(Timestamp),
}

/// The part of the journal that a run prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// The existing entries, or the last of them.
    Past {
        limit: Option<u32>,
    },
    Follow,
}

#[derive(Debug)]
struct Run {
    program: Journalctl,
    pass: Pass,
    records: usize,
}

/// A position in the journal of one unit or of the machine. After an end or a failure, the next read continues there.
///
/// It uses the root view, if that is on, to follow the journal or if the user may not read it.
#[derive(Debug)]
pub struct JournalReader {
    request: JournalRequest,
    history: History,
    follows: bool,
    is_brief: bool,
    stop: StopHandle,
    run: Option<Run>,
    has_records: bool,
    lacks_history: bool,
    messages: String,
    omission: Option<String>,
}

impl JournalReader {
    /// Creates a reader that ends with the last entry. An empty `unit` is the whole journal.
    #[must_use]
    pub fn new(unit: &str, history: History) -> Self {
        let mut request = JournalRequest::default();
        unit.clone_into(&mut request.unit);
        Self {
            request,
            history,
            follows: false,
            is_brief: false,
            stop: StopHandle::default(),
            run: None,
            has_records: false,
            lacks_history: false,
            messages: String::new(),
            omission: None,
        }
    }

    /// Makes it wait for new entries, so that it ends only by failing.
    #[must_use]
    pub fn following(mut self) -> Self {
        self.follows = true;
        self
    }

    /// Makes frequent reads cheap: it requests the fields of [`Journalctl::start_brief`] without long values, and leaves
    /// the check of permissions to the caller.
    #[must_use]
    pub fn brief(mut self) -> Self {
        self.is_brief = true;
        self
    }

    /// Lets a handle end its runs.
    #[must_use]
    pub fn stopped_by(mut self, stop: StopHandle) -> Self {
        self.stop = stop;
        self
    }

    /// Returns whether it has read an entry after which it can continue.
    #[must_use]
    pub fn has_cursor(&self) -> bool {
        self.request.cursor.is_some()
    }

    /// Returns whether [`History::Recent`] has left out entries.
    #[must_use]
    pub fn lacks_history(&self) -> bool {
        self.lacks_history
    }

    /// Returns the end of the last run's standard error.
    #[must_use]
    pub fn messages(&self) -> &str {
        &self.messages
    }

    /// Returns the part of the journal that cannot be read, although journalctl runs.
    #[must_use]
    pub fn omission(&self) -> Option<&str> {
        self.omission.as_deref()
    }

    /// Returns whether another read after this error may succeed, and would repeat nothing.
    #[must_use]
    pub fn can_resume(&self, error: &JournalError) -> bool {
        let is_refusal = match error {
            JournalError::Failed { status, .. } => status.code().is_some(),
            other => matches!(other, JournalError::Ended),
        };
        self.has_cursor() || !self.has_records && !is_refusal
    }

    /// Waits for the next records. The first read may take 10 seconds longer, to check permissions.
    pub fn read(&mut self, timeout: Duration) -> Result<Output, JournalError> {
        let mut run = match self.run.take() {
            Some(run) => run,
            None => self.start()?,
        };
        loop {
            let output = run.program.read(timeout);
            self.record_messages(&run.program);
            match output? {
                Output::End if self.follows => run = self.follow_after(run)?,
                Output::End => return Ok(Output::End),
                mut output => {
                    if let Output::Records(records) = &mut output {
                        self.advance(&mut run, records);
                    }
                    self.run = Some(run);
                    return Ok(output);
                }
            }
        }
    }

    /// Returns the records up to the end of the journal, or about `max_bytes` of them. Fails after 10 seconds.
    pub fn read_to_end(&mut self, max_bytes: usize) -> Result<Vec<u8>, JournalError> {
        collect(max_bytes, |timeout| self.read(timeout))
    }

    fn record_messages(&mut self, program: &Journalctl) {
        self.messages = program.messages();
        self.omission = self.omission.take().or_else(|| journal_omission(&self.messages));
    }

    /// Moves the cursor past `records`, and removes the cursor's own entry: see [`JournalRequest::arguments`].
    fn advance(&mut self, run: &mut Run, records: &mut Vec<u8>) {
        let first = records
            .split_inclusive(|byte| *byte == b'\n')
            .next()
            .unwrap_or_default();
        if run.records == 0
            && let Some((known, cursor)) = self.request.cursor.as_ref().zip(last_cursor(first))
            && is_same_entry(known, &cursor)
        {
            records.drain(..first.len());
        }
        run.records += records.iter().filter(|byte| **byte == b'\n').count();
        self.has_records |= run.records > 0;
        self.lacks_history |= matches!(run.pass, Pass::Past { limit: Some(limit) } if run.records >= limit as usize);
        self.request.cursor = last_cursor(records).or(self.request.cursor.take());
    }

    fn helper(&self) -> Option<Arc<qd_root::Connection>> {
        qd_root::current().filter(|_| self.follows || is_denied(Path::new("/")))
    }

    fn start(&mut self) -> Result<Run, JournalError> {
        self.omission = None;
        let uses_helper = self.helper().is_some();
        // A follower may start again and again, so it runs the check only if that is likely to find something.
        let may_be_partial = !uses_helper && (!self.follows || is_denied(Path::new("/")));
        if may_be_partial && !self.is_brief {
            // JSON output suppresses the hint about unreadable entries.
            let mut check = Journalctl::spawn(&["--lines=0"], self.stop.clone())?;
            let _reported_by_the_next_run = collect(MAX_NOTICE_BYTES, |timeout| check.read(timeout));
            self.record_messages(&check);
        }
        let limit = (self.history == History::Recent && !self.has_cursor()).then_some(RECENT_ENTRIES);
        match self.start_pass(Pass::Past { limit }) {
            // A helper from before an upgrade refuses the request.
            Err(_) if uses_helper && self.follows => self.start_pass(Pass::Follow),
            started => started,
        }
    }

    /// Starts to follow the journal after a run that has succeeded.
    fn follow_after(&self, run: Run) -> Result<Run, JournalError> {
        // Without a cursor, the follower would repeat the entries.
        let has_position = run.records == 0 || self.has_cursor();
        if run.pass == Pass::Follow || !has_position {
            return Err(JournalError::Ended);
        }
        self.start_pass(Pass::Follow)
    }

    fn start_pass(&self, pass: Pass) -> Result<Run, JournalError> {
        let program = if let Some(helper) = self.helper() {
            let (child, [_stdin, stdout, stderr]) = match pass {
                Pass::Past { limit } => helper.journal_history(self.request.clone(), limit),
                Pass::Follow => helper.journal(self.request.clone()),
            }?;
            Journalctl::new(Process::Root(child), stdout, stderr)
        } else {
            let arguments = self.arguments(pass);
            Journalctl::spawn(&Vec::from_iter(arguments.iter().map(String::as_str)), self.stop.clone())?
        };
        Ok(Run {
            program,
            pass,
            records: 0,
        })
    }

    /// Returns the arguments that the root helper would use, with those that its protocol lacks.
    fn arguments(&self, pass: Pass) -> Vec<String> {
        let mut arguments = match pass {
            Pass::Past { limit } => self.request.history_arguments(limit),
            Pass::Follow => self.request.arguments(true),
        };
        if let History::Since(time) = self.history
            && !self.has_cursor()
        {
            arguments.push(format!("--since=@{}", time.0.max(0) / 1_000_000_000));
        }
        if self.is_brief {
            arguments.retain(|argument| argument != "--all");
            arguments.push(BRIEF_FIELDS.to_owned());
        }
        arguments
    }
}
