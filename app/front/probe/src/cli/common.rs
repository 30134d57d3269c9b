//! The arguments and the run loop that all probes share.
//!
//! A probe opens a pane if [`OutputArgs::opens_pane`]. Otherwise it creates a [`Run`], loads its object, calls
//! [`Run::attached`], polls while [`Run::tick`] returns true, and ends with [`Run::finish`].

use std::{
    env,
    ffi::{OsStr, OsString},
    fmt::Display,
    io::{self, IsTerminal, Write},
    os::{fd::AsFd, unix::process::CommandExt},
    path::PathBuf,
    process::{Child, Command},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use clap::Args;
use qd_command::{Cli, Failure, ResultExt, filter::FilterArgs, output, pane};
use qd_core::{Fields, Filter, Schema, parse_duration};
use qd_os::text::escape_line;
use qd_probe::protocol::{EXIT_NO_PERMISSION, SUPERVISED_FLAG, Status};
use qd_probe_loader::{Budget, LoadError, Progress, Target, start_ticks};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{Access, access},
    process::{Pid, Signal, kill_process},
};
use signal_hook::{
    consts::{SIGHUP, SIGINT, SIGTERM},
    iterator::Signals,
};

use super::{session, writer::Writer};
use crate::overhead::{OverheadReport, cost_text, coverage};

/// The longest wait for events between two calls of [`Run::tick`].
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
const LOSS_REPORT_INTERVAL: Duration = Duration::from_secs(1);
const COST_REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// A running probe prints its cost only from this share of one CPU.
const MIN_REPORTED_COST: f64 = 0.01;
/// The time that a probe may take to stop after its parent has closed its input.
const STOP_TIMEOUT: Duration = Duration::from_secs(6);
/// Signals within this time count as one, since timeout(1) and sudo can send the same one twice.
const REPEATED_SIGNAL_DELAY: Duration = Duration::from_secs(1);

/// A pane option, which is left out if it has no value.
pub(super) type Setting = (&'static str, Option<String>);

#[derive(Debug, Clone, Args)]
pub(super) struct CommonArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub(super) struct TargetArgs {
    /// Trace this process and its existing and future children, until they have exited
    #[arg(short, long, value_name = "PID", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) pid: Option<u32>,
    /// Refuse the process unless it started at this time (field 22 of /proc/PID/stat)
    #[arg(long, value_name = "TICKS", requires = "pid")]
    pub(super) started: Option<u64>,
    /// Trace the processes with this real user ID
    #[arg(short, long, value_name = "UID", value_parser = clap::value_parser!(u32).range(..i64::from(u32::MAX)))]
    pub(super) uid: Option<u32>,
    /// Trace this cgroup and those below it, for example /system.slice/nginx.service
    #[arg(long, value_name = "PATH")]
    pub(super) cgroup: Option<PathBuf>,
    /// Run this command and trace it from its start, until it and its children have exited
    #[arg(last = true, value_name = "COMMAND", conflicts_with = "pid")]
    pub(super) command: Vec<OsString>,
}

#[derive(Debug, Clone, Args)]
pub(super) struct OutputArgs {
    /// Stop after this time, for example 10s (default: run until interrupted)
    #[arg(short, long, value_name = "DURATION", value_parser = parse_duration)]
    pub(super) duration: Option<Duration>,
    /// Stop after printing N events
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) count: Option<u64>,
    /// Print one JSON object per line
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) filter: FilterArgs,
    /// Print to the terminal inside a session too, instead of opening a pane
    #[arg(long)]
    pub(super) headless: bool,
    /// See `qd_probe::protocol`.
    #[arg(long, hide = true, value_name = "PID")]
    pub(super) supervised: Option<u32>,
}

#[derive(Debug, Clone, Args)]
pub(super) struct BudgetArgs {
    /// CPU time that the probe may cost other processes, in percent of one CPU, or `off`; beyond it, the probe traces
    /// only part of the time (default: 3, or off with a command)
    #[arg(long, value_name = "PERCENT")]
    budget: Option<Budget>,
}

impl BudgetArgs {
    pub(super) fn setting(&self) -> Setting {
        ("budget", self.budget.map(|budget| budget.to_string()))
    }

    /// Returns the budget. A command that is run in order to be traced has none by default.
    pub(super) fn or_default(&self, has_command: bool) -> Budget {
        self.budget
            .unwrap_or(if has_command { Budget::OFF } else { Budget::DEFAULT })
    }
}

impl CommonArgs {
    pub(super) fn target(&self) -> Target {
        let args = &self.target;
        Target {
            pid: args.pid.or((!args.command.is_empty()).then(std::process::id)),
            started: args.started,
            uid: args.uid,
            cgroup: args.cgroup.clone(),
            excluded_pid: self.output.supervised.or_else(session::server_pid),
        }
    }

