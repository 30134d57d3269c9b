//! Runs an evaluation in a child process. The job is JSON on its standard input, and each line of its output a message.

use std::{
    ffi::OsString,
    io::{self, BufRead, BufReader, Read, Write},
    os::unix::process::CommandExt,
    process::{Command, ExitCode, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use qd_build_graph::Location;
use rustix::process::{Pid, Resource, Rlimit, Signal};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::buck::{
    Error, Plan, Request, TargetSummary,
    config::{Config, NO_EFFECT},
    evaluate::evaluate,
    files::Project,
    lower,
};

const CHILD_ARGUMENT: &str = "--internal-evaluate-buck";
/// The defaults of `qd.evaluation_timeout` in seconds and `qd.evaluation_memory` in MiB.
const DEFAULT_TIMEOUT: u64 = 30;
const DEFAULT_MEMORY: u64 = 2048;
pub(crate) const STACK_SIZE: usize = 128 << 20;
const MAX_MESSAGES: usize = 1000;
const MAX_MESSAGE_CHARS: usize = 4096;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A request as the child receives it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) root: OsString,
    pub(crate) directory: String,
    pub(crate) patterns: Vec<String>,
    overrides: Vec<String>,
    pub(crate) env: Vec<(OsString, OsString)>,
    /// The `PKG_CONFIG_*` variables. Only pkg-config gets them, while the plan is made.
    pub(crate) pkg_config_env: Vec<(OsString, OsString)>,
    pub(crate) includes_tests: bool,
    pub(crate) is_listing: bool,
    memory_mib: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Message {
    /// The file or target that is being evaluated. It explains a timeout or a crash.
    Position(String, Location),
    Print(String),
    Finished(Result<serde_json::Value, Error>),
}

impl Job {
    pub(crate) fn new(request: &Request, is_listing: bool) -> Self {
        let Request {
            root,
            directory,
            patterns,
            overrides,
            includes_tests,
            ..
        } = request.clone();
        let env = lower::inherited_env(request).into_iter().collect();
        let mut pkg_config_env = Vec::from_iter(request.env.clone());
        pkg_config_env.retain(|(name, _)| name.as_encoded_bytes().starts_with(b"PKG_CONFIG_"));
        Self {
            root: root.into(),
            directory,
            patterns,
            overrides,
            env,
            pkg_config_env,
            includes_tests,
            is_listing,
            memory_mib: 0,
        }
    }

    pub(crate) fn run(&self, report: &dyn Fn(Message)) -> Result<serde_json::Value, Error> {
        let root = std::fs::canonicalize(&self.root).map_err(|e| Error::new(format!("cannot open the root: {e}")))?;
        let project = Project::new(root.clone(), Config::load(&root, &self.overrides)?);
        let result = evaluate(&project, self, report)?;
        if self.is_listing {
            return Ok(result);
        }
        serde_json::to_value(lower::complete(&project, self, decode(result)?)?).map_err(|e| Error::new(e.to_string()))
    }
}

pub(crate) fn decode<T: DeserializeOwned>(value: serde_json::Value) -> Result<T, Error> {
    serde_json::from_value(value).map_err(|error| Error::new(format!("invalid result of the analysis: {error}")))
}

/// Evaluates the requested targets. Blocks until the child has ended; setting `cancel` kills it.
pub fn plan(request: &Request, cancel: &AtomicBool) -> Result<Plan, Error> {
    let (result, messages) = run_child(request, false, cancel)?;
    let mut plan = lower::into_plan(decode(result)?, request);
    plan.messages.extend(messages);
    Ok(plan)
}

/// Lists the targets that match the request's patterns without analysing them. Blocks as [`plan`] does.
pub fn list_targets(request: &Request, cancel: &AtomicBool) -> Result<Vec<TargetSummary>, Error> {
    decode(run_child(request, true, cancel)?.0)
}

fn run_child(
    request: &Request,
    is_listing: bool,
    cancel: &AtomicBool,
) -> Result<(serde_json::Value, Vec<String>), Error> {
    let config = Config::load(&request.root, &request.overrides)?;
    let limit = |key, default| match config.root().get("qd", key) {
        Some(text) => text
            .parse()
            .map_err(|_| Error::new(format!("invalid qd.{key} `{text}`: expected an integer"))),
        None => Ok(default),
    };
    let (timeout, memory_mib) = (
        limit("evaluation_timeout", DEFAULT_TIMEOUT)?,
        limit("evaluation_memory", DEFAULT_MEMORY)?,
    );
    let failed = |error: io::Error| Error::new(format!("cannot run the BUCK evaluator: {error}"));
    let job = serde_json::to_vec(&Job {
        memory_mib,
        ..Job::new(request, is_listing)
    })
    .map_err(|e| failed(e.into()))?;
    let mut command = Command::new("/proc/self/exe");
    // mimalloc reserves 1 GiB at once by default, which would count against the memory limit.
    command
        .arg(CHILD_ARGUMENT)
        .env_clear()
        .env("MIMALLOC_ARENA_RESERVE", "32MiB")
        .current_dir(&request.root);
    command
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().map_err(failed)?;
    let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (mut position, mut messages, mut result, mut crash) = (None, Vec::new(), None, Vec::new());
    let started = Instant::now();
    let is_late = || started.elapsed().as_secs() >= timeout;
    thread::scope(|scope| {
        let reader = scope.spawn(|| {
            // A child that cannot read its job ends without a result, which is reported below.
            let _failed = stdin.map(|mut stdin| stdin.write_all(&job));
            for line in stdout
                .into_iter()
                .flat_map(|stdout| BufReader::new(stdout).lines())
                .map_while(Result::ok)
            {
                match serde_json::from_str(&line) {
                    Ok(Message::Position(subject, location)) => position = Some((subject, location)),
                    // The prelude warns for every target that has such a setting.
                    Ok(Message::Print(text)) if text.ends_with(NO_EFFECT) && messages.contains(&text) => {}
                    Ok(Message::Print(text)) if messages.len() < MAX_MESSAGES => messages.push(shorten(&text)),
                    Ok(Message::Print(_)) => messages[MAX_MESSAGES - 1] = "further messages were dropped".into(),
                    Ok(Message::Finished(finished)) => return result = Some(finished),
                    Err(_) => break,
                }
            }
            let _failed = stderr.map(|stderr| stderr.take(4096).read_to_end(&mut crash));
        });
        while !reader.is_finished() && !cancel.load(Ordering::Relaxed) && !is_late() {
            thread::sleep(POLL_INTERVAL);
        }
        qd_os::process::signal_group(Pid::from_child(&child), Signal::KILL);
    });
    let status = child.wait().map_err(failed)?;
    if let Some(result) = result {
        return result.map(|value| (value, messages)).map_err(|e| Error {
            message: shorten(&e.message),
            ..e
        });
    }
    let crash = String::from_utf8_lossy(&crash);
    let cause = if cancel.load(Ordering::Relaxed) {
        return Err(Error::new("evaluation was cancelled"));
    } else if crash.contains("overflowed its stack") {
        "overflowed the stack: an expression or value is nested too deeply".into()
    } else if ["alloc", "memory", "capacity overflow"]
        .iter()
        .any(|text| crash.contains(text))
    {
        format!("exceeded the memory limit of {memory_mib} MiB (qd.evaluation_memory in .buckconfig)")
    } else if is_late() {
        format!("timed out after {timeout} s (qd.evaluation_timeout in .buckconfig)")
    } else {
        format!("failed ({status}): {}", crash.trim())
    };
    let (subject, location) = position.map_or(("the project".into(), None), |(subject, at)| (subject, Some(at)));
    Err(Error {
        location,
        message: format!("evaluation of {subject} {cause}"),
    })
}

fn shorten(text: &str) -> String {
    text.char_indices()
        .nth(MAX_MESSAGE_CHARS)
        .map_or_else(|| text.into(), |(end, _)| format!("{}…", &text[..end]))
}

/// Evaluates a job and returns the exit code if this process is the child. Call it before parsing arguments.
pub fn run_early() -> Option<ExitCode> {
    std::env::args_os()
        .nth(1)
        .filter(|argument| argument == CHILD_ARGUMENT)?;
    Some(serve().map_or_else(
        |error| {
            eprintln!("{error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    ))
}

fn serve() -> io::Result<()> {
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    let job: Job = serde_json::from_reader(io::stdin().lock())?;
    let memory = job.memory_mib.saturating_mul(1 << 20).saturating_add(STACK_SIZE as u64);
    for (resource, limit) in [(Resource::Data, memory), (Resource::Core, 0)] {
        let Rlimit { current, maximum } = rustix::process::getrlimit(resource);
        rustix::process::setrlimit(
            resource,
            Rlimit {
                current: Some(limit.min(current.unwrap_or(limit))),
                maximum,
            },
        )?;
    }
    let evaluator = thread::Builder::new().stack_size(STACK_SIZE).spawn(move || {
        // If the parent is gone, the signal above ends this process.
        let report = |message| drop(serde_json::to_string(&message).map(|line| writeln!(io::stdout(), "{line}")));
        report(Message::Finished(job.run(&report)));
    })?;
    evaluator.join().map_err(|_| io::Error::other("the evaluator panicked"))
}
