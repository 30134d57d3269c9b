//! Has a child process read the cluster, in addition to the checks of this machine.
//!
//! The child belongs to the Kubernetes front. A kubeconfig can name a program to run, so the child is started here, as
//! the user, and never by the root helper.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read, Write},
    os::{fd::OwnedFd, unix::process::CommandExt},
    process::{Child, Command, Stdio},
    sync::{Arc, Weak, mpsc},
    time::Duration,
};

use qd_command::Failure;
use qd_pane::{Fronts, choice::detect_options};
use qd_why::{Answer, Check, CheckStatus, Outcome, Question, Sent, SentKind, Target};
use qd_why_cluster::{Event, Measurement, Reading, Request, SUBCOMMAND, Selection, Subject};
use qd_why_view::EXIT_CANNOT_TELL;

use super::worker::SharedInput;

/// The name of the engine, and of its detector.
const ENGINE: &str = "kube";
/// The child keeps its own deadlines, which are shorter. This one is for a child that is stuck.
const EVENT_TIMEOUT: Duration = Duration::from_secs(50);
/// Looking for a kubeconfig takes longer only on a dead mount.
const START_TIMEOUT: Duration = Duration::from_millis(500);
const MAX_OUTPUT_BYTES: u64 = 16 << 20;

pub(super) type Progress<'a> = &'a mut dyn FnMut(&Check) -> bool;

/// The cluster that a question may be about.
#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) selection: Selection,
    pub(super) fronts: Fronts,
    /// Whether a passive question may read a cluster that the user has chosen, as under `--read-only`.
    pub(super) may_read_passively: bool,
}

impl Cluster {
    /// Investigates on this machine with `local`, and in the cluster if that has the target.
    ///
    /// `input` receives the child's input. When its owner drops it, the child exits.
    pub(super) fn investigate(
        &self,
        question: &Question,
        input: &Weak<SharedInput>,
        progress: Progress<'_>,
        local: impl FnOnce(Progress<'_>) -> Result<Answer, Failure>,
    ) -> Result<Answer, Failure> {
        let is_object = matches!(question.target, Some(Target::Object(_)));
        let request = self.request(question, is_object)?;
        let is_explicit = request.as_ref().is_some_and(Request::is_explicit);
        let request = match (request, self.fronts.missing_engine_error(ENGINE)) {
            (Some(request), None) => request,
            (_, Some(error)) if is_explicit => return Err(Failure::usage(format!("cannot read a cluster: {error}"))),
            _ => return local(progress),
        };
        let lookup = Lookup::start(request, self.fronts, Weak::clone(input));
        let mut answer = if is_object {
            let now = qd_kit::now().at;
            Answer {
                outcome: Outcome::NoProblem,
                start: now,
                end: now,
                ..Answer::default()
            }
        } else {
            local(&mut *progress)?
        };
        let mut sent = Vec::new();
        let reading = match lookup {
            Ok(lookup) => lookup.finish(&mut answer, &mut sent, is_explicit, progress),
            Err(error) => is_explicit.then(|| cannot_start(&error)),
        };
        match reading {
            Some(Reading::Path(path)) => answer.join_cluster(path),
            Some(Reading::NotFound(error)) if is_object => return Err(Failure::usage(printable(&error))),
            Some(Reading::Unreadable(error)) if is_object => {
                answer.outcome = Outcome::CannotTell;
                answer.gaps.push(cluster_gap(&error));
            }
            Some(Reading::NotFound(error)) if is_explicit => answer.gaps.push(cluster_gap(&error)),
            Some(Reading::Unreadable(error)) if is_explicit || answer.outcome == Outcome::Unexplained => {
                answer.gaps.push(cluster_gap(&error));
            }
            None if is_object => return Err(Failure::new(EXIT_CANNOT_TELL, "the cluster's reader ended early")),
            _ => {}
        }
        answer.sent.extend(sent);
        Ok(answer)
    }

    /// Returns the child's request, if a cluster may be read. Fails if a chosen cluster would be ignored.
    fn request(&self, question: &Question, is_object: bool) -> Result<Option<Request>, Failure> {
        let is_chosen = is_object || self.selection.is_explicit();
        let mut for_cluster = question.clone();
        for_cluster.is_passive &= !(is_chosen && self.may_read_passively);
        if is_object {
            check_object_question(&for_cluster)?;
        } else if is_chosen && question.until.is_some_and(|until| until < qd_kit::now().at) {
            return Err(Failure::usage(
                "--until is unsupported for a cluster: use qd kube logs for its past",
            ));
        }
        Ok(for_cluster.cluster_subject().map(|subject| {
            let mut request = Request::new(subject, self.selection.clone());
            request.is_passive = question.is_passive;
            request.requests = question.requests;
            request
        }))
    }
}

fn check_object_question(question: &Question) -> Result<(), Failure> {
    if question.is_passive {
        Err(Failure::usage(
            "--passive is unsupported for a Kubernetes object: it sends nothing, and only the API server has the object",
        ))
    } else if question.allowed_hosts.is_some() {
        Err(Failure::usage(
            "--send-only is unsupported for a Kubernetes object: only the API server has the object",
        ))
    } else if question.since.or(question.until).is_some() {
        Err(Failure::usage(
            "--since and --until are unsupported for a Kubernetes object: use qd kube logs for its past",
        ))
    } else {
        Ok(())
    }
}

/// Redacts and escapes a message that may quote a server or a credential plugin.
fn printable(error: &str) -> String {
    qd_os::text::escape_line(&qd_redact::Redactor::configured().for_quotations().text(error))
}

fn cluster_gap(error: &str) -> String {
    format!("The cluster was not examined: {}.", printable(error))
}

fn cannot_start(error: &io::Error) -> Reading {
    Reading::Unreadable(format!("cannot start the process that reads it: {error}"))
}

/// The thread that runs the child.
struct Lookup {
    /// Receives once a kubeconfig has been found.
    started: mpsc::Receiver<()>,
    measurement: mpsc::Sender<Measurement>,
    events: mpsc::Receiver<Event>,
}

impl Lookup {
    fn start(request: Request, fronts: Fronts, input: Weak<SharedInput>) -> io::Result<Self> {
        let (start_sender, started) = mpsc::channel();
        let (measurement, measured) = mpsc::channel();
        let (event_sender, events) = mpsc::channel();
        std::thread::Builder::new().name("qd-why".into()).spawn(move || {
            // The detector reads files, so it may block.
            let has_cluster = request.is_explicit() || detect_options(fronts, ENGINE).is_some();
            if !has_cluster || start_sender.send(()).is_err() {
                return;
            }
            let mut measurements = measured.into_iter().peekable();
            // A cluster that the user has not chosen gets no login until it is known that it may have the target.
            if !request.is_explicit() && measurements.peek().is_none() {
                return;
            }
            match spawn_child(&request) {
                Ok(mut child) => {
                    let _ended = exchange(&mut child, &request, &input, measurements, &event_sender);
                    if let Some(input) = input.upgrade() {
                        input.lock().take();
                    }
                    let _status = child.wait();
                }
                Err(error) => drop(event_sender.send(Event::Finished(Box::new(cannot_start(&error))))),
            }
        })?;
        Ok(Self {
            started,
            measurement,
            events,
        })
    }