    pub(super) fn opens_pane(&self) -> bool {
        self.output.opens_pane() && self.target.command.is_empty()
    }

    /// Opens a pane with the target, the filter and the probe's own settings.
    pub(super) fn open_pane(&self, cli: &Cli, probe: &str, settings: &[Setting]) -> Result<(), Failure> {
        let target = &self.target;
        let started = target.started.or_else(|| start_ticks(target.pid?));
        if let (Some(pid), None) = (target.pid, started) {
            return Err(Failure::failed(format!("cannot trace process {pid}: not found")));
        }
        let own = [
            ("pid", target.pid.map(|pid| pid.to_string())),
            ("started", started.map(|ticks| ticks.to_string())),
            ("uid", target.uid.map(|uid| uid.to_string())),
            ("cgroup", target.cgroup.as_ref().map(|path| path.display().to_string())),
        ];
        self.output.open_pane(cli, probe, &[&own, settings].concat())
    }
}

impl OutputArgs {
    /// Returns true on a session's terminal, unless a flag asks for printed output. Under sudo it returns false, since
    /// the session is another user's.
    pub(super) fn opens_pane(&self) -> bool {
        let is_printed = self.json || self.duration.is_some() || self.count.is_some() || self.filter.view.is_some();
        pane::should_open(self.headless || is_printed) && !session::is_foreign()
    }

    /// Opens a pane with the filter and the probe's own settings.
    pub(super) fn open_pane(&self, cli: &Cli, probe: &str, settings: &[Setting]) -> Result<(), Failure> {
        let filters = match self.filter.filter.as_slice() {
            [only] => vec![only.clone()],
            all => all.iter().map(|filter| format!("({filter})")).collect(),
        };
        let own = [
            ("probe", Some(probe.to_owned())),
            ("filter", pane::list_setting(&filters, " ")),
        ];
        pane::open(cli, "probe", &[&own, settings].concat(), None, None)
    }
}

/// Converts an error of the loader, with advice if it lacks privileges.
pub(super) fn load_failure(error: LoadError) -> Failure {
    if !error.needs_privileges() {
        return Failure::failed(error);
    }
    let arguments: Vec<_> = env::args_os()
        .skip(1)
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    // sudo cannot help root, and a pane shows advice of its own.
    if qd_root::is_root() || arguments.iter().any(|word| word.starts_with(SUPERVISED_FLAG)) {
        return Failure::new(EXIT_NO_PERMISSION, error);
    }
    let advice = qd_probe::sudo_command(arguments);
    Failure::new(EXIT_NO_PERMISSION, format!("{error}; run: {advice}"))
}

/// One run of a probe: its output, its stop conditions and its totals.
pub(super) struct Run {
    pub(super) args: OutputArgs,
    filter: Filter,
    is_interrupted: Arc<AtomicBool>,
    buffer: Vec<u8>,
    writer: Writer,
    output_error: Option<io::Error>,
    command: Option<Child>,
    attached_at: Instant,
    checked_at: Instant,
    target_end: Option<String>,
    printed: u64,
    reported_lost: (u64, Instant),
    /// The report of the last `tick`.
    overhead: Option<OverheadReport>,
    cost_reported_at: Instant,
}

impl Run {
    /// Compiles the filter and starts watching for requests to stop.
    pub(super) fn new(args: &OutputArgs, schema: &Schema) -> Result<Self, Failure> {
        let filter = args.filter.compile(schema)?;
        qd_command::filter::refuse_doubtful(&filter)?;
        qd_command::rows::refuse_sort(&filter)?;
        let is_interrupted = watch_interrupts(args.supervised.is_some()).context("cannot handle signals")?;
        let now = Instant::now();
        Ok(Self {
            args: args.clone(),
            filter,
            is_interrupted,
            buffer: Vec::new(),
            writer: Writer::start().context("cannot start a thread")?,
            output_error: None,
            command: None,
            attached_at: now,
            checked_at: now,
            target_end: None,
            printed: 0,
            reported_lost: (0, now),
            overhead: None,
            cost_reported_at: now,
        })
    }

    /// Makes SIGHUP stop the probe as SIGTERM does, unless it is ignored, as under nohup.
    pub(super) fn stop_on_hangup(&self) -> io::Result<()> {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        if ignored.is_some_and(|mask| mask & (1 << (SIGHUP - 1)) == 0) {
            signal_hook::flag::register(SIGHUP, Arc::clone(&self.is_interrupted))?;
        }
        Ok(())
    }

    /// Reports that the probe is attached, starts the clock of `--duration`, and runs the command if there is one.
    pub(super) fn attached(&mut self, args: &CommonArgs) -> Result<(), Failure> {
        self.announce(args.target().to_string(), args.target.pid.and_then(start_ticks));
        let Some((program, arguments)) = args.target.command.split_first() else {
            return Ok(());
        };
        let mut command = Command::new(find_program(program));
        command.arg0(program);
        // Data on standard output must not be mixed with the command's text.
        if self.args.json || !io::stdout().is_terminal() {
            command.stdout(io::stderr());
        }
        let child = command.args(arguments).spawn();
        self.command = Some(child.context(format!("cannot run {}", program.display()))?);
        Ok(())
    }

    /// Does the work of [`Run::attached`] for a probe whose target is not a process.
    pub(super) fn announce(&mut self, target: String, started: Option<u64>) {
        self.attached_at = Instant::now();
        let text = format!("tracing {}", escape_line(&target));
        self.report(&Status::Attached { target, started }, &text);
    }

    /// Reports a limit or a problem that does not stop the probe.
    pub(super) fn notice(&self, text: impl Display) {
        let text = text.to_string();
        self.report(&Status::Notice { text: text.clone() }, &text);
    }

    pub(super) fn notices(&self, texts: impl IntoIterator<Item = impl Display>) {
        texts.into_iter().for_each(|text| self.notice(text));
    }

    fn report(&self, status: &Status, text: &str) {
        match serde_json::to_string(status) {
            Ok(json) if self.args.supervised.is_some() => drop(io::stderr().write_all((json + "\n").as_bytes())),
            _ => output::print_stderr(text),
        }
    }

    /// Returns whether an event passes `--filter`, and `--count` has room for it.
    pub(super) fn accepts(&self, event: &impl Fields) -> bool {
        !self.is_count_reached() && qd_command::redact::matches(&self.filter, event)
    }

    fn is_count_reached(&self) -> bool {
        let mut limits = self.args.count.into_iter().chain(self.filter.limit());
        limits.any(|count| self.printed >= count)
    }

    /// Prints an event as JSON, and counts it.
    pub(super) fn print_json(&mut self, json: &impl Display) {
        self.printed += 1;
        self.write(&output::json_line(json));
    }

    /// Like [`Run::print_json`], and adds `"sampled": true` while the probe is sampling.
    pub(super) fn print_event(&mut self, mut event: serde_json::Value) {
        if self.args.supervised.is_none() && self.overhead.as_ref().is_some_and(OverheadReport::is_sampling) {
            event["sampled"] = true.into();
        }
        self.print_json(&event);
    }

    /// Prints an event as one line with its control characters escaped, and counts it.
    pub(super) fn print_line(&mut self, line: &str) {
        self.printed += 1;
        self.write(&(escape_line(line) + "\n"));
    }

    /// Prints text that is escaped already and is not an event, such as a header.
    pub(super) fn write(&mut self, text: &str) {
        self.buffer.extend_from_slice(text.as_bytes());
    }

    fn flush(&mut self, on_wait: &mut dyn FnMut()) {
        let bytes = std::mem::take(&mut self.buffer);
        if !bytes.is_empty() && self.output_error.is_none() {
            self.output_error = self.writer.write(bytes, on_wait).err();
        }
    }

    /// Sends each change of the cost to the pane. Otherwise it prints the start of sampling at once, and a noticeable
    /// cost at intervals.
    fn report_overhead(&mut self, probe: &dyn Progress) {
        let Some(overhead) = probe.overhead() else { return };
        let report = OverheadReport::new(&overhead);
        let previous = self.overhead.replace(report.clone());
        if self.args.supervised.is_some() {
            if previous.as_ref() != Some(&report) {
                self.write(&report.to_line());
            }
        } else if report.has_sampled && !previous.is_some_and(|previous| previous.has_sampled) {
            self.cost_reported_at = Instant::now();
            self.notices(report.warning().map(|text| text + "; --budget off traces everything"));
        } else if self.cost_reported_at.elapsed() >= COST_REPORT_INTERVAL
            && (report.is_sampling() || overhead.recent.cost >= MIN_REPORTED_COST)
        {
            self.cost_reported_at = Instant::now();
            let sampling = coverage(overhead.recent).map(|coverage| format!("; tracing {coverage} of the time"));
            self.notice(cost_text(overhead.recent, &overhead) + &sampling.unwrap_or_default());
        }
    }