    /// Passes on this machine's measurement, and adds the cluster's steps to `answer`.
    ///
    /// Returns `None` if there is no cluster, or none that could have the target.
    fn finish(
        self,
        answer: &mut Answer,
        sent: &mut Vec<Sent>,
        is_explicit: bool,
        progress: Progress<'_>,
    ) -> Option<Reading> {
        if answer.is_local_port && !is_explicit {
            return None;
        }
        let start_timeout = if is_explicit { EVENT_TIMEOUT } else { START_TIMEOUT };
        self.started.recv_timeout(start_timeout).ok()?;
        let _not_awaited = self.measurement.send(answer.measurement());
        loop {
            let check = match self.events.recv_timeout(EVENT_TIMEOUT) {
                Ok(Event::Passed(text)) => Check::from_observation(CheckStatus::Passed, &text),
                Ok(Event::Failed(text)) => Check::from_observation(CheckStatus::Failed, &text),
                Ok(Event::Noted(text)) => Check::from_observation(CheckStatus::Neutral, &text),
                Ok(Event::Sent(peer, count)) => {
                    let kind = SentKind::Request;
                    sent.push(Sent { kind, peer, count });
                    continue;
                }
                Ok(Event::Finished(reading)) => return Some(*reading),
                Err(_) => {
                    return Some(Reading::Unreadable(
                        "the process that reads it did not finish".to_owned(),
                    ));
                }
            };
            if !progress(&check) {
                return Some(Reading::Unreadable("the investigation was stopped".to_owned()));
            }
            answer.checks.push(check);
        }
    }
}

fn spawn_child(request: &Request) -> io::Result<Child> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("qd").arg(SUBCOMMAND).stderr(Stdio::null());
    if !request.is_explicit() {
        // A credential plugin would open a browser or a dialog for its login.
        command
            .env_remove("DISPLAY")
            .env_remove("WAYLAND_DISPLAY")
            .env("BROWSER", "false");
    }
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()
}

/// Sends the request and the measurement, and passes on the events. Returns `None` if either side has ended.
fn exchange(
    child: &mut Child,
    request: &Request,
    input: &Weak<SharedInput>,
    mut measurements: impl Iterator<Item = Measurement>,
    events: &mpsc::Sender<Event>,
) -> Option<()> {
    let pipe = File::from(OwnedFd::from(child.stdin.take()?));
    *input.upgrade()?.lock() = Some(pipe);
    let write_line = |line: String| {
        let input: Arc<SharedInput> = input.upgrade()?;
        let mut pipe = input.lock();
        writeln!(pipe.as_mut()?, "{line}").ok()
    };
    write_line(serde_json::to_string(request).ok()?)?;
    if !matches!(request.subject, Subject::Object(_)) {
        write_line(serde_json::to_string(&measurements.next()?).ok()?)?;
    }
    for line in BufReader::new(child.stdout.take()?.take(MAX_OUTPUT_BYTES)).lines() {
        events.send(serde_json::from_str(&line.ok()?).ok()?).ok()?;
    }
    Some(())
}