    /// Flushes the output, and reports the cost and new losses. Returns false when it is time to stop.
    pub(super) fn tick(&mut self, probe: &mut dyn Progress) -> bool {
        self.report_overhead(probe);
        self.flush(&mut || probe.enforce_budget());
        if self.checked_at.elapsed() >= POLL_INTERVAL {
            self.checked_at = Instant::now();
            self.target_end = probe.target_end();
            if is_closed(io::stdout()) {
                self.output_error.get_or_insert(io::ErrorKind::BrokenPipe.into());
            }
            if self.reported_lost.1.elapsed() >= LOSS_REPORT_INTERVAL {
                let total = probe.lost();
                if std::mem::replace(&mut self.reported_lost, (total, Instant::now())).0 != total {
                    self.report(&Status::Lost { total }, &format!("{total} events lost so far"));
                }
            }
        }
        let is_time_up = matches!(self.args.duration, Some(limit) if self.attached_at.elapsed() >= limit);
        let is_interrupted = self.is_interrupted.load(Ordering::Relaxed);
        !(is_time_up
            || is_interrupted
            || self.is_count_reached()
            || self.output_error.is_some()
            || self.target_end.is_some())
    }

    /// Reports the totals. Call it after the probe's last events.
    pub(super) fn finish(self, probe: &dyn Progress) -> Result<(), Failure> {
        let totals = format!("{} event{}", self.printed, if self.printed == 1 { "" } else { "s" });
        self.finish_with(probe, &totals)
    }

    /// Like [`Run::finish`], with other totals than the count of events, such as `990 samples`.
    pub(super) fn finish_with(mut self, probe: &dyn Progress, totals: &str) -> Result<(), Failure> {
        self.report_overhead(probe);
        self.flush(&mut || ());
        let total = probe.lost();
        let mut reason = self.target_end.take().unwrap_or_else(|| "stopped".to_owned());
        if let Some(Ok(Some(status))) = self.command.as_mut().map(Child::try_wait)
            && !status.success()
        {
            reason += &format!(" ({status})");
        }
        if self.args.supervised.is_some() {
            self.report(&Status::Lost { total }, "");
        }
        let overhead = probe.overhead().filter(|_| self.args.supervised.is_none());
        self.notices(overhead.map(|overhead| cost_text(overhead.total, &overhead)));
        let coverage = overhead.and_then(|overhead| coverage(overhead.total));
        let sampling = coverage.map(|coverage| format!("sampled {coverage} of the time: "));
        let text = format!("{reason}; {}{totals}, {total} lost", sampling.unwrap_or_default());
        self.report(&Status::Ended { reason }, &text);
        check_output(self.output_error.take())
    }
}

/// Fails on an error of standard output, unless its reader has gone.
pub(super) fn check_output(error: Option<io::Error>) -> Result<(), Failure> {
    let error = error.filter(|error| error.kind() != io::ErrorKind::BrokenPipe);
    error.map_or(Ok(()), Err).context("cannot write the output")
}

impl Drop for Run {
    fn drop(&mut self) {
        if let Some(command) = &mut self.command
            && matches!(command.try_wait(), Ok(None))
        {
            let _exited = kill_process(Pid::from_child(command), Signal::TERM);
        }
    }
}

/// Searches PATH before the command starts, since each directory that its process tried would be a failed exec.
fn find_program(name: &OsStr) -> PathBuf {
    let directories = env::var_os("PATH").filter(|_| !name.as_encoded_bytes().contains(&b'/'));
    let mut candidates = directories
        .iter()
        .flat_map(env::split_paths)
        .map(|directory| directory.join(name));
    let found = candidates.find(|path| path.is_file() && access(path, Access::EXEC_OK).is_ok());
    found.unwrap_or_else(|| name.into())
}

/// Returns a flag that is set by SIGINT or SIGTERM, and in a supervised probe by the end of its input. A later signal
/// ends the process, even while its output blocks.
fn watch_interrupts(is_supervised: bool) -> io::Result<Arc<AtomicBool>> {
    let is_interrupted = Arc::new(AtomicBool::new(false));
    let (mut signals, flag) = (Signals::new([SIGINT, SIGTERM])?, Arc::clone(&is_interrupted));
    std::thread::Builder::new().spawn(move || {
        let mut first_at = None;
        for signal in &mut signals {
            flag.store(true, Ordering::Relaxed);
            if first_at.get_or_insert_with(Instant::now).elapsed() > REPEATED_SIGNAL_DELAY {
                let _fatal = signal_hook::low_level::emulate_default_handler(signal);
            }
        }
    })?;
    if is_supervised {
        let flag = Arc::clone(&is_interrupted);
        std::thread::Builder::new().spawn(move || {
            let _closed = io::copy(&mut io::stdin(), &mut io::sink());
            flag.store(true, Ordering::Relaxed);
            std::thread::sleep(STOP_TIMEOUT);
            std::process::exit(1);
        })?;
    }
    Ok(is_interrupted)
}

/// Detects a closed pipe or terminal while there is nothing to write.
fn is_closed(output: impl AsFd) -> bool {
    let mut descriptors = [PollFd::new(&output, PollFlags::empty())];
    poll(&mut descriptors, Some(&Timespec::default())) == Ok(1)
}
